//! The proxy that the variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` select.

use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_error::{Explain, Explanation};
use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Url;

const ANSWER_BYTES_MAX: usize = 16 << 10;
/// This machine and its metadata service. A proxy cannot reach them, and must not see the credentials from there.
const ALWAYS_DIRECT: &str = "localhost,127.0.0.0/8,::1,169.254.0.0/16,fd00:ec2::/32";

/// An HTTP proxy. If it rejects a request, the error has the kind `PermissionDenied`.
#[derive(Clone)]
pub struct Proxy {
    pub(super) url: Url,
    /// The value of `Proxy-Authorization`.
    pub(super) login: Option<String>,
}

impl Proxy {
    /// Returns the proxy for `target`, if it has one.
    ///
    /// # Errors
    /// If the variable is invalid.
    pub fn for_url(target: &Url) -> Result<Option<Self>, Explanation> {
        let name = if target.is_https { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        Self::named(target, name, &variable(name))
    }

    /// Returns the proxy in the `value` of the setting `name`, unless `target` is reached directly.
    ///
    /// # Errors
    /// If the value is invalid.
    pub fn named(target: &Url, name: &str, value: &str) -> Result<Option<Self>, Explanation> {
        if value.is_empty() || is_direct(target, &variable("NO_PROXY")) {
            return Ok(None);
        }
        Self::parse(name, value).map(Some)
    }

    pub(super) fn parse(name: &str, value: &str) -> Result<Self, Explanation> {
        let (scheme, rest) = value.split_once("://").unwrap_or(("http", value));
        let (login, address) =
            rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        // The value is not shown, because it may hold a password.
        let url = if scheme == "http" { Url::parse(&format!("http://{address}")) } else { None };
        let url = url.ok_or_else(|| {
            format!("{name} is invalid or not supported")
                .with_hint("write `http://[USER:PASSWORD@]HOST:PORT`")
        })?;
        let basic =
            |login| format!("Basic {}", BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(login))));
        Ok(Self { url, login: login.map(basic) })
    }

    /// Asks the proxy to connect `stream` to `target`.
    pub(super) async fn tunnel(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        target: &Url,
    ) -> io::Result<()> {
        let Url { host, port, .. } = target;
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let login =
            self.login.as_ref().map(|login| format!("Proxy-Authorization: {login}\r\n")).unwrap_or_default();
        let request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{login}\r\n");
        stream.write_all(request.as_bytes()).await?;
        // Byte by byte, because what follows the answer belongs to TLS.
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") && answer.len() < ANSWER_BYTES_MAX {
            answer.push(stream.read_u8().await?);
        }
        match String::from_utf8_lossy(&answer).split_whitespace().nth(1).and_then(|code| code.parse().ok()) {
            Some(200..300) => Ok(()),
            status => Err(self.rejection(status.unwrap_or(0))),
        }
    }

    pub(super) fn rejection(&self, status: u16) -> io::Error {
        let is_temporary = matches!(status, 408 | 429 | 500..);
        let kind = if is_temporary { io::ErrorKind::Other } else { io::ErrorKind::PermissionDenied };
        let reason = format!("the proxy {} answers with the status {status}", self.url.authority);
        io::Error::new(kind, reason.with_hint("check HTTPS_PROXY, HTTP_PROXY and NO_PROXY"))
    }
}

fn variable(name: &str) -> String {
    std::env::var(name.to_lowercase()).or_else(|_| std::env::var(name)).unwrap_or_default()
}

/// Returns whether `target` is reached without a proxy. `exceptions` is the value of `NO_PROXY`.
fn is_direct(target: &Url, exceptions: &str) -> bool {
    // Any proxy will do, because only the exceptions decide.
    let matcher = Matcher::builder().all("proxy").no(format!("{ALWAYS_DIRECT},{exceptions}")).build_lossy();
    format!("http://{}", target.authority).parse::<Uri>().is_ok_and(|uri| matcher.intercept(&uri).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_match_whole_labels() {
        let is_direct =
            |host, exceptions| is_direct(&Url::parse(&format!("https://{host}")).unwrap(), exceptions);
        for exceptions in ["*", "a, Corp.example", ".corp.example", "example"] {
            assert!(is_direct("S3.corp.example", exceptions), "{exceptions}");
        }
        for exceptions in ["", "orp.example", "s3.corp"] {
            assert!(!is_direct("s3.corp.example", exceptions), "{exceptions}");
        }
        assert!(is_direct("10.1.2.3:9000", "10.0.0.0/8"));
        for host in ["localhost", "127.0.0.1:9000", "[::1]", "169.254.169.254", "[fd00:ec2::23]"] {
            assert!(is_direct(host, ""), "{host}");
        }
    }
}
