//! Accepts connections, and limits their number and how long they may stall.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::response::IntoResponse;
use futures_util::future::OptionFuture;
use headwater_env::net::{TcpListener, TcpStream};
use headwater_env::sync::Mutex;
use headwater_env::{Env, descriptors};
use headwater_security::budget::user_at;
use headwater_security::{Certificates, Chain, ListenerSettings, SettingsError};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::error::Error;
use crate::request::Peer;
use crate::{App, STOP_WAIT, routes};

const CONNECTIONS_MAX: usize = 1024;
/// The limit of a request's headers. `Last-Event-ID` has an offset for each partition.
const BUFFER_BYTES_MAX: usize = 256 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may take to send the headers of its next request. Longer than the minute for which load balancers
/// keep an idle connection, so that they close it first.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// How long a client may read nothing of a response.
const STALL_MAX: Duration = Duration::from_secs(30);
pub(crate) const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How many connections a crowded server accepts before it pauses to read their requests. Only a request shows whose
/// connection it is, so without the pause, a burst of one user would close the new connections of others.
const ACCEPT_BATCH: usize = 8;
const ACCEPT_PAUSE: Duration = Duration::from_millis(1);
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Serves `listener` until the server stops.
pub(crate) async fn accept(app: Arc<App>, listener: TcpListener, mut certificate: Option<Certificate>) {
    let mut open: VecDeque<Weak<Peer>> = VecDeque::new();
    let mut accepted_since_pause = 0;
    while let Some(accepted) = app.stop.run_until_cancelled(listener.accept()).await {
        let (stream, address) = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        if descriptors::is_for_nodes(&*stream) {
            tracing::warn!("rejected an HTTP connection, because too many files are open; raise `ulimit -n`");
            continue;
        }
        let count_max = app.config.memory.limit(CONNECTIONS_MAX).min(descriptors::for_logins());
        accepted_since_pause += 1;
        if accepted_since_pause >= ACCEPT_BATCH && open.len() >= count_max / 2 {
            sleep(ACCEPT_PAUSE).await;
            accepted_since_pause = 0;
        }
        make_room(&mut open, count_max);
        let tls = match &mut certificate {
            Some(certificate) => Some(certificate.current(&app).await),
            None => None,
        };
        let address = address.ip().to_canonical();
        let user = Mutex::new(user_at(address).into());
        let peer = Arc::new(Peer {
            user,
            app: Arc::clone(&app),
            address,
            certificate_user: Default::default(),
            has_request: false.into(),
            is_accepted: false.into(),
            is_busy: true.into(),
            evicted: Default::default(),
        });
        open.push_back(Arc::downgrade(&peer));
        app.spawn("http-connection", async move {
            let stopped = async {
                peer.app.stop.cancelled().await;
                if peer.is_accepted.load(Ordering::Relaxed) {
                    sleep(STOP_WAIT).await;
                }
            };
            tokio::select! {
                outcome = serve(&peer, stream, tls) => if let Err(error) = outcome {
                    tracing::debug!(%address, %error, "HTTP connection failed");
                },
                () = peer.evicted.cancelled() => {}
                () = stopped => {}
            }
        });
    }
}

/// If there are too many connections, closes the oldest one of the user who has the most, if possible an idle one.
/// Rejecting the new connection instead would let one user make health checks fail.
fn make_room(open: &mut VecDeque<Weak<Peer>>, count_max: usize) {
    open.retain(|peer| peer.strong_count() > 0);
    if open.len() < count_max {
        return;
    }
    let mut peers: Vec<_> = open.iter().filter_map(Weak::upgrade).collect();
    // Connections without a login first count as one user, because they can come from any number of addresses.
    keep_largest_group(&mut peers, |peer| peer.is_accepted.load(Ordering::Relaxed).then(|| peer.user()));
    // Among those, the silent ones count as one, and then each address. So a flood closes its own connections, and not
    // the logins and health checks of others.
    keep_largest_group(&mut peers, |peer| peer.has_request.load(Ordering::Relaxed).then(|| peer.user()));
    keep_largest_group(&mut peers, |peer| Some(peer.user()));
    if let Some(peer) = peers.iter().min_by_key(|peer| peer.is_busy.load(Ordering::Relaxed)) {
        tracing::warn!(user = &*peer.user(), "closing an HTTP connection, because too many are open");
        peer.evicted.cancel();
        open.retain(|other| other.as_ptr() != Arc::as_ptr(peer));
    }
}

/// Keeps the connections with the most frequent key, or with one of several equally frequent keys.
fn keep_largest_group(peers: &mut Vec<Arc<Peer>>, key_of: fn(&Peer) -> Option<Arc<str>>) {
    let keys: Vec<_> = peers.iter().map(|peer| key_of(peer)).collect();
    let mut counts = HashMap::new();
    for key in &keys {
        *counts.entry(key).or_insert(0) += 1;
    }
    let largest = counts.values().copied().max();
    let mut sizes = keys.iter().map(|key| counts[key]);
    peers.retain(|_| sizes.next() == largest);
}

