//! The schema registry. `headwater-registry` decides everything; this file only translates HTTP.

use axum::extract::{Query, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_registry::{BODY_MEMORY_BYTES_MAX, MEDIA_TYPE, parse_json_within};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::login::AdminCall;
use crate::request::{Body, OTHER_BODY_BYTES_MAX, header};

/// The accepted types of a body. An HTML form on another site cannot send any of them.
const BODY_TYPES: [&str; 4] =
    [MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];

/// Answers any call of the registry.
pub(crate) async fn serve(
    call: AdminCall,
    Query(query): Query<Vec<(String, String)>>,
    http: Request,
) -> Result<Response> {
    let method = if http.method() == Method::HEAD { "GET" } else { http.method().as_str() };
    let mut request =
        headwater_registry::Request { query, ..headwater_registry::Request::at(method, http.uri().path()) };
    let media_type = answer_type(header(http.headers(), "accept").unwrap_or_default())?;
    // Counts against the memory for requests while the call waits for its turn.
    let body;
    if matches!(*http.method(), Method::POST | Method::PUT) {
        body = Body::read(http, OTHER_BODY_BYTES_MAX).await?;
        request.body = parse(&body)?;
    }
    Ok(match call.registry().call(request).await? {
        // The text of a schema.
        Value::String(text) => ([(CONTENT_TYPE, media_type)], text).into_response(),
        answer => ([(CONTENT_TYPE, media_type)], answer.to_string()).into_response(),
    })
}

fn answer_type(accepted: &str) -> Result<&'static str> {
    let accepted = accepted.to_ascii_lowercase();
    let takes_any = accepted.is_empty()
        || accepted.split(',').any(|one| one.trim().trim_start_matches("application/").starts_with('*'));
    let named = BODY_TYPES[..3].iter().copied().find(|one| accepted.contains(one));
    named.or(takes_any.then_some(MEDIA_TYPE)).ok_or_else(|| {
        Error::new(StatusCode::NOT_ACCEPTABLE, "NOT_ACCEPTABLE", "HTTP 406 Not Acceptable")
            .hint("send `Accept: application/json`")
    })
}

fn parse(body: &Body) -> Result<Value> {
    if !BODY_TYPES.contains(&&*body.media_type) {
        let message = "HTTP 415 Unsupported Media Type";
        return Err(Error::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message)
            .hint("send `Content-Type: application/json`"));
    }
    parse_json_within(body.parse::<&RawValue>()?.get().as_bytes(), BODY_MEMORY_BYTES_MAX)
        .map_err(|error| Error::unprocessable(error.to_string()))
}

impl From<headwater_registry::Error> for Error {
    fn from(cause: headwater_registry::Error) -> Self {
        // If another registry rejects the login of this server, that of the caller is still valid.
        let status = if cause.status() == 401 { 502 } else { cause.status() };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let (code, hint) = match cause.status() {
            403 => {
                ("TOPIC_AUTHORIZATION_FAILED", "ask an administrator for an ACL, or log in as another user")
            }
            404 => ("NOT_FOUND", "`GET /subjects?deleted=true` lists all subjects"),
            409 => ("INCOMPATIBLE_SCHEMA", "change the schema, or the compatibility of the subject"),
            _ if cause.is_referenced() => (
                "INVALID_REQUEST",
                "first delete the schemas that `referencedby?deleted=true` lists for this version",
            ),
            500.. => ("REGISTRY_UNAVAILABLE", "try again; `headwater doctor` finds what has failed"),
            _ => ("INVALID_REQUEST", "correct the request as the message says"),
        };
        let mut error = Self::new(status, code, "").hint(hint);
        // The message stays whole, because Confluent's clients show no other field.
        error.error_code = cause.code;
        error.message = cause.to_string();
        error
    }
}
