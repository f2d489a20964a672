//! The embedded files: the web console and the OpenAPI document.
//!
//! The console consists of plain ES modules in `console/`, and uses only the public REST API.

use axum::http::Method;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use headwater_env::Env;

use crate::login::random_token;

/// The paths and contents of the files in `console/`, from `build.rs`.
static FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/console.rs"));
/// Marks the inline scripts of the page.
const NONCE: &str = r#"nonce="""#;

/// Returns the file at `path`, if there is one.
pub(crate) fn file(env: &Env, method: &Method, path: &str) -> Option<Response> {
    let find = |path| FILES.iter().find(|(name, _)| *name == path).map(|(_, content)| *content);
    let content = match path {
        _ if !matches!(*method, Method::GET | Method::HEAD) => return None,
        "/" => return Some(page(env, find("/console/index.html")?)),
        "/openapi.yaml" => include_str!("../openapi.yaml"),
        _ => find(path)?,
    };
    let media_type = match path.rsplit('.').next() {
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("yaml") => "application/yaml",
        _ => "text/plain; charset=utf-8",
    };
    Some(([(CONTENT_TYPE, media_type)], content).into_response())
}

/// Returns the page with a policy that allows no other host, and no inline script but its own.
fn page(env: &Env, html: &str) -> Response {
    let nonce = random_token(env);
    let policy = format!(
        "default-src 'none'; script-src 'self' 'nonce-{nonce}'; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'"
    );
    let html = html.replace(NONCE, &format!("nonce=\"{nonce}\""));
    ([(CONTENT_SECURITY_POLICY, policy)], Html(html)).into_response()
}