async fn serve(peer: &Arc<Peer>, stream: TcpStream, tls: Option<Arc<Certificates>>) -> io::Result<()> {
    let mut trusted = None;
    let stream: Pin<Box<dyn Stream>> = match tls {
        None => Box::pin(stream),
        Some(tls) => {
            let mut first = [0];
            timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await??;
            if first[0].is_ascii_uppercase() {
                return timeout(HANDSHAKE_TIMEOUT, reject_plain_http(stream))
                    .await?
                    .map_err(io::Error::other);
            }
            let (stream, user) = timeout(HANDSHAKE_TIMEOUT, tls.server().accept(stream)).await??;
            trusted = Chain::of_client(&stream).map(|chain| (tls, chain));
            if let Some(user) = user {
                peer.certificate_user.get_or_init(|| user);
            }
            Box::pin(stream)
        }
    };
    let service = service_fn(|request| {
        let response = routes::respond(Arc::clone(peer), request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_buf_size(peer.app.config.memory.limit(BUFFER_BYTES_MAX))
            .serve_connection(TokioIo::new(WriteTimeout { stream, stalled: None }), service)
    );
    let distrusted = OptionFuture::from(trusted.as_ref().map(|(tls, chain)| tls.distrusted(chain)));
    tokio::select! { biased;
        Some(()) = distrusted => return Ok(()),
        outcome = &mut connection => return outcome.map_err(io::Error::other),
        () = peer.app.stop.cancelled() => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

async fn reject_plain_http(stream: TcpStream) -> hyper::Result<()> {
    let reject = |_| async {
        Ok::<_, Infallible>(
            Error::invalid("this port uses TLS").hint("start the URL with `https://`").into_response(),
        )
    };
    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service_fn(reject)).await
}

/// The TLS of a server that has no running node. Its files are checked when a connection arrives, so an idle server needs
/// no timer.
pub(crate) struct Certificate {
    own: Arc<Certificates>,
    checked_at: Instant,
}

impl Certificate {
    pub(crate) fn load(
        env: &Env,
        settings: &ListenerSettings,
        hosts: &[String],
    ) -> Result<Option<Self>, SettingsError> {
        let Some(own) = settings.load_tls(env)? else { return Ok(None) };
        let local = ["localhost", "127.0.0.1"].into_iter().filter(|_| hosts.is_empty());
        let mut defect = None;
        let mut works = false;
        for host in hosts.iter().map(String::as_str).chain(local) {
            own.add_host(host);
            match own.current().check(Some(host), false) {
                Ok(_) => works = true,
                Err(why) => defect = Some(why),
            }
        }
        if !works && let Some(error) = defect {
            tracing::warn!(%error, "clients will reject the certificate of HTTP");
        }
        Ok(Some(Self { own, checked_at: env.now() }))
    }

    async fn current(&mut self, app: &App) -> Arc<Certificates> {
        if let Some(shared) = app.node().and_then(|node| node.certificates()) {
            return shared;
        }
        if app.env.now() >= self.checked_at + RELOAD_INTERVAL {
            self.checked_at = app.env.now();
            self.own.reload(None, None).await;
            if let Some(error) = self.own.rejection() {
                tracing::warn!(error, "HTTP keeps its previous certificate");
            }
        }
        Arc::clone(&self.own)
    }
}

trait Stream: AsyncRead + AsyncWrite + Send {}
impl<S: AsyncRead + AsyncWrite + Send> Stream for S {}

/// Fails writes that make no progress for [`STALL_MAX`]. hyper has no such limit.
struct WriteTimeout {
    stream: Pin<Box<dyn Stream>>,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeout {
    fn limited<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut dyn Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(outcome) = write(self.stream.as_mut(), context) {
            self.stalled = None;
            return Poll::Ready(outcome);
        }
        ready!(self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL_MAX))).as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for WriteTimeout {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_read(context, buffer)
    }
}

impl AsyncWrite for WriteTimeout {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.limited(context, |stream, context| stream.poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.limited(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.limited(context, |stream, context| stream.poll_shutdown(context))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_served_until_it_stops_reading() {
        let (near, mut far) = tokio::io::duplex(1);
        let mut stream = WriteTimeout { stream: Box::pin(near), stalled: None };
        let reading = async {
            for _ in 0..4 {
                sleep(STALL_MAX / 2).await;
                far.read_u8().await.unwrap();
            }
        };
        tokio::join!(stream.write_all(&[0; 5]), reading).0.unwrap();
        assert_eq!(stream.write_all(&[0]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
