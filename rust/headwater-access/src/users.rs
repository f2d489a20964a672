//! The users that log in with a password (KIP-554).

use std::collections::BTreeMap;
use std::fmt;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Change, NAME_BYTES_MAX, Rejection};

/// What a server needs to check a password, as text (RFC 5803). It is not enough to log in, but it allows guessing the
/// password offline, so `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier(pub String);

impl fmt::Debug for Verifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[hidden]")
    }
}

/// The verifiers of each user, by the code of their SCRAM mechanism. A user has at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users(OrdMap<String, BTreeMap<i8, Verifier>>);

impl Users {
    /// Returns the verifiers of a user, or `None` if there is no such user.
    pub fn get(&self, user: &str) -> Option<&BTreeMap<i8, Verifier>> {
        self.0.get(user)
    }

    /// Returns all users with their verifiers, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &BTreeMap<i8, Verifier>)> {
        self.0.iter().map(|(user, verifiers)| (user.as_str(), verifiers))
    }

    /// Returns whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn decide(
        &self,
        user: &str,
        mechanism: i8,
        verifier: Option<&Verifier>,
    ) -> Result<Change, Rejection> {
        if user.is_empty() || user.len() > NAME_BYTES_MAX {
            let message = format!("a user name must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(Rejection::UnacceptableCredential(message));
        }
        if verifier.is_none() && self.get(user).is_none_or(|known| !known.contains_key(&mechanism)) {
            return Err(Rejection::UnknownCredential);
        }
        Ok(Change::User(user.to_owned(), mechanism, verifier.cloned()))
    }

    pub(crate) fn set(&mut self, user: &str, mechanism: i8, verifier: Option<Verifier>) {
        let mut verifiers = self.0.remove(user).unwrap_or_default();
        verifiers.remove(&mechanism);
        if let Some(verifier) = verifier {
            verifiers.insert(mechanism, verifier);
        }
        if !verifiers.is_empty() {
            self.0.insert(user.to_owned(), verifiers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, AccessRequest};

    #[test]
    fn the_first_users_never_replace_others() {
        let first = |password: &str| {
            AccessRequest::CreateFirstUsers(vec![("admin".into(), 1, Verifier(password.into()))])
        };
        let mut access = Access::default();
        let changes = access.decide(&first("hunter2")).unwrap();
        changes.iter().for_each(|change| access.apply(change));
        assert_eq!(access.changes().collect::<Vec<_>>(), changes);
        assert!(access.decide(&first("other")).unwrap().is_empty());
        assert!(!format!("{access:?} {changes:?}").contains("hunter2"));
    }

    #[test]
    fn a_user_ends_with_the_last_verifier() {
        let mut users = Users::default();
        users.set("a", 1, Some(Verifier("x".into())));
        assert_eq!(users.decide("a", 2, None), Err(Rejection::UnknownCredential));
        users.set("a", 1, None);
        assert_eq!(users, Users::default());
    }
}
