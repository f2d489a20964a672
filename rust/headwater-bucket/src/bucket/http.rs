//! The HTTP client of `object_store`: hyper on our connections and our TLS. Connections are reused.
//!
//! It also decides which failures are temporary, because the library's errors hide the status code.
//!
//! Deliberately absent: proxies, and redirects, which would send a token elsewhere.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::net::Connection;
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_security::{ClientSecurity, SecuritySettings, Tls};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};
use hyper_util::rt::TokioIo;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};

use super::READ_BYTES_MAX;
use crate::{Error, OBJECT_BYTES, Result};

/// How long a server may take to accept a connection, to answer, or to continue its answer.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// An upload that is slower than this counts as lost.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Servers and firewalls drop idle connections, sometimes without a notice.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);
/// What the library requests from the metadata service of EC2 if it finds no other credentials.
const INSTANCE_TOKEN_PATH: &str = "/latest/api/token";
const INSTANCE_ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";
const INSTANCE_WAIT_MAX: Duration = Duration::from_secs(3);

type Sender = SendRequest<HttpRequestBody>;

/// With or without TLS. As a trait object, it lets hyper's client be compiled once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Debug)]
pub(super) struct Connector(pub(super) Env);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        let (tls, idle, has_succeeded) = Default::default();
        Ok(HttpClient::new(Client { env: self.0.clone(), allows_http, tls, idle, has_succeeded }))
    }
}

struct Client {
    env: Env,
    allows_http: bool,
    tls: OnceLock<Result<Option<Tls>>>,
    idle: Mutex<Vec<Idle>>,
    has_succeeded: AtomicBool,
}

struct Idle {
    url: Uri,
    since: Instant,
    sender: Sender,
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Client")
    }
}

impl HttpService for Client {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, std::result::Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let lists_roles = request.uri().path() == INSTANCE_ROLES_PATH;
            let response = if request.uri().path() == INSTANCE_TOKEN_PATH
                && !self.has_succeeded.load(Ordering::Relaxed)
            {
                self.probe_instance(request).await
            } else {
                match self.exchange(request).await {
                    Ok(response) if lists_roles && response.status() == 404 => Err(no_credentials()),
                    other => other,
                }
            };
            response.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
        })
    }
}

