//! Keeps the pages of other sites from using the server through a visitor's browser.
//!
//! A page can send requests to any address, but the browser marks them with `Origin` and `Sec-Fetch-Site`. A page can
//! also point its own name at this server (DNS rebinding), but then `Host` has that name.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};

use crate::error::{Error, Result};
use crate::request::header;

/// Fails unless `Host` is an IP address, `localhost`, or one of `names`.
pub(crate) fn check_host(headers: &HeaderMap, names: &[String]) -> Result<()> {
    let authority = header(headers, "host").and_then(|host| host.parse::<Authority>().ok());
    let host = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
    let mut names = names.iter().map(String::as_str).chain(["localhost"]);
    if host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    Err(Error::new(
        StatusCode::FORBIDDEN,
        "HOST_NOT_ALLOWED",
        format!("this server is not known as `{host}`"),
    )
    .hint("use its IP address or the link that Python shows, or start it with `--http-host NAME`"))
}

/// Fails if a browser has sent the request for a page of another origin, which includes other ports.
pub(crate) fn check_site(headers: &HeaderMap) -> Result<()> {
    // `Sec-Fetch-Site` is also right behind a proxy that changes `Host`, but browsers omit it for plain HTTP.
    let is_own = match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            origin.split_once("://").is_some_and(|(_, host)| Some(host) == header(headers, "host"))
        }
        (None, None) => true,
    };
    if is_own {
        return Ok(());
    }
    Err(Error::new(
        StatusCode::FORBIDDEN,
        "CROSS_SITE_REQUEST",
        "pages of other sites cannot use this server",
    )
    .hint("enter the URL in the address bar, or call it from a program; a proxy must pass on `Host`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()))
            .collect()
    }

    #[test]
    fn only_known_names_and_addresses_pass() {
        let passes = |host| check_host(&headers(&[("host", host)]), &["node1".into()]).is_ok();
        for host in ["127.0.0.1:1", "[::1]:1", "LOCALHOST", "node1:8082", "192.0.2.1"] {
            assert!(passes(host), "{host}");
        }
        for host in ["", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "node1@evil"] {
            assert!(!passes(host), "{host}");
        }
        assert!(check_host(&HeaderMap::new(), &[]).is_err());
    }

    #[test]
    fn other_ports_are_other_sites() {
        let passes = |name, value| check_site(&headers(&[("host", "localhost:1"), (name, value)])).is_ok();
        assert!(passes("origin", "http://localhost:1") && passes("sec-fetch-site", "none"));
        for origin in ["http://localhost:12", "http://localhost", "null", "http://é"] {
            assert!(!passes("origin", origin), "{origin}");
        }
        assert!(!passes("sec-fetch-site", "same-site") && !passes("sec-fetch-site", "cross-site"));
    }
}
