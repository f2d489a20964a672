//! HTTP requests to OAuth servers and schema registries: hyper's client on our connections, one for each request.
//!
//! Deliberately absent: proxies, and redirects, which would send a secret elsewhere.

use std::error::Error;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;

use headwater_env::Env;
use headwater_env::net::Connection;
use headwater_error::Explain;
use hyper::body::Body;
use hyper::client::conn::http1;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::settings::{SecuritySettings, SettingsError, Unread};
use crate::tls::Tls;

const HEADERS_MAX: usize = 128;
const HEAD_BYTES_MAX: usize = 256 << 10;
const API_BODY_BYTES_MAX: usize = 16 << 20;

/// Names and values of headers.
pub type Headers = Vec<(&'static str, String)>;

/// Sends requests to one URL, or to the paths below it.
pub struct Api {
    pub(crate) url: Url,
    pub(crate) tls: Option<Tls>,
    /// The headers of every request. They may hold a secret.
    pub(crate) headers: Headers,
    pub(crate) body_bytes_max: usize,
}

/// A complete response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

impl Api {
    /// Checks `url`, and reads the files of the TLS settings, which have the same names as those for brokers.
    ///
    /// # Errors
    /// If the URL or a setting is invalid, or a setting has no effect.
    pub fn new(
        env: &Env,
        url: &str,
        settings: &SecuritySettings,
        headers: Headers,
    ) -> Result<Self, SettingsError> {
        let invalid = || SettingsError("expected a URL such as http://host:port or https://host/path".into());
        let (url, mut settings) = (Url::parse(url).ok_or_else(invalid)?, Unread::new(settings));
        let tls = url.is_https.then(|| Tls::for_brokers(env, &mut settings)).transpose()?;
        if let Some(name) = settings.names().first() {
            return Err(SettingsError(format!("`{name}` has no effect for this URL").with_hint("remove it")));
        }
        Ok(Self { url, tls, headers, body_bytes_max: API_BODY_BYTES_MAX })
    }

    /// Returns the host and port of the URL.
    pub fn authority(&self) -> &str {
        &self.url.authority
    }

    /// Sends a request, without a timeout. `path` is empty for the URL itself, or starts with a slash.
    ///
    /// # Errors
    /// Why there is no response. The kind is `InvalidData` if a retry cannot help.
    pub fn send<'a>(
        &'a self,
        env: &'a Env,
        method: &'a str,
        path: &'a str,
        body: String,
    ) -> Pin<Box<dyn Future<Output = io::Result<Response>> + Send + 'a>> {
        // Without the box, every crate that awaits a login would compile hyper's client again.
        Box::pin(self.connect_and_send(env, method, path, body))
    }

    async fn connect_and_send(
        &self,
        env: &Env,
        method: &str,
        path: &str,
        body: String,
    ) -> io::Result<Response> {
        let Url { authority, host, port, path: base, .. } = &self.url;
        let base = if path.is_empty() { base } else { base.trim_end_matches('/') };
        let mut request = Request::builder().method(method).uri(format!("{base}{path}"));
        request =
            request.header("host", authority).header("user-agent", "headwater").header("connection", "close");
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request =
            request.body(body).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let Connection::Tcp(stream) = env.connect(host, *port).await? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let Some(tls) = &self.tls else { return self.exchange(stream, request).await };
        let stream = tls.connect(host, stream).await.map_err(|error| self.explained(&error))?;
        self.exchange(stream, request).await
    }

    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        request: Request<String>,
    ) -> io::Result<Response> {
        let failed = |error| self.failure(&error);
        let mut options = http1::Builder::new();
        options.title_case_headers(true).max_headers(HEADERS_MAX).max_buf_size(HEAD_BYTES_MAX);
        let (mut sender, connection) = options.handshake(TokioIo::new(stream)).await.map_err(failed)?;
        let response = async {
            let (head, mut frames) = sender.send_request(request).await.map_err(failed)?.into_parts();
            let has_length =
                ["content-length", "transfer-encoding"].iter().any(|name| head.headers.contains_key(*name));
            let mut body = Vec::new();
            while let Some(frame) = poll_fn(|context| Pin::new(&mut frames).poll_frame(context)).await {
                match frame.map_err(failed) {
                    // Many servers close without ending the TLS session. A truncated body is not valid JSON.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !has_length => break,
                    frame => body.extend_from_slice(&frame?.into_data().unwrap_or_default()),
                }
                if body.len() > self.body_bytes_max {
                    return Err(invalid());
                }
            }
            Ok(Response { status: head.status.as_u16(), body })
        };
        // hyper also reports the errors of the connection through the response.
        let transfer = async {
            drop(connection.await);
            pending().await
        };
        tokio::select! {
            biased;
            outcome = response => outcome,
            never = transfer => never,
        }
    }

    fn failure(&self, error: &hyper::Error) -> io::Error {
        match std::iter::successors(error.source(), |&cause| cause.source())
            .find_map(|cause| cause.downcast_ref())
        {
            Some(cause) => self.explained(cause),
            None if error.is_parse() => invalid(),
            None => io::Error::other(error.to_string()),
        }
    }

    /// Replaces an error of TLS with its cause and remedy.
    fn explained(&self, error: &io::Error) -> io::Error {
        match self.tls.as_ref().and_then(|tls| tls.explain(error)) {
            Some(explanation) => io::Error::new(io::ErrorKind::InvalidData, explanation),
            None => io::Error::new(error.kind(), error.to_string()),
        }
    }
}

/// An `http` or `https` URL without a login.
pub(crate) struct Url {
    pub(crate) is_https: bool,
    authority: String,
    host: String,
    port: u16,
    /// With the query.
    path: String,
}

impl Url {
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let url: Uri = url.parse().ok()?;
        let (is_https, default_port) = match url.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let (authority, host) = (url.authority()?.to_string(), url.host()?);
        let port = if authority == host { default_port } else { url.port_u16()? };
        let (host, path) = (host.trim_matches(['[', ']']).to_owned(), url.path_and_query()?.to_string());
        (!host.is_empty() && !authority.contains('@')).then_some(Self {
            is_https,
            authority,
            host,
            port,
            path,
        })
    }
}

/// Escapes a value of a form or a segment of a path.
pub fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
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
        let api =
            Api { url: Url::parse("http://a").unwrap(), tls: None, headers: Vec::new(), body_bytes_max: 5 };
        let (ours, mut theirs) = tokio::io::duplex(32);
        let server = async move {
            theirs.read_u8().await.unwrap();
            drop(theirs.write_all(response.as_bytes()).await);
        };
        Ok(tokio::join!(api.exchange(ours, Request::default()), server).0?.body)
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

    #[test]
    fn urls() {
        let parts = |url| Url::parse(url).map(|url| format!("{} {} {}", url.host, url.port, url.path));
        assert_eq!(parts("https://id.example/a/b?c=d").unwrap(), "id.example 443 /a/b?c=d");
        assert_eq!(parts("http://[::1]:8080").unwrap(), "::1 8080 /");
        assert_eq!(parts("http://[::1]/t").unwrap(), "::1 80 /t");
        for bad in [
            "id.example/t",
            "ftp://a/t",
            "http://a:port",
            "http://a:65536",
            "https:///t",
            "https://u:p@a/t",
            "https://u@a:1",
            "https://a/\r\nX: y",
        ] {
            assert_eq!(parts(bad), None, "{bad}");
        }
    }
}
