//! The SCRAM credentials of users (KIP-554). The client derives them, so passwords never leave it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use headwater_macros::boxed;
use headwater_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use headwater_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResult, UserName,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_security::ScramMechanism;

use super::repeats::Attempts;
use super::{Admin, ItemResults};
use crate::client::Destination;
use crate::error::ClientError;

const SALT_BYTES: usize = 32;

/// The mechanisms with which a user can log in, and the iteration count of each.
pub type ScramCredentials = BTreeMap<ScramMechanism, i32>;

/// A password, and how to derive a credential from it.
#[derive(Clone)]
pub struct ScramPassword {
    /// The password, usually in UTF-8.
    pub password: Vec<u8>,
    /// One of [`ITERATIONS`](Self::ITERATIONS). More make it slower to guess the password, and to log in.
    pub iterations: u32,
    /// `None` for a random salt.
    pub salt: Option<Vec<u8>>,
}

impl ScramPassword {
    /// The iteration counts that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

    /// Returns a password with a random salt and Kafka's default iteration count.
    pub fn new(password: impl Into<Vec<u8>>) -> Self {
        Self { password: password.into(), iterations: *Self::ITERATIONS.start(), salt: None }
    }
}

impl fmt::Debug for ScramPassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ScramPassword").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// The new password of a user for each mechanism; `None` deletes the credential.
pub type ScramChanges = BTreeMap<ScramMechanism, Option<ScramPassword>>;

/// Parses a name such as `SCRAM-SHA-512`, in any case.
pub fn parse_scram_mechanism(name: &str) -> Result<ScramMechanism, String> {
    let found = ScramMechanism::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("unknown mechanism `{name}`, expected SCRAM-SHA-256 or SCRAM-SHA-512"))
}

impl Admin {
    /// Returns the credentials of these users, or (`None`) of all. A user without any has the error
    /// `RESOURCE_NOT_FOUND`.
    #[boxed]
    pub async fn describe_scram_credentials(
        &self,
        users: Option<&[&str]>,
    ) -> Result<ItemResults<String, ScramCredentials>, ClientError> {
        if users.is_some_and(<[_]>::is_empty) {
            return Ok(ItemResults::new());
        }
        // Request all users with an empty list. Null means the same, but Apache Kafka then sends no response to a
        // client without the permission.
        let users: BTreeSet<&str> = users.into_iter().flatten().copied().collect();
        let operation = || "describing users".to_owned();
        self.client
            .retrying(self.limit(), &operation, || self.credentials_at(&Destination::Any, &users))
            .await
    }

    async fn credentials_at(
        &self,
        to: &Destination,
        users: &BTreeSet<&str>,
    ) -> Result<ItemResults<String, ScramCredentials>, ClientError> {
        let name = |user: &&str| UserName { name: Str::from(*user) };
        let users = Some(users.iter().map(name).collect());
        let answer = self.client.send(to, DescribeUserScramCredentialsRequest { users }).await?;
        ClientError::check_with(answer.error_code, answer.error_message.as_deref(), || {
            "describing users".to_owned()
        })?;
        Ok(answer.results.iter().map(|result| (result.user.to_string(), credentials(result))).collect())
    }

    /// Makes one attempt to find out whether the credential exists that `request` deletes.
    async fn has_credential(&self, request: &AlterUserScramCredentialsRequest) -> Result<bool, ClientError> {
        let Some(deletion) = request.deletions.first() else { return Ok(false) };
        let users = BTreeSet::from([deletion.name.as_str()]);
        let found = self.credentials_at(&Destination::Controller, &users).await?;
        let mut mechanisms = found.values().flatten().flat_map(BTreeMap::keys);
        Ok(mechanisms.any(|mechanism| *mechanism as i8 == deletion.mechanism))
    }

    /// Sets and deletes credentials of a user, who exists as long as there is one.
    ///
    /// # Errors
    /// Kafka accepts only one change per user and request, so earlier changes remain if a later one fails. Deletions
    /// come last.
    #[boxed]
    pub async fn alter_scram_credentials(
        &self,
        user: &str,
        changes: &ScramChanges,
    ) -> Result<(), ClientError> {
        let mut requests = Vec::new();
        for (mechanism, password) in changes {
            let mut request = AlterUserScramCredentialsRequest::default();
            match password {
                Some(password) => request.upsertions.push(self.derive(user, *mechanism, password).await?),
                None => request
                    .deletions
                    .push(ScramCredentialDeletion { name: user.into(), mechanism: *mechanism as i8 }),
            }
            requests.push(request);
        }
        requests.sort_by_key(|request| request.deletions.len());
        let operation = || format!("changing user {user}");
        for request in &requests {
            let change = || async {
                let answer = self.client.send(&Destination::Controller, request.clone()).await?;
                for result in &answer.results {
                    let message = result.error_message.as_deref();
                    ClientError::check_with(result.error_code, message, || format!("user {user}"))?;
                }
                Ok(())
            };
            let attempts = Attempts::new();
            let attempt = || attempts.run(self.has_credential(request), change());
            let mut outcome = self.client.retrying(self.limit(), &operation, attempt).await;
            if !attempts.explain(&mut outcome, ErrorCode::ResourceNotFound, |existed| Some(*existed)) {
                outcome?;
            }
        }
        Ok(())
    }

    async fn derive(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        new: &ScramPassword,
    ) -> Result<ScramCredentialUpsertion, ClientError> {
        let unacceptable = |message: String| ClientError::Rejected {
            code: ErrorCode::UnacceptableCredential,
            subject: format!("user {user}"),
            message: Some(message),
        };
        let ScramPassword { password, iterations, salt } = new.clone();
        if password.is_empty() {
            return Err(unacceptable("the password is empty".into()));
        }
        let allowed = ScramPassword::ITERATIONS;
        let Some(rounds) = NonZeroU32::new(iterations).filter(|rounds| allowed.contains(&rounds.get()))
        else {
            let (min, max) = allowed.into_inner();
            return Err(unacceptable(format!("expected {min} to {max} iterations, got {iterations}")));
        };
        let env = self.client.env();
        let salt = salt.unwrap_or_else(|| {
            let mut salt = vec![0; SALT_BYTES];
            env.fill_random(&mut salt);
            salt
        });
        let name = Str::from(user);
        let derive = move || ScramCredentialUpsertion {
            name,
            mechanism: mechanism as i8,
            iterations: iterations.cast_signed(),
            salted_password: mechanism.salted_password(&password, &salt, rounds).into(),
            salt: salt.into(),
        };
        Ok(env.blocking(derive).await)
    }
}

fn credentials(result: &DescribeUserScramCredentialsResult) -> Result<ScramCredentials, ClientError> {
    let message = result.error_message.as_deref();
    ClientError::check_with(result.error_code, message, || format!("user {}", result.user))?;
    let infos = result.credential_infos.iter();
    Ok(infos.filter_map(|info| Some((ScramMechanism::from_code(info.mechanism)?, info.iterations))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_has_no_password() {
        assert_eq!(format!("{:?}", ScramPassword::new("hunter2")), "ScramPassword { iterations: 4096, .. }");
    }
}
