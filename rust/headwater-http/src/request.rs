//! Reads the peer, the headers and the body of a request.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::{Extensions, HeaderMap, StatusCode};
use futures_util::StreamExt;
use headwater_env::sync::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use crate::App;
use crate::budgets::{FREE_BYTES, Lease};
use crate::error::{Error, Result};

pub(crate) const RECORDS_BODY_BYTES_MAX: usize = 8 << 20;
pub(crate) const OTHER_BODY_BYTES_MAX: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The client of one connection.
pub(crate) struct Peer {
    pub(crate) app: Arc<App>,
    pub(crate) address: IpAddr,
    /// The user that its certificate names.
    pub(crate) certificate_user: OnceLock<String>,
    /// Whether it has sent a request.
    pub(crate) has_request: AtomicBool,
    /// Whether it has passed the login.
    pub(crate) is_accepted: AtomicBool,
    /// The user of its last request; at first its address.
    pub(crate) user: Mutex<Arc<str>>,
    /// Whether the connection is new, a request runs, or the last response was a stream.
    pub(crate) is_busy: AtomicBool,
    /// Cancelled to close the connection, if too many are open.
    pub(crate) evicted: CancellationToken,
}

impl Peer {
    pub(crate) fn user(&self) -> Arc<str> {
        Arc::clone(&self.user.lock())
    }
}

pub(crate) fn peer(extensions: &Extensions) -> &Arc<Peer> {
    extensions.get().expect("`routes::respond` adds the peer")
}

/// Returns a header; an empty text if it is not ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Parses the parameter `name`, which must not be longer than `max`.
pub(crate) fn read_duration(name: &str, text: Option<String>, max: Duration) -> Result<Option<Duration>> {
    match text.as_deref().map(headwater_arrow::parse_duration).transpose() {
        Err(expects) => Err(Error::invalid(format!("`{name}` {expects}"))),
        Ok(Some(duration)) if duration > max => {
            Err(Error::invalid(format!("`{name}` must be at most {max:?}")))
        }
        Ok(duration) => Ok(duration),
    }
}

/// A complete body. It counts against its user's budget for requests until it is dropped.
pub(crate) struct Body {
    bytes: Vec<u8>,
    /// The `Content-Type` without parameters, in lower case.
    pub(crate) media_type: String,
    _memory: Option<Lease>,
}

impl Body {
    pub(crate) async fn read(request: Request, bytes_max: usize) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let peer = peer(&parts.extensions);
        let app = &peer.app;
        let bytes_max = bytes_max.min(app.config.memory.limit(RECORDS_BODY_BYTES_MAX));
        let mut chunks = body.into_data_stream();
        let deadline = app.env.now() + BODY_TIMEOUT;
        let mut bytes = Vec::new();
        let mut memory = None::<Lease>;
        let too_slow = |_| {
            Error::new(
                StatusCode::REQUEST_TIMEOUT,
                "BODY_TOO_SLOW",
                format!("the body took over {BODY_TIMEOUT:?}"),
            )
            .hint("send smaller requests")
        };
        while let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(too_slow)? {
            let chunk = chunk.map_err(Error::malformed)?;
            let size = bytes.len() + chunk.len();
            let mut counted = Ok(());
            if size > FREE_BYTES {
                let lease = memory.get_or_insert_with(|| app.budgets.requests.share(&peer.user()).charge(0));
                // Parsing makes a copy.
                counted = lease.grow(2 * chunk.len());
            }
            let error = match counted {
                _ if size > bytes_max => {
                    let message = format!("the body has more than {bytes_max} bytes");
                    Error::new(StatusCode::PAYLOAD_TOO_LARGE, "BODY_TOO_LARGE", message)
                        .hint("send smaller requests")
                }
                Err(error) => error.into(),
                Ok(()) => {
                    bytes.extend_from_slice(&chunk);
                    continue;
                }
            };
            // Discard the rest of the body, because most clients only read the answer after they have sent everything.
            drop((bytes, memory));
            while app.env.now() < deadline
                && matches!(timeout_at(deadline, chunks.next()).await, Ok(Some(Ok(_))))
            {}
            return Err(error);
        }
        if header(&parts.headers, "content-encoding").is_some_and(|encoding| encoding != "identity") {
            return Err(
                unsupported_media("compressed bodies are not supported").hint("remove `Content-Encoding`")
            );
        }
        let media_type = header(&parts.headers, "content-type").and_then(|text| text.split(';').next());
        Ok(Self {
            bytes,
            media_type: media_type.unwrap_or_default().trim().to_ascii_lowercase(),
            _memory: memory,
        })
    }

    /// Parses a body of the type `application/json`, which the form of another site cannot send.
    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        if self.media_type != "application/json" {
            return Err(self
                .wrong_type()
                .hint("send `Content-Type: application/json`, as `curl --json` does"));
        }
        self.parse()
    }

    /// Parses a JSON object, whatever the media type.
    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        // serde would also accept a list with the fields in order.
        if !self.bytes.trim_ascii_start().starts_with(b"{") {
            return Err(Error::invalid("the body must be a JSON object"));
        }
        serde_json::from_slice(&self.bytes).map_err(|error| {
            if error.is_data() {
                Error::unprocessable(error.to_string())
            } else {
                Error::invalid(format!("invalid JSON: {error}"))
            }
        })
    }

    pub(crate) fn wrong_type(&self) -> Error {
        unsupported_media(&format!("this call does not accept the content type `{}`", self.media_type))
    }
}

fn unsupported_media(message: &str) -> Error {
    Error::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message)
}

/// Extracts a JSON body.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<()> for JsonBody<T> {
    type Rejection = Error;

    async fn from_request(request: Request, (): &()) -> Result<Self> {
        Body::read(request, OTHER_BODY_BYTES_MAX).await?.json().map(Self)
    }
}
