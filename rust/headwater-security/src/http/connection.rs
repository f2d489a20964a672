//! One HTTP/1.1 connection: hyper on our sockets and our TLS.

use std::error::Error;
use std::io;
use std::time::Duration;

use headwater_env::{Env, TaskHandle, net};
use headwater_error::Explain;
use headwater_macros::boxed;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body as _, Bytes};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::{Proxy, Url};
use crate::tls::Tls;

const HEADERS_MAX: usize = 128;
const HEAD_BYTES_MAX: usize = 256 << 10;
/// The most memory that is reserved for a body before it arrives.
const RESERVED_BYTES_MAX: usize = 32 << 20;
/// An upload that is slower than this counts as lost.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// With or without TLS. As a trait object, it lets hyper's client be compiled once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection to one server. Its errors have the kind `InvalidData` if a retry cannot help.
pub struct Connection {
    sender: SendRequest<Body>,
    transfer: TaskHandle<()>,
    authority: String,
    tls: Option<Tls>,
    /// The proxy that receives the requests. A tunnel does not count.
    forwarder: Option<Proxy>,
}

impl Connection {
    /// Connects to the server of `url`, without a timeout.
    #[boxed]
    pub async fn open(env: &Env, url: &Url, tls: Option<Tls>, proxy: Option<Proxy>) -> io::Result<Self> {
        let peer = proxy.as_ref().map_or(url, |proxy| &proxy.url);
        let connected = env.connect(&peer.host, peer.port).await.map_err(|error| match proxy {
            Some(_) => io::Error::other(format!("cannot reach the proxy {}: {error}", peer.authority)),
            None => error,
        });
        let net::Connection::Tcp(mut stream) = connected? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let Some(tls) = tls else { return Self::over(env, Box::new(stream), url, None, proxy).await };
        if let Some(proxy) = proxy {
            proxy.tunnel(&mut stream, url).await?;
        }
        let stream = tls.connect(&url.host, stream).await.map_err(|error| explained(Some(&tls), &error))?;
        Self::over(env, Box::new(stream), url, Some(tls), None).await
    }

    async fn over(
        env: &Env,
        stream: Box<dyn Stream>,
        url: &Url,
        tls: Option<Tls>,
        forwarder: Option<Proxy>,
    ) -> io::Result<Self> {
        let mut options = Builder::new();
        options.title_case_headers(true).max_headers(HEADERS_MAX).max_buf_size(HEAD_BYTES_MAX);
        let (sender, transfer) = options.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // hyper also reports the errors of the connection through the response.
        let transfer = env.spawn("http-connection", async move { drop(transfer.await) });
        Ok(Self { sender, transfer, authority: url.authority.clone(), tls, forwarder })
    }

    /// Returns whether another request can be sent.
    #[boxed]
    pub async fn is_reusable(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends a request for the path of its URL. The server may take `silence_max` to begin or to continue its answer.
    #[boxed]
    pub async fn send(
        &mut self,
        mut request: Request<Body>,
        body_bytes_max: usize,
        silence_max: Duration,
    ) -> io::Result<Response<Vec<u8>>> {
        self.address(&mut request).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let upload = Duration::from_secs(request.body().size_hint().lower() / UPLOAD_BYTES_PER_SECOND_MIN);
        let response = timeout(silence_max + upload, self.sender.send_request(request)).await?;
        let (head, mut frames) = response.map_err(|error| self.failure(&error))?.into_parts();
        let has_length =
            ["content-length", "transfer-encoding"].iter().any(|name| head.headers.contains_key(*name));
        let reserved = frames.size_hint().lower().min(body_bytes_max.min(RESERVED_BYTES_MAX) as u64);
        let mut body = Vec::with_capacity(reserved as usize);
        while let Some(frame) = timeout(silence_max, frames.frame()).await? {
            let data = match frame.map_err(|error| self.failure(&error)) {
                // Many servers close without ending the TLS session. Accepting that hides no truncation: truncated JSON
                // or XML is invalid, and objects of S3 always have a length.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !has_length => break,
                frame => frame?.into_data().unwrap_or_default(),
            };
            if body.len() + data.len() > body_bytes_max {
                return Err(invalid());
            }
            body.extend_from_slice(&data);
        }
        match &self.forwarder {
            Some(proxy) if head.status == 407 => Err(proxy.rejection(407)),
            _ => Ok(Response::from_parts(head, body)),
        }
    }

    fn address(&self, request: &mut Request<Body>) -> Result<(), hyper::http::Error> {
        let mut target = request.uri().path_and_query().map_or("/".into(), ToString::to_string);
        let headers = request.headers_mut();
        headers.insert(HOST, self.authority.parse()?);
        headers.insert(USER_AGENT, HeaderValue::from_static("headwater"));
        if let Some(proxy) = &self.forwarder {
            target = format!("http://{}{target}", self.authority);
            if let Some(login) = &proxy.login {
                headers.insert(PROXY_AUTHORIZATION, login.parse()?);
            }
        }
        *request.uri_mut() = target.parse()?;
        Ok(())
    }

    fn failure(&self, error: &hyper::Error) -> io::Error {
        let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
        match causes.find_map(|cause| cause.downcast_ref()) {
            Some(cause) => explained(self.tls.as_ref(), cause),
            None if error.is_parse() => invalid(),
            None => io::Error::other(error.to_string()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.transfer.abort();
    }
}

/// Replaces an error of TLS with its cause and remedy.
fn explained(tls: Option<&Tls>, error: &io::Error) -> io::Error {
    match tls.and_then(|tls| tls.explain(error)) {
        Some(explanation) => io::Error::new(io::ErrorKind::InvalidData, explanation),
        None if error.kind() == io::ErrorKind::InvalidData => io::Error::other(error.to_string()),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

fn invalid() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "its answer is not HTTP, or too long".with_hint("check the URL"),
    )
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns the body of a response that arrives in small pieces. It may have five bytes.
    async fn body_of(response: &str) -> io::Result<Vec<u8>> {
        let (ours, mut theirs) = tokio::io::duplex(64);
        let server = async move {
            theirs.read_u8().await.unwrap();
            drop(theirs.write_all(response.as_bytes()).await);
        };
        let client = async {
            let url = Url::parse("http://a").unwrap();
            let mut connection = Connection::over(&Env::real(), Box::new(ours), &url, None, None).await?;
            connection.send(Request::default(), 5, Duration::from_secs(600)).await
        };
        Ok(tokio::join!(client, server).0?.into_body())
    }

    #[tokio::test]
    async fn only_complete_responses_within_the_limits_are_returned() {
        let many_headers = "A: b\r\n".repeat(HEADERS_MAX + 1) + "\r\n";
        for (rest, expected) in [
            ("Content-Length: 5\r\n\r\nhello", Ok(())),
            ("Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", Ok(())),
            ("\r\nhello", Ok(())),
            ("Content-Length: 5\r\n\r\nhell", Err(io::ErrorKind::UnexpectedEof)),
            ("Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n", Err(io::ErrorKind::UnexpectedEof)),
            ("\r\nhello!", Err(io::ErrorKind::InvalidData)),
            ("no header\r\n\r\n", Err(io::ErrorKind::InvalidData)),
            (&many_headers, Err(io::ErrorKind::InvalidData)),
        ] {
            let body = body_of(&format!("HTTP/1.1 200 OK\r\n{rest}")).await;
            assert_eq!(body.map_err(|error| error.kind()), expected.map(|()| b"hello".to_vec()), "{rest}");
        }
    }
}
