//! Requests to an OAuth server, one per connection: for tokens with client credentials (RFC 6749, section 4.4;
//! KIP-768), and for its public keys.
//!
//! Deliberately absent: proxies, and redirects, which would send the secret elsewhere.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_env::net::Connection;
use httparse::Status;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{LoginError, Token};
use crate::host::Shared;
use crate::settings::{Given, SettingsError, Unread};
use crate::tls::Tls;

/// Shorter than the default of `socket.connection.setup.timeout.ms`, so that the error names the endpoint.
const TIMEOUT: Duration = Duration::from_secs(8);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const HEADERS_MAX: usize = 128;
/// How many characters of the endpoint's explanation an error shows.
const EXPLANATION_MAX: usize = 300;

pub(crate) struct Endpoint {
    host: String,
    port: u16,
    tls: Option<Tls>,
    /// The whole HTTP request, with the secret if there is one.
    request: String,
}

impl Endpoint {
    pub(super) fn for_tokens(
        host: &Shared,
        url: &Given,
        settings: &mut Unread,
    ) -> Result<Self, SettingsError> {
        let is_encoded = settings.flag("sasl.oauthbearer.header.urlencode")?.unwrap_or(false);
        let mut credential = |key: &str, option| match settings.take_either(key, option)? {
            Some(given) => Ok(if is_encoded { form_encoded(&given.value) } else { given.value }),
            None => Err(SettingsError(format!("`{}` needs client credentials; set `{key}`", url.name))),
        };
        let id = credential("sasl.oauthbearer.client.id", "jaas.clientId")?;
        let secret = credential("sasl.oauthbearer.client.secret", "jaas.clientSecret")?;
        let scope = settings.take_either("sasl.oauthbearer.scope", "jaas.scope")?;
        let scope = scope.map(|scope| format!("&scope={}", form_encoded(&scope.value))).unwrap_or_default();
        let body = format!("grant_type=client_credentials{scope}");
        let rest = format!(
            "Authorization: Basic {}\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            BASE64_STANDARD.encode(format!("{id}:{secret}")),
            body.len(),
        );
        Self::new(host, ("POST", url, &rest), settings)
    }

    pub(crate) fn for_document(
        host: &Shared,
        url: &Given,
        settings: &mut Unread,
    ) -> Result<Self, SettingsError> {
        Self::new(host, ("GET", url, "\r\n"), settings)
    }

    /// `rest` is the end of the request, after the usual headers.
    fn new(
        host: &Shared,
        (method, url, rest): (&str, &Given, &str),
        settings: &mut Unread,
    ) -> Result<Self, SettingsError> {
        // The URL is not shown, because it may hold a password.
        let parts = Url::parse(&url.value).ok_or_else(|| {
            SettingsError(format!("`{}` expects https://host[:port]/path, http://… or file:…", url.name))
        })?;
        let request = format!(
            "{method} /{} HTTP/1.1\r\nHost: {}\r\nAccept: application/json\r\nUser-Agent: headwater\r\n\
             Connection: close\r\n{rest}",
            parts.path, parts.authority,
        );
        let tls = parts.is_https.then(|| Tls::for_token_endpoint(host, settings)).transpose()?;
        Ok(Self { host: parts.host.to_owned(), port: parts.port, tls, request })
    }

