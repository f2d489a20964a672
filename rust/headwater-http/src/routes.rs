//! The table of all paths, and what happens before and after each handler.

use std::borrow::Cow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::{HttpBody, to_bytes};
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post, put};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::admin::{access, cluster, configs, groups, topics};
use crate::budgets;
use crate::error::{Error, Result};
use crate::login::TOKEN_HEADER;
use crate::records::{download, page, produce, tail};
use crate::request::Peer;
use crate::{Login, audit, console, login, metrics, origin, proxy_v2, registry};

/// The headers of every response that does not set them. A browser neither runs nor embeds such a response.
const DEFAULT_HEADERS: [(HeaderName, &str); 5] = [
    (header::CACHE_CONTROL, "no-store"),
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
];

/// With the value `~`, the path has that character in place of `%`, so that no proxy decodes the names in it.
const PATH_ESCAPE_HEADER: &str = "headwater-path-escape";

static ROUTES: LazyLock<TowerToHyperService<Router>> = LazyLock::new(|| TowerToHyperService::new(routes()));

#[rustfmt::skip]
fn routes() -> Router {
    Router::new()
        .route("/api/v1/topics/{topic}/records", get(page::read).post(produce::produce))
        .route("/api/v1/topics/{topic}/search", post(page::search))
        .route("/api/v1/topics/{topic}/tail", get(tail::follow))
        .route("/api/v1/topics/{topic}/records.{format}", get(download::download))
        .route("/api/v1/topics", get(topics::list).post(topics::create))
        .route("/api/v1/topics/{topic}", get(topics::describe).patch(topics::add_partitions).delete(topics::delete))
        .route("/api/v1/topics/{topic}/configs", get(configs::of_topic).patch(configs::alter_topic))
        .route("/api/v1/cleanup-policies", get(topics::cleanup_policies))
        .route("/api/v1/groups", get(groups::list))
        .route("/api/v1/groups/{group}", get(groups::describe).delete(groups::delete))
        .route("/api/v1/groups/{group}/offsets", get(groups::offsets).post(groups::commit))
.route("/api/v1/groups/{group}/configs", get(configs::of_group).patch(configs::alter_group))
        .route("/api/v1/groups/{group}/reset", post(groups::reset))
        .route("/api/v1/cluster", get(cluster::health))
        .route("/api/v1/partitions", get(topics::all_partitions))
        .route("/api/v1/nodes/{node}/configs", get(configs::of_node).patch(configs::alter_node))
        .route("/api/v1/nodes/{node}/disks", get(cluster::disks))
        .route("/api/v1/transactions", get(cluster::transactions))
        .route("/api/v1/doctor", get(cluster::doctor))
        .route("/api/v1/users", get(access::users))
        .route("/api/v1/users/{user}", put(access::set_password).delete(access::delete_user))
        .route("/api/v1/acls", get(access::acls).post(access::create_acl).delete(access::delete_acl))
        .route("/api/v1/quotas", get(access::quotas).patch(access::alter_quotas))
        .route("/api/v1/session", get(login::describe_session).post(login::create_token).delete(login::delete_token))
        .route("/brokers", get(proxy_v2::brokers))
        .route("/topics", get(proxy_v2::topics))
        .route("/topics/{topic}", get(proxy_v2::topic).post(proxy_v2::produce))
        .route("/topics/{topic}/partitions", get(proxy_v2::partitions))
        .route("/topics/{topic}/partitions/{partition}", get(proxy_v2::partition).post(proxy_v2::produce))
        .route("/topics/{topic}/partitions/{partition}/offsets", get(proxy_v2::offsets))
        .route("/subjects", get(registry::serve))
        .route("/subjects/{subject}", post(registry::serve).delete(registry::serve))
        .route("/subjects/{subject}/metadata", get(registry::serve))
        .route("/subjects/{subject}/versions", get(registry::serve).post(registry::serve))
        .route("/subjects/{subject}/versions/{version}", get(registry::serve).delete(registry::serve))
        .route("/subjects/{subject}/versions/{version}/schema", get(registry::serve))
        .route("/subjects/{subject}/versions/{version}/referencedby", get(registry::serve))
        .route("/schemas", get(registry::serve))
        .route("/schemas/types", get(registry::serve))
        .route("/schemas/ids/{id}", get(registry::serve))
        .route("/schemas/ids/{id}/schema", get(registry::serve))
        .route("/schemas/ids/{id}/subjects", get(registry::serve))
        .route("/schemas/ids/{id}/versions", get(registry::serve))
        .route("/schemas/guids/{guid}", get(registry::serve))
        .route("/schemas/guids/{guid}/ids", get(registry::serve))
        .route("/compatibility/subjects/{subject}/versions", post(registry::serve))
        .route("/compatibility/subjects/{subject}/versions/{version}", post(registry::serve))
        .route("/config", get(registry::serve).put(registry::serve).delete(registry::serve))
        .route("/config/{subject}", get(registry::serve).put(registry::serve).delete(registry::serve))
        .route("/mode", get(registry::serve).put(registry::serve).delete(registry::serve))
        .route("/mode/{subject}", get(registry::serve).put(registry::serve).delete(registry::serve))
        .route("/contexts", get(registry::serve))
        .route("/metrics", get(metrics::scrape))
        .route("/health/live", get(cluster::live))
        .route("/health/ready", get(cluster::ready))
        // Prepares the handlers once instead of for each request.
        .with_state(())
}