impl Client {
    /// Outside of EC2, this failure means that there are no credentials. Retries would only delay that message.
    async fn probe_instance(&self, request: HttpRequest) -> Result<HttpResponse> {
        match timeout(INSTANCE_WAIT_MAX, self.exchange(request)).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(response),
            _ => Err(no_credentials()),
        }
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse> {
        let url = request.uri().clone();
        *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let host = HeaderValue::from_str(&host_header(&url))
            .map_err(|error| Error::Failed(error.to_string().into()))?;
        request.headers_mut().insert(HOST, host);
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("headwater"));
        let size = request.body().size_hint().lower();
        if [Method::PUT, Method::POST].contains(request.method()) {
            request.headers_mut().entry(CONTENT_LENGTH).or_insert(size.into());
        }
        let mut sender = timeout(SILENCE_MAX, self.connection(&url)).await.map_err(|_| silent(&url))??;
        let limit = SILENCE_MAX + Duration::from_secs(size / UPLOAD_BYTES_PER_SECOND_MIN);
        let response = timeout(limit, sender.send_request(request)).await.map_err(|_| silent(&url))?;
        let (head, body) = response.map_err(|error| lost(&url, &error))?.into_parts();
        let body = receive(&url, body).await?;
        // 409 means that another write of the same key is still running, and that one may fail.
        let is_temporary = matches!(head.status.as_u16(), 408 | 409 | 429 | 500 | 502..=504)
            || head.status == 400
                && element(&String::from_utf8_lossy(&body), "Code") == Some("RequestTimeout");
        if is_temporary {
            return Err(Error::Unavailable(format!("{} answers {}", host_header(&url), head.status).into()));
        }
        if head.status.is_success() {
            self.has_succeeded.store(true, Ordering::Relaxed);
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX {
                idle.push(Idle { url, since: self.env.now(), sender });
            }
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    fn take_idle(&self, url: &Uri) -> Option<Sender> {
        let mut all = self.idle.lock();
        all.retain(|idle| self.env.now() < idle.since + IDLE_TIME_MAX);
        let index = all
            .iter()
            .rposition(|idle| idle.url.scheme() == url.scheme() && idle.url.authority() == url.authority())?;
        Some(all.remove(index).sender)
    }

    async fn connection(&self, url: &Uri) -> Result<Sender> {
        while let Some(mut sender) = self.take_idle(url) {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let tls = match url.scheme_str() {
            Some("https") => self.tls.get_or_init(|| load_tls(&self.env)).clone()?,
            _ if self.allows_http => None,
            _ => {
                return Err(Error::Failed(
                    format!("{} would get a secret without TLS", host_header(url)).with_hint("use https"),
                ));
            }
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let connected = self.env.connect(host, url.port_u16().unwrap_or(default_port(url))).await;
        let Connection::Tcp(stream) = connected.map_err(|error| lost(url, &error))? else {
            return Err(Error::Failed("S3 does not run in a simulation".into()));
        };
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => {
                Box::new(tls.connect(host, stream).await.map_err(|error| rejected(url, &tls, &error))?)
            }
            None => Box::new(stream),
        };
        let (sender, transfer) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| lost(url, &error))?;
        // The task ends when the sender is dropped. hyper also reports its errors through the response.
        self.env.spawn("s3-connection", async move { drop(transfer.await) });
        Ok(sender)
    }
}

async fn receive(url: &Uri, mut frames: Incoming) -> Result<Vec<u8>> {
    let mut body = Vec::with_capacity(frames.size_hint().lower().min(OBJECT_BYTES as u64) as usize);
    while let Some(frame) = timeout(SILENCE_MAX, frames.frame()).await.map_err(|_| silent(url))? {
        let data = frame.map_err(|error| lost(url, &error))?.into_data().unwrap_or_default();
        if body.len() + data.len() > READ_BYTES_MAX {
            return Err(Error::Failed(format!("it has more than {READ_BYTES_MAX} bytes").into()));
        }
        body.extend_from_slice(&data);
    }
    Ok(body)
}

fn load_tls(env: &Env) -> Result<Option<Tls>> {
    let mut settings = SecuritySettings::default();
    settings.set("security.protocol", "SSL");
    settings.set("ssl.ca.location", &std::env::var("AWS_CA_BUNDLE").unwrap_or_default());
    match ClientSecurity::load(env, &settings) {
        Ok(security) => Ok(security.tls),
        Err(error) => Err(Error::Failed(
            error.explain().map_text(&|text| text.replace("ssl.ca.location", "AWS_CA_BUNDLE")),
        )),
    }
}

fn default_port(url: &Uri) -> u16 {
    if url.scheme_str() == Some("https") { 443 } else { 80 }
}

/// Returns the host as the library signs it.
fn host_header(url: &Uri) -> String {
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    match url.port_u16().filter(|port| *port != default_port(url)) {
        Some(port) => format!("{host}:{port}"),
        None => host,
    }
}

fn lost(url: &Uri, reason: &dyn fmt::Display) -> Error {
    Error::Unavailable(
        format!("no answer from {}: {reason}", host_header(url))
            .with_hint("check AWS_ENDPOINT_URL and the network"),
    )
}

fn no_credentials() -> Error {
    Error::Failed(
        "found no credentials"
            .with_hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, because profile files are not read"),
    )
}

fn silent(url: &Uri) -> Error {
    lost(url, &"timed out")
}

fn rejected(url: &Uri, tls: &Tls, error: &io::Error) -> Error {
    let Some(explanation) = tls.explain(error) else { return lost(url, error) };
    // Its hint names the settings of a Kafka client.
    let problem = explanation.message().replace("ssl.ca.location", "AWS_CA_BUNDLE");
    Error::Failed(
        format!("TLS with {} failed: {problem}", host_header(url))
            .with_hint("check AWS_ENDPOINT_URL and AWS_CA_BUNDLE"),
    )
}

/// Returns the text of an element in an error document of S3.
pub(super) fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
