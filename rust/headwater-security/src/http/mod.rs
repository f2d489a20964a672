//! The HTTP client for OAuth servers, schema registries and S3. An [`Api`] opens a connection for each request.
//!
//! Deliberately absent: redirects, which would send a secret elsewhere.

mod connection;
mod proxy;

use std::io;
use std::time::Duration;

use headwater_env::Env;
use headwater_error::Explain;
use headwater_macros::boxed;
use http_body_util::BodyExt;
use hyper::{Request, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub use self::connection::{Body, Connection};
pub use self::proxy::Proxy;
use crate::settings::{SecuritySettings, SettingsError, Unread};
use crate::tls::Tls;

/// Longer than the timeouts of all callers.
const API_SILENCE_MAX: Duration = Duration::from_secs(600);
const API_BODY_BYTES_MAX: usize = 16 << 20;

/// Names and values of headers.
pub type Headers = Vec<(&'static str, String)>;

/// Sends requests to one URL, or to the paths below it.
pub struct Api {
    pub(crate) url: Url,
    pub(crate) tls: Option<Tls>,
    pub(crate) proxy: Option<Proxy>,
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
    /// Checks `url`, and reads the files of the TLS settings, which have the same names as those for brokers. Without
    /// `proxy`, the environment may name one.
    ///
    /// # Errors
    /// If the URL or a setting is invalid, or a setting has no effect.
    pub fn new(
        env: &Env,
        url: &str,
        settings: &SecuritySettings,
        proxy: Option<&str>,
        headers: Headers,
    ) -> Result<Self, SettingsError> {
        let invalid = || SettingsError("expected a URL such as http://host:port or https://host/path".into());
        let url = Url::parse(url).ok_or_else(invalid)?;
        let mut settings = Unread::new(settings);
        let tls = if url.is_https { Some(Tls::for_brokers(env, &mut settings)?) } else { None };
        if let Some(name) = settings.names().first() {
            return Err(SettingsError(format!("`{name}` has no effect for this URL").with_hint("remove it")));
        }
        let proxy = match proxy {
            Some(value) => Proxy::parse("`proxy`", value).map(Some),
            None => Proxy::for_url(&url),
        };
        Ok(Self {
            proxy: proxy.map_err(SettingsError)?,
            url,
            tls,
            headers,
            body_bytes_max: API_BODY_BYTES_MAX,
        })
    }

    /// Returns the host of the URL.
    pub fn host(&self) -> &str {
        &self.url.host
    }

    /// Returns the host and port of the URL.
    pub fn authority(&self) -> &str {
        &self.url.authority
    }

    /// Sends a request with further `headers`, without a timeout.
    ///
    /// `path` is empty for the URL itself, or starts with a slash.
    ///
    /// # Errors
    /// Why there is no response. The kind is `InvalidData` if a retry cannot help.
    #[boxed]
    pub async fn send(
        &self,
        env: &Env,
        method: &str,
        path: &str,
        headers: &[(&'static str, String)],
        body: String,
    ) -> io::Result<Response> {
        let base = if path.is_empty() { &self.url.path } else { self.url.path.trim_end_matches('/') };
        let mut request =
            Request::builder().method(method).uri(format!("{base}{path}")).header("connection", "close");
        for (name, value) in self.headers.iter().chain(headers) {
            request = request.header(*name, value);
        }
        let body = Body::new(body.map_err(|never| match never {}));
        let request =
            request.body(body).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let mut connection = Connection::open(env, &self.url, self.tls.clone(), self.proxy.clone()).await?;
        let response = connection.send(request, self.body_bytes_max, API_SILENCE_MAX).await?;
        Ok(Response { status: response.status().as_u16(), body: response.into_body() })
    }
}

/// An `http` or `https` URL without a login.
#[derive(Clone)]
pub struct Url {
    /// Whether it needs TLS.
    pub is_https: bool,
    /// The host in lower case, and the port unless it is the default.
    pub authority: String,
    host: String,
    port: u16,
    /// With the query.
    path: String,
}

impl Url {
    /// Returns `None` for any other text.
    pub fn parse(url: &str) -> Option<Self> {
        let url: Uri = url.parse().ok()?;
        let (is_https, default_port) = match url.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let authority = url.authority()?.as_str().to_ascii_lowercase();
        let host = url.host()?.to_ascii_lowercase();
        let port = if authority == host { default_port } else { url.port_u16()? };
        let authority = authority.trim_end_matches(&format!(":{default_port}")).to_owned();
        let host = host.trim_matches(['[', ']']).to_owned();
        let path = url.path_and_query()?.to_string();
        if host.is_empty() || authority.contains('@') {
            return None;
        }
        Some(Self { is_https, authority, host, port, path })
    }
}

/// Escapes a value of a form or a segment of a path.
pub fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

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