/// Answers a request.
pub(crate) async fn respond(peer: Arc<Peer>, mut request: Request<Incoming>) -> Response {
    // The console has its own form, so the browser must not open a dialog.
    let asks_for_password = matches!(peer.app.config.login, Login::User(_))
        && !request.headers().contains_key("x-requested-with");
    request.extensions_mut().insert(Arc::clone(&peer));
    peer.has_request.store(true, Ordering::Relaxed);
    peer.is_busy.store(true, Ordering::Relaxed);
    let mut response = route(&peer, request).await.into_response();
    peer.is_busy.store(response.body().size_hint().exact().is_none(), Ordering::Relaxed);
    // Without a login, the only large responses are the files of the console, which take no memory.
    if peer.is_accepted.load(Ordering::Relaxed) || peer.certificate_user.get().is_some() {
        response = budgets::charge_unsent(response, || peer.app.budgets.responses.share(&peer.user())).await;
    }
    let advice = match response.status() {
        StatusCode::UNAUTHORIZED if asks_for_password => {
            Some((header::WWW_AUTHENTICATE, r#"Basic realm="Headwater", charset="UTF-8""#))
        }
        StatusCode::TOO_MANY_REQUESTS => Some((header::RETRY_AFTER, "1")),
        _ => None,
    };
    for (name, value) in DEFAULT_HEADERS.into_iter().chain(advice) {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

async fn route(peer: &Peer, mut request: Request<Incoming>) -> Result<Response> {
    let app = &peer.app;
    let prefix = &app.config.prefix;
    if !prefix.is_empty() && request.uri().path() == prefix {
        // The page has relative URLs, which need the slash.
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        return Ok(Redirect::temporary(&format!("{prefix}/{query}")).into_response());
    }
    normalize(&mut request, prefix)?;
    let headers = request.headers();
    if let Some(file) = console::file(&app.env, request.method(), request.uri().path()) {
        // The files are public. Behind Jupyter's proxy, the page needs them before it can send its token.
        if !headers.contains_key("x-forwarded-context") {
            origin::check_host(headers, &app.config.hosts)?;
        }
        return Ok(file);
    }
    // A request with a valid token needs no origin check, because another site cannot know the token.
    if app.tokens.find(&app.env, headers).is_none() {
        origin::check_host(headers, &app.config.hosts)?;
        origin::check_site(headers)?;
    }
    if request.uri().path().starts_with("/consumers/") {
        return Err(Error::new(StatusCode::NOT_FOUND, "NOT_FOUND", "this server has no consumer instances")
            .hint("read with `GET /api/v1/topics/TOPIC/records?group=GROUP`, and then commit the offsets"));
    }
    if request.uri().path().starts_with("/contexts/") {
        return Err(Error::new(StatusCode::NOT_FOUND, "NOT_FOUND", "schema contexts are not supported")
            .hint("remove `/contexts/NAME` from the URL"));
    }
    // Reject a query that the handler would ignore: with `?preview=true`, it would make the change anyway.
    let takes_query =
        request.method().is_safe() || request.method() == "DELETE" && request.uri().path() == "/api/v1/acls";
    if !takes_query && request.uri().path().starts_with("/api/") && request.uri().query() > Some("") {
        return Err(Error::invalid("this call has no query parameters"));
    }
    let mut entry = audit::Entry::new(peer, request.method(), request.uri(), request.headers());
    if app.config.read_only && !only_reads(&request) {
        // The password was not checked, so the entry must not name its user or use that user's allowance.
        entry.credentials = None;
        entry.log(peer, StatusCode::FORBIDDEN);
        return Err(Error::read_only());
    }
    let Ok(mut response) = ROUTES.call(request).await;
    // Without a node, a rejected connection is the first sign that a password has changed.
    if matches!(response.status(), StatusCode::BAD_GATEWAY | StatusCode::INTERNAL_SERVER_ERROR)
        && let Some(credentials) = &entry.credentials
        && let Some(error) = app.callers()?.check_again(credentials, peer.address).await
    {
        response = error.into_response();
    }
    entry.log(peer, response.status());
    Ok(with_json_error(response).await)
}

/// Returns whether a read-only server accepts a request. A new call that is not a `GET` is rejected until it is listed.
fn only_reads(request: &Request<Incoming>) -> bool {
    let segments = Vec::from_iter(request.uri().path().split('/').skip(1));
    match (request.method().as_str(), &segments[..]) {
        (_, ["api", "v1", "session"]) => true,
        // The handler of a reset accepts only a preview.
        ("POST", ["api", "v1", "topics", _, "search"] | ["api", "v1", "groups", _, "reset"]) => true,
        ("POST", ["subjects", _] | ["compatibility", ..]) => {
            // A proxy in front of another registry could resolve these to the path that registers a schema.
            let path = headwater_registry::Request::at("POST", request.uri().path()).path;
            !path.iter().any(|name| name.contains("..") || name.contains("/versions"))
        }
        _ => request.method().is_safe(),
    }
}

/// Removes the prefix and, as REST Proxy does, a slash at the end. Moves the parameter `token` into its header, and
/// applies [`PATH_ESCAPE_HEADER`].
fn normalize(request: &mut Request<Incoming>, prefix: &str) -> Result<()> {
    let uri = request.uri().clone();
    let path = uri.path().strip_prefix(prefix).filter(|rest| rest.starts_with('/')).unwrap_or(uri.path());
    let path = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    let path = match request.headers().get(PATH_ESCAPE_HEADER) {
        None => Cow::from(path),
        Some(escape) if escape == "~" => path.replace('~', "%").into(),
        Some(_) => return Err(Error::invalid("the header `Headwater-Path-Escape` must be `~`")),
    };
    let parameters = || uri.query().unwrap_or_default().split('&');
    let token = parameters().find_map(|parameter| parameter.strip_prefix("token="));
    if let Some(token) = token {
        request.headers_mut().insert(TOKEN_HEADER, token.parse().map_err(Error::malformed)?);
    }
    if token.is_some() || path != uri.path() {
        let others: Vec<&str> = parameters().filter(|parameter| !parameter.starts_with("token=")).collect();
        *request.uri_mut() = format!("{path}?{}", others.join("&")).parse().map_err(Error::malformed)?;
    }
    Ok(())
}

/// Replaces the text errors of axum's router and extractors.
async fn with_json_error(response: Response) -> Response {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if response.status().is_success() || is_json {
        return response;
    }
    let (parts, body) = response.into_parts();
    let error = match parts.status {
        StatusCode::NOT_FOUND => Error::new(parts.status, "NOT_FOUND", "there is no such path"),
        StatusCode::METHOD_NOT_ALLOWED => {
            Error::new(parts.status, "METHOD_NOT_ALLOWED", "the path has other methods")
        }
        _ => {
            let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
            Error::invalid(
                String::from_utf8_lossy(&text).replace("Failed to deserialize query string", "invalid query"),
            )
        }
    };
    (parts.headers.get(header::ALLOW).map(|methods| [(header::ALLOW, methods.clone())]), error)
        .into_response()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_openapi_document_has_every_path() {
        let source = include_str!("routes.rs").lines();
        let routed = source.filter_map(|line| line.trim().strip_prefix(".route(\"/")?.split('"').next());
        let described = include_str!("../openapi.yaml").lines();
        let described = described.filter_map(|line| line.strip_prefix("  /")?.strip_suffix(':'));
        assert_eq!(routed.collect::<Vec<_>>(), described.collect::<Vec<_>>());
    }
}
