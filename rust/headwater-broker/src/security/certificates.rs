//! Reloads the certificates of the listeners when their files change, and warns before they expire.
//!
//! Open connections keep working. If the new files are unusable, for example while they are being written, the listener
//! keeps its current certificate.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_security::{Expiry, SettingsError};

use super::{BetweenNodes, SecuredListener};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const DAY_MS: i64 = 24 * 3600 * 1000;
/// From this long before the expiry, a warning is logged once a day.
const WARNING_MS: i64 = 30 * DAY_MS;
/// From this long before the expiry, it is a problem of the node; but only in the last quarter of a short validity.
const PROBLEM_MS: i64 = 7 * DAY_MS;

/// Watches the files of a listener with TLS. `set_problem` receives the listener's problem, if any, after each check.
pub(crate) async fn watch(
    env: Env,
    listener: Arc<SecuredListener>,
    between_nodes: Arc<BetweenNodes>,
    set_problem: impl Fn(Option<String>),
) {
    let (name, mut warned_at_ms, mut failure) = (listener.name.clone(), i64::MIN, None);
    while let Some(Expiry { subject, date, valid_ms }) =
        listener.tls.load_full().map(|tls| tls.expiry().clone())
    {
        let (now_ms, left_ms) = (env.wall_ms(), valid_ms.end - env.wall_ms());
        let expires = if left_ms > 0 { "expires" } else { "has expired" };
        let warning =
            format!("the certificate `{subject}` of the listener {name} {expires} on {date}; renew it");
        if left_ms < WARNING_MS && now_ms.saturating_sub(warned_at_ms) >= DAY_MS {
            tracing::warn!("{warning}");
            warned_at_ms = now_ms;
        }
        let is_urgent = left_ms < PROBLEM_MS.min((valid_ms.end - valid_ms.start) / 4);
        set_problem(failure.clone().or(is_urgent.then_some(warning)));
        tokio::time::sleep(CHECK_INTERVAL).await;

        let (own_env, listener, between_nodes) = (env.clone(), listener.clone(), between_nodes.clone());
        let outcome = env.blocking(move || reload(&own_env, &listener, &between_nodes)).await;
        if outcome == Ok(true) {
            tracing::info!(listener = &*name, "loaded new certificates");
            warned_at_ms = i64::MIN;
        }
        failure = outcome
            .err()
            .map(|error| format!("the listener {name} keeps its previous certificates: {error}"));
    }
}

/// Reads the files if they differ from those in use, and returns whether they did. Blocking.
fn reload(
    env: &Env,
    listener: &SecuredListener,
    between_nodes: &BetweenNodes,
) -> Result<bool, SettingsError> {
    let fingerprint = listener.settings.fingerprint(env);
    if *listener.fingerprint.lock() == fingerprint {
        return Ok(false);
    }
    let tls = listener.settings.load_tls(env)?;
    if listener.is_between_nodes {
        match listener.settings.load_client(env) {
            Err(error) if between_nodes.credentials.load().is_ok() => return Err(error),
            credentials => between_nodes.credentials.store(Arc::new(credentials)),
        }
    }
    listener.tls.store(tls.map(Arc::new));
    *listener.fingerprint.lock() = fingerprint;
    Ok(true)
}