    /// Returns the body of the response, or why there is none.
    pub(crate) async fn document(&self, host: &Shared) -> Result<Vec<u8>, String> {
        match tokio::time::timeout(TIMEOUT, self.exchange(host))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
            Ok(Response { status: 200, body }) => Ok(body),
            Ok(response) => Err(format!("HTTP status {}", response.status)),
            Err(error) => Err(self
                .tls
                .as_ref()
                .and_then(|tls| tls.explain(&error))
                .unwrap_or_else(|| error.to_string())),
        }
    }

    pub(super) async fn request(&self, host: &Shared) -> Result<Token, LoginError> {
        let about = |why| format!("no token from the OAuth endpoint {}:{}: {why}", self.host, self.port);
        let asked_at_ms = host.wall_ms();
        let outcome = tokio::time::timeout(TIMEOUT, self.exchange(host)).await;
        match outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(response) if response.status == 429 || response.status >= 500 => {
                Err(LoginError::Unavailable(about(format!("HTTP status {}", response.status))))
            }
            Ok(response) => response.token(asked_at_ms).map_err(|why| LoginError::Failed(about(why))),
            Err(error) => Err(match self.tls.as_ref().and_then(|tls| tls.explain(&error)) {
                Some(why) => LoginError::Failed(about(why)),
                None if error.kind() == io::ErrorKind::InvalidData => {
                    LoginError::Failed(about(error.to_string()))
                }
                None => LoginError::Unavailable(about(error.to_string())),
            }),
        }
    }

    async fn exchange(&self, host: &Shared) -> io::Result<Response> {
        let Connection::Tcp(stream) = host.connect(&self.host, self.port).await? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        match &self.tls {
            Some(tls) => self.exchange_on(tls.connect(&self.host, stream).await?).await,
            None => self.exchange_on(stream).await,
        }
    }

    async fn exchange_on(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<Response> {
        stream.write_all(self.request.as_bytes()).await?;
        stream.flush().await?;
        let mut received = Vec::new();
        loop {
            let has_ended = match stream.read_buf(&mut received).await {
                // Many servers close without ending the TLS session. A truncated body is not valid JSON.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => true,
                count => count? == 0,
            };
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
    is_https: bool,
    authority: &'a str,
    host: &'a str,
    port: u16,
    /// Without the first slash.
    path: &'a str,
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

fn form_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

pub(crate) struct Response {
    status: u16,
    body: Vec<u8>,
}

impl Response {
    /// Returns `None` while the response is incomplete.
    pub(crate) fn parse(bytes: &[u8], has_ended: bool) -> io::Result<Option<Self>> {
        let invalid = || {
            io::Error::new(io::ErrorKind::InvalidData, "its answer is not HTTP, or too long; check the URL")
        };
        if bytes.len() > RESPONSE_BYTES_MAX {
            return Err(invalid());
        }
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

    pub(crate) fn token(&self, now_ms: i64) -> Result<Token, String> {
        let json: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let (200, Some(value)) = (self.status, json["access_token"].as_str()) else {
            // Only the fields of RFC 6749, section 5.2: the rest may hold a token.
            let fields = ["error", "error_description"].into_iter().filter_map(|field| json[field].as_str());
            let explanation: String = fields.map(|text| format!(", {}", text.escape_debug())).collect();
            return Err(format!(
                "HTTP status {} without `access_token`{explanation:.EXPLANATION_MAX$}; check the URL, the client id, \
                 the secret and the scope",
                self.status
            ));
        };
        // Some providers send the number as a string.
        let lifetime = &json["expires_in"];
        let seconds = lifetime.as_i64().or_else(|| lifetime.as_str()?.parse().ok());
        let expires_at_ms = seconds.map(|seconds| now_ms.saturating_add(seconds.saturating_mul(1000)));
        Ok(Token { value: value.to_owned(), expires_at_ms, ..Token::default() })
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

    #[test]
    fn a_response_is_complete_at_its_last_byte() {
        let body = r#"{"access_token":"t","expires_in":"2"}"#;
        let (first, second) = body.split_at(16);
        for (rest, needs_end) in [
            (format!("Content-Length: 37\r\n\r\n{body}"), false),
            (format!("Transfer-Encoding: chunked\r\n\r\n10\r\n{first}\r\n15\r\n{second}\r\n0\r\n"), false),
            (format!("\r\n{body}"), true),
        ] {
            let bytes = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
            assert!(
                (0..bytes.len()).all(|length| Response::parse(&bytes[..length], false).unwrap().is_none())
            );
            let token = Response::parse(&bytes, needs_end).unwrap().unwrap().token(5).unwrap();
            assert_eq!((token.value.as_str(), token.expires_at_ms), ("t", Some(2005)));
        }
    }

    #[test]
    fn errors_show_only_the_explanation() {
        let body = br#"{"error":"invalid_client","error_description":"no\nsuch client","id_token":"hidden"}"#;
        let error = Response { status: 401, body: body.to_vec() }.token(0).err().unwrap();
        assert!(error.contains(r"401 without `access_token`, invalid_client, no\nsuch client;"), "{error}");
        assert!(!error.contains("hidden"));
    }
}
