//! The schema registry. `headwater-registry` decides everything; this file only translates HTTP.

use axum::extract::{Query, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_registry::{MEDIA_TYPE, parse_json};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::login::AdminCall;
use crate::request::{Body, OTHER_BODY_BYTES_MAX, header};

/// The form of another site can send none of them.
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
    let accepted = header(http.headers(), "accept").unwrap_or_default();
    let media_type = BODY_TYPES[..3].iter().find(|one| accepted.contains(**one)).unwrap_or(&MEDIA_TYPE);
    if matches!(*http.method(), Method::POST | Method::PUT) {
        let body = Body::read(http, OTHER_BODY_BYTES_MAX).await?;
        if !BODY_TYPES.contains(&&*body.media_type) {
            return Err(body.wrong_type().hint("send `Content-Type: application/json`"));
        }
        request.body =
            parse_json(body.parse::<&RawValue>()?.get().as_bytes()).map_err(Error::unprocessable)?;
    }
    Ok(match call.registry().call(request).await? {
        // The text of a schema.
        Value::String(text) => ([(CONTENT_TYPE, *media_type)], text).into_response(),
        answer => ([(CONTENT_TYPE, *media_type)], answer.to_string()).into_response(),
    })
}

impl From<headwater_registry::Error> for Error {
    fn from(cause: headwater_registry::Error) -> Self {
        let status = StatusCode::from_u16(cause.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let (code, hint) = match cause.status() {
            403 => {
                ("TOPIC_AUTHORIZATION_FAILED", "ask an administrator for an ACL, or log in as another user")
            }
            404 => ("NOT_FOUND", "`GET /subjects?deleted=true` lists all subjects"),
            409 => ("INCOMPATIBLE_SCHEMA", "change the schema, or the compatibility of the subject"),
            500.. => ("REGISTRY_UNAVAILABLE", "try again; `headwater doctor` finds what has failed"),
            _ => ("INVALID_REQUEST", "correct the request as the message says"),
        };
        let mut error = Self::new(status, code, cause.message).hint(hint);
        error.error_code = cause.code;
        error
    }
}
