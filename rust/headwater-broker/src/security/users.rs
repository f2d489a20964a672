//! Looks up the users of the cluster, and creates the initial ones from `headwater.initial.users`.

use headwater_access::{Access, AccessRequest, Verifier};
use headwater_controller::{AccessError, Controller};
use headwater_env::Env;
use headwater_security::ScramCredential;

use crate::config::{BrokerConfig, ConfigError, elements};

const SETTING: &str = "headwater.initial.users";

/// Returns the credentials of a user; none for an unknown one.
pub(crate) fn credentials(access: &Access, user: &str) -> Vec<ScramCredential> {
    let verifiers = access.users.get(user).into_iter().flat_map(|verifiers| verifiers.values());
    verifiers.filter_map(|verifier| ScramCredential::parse(&verifier.0)).collect()
}

/// Reads the setting. Each element or line is `NAME:PASSWORD` or `NAME:VERIFIER`.
pub(super) fn initial(
    env: &Env,
    config: &BrokerConfig,
) -> Result<Vec<(String, ScramCredential)>, ConfigError> {
    let invalid = || ConfigError::Invalid {
        key: SETTING.to_owned(),
        value: "[hidden]".to_owned(),
        expected: "a list of NAME:PASSWORD or NAME:VERIFIER".to_owned(),
    };
    let mut users = Vec::new();
    for element in config.text(SETTING).unwrap_or_default().lines().flat_map(elements) {
        let entry = element.split_once(':').filter(|(user, secret)| !user.is_empty() && !secret.is_empty());
        let (user, secret) = entry.ok_or_else(invalid)?;
        let credentials = match secret.starts_with("SCRAM-SHA-") {
            true => vec![ScramCredential::parse(secret).ok_or_else(invalid)?],
            false => ScramCredential::for_all_mechanisms(env, secret),
        };
        users.extend(credentials.into_iter().map(|credential| (user.to_owned(), credential)));
    }
    Ok(users)
}

/// Creates the initial users if the cluster has none.
pub(crate) async fn create_initial(
    controller: &Controller,
    users: &[(String, ScramCredential)],
) -> Result<(), AccessError> {
    if users.is_empty() || !controller.image().access.users.is_empty() {
        return Ok(());
    }
    let stored = |(user, credential): &(String, ScramCredential)| {
        (user.clone(), credential.mechanism() as i8, Verifier(credential.to_string()))
    };
    let request = AccessRequest::CreateFirstUsers(users.iter().map(stored).collect());
    controller.alter_access(vec![request], false).await.remove(0)?;
    tracing::info!("created the users of `{SETTING}`, because the cluster had none");
    Ok(())
}
