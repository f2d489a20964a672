//! OAuth tokens, and the callback with which an application provides them. `sasl/oauth.rs` uses them to log in.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An OAuth 2 access token.
#[derive(Clone, Default)]
pub struct Token {
    /// The token, without `Bearer`.
    pub value: String,
    /// When it expires, in milliseconds since the Unix epoch. With `None`, each login requests a token.
    pub expires_at_ms: Option<i64>,
    /// SASL extensions to send with it (KIP-342).
    pub extensions: BTreeMap<String, String>,
}

/// A function that returns a token, or why there is none. It may block, and is never called concurrently by one client.
#[derive(Clone)]
pub struct TokenCallback {
    pub(crate) name: &'static str,
    pub(crate) call: Arc<dyn Fn() -> Result<Token, String> + Send + Sync>,
}

impl TokenCallback {
    /// Wraps a function. Errors and warnings refer to it by `name`.
    pub fn new(name: &'static str, call: impl Fn() -> Result<Token, String> + Send + Sync + 'static) -> Self {
        Self { name, call: Arc::new(call) }
    }
}

impl PartialEq for TokenCallback {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.call, &other.call)
    }
}

impl fmt::Debug for TokenCallback {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}
