//! A port that only serves metrics, for a process that is not a node.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::StreamExt;
use futures_util::stream::repeat;
use headwater_env::Env;
use headwater_env::net::TcpListener;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::connection::ACCEPT_RETRY;

const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const BUFFER_BYTES_MAX: usize = 16 << 10;

/// Returns metrics in the text format of Prometheus.
type Scrape = Box<dyn Fn() -> String + Send + Sync>;

/// Serves `/metrics`. Dropping it stops it.
pub struct MetricsServer {
    _stops: DropGuard,
}

impl MetricsServer {
    /// Serves `listener`, with one request per connection.
    pub fn start(env: &Env, listener: TcpListener, scrape: Scrape) -> Self {
        let stop = CancellationToken::new();
        let shared = Arc::new((listener, scrape));
        let serving = repeat(shared).for_each_concurrent(CONNECTIONS_MAX, |shared| async move {
            serve_next(&shared.0, &shared.1).await;
        });
        drop(env.spawn("http-metrics", stop.clone().run_until_cancelled_owned(serving)));
        Self { _stops: stop.drop_guard() }
    }
}

async fn serve_next(listener: &TcpListener, scrape: &Scrape) {
    let Ok((stream, _)) = listener.accept().await else { return sleep(ACCEPT_RETRY).await };
    let service = service_fn(|request| {
        let response = match request.uri().path() {
            "/metrics" => ([(CONTENT_TYPE, "text/plain; version=0.0.4")], scrape()).into_response(),
            _ => (StatusCode::NOT_FOUND, "the metrics are at /metrics\n").into_response(),
        };
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).max_buf_size(BUFFER_BYTES_MAX);
    // An error only concerns this client.
    let _ =
        timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(Box::pin(stream)), service)).await;
}
