//! A call of the registry's API.

use headwater_security::http::percent_encoded;
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// The path of the call that fails if the registry accepts no schemas. HTTP does not serve it.
pub(crate) const HEALTH: &str = "health";
/// The path of the calls for copies and backups.
pub(crate) const COPY: &str = "copy";

/// A call of Confluent's REST API, whether it travels over HTTP or not.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The segments of the path, without escapes.
    pub path: Vec<String>,
    /// The parameters, without escapes.
    pub query: Vec<(String, String)>,
    /// The body; null for none.
    pub body: Value,
}

impl Request {
    /// Creates a request without parameters and body.
    pub(crate) fn new(method: &str, path: &[&str]) -> Self {
        Self { method: method.into(), path: path.iter().map(|&one| one.into()).collect(), ..Self::default() }
    }

    /// Creates a request for the path of a URL.
    pub fn at(method: &str, path: &str) -> Self {
        Self {
            method: method.into(),
            path: path.split('/').skip(1).map(decoded).collect(),
            ..Self::default()
        }
    }

    /// Reads the output of [`target`](Self::target).
    pub(crate) fn of_target(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Self {
            query: pairs.map(|(name, value)| (decoded(name), decoded(value))).collect(),
            ..Self::at(method, path)
        }
    }

    /// Adds the parameter `name=true` if `is_set`.
    #[must_use]
    pub(crate) fn with_flag(mut self, name: &str, is_set: bool) -> Self {
        if is_set {
            self.query.push((name.into(), "true".into()));
        }
        self
    }

    /// Adds the parameter `subject`, which chooses the context of an id.
    #[must_use]
    pub(crate) fn with_subject(mut self, subject: &str) -> Self {
        self.query.push(("subject".into(), subject.into()));
        self
    }

    /// Sets the body.
    #[must_use]
    pub(crate) fn with_body(self, body: Value) -> Self {
        Self { body, ..self }
    }

    pub(crate) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(own, _)| own == name).map(|(_, value)| &**value)
    }

    pub(crate) fn parameter<'a>(&'a self, name: &'a str) -> &'a str {
        self.parameters(name).next().unwrap_or_default()
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.parameter(name).eq_ignore_ascii_case("true")
    }

    /// Returns the path and the query for a URL.
    pub(crate) fn target(&self) -> String {
        let mut target = String::new();
        for segment in &self.path {
            target += &format!("/{}", percent_encoded(segment));
        }
        for (index, (name, value)) in self.query.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            target += &format!("{separator}{}={}", percent_encoded(name), percent_encoded(value));
        }
        target
    }
}

pub(crate) fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
