//! Reads the headers and the body of a request, and limits what all requests use together.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::{Extensions, HeaderMap, StatusCode};
use futures_util::StreamExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{timeout, timeout_at};

use crate::connection::Peer;
use crate::error::{Error, Result};

pub(crate) const RECORDS_BODY_BYTES_MAX: usize = 8 << 20;
pub(crate) const OTHER_BODY_BYTES_MAX: usize = 2 << 20;
const ALL_BODIES_BYTES_MAX: usize = 64 << 20;
/// This much of each body does not count, so that large uploads cannot block small ones.
const FREE_BODY_BYTES: usize = 64 << 10;
const DECODERS_MAX: usize = 4;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for one of the [`Slots`].
const SLOT_WAIT: Duration = Duration::from_secs(10);

/// The limits of one server.
pub(crate) struct Limits {
    body_bytes: Arc<Semaphore>,
    pub(crate) decoders: Arc<Semaphore>,
    pub(crate) pages: Slots,
    pub(crate) tails: Slots,
    pub(crate) downloads: Slots,
    pub(crate) scrapes: Slots,
    /// Requests that only describe or change the cluster.
    pub(crate) admin: Slots,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes: Arc::new(Semaphore::new(ALL_BODIES_BYTES_MAX)),
            decoders: Arc::new(Semaphore::new(DECODERS_MAX)),
            pages: Slots::new(16, "reads"),
            tails: Slots::new(64, "tails"),
            downloads: Slots::new(8, "downloads"),
            scrapes: Slots::new(4, "scrapes"),
            admin: Slots::new(64, "administrative requests"),
        }
    }
}

/// A limit of the requests of one kind that run at the same time.
pub(crate) struct Slots {
    free: Arc<Semaphore>,
    count: usize,
    kind: &'static str,
}

impl Slots {
    pub(crate) fn new(count: usize, kind: &'static str) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), count, kind }
    }

    pub(crate) async fn take(&self) -> Result<OwnedSemaphorePermit> {
        let slot = timeout(SLOT_WAIT, Arc::clone(&self.free).acquire_owned()).await.ok().and_then(Result::ok);
        slot.ok_or_else(|| Error::busy(format!("the server already runs {} {}", self.count, self.kind)))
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

/// A complete body. It counts against the server's memory for bodies until it is dropped.
pub(crate) struct Body {
    bytes: Vec<u8>,
    /// The `Content-Type` without parameters, in lower case.
    pub(crate) media_type: String,
    _memory: Option<OwnedSemaphorePermit>,
}

impl Body {
    pub(crate) async fn read(request: Request, bytes_max: usize) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let app = &peer(&parts.extensions).app;
        let (mut chunks, deadline) = (body.into_data_stream(), app.env.now() + BODY_TIMEOUT);
        let (mut bytes, mut memory) = (Vec::new(), None::<OwnedSemaphorePermit>);
        let too_slow = |_| {
            Error::new(
                StatusCode::REQUEST_TIMEOUT,
                "BODY_TOO_SLOW",
                format!("the body took over {BODY_TIMEOUT:?}"),
            )
            .hint("send smaller requests")
        };
        while let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(too_slow)? {
            let chunk = chunk.map_err(Error::invalid)?;
            let size = bytes.len() + chunk.len();
            let counted = if size > FREE_BODY_BYTES { chunk.len() as u32 } else { 0 };
            let error = match Arc::clone(&app.limits.body_bytes).try_acquire_many_owned(counted) {
                _ if size > bytes_max => {
                    let message = format!("the body has more than {bytes_max} bytes");
                    Error::new(StatusCode::PAYLOAD_TOO_LARGE, "BODY_TOO_LARGE", message)
                        .hint("send smaller requests")
                }
                Err(_) => Error::busy("the server is receiving too many large requests"),
                Ok(mut permit) => {
                    memory.take().into_iter().for_each(|earlier| permit.merge(earlier));
                    memory = Some(permit);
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
        serde_json::from_slice(&self.bytes).map_err(|error| match error.is_data() {
            true => Error::unprocessable(error),
            false => Error::invalid(format!("invalid JSON: {error}")),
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
