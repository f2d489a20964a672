//! The logins that `object_store` lacks. They come from the libraries of the clouds, as those of brokers do.
//!
//! These libraries are Python packages, so the program that has them provides [`VendorLibraries`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use object_store::CredentialProvider;

use super::cloud::Cloud;
use crate::Error;

/// Long enough for a login that asks the user to confirm.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(120);
/// How long before their expiry credentials are renewed, at most.
const RENEWAL_MS: i64 = 300_000;

static LIBRARIES: OnceLock<&'static dyn VendorLibraries> = OnceLock::new();

/// Returns a token and its expiry in ms since 1970. Blocking.
pub type TokenSource = Arc<dyn Fn() -> Result<(String, i64), Explanation> + Send + Sync>;

/// The libraries of Amazon, Microsoft and Google.
pub trait VendorLibraries: Sync {
    /// Returns the settings of an AWS profile. They are empty if the default profile does not exist. Blocking.
    ///
    /// # Errors
    /// The profile cannot be read. Unless it `is_needed`, a missing library gives a warning and no settings.
    fn aws_profile(&self, name: &str, is_needed: bool) -> Result<BTreeMap<String, String>, Explanation>;

    /// Returns the tokens of `aws`, `azure` or `google`. Those of AWS are a JSON array of its three keys.
    ///
    /// # Errors
    /// The program is ending. A missing library or login is only an error of the source.
    fn tokens(&self, cloud: &str, aws_profile: Option<&str>) -> Result<TokenSource, Explanation>;
}

/// Installs the libraries for all buckets of this process. Only the first call has an effect.
pub fn provide_libraries(libraries: &'static dyn VendorLibraries) {
    LIBRARIES.get_or_init(|| libraries);
}

/// Returns the libraries; `None` in a program without Python.
pub(super) fn libraries() -> Option<&'static dyn VendorLibraries> {
    LIBRARIES.get().copied()
}

pub(super) fn without_libraries() -> Explanation {
    "this login needs the Python package, and this program was built without it"
        .with_hint("use the `headwater` command of the Python wheel")
}

/// Keeps the credentials of a library until they must be renewed.
pub(super) struct VendorLogin<C> {
    env: Env,
    tokens: TokenSource,
    parse: fn(&str) -> Option<C>,
    /// Precedes the reason of a failure.
    failure: String,
    /// With the time of their renewal, in ms since 1970.
    cached: tokio::sync::Mutex<Option<(Arc<C>, i64)>>,
}

impl<C> VendorLogin<C> {
    pub(super) fn new(
        env: &Env,
        cloud: Cloud,
        aws_profile: Option<&str>,
        parse: fn(&str) -> Option<C>,
        failure: &str,
    ) -> crate::Result<Self> {
        let tokens: TokenSource = match libraries() {
            Some(libraries) => libraries.tokens(cloud.name(), aws_profile).map_err(Error::Invalid)?,
            None => Arc::new(|| Err(without_libraries())),
        };
        Ok(Self { env: env.clone(), tokens, parse, failure: failure.to_owned(), cached: None.into() })
    }

    async fn renew(&self) -> Result<(Arc<C>, i64), Explanation> {
        let tokens = Arc::clone(&self.tokens);
        let answer = tokio::time::timeout(LOGIN_TIME_MAX, self.env.blocking(move || tokens())).await;
        let (token, expiry_ms) = answer.map_err(|_| "the login has timed out")??;
        let credential = (self.parse)(&token).ok_or("the credentials contain an invalid character")?;
        let left_ms = expiry_ms.saturating_sub(self.env.wall_ms());
        Ok((Arc::new(credential), expiry_ms - (left_ms / 2).clamp(0, RENEWAL_MS)))
    }
}

impl<C> fmt::Debug for VendorLogin<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("VendorLogin")
    }
}

impl<C: Send + Sync> CredentialProvider for VendorLogin<C> {
    type Credential = C;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<C>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let mut cached = self.cached.lock().await;
            if let Some((credential, until_ms)) = cached.as_ref()
                && self.env.wall_ms() < *until_ms
            {
                return Ok(Arc::clone(credential));
            }
            // A login that has worked may work again, for example after an outage.
            let kind = if cached.is_some() { Error::Unavailable } else { Error::Failed };
            let failed = |reason: Explanation| object_store::Error::Generic {
                store: "login",
                source: kind(reason.context(&self.failure)).into(),
            };
            let fresh = self.renew().await.map_err(failed)?;
            let (credential, _) = cached.insert(fresh);
            Ok(Arc::clone(credential))
        })
    }
}
