//! A minimal HTTP client with one request per connection, for OAuth servers and schema registries.
//!
//! Deliberately absent: proxies, and redirects, which would send a secret elsewhere.

use std::io;

use headwater_env::Env;
use headwater_env::net::Connection;
use httparse::Status;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::settings::{SecuritySettings, SettingsError, Unread};
use crate::tls::Tls;

const HEADERS_MAX: usize = 128;
const API_RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Sends requests to the paths below one URL.
pub struct Api {
    env: Env,
    origin: Origin,
    authority: String,
    base_path: String,
}

impl Api {
    /// Checks `url`, and reads the files of the TLS settings, which have the same names as those for brokers.
    ///
    /// # Errors
    /// If the URL or a setting is invalid, or a setting has no effect.
    pub fn new(env: &Env, url: &str, settings: &SecuritySettings) -> Result<Self, SettingsError> {
        let invalid = || SettingsError("expected a URL such as http://host:port or https://host/path".into());
        let (url, env, mut settings) =
            (Url::parse(url).ok_or_else(invalid)?, env.clone(), Unread::new(settings));
        let tls = url.is_https.then(|| Tls::for_brokers(&env, &mut settings)).transpose()?;
        if let Some(name) = settings.names().first() {
            return Err(SettingsError(format!("`{name}` has no effect for this URL; remove it")));
        }
        let base_path = format!("/{}", url.path).trim_end_matches('/').to_owned();
        let origin = Origin::new(&url, tls, API_RESPONSE_BYTES_MAX);
        Ok(Self { env, origin, authority: url.authority.to_owned(), base_path })
    }

    /// Returns the host and port of the URL.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Sends a request, without a timeout. `path` starts with a slash, and `headers` holds complete lines.
    ///
    /// # Errors
    /// Why there is no response.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<Response, String> {
        let (Self { authority, base_path, .. }, length) = (self, body.len());
        let request = format!(
            "{method} {base_path}{path} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: headwater\r\n\
             Connection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        let outcome = self.origin.exchange(&self.env, &request).await;
        outcome.map_err(|error| self.origin.explain(&error).unwrap_or_else(|| error.to_string()))
    }
}

/// A server, and how to connect to it.
pub(crate) struct Origin {
    pub(crate) host: String,
    pub(crate) port: u16,
    tls: Option<Tls>,
    response_bytes_max: usize,
}

impl Origin {
    pub(crate) fn new(url: &Url, tls: Option<Tls>, response_bytes_max: usize) -> Self {
        Self { host: url.host.to_owned(), port: url.port, tls, response_bytes_max }
    }

    /// Returns the cause and the remedy if `error` comes from TLS.
    pub(crate) fn explain(&self, error: &io::Error) -> Option<String> {
        self.tls.as_ref()?.explain(error)
    }

    pub(crate) async fn exchange(&self, env: &Env, request: &str) -> io::Result<Response> {
        let Connection::Tcp(stream) = env.connect(&self.host, self.port).await? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        match &self.tls {
            Some(tls) => self.exchange_on(tls.connect(&self.host, stream).await?, request).await,
            None => self.exchange_on(stream, request).await,
        }
    }

    async fn exchange_on(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        request: &str,
    ) -> io::Result<Response> {
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut received = Vec::new();
        loop {
            let has_ended = match stream.read_buf(&mut received).await {
                // Many servers close without ending the TLS session. A truncated body is not valid JSON.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => true,
                count => count? == 0,
            };
            if received.len() > self.response_bytes_max {
                return Err(invalid());
            }
            match Response::parse(&received, has_ended)? {
                Some(response) => return Ok(response),
                None if has_ended => return Err(io::ErrorKind::UnexpectedEof.into()),
                None => {}
            }
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct Url<'a> {
    pub(crate) is_https: bool,
    pub(crate) authority: &'a str,
    host: &'a str,
    port: u16,
    /// Without the first slash.
    pub(crate) path: &'a str,
}

impl<'a> Url<'a> {
    pub(crate) fn parse(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (is_https, default_port) = match scheme {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, default_port),
        };
        let host = host.trim_matches(['[', ']']);
        let is_valid =
            !host.is_empty() && !host.contains(['@', '?']) && url.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then_some(Self { is_https, authority, host, port, path })
    }
}

/// Escapes a value of a form or a segment of a path.
pub fn percent_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its answer is not HTTP, or too long; check the URL")
}

/// A complete response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns `None` while the response is incomplete.
    pub(crate) fn parse(bytes: &[u8], has_ended: bool) -> io::Result<Option<Self>> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let Status::Complete(start) = head.parse(bytes).map_err(|_| invalid())? else { return Ok(None) };
        let header = |name| head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        let mut rest = &bytes[start..];
        let mut body = Vec::new();
        if header("transfer-encoding").is_some() {
            loop {
                let chunk = httparse::parse_chunk_size(rest).map_err(|_| invalid())?;
                let Status::Complete((start, length)) = chunk else { return Ok(None) };
                if length == 0 {
                    break;
                }
                let length = usize::try_from(length).map_err(|_| invalid())?;
                let Some((data, [_, _, more @ ..])) = rest[start..].split_at_checked(length) else {
                    return Ok(None);
                };
                body.extend(data);
                rest = more;
            }
        } else if let Some(length) = header("content-length") {
            let length: usize = String::from_utf8_lossy(length.value).parse().map_err(|_| invalid())?;
            let Some(data) = rest.get(..length) else { return Ok(None) };
            body.extend(data);
        } else if has_ended {
            body.extend(rest);
        } else {
            return Ok(None);
        }
        Ok(Some(Self { status: head.code.unwrap_or_default(), body }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls() {
        let parts = |url| Url::parse(url).map(|url| (url.host, url.port, url.path));
        assert_eq!(parts("https://id.example/a/b?c=d"), Some(("id.example", 443, "a/b?c=d")));
        assert_eq!(parts("http://[::1]:8080"), Some(("::1", 8080, "")));
        assert_eq!(parts("http://[::1]/t"), Some(("::1", 80, "t")));
        for bad in [
            "id.example/t",
            "ftp://a/t",
            "https:///t",
            "https://u:p@a/t",
            "https://u@a:1",
            "https://a/\r\nX: y",
        ] {
            assert_eq!(parts(bad), None, "{bad}");
        }
    }
}
