//! Who may do what: users, ACLs and quotas, with the rules of Apache Kafka.
//!
//! ```text
//!   AccessRequest ── Access::decide ──► Change ── Access::apply ──► Access ─┬► Acls::allows
//!   (validated here)                    (a metadata record)                 ├► Quotas::of_client ─► Buckets::charge
//!                                                                           └► Users::get
//! ```
//!
//! [`Access`] is part of the metadata image. Its maps share structure, so a change does not copy them.
//!
//! Deliberately absent: I/O, clocks, cryptography and Kafka's messages.

mod acl;
mod acls;
mod buckets;
mod grants;
mod quotas;
mod users;

pub use acl::{Acl, AclFilter, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind};
pub use acls::{Acls, Requester};
pub use buckets::Buckets;
pub use grants::Grants;
pub use quotas::{Account, Entity, EntityFilter, EntityKind, Name, Quota, QuotaKind, Quotas, Rate};
use serde::{Deserialize, Serialize};
pub use users::{Users, Verifier};

/// The maximum length of the name of a resource, a principal, a host, a user or a client, in bytes.
const NAME_BYTES_MAX: usize = 4096;

/// Defines an enum whose values have codes in Kafka's protocol or in the metadata.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[repr(i8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $code,)*
        }

        impl $name {
            /// All values, sorted by code.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the value with this code.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| *value as i8 == code)
            }
        }
    };
}
use coded;

/// The users, ACLs and quotas of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The users that can log in with a password.
    pub users: Users,
    /// What principals may do.
    pub acls: Acls,
    /// How much clients may do.
    pub quotas: Quotas,
}

/// A requested change. It is applied completely or not at all.
///
/// Nodes send it to each other, so a released variant never changes, and new ones are added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRequest {
    /// Adds an ACL, unless it exists.
    CreateAcl(Acl),
    /// Removes the ACLs that match.
    DeleteAcls(AclFilter),
    /// Sets the verifier of a user for the SCRAM mechanism with this code. `None` removes it.
    AlterUser(String, i8, Option<Verifier>),
    /// Creates these users, as `(name, mechanism, verifier)`, if there are no users at all.
    CreateFirstUsers(Vec<(String, i8, Verifier)>),
    /// Sets the quotas of an entity. `None` removes one.
    AlterQuotas(Entity, Vec<(QuotaKind, Option<Rate>)>),
}

/// One step from an [`Access`] to the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds an ACL.
    AddAcl(Acl),
    /// Removes an ACL.
    RemoveAcl(Acl),
    /// Sets or removes the verifier of a user for a mechanism.
    User(String, i8, Option<Verifier>),
    /// Sets or removes a quota.
    Quota(Entity, QuotaKind, Option<Rate>),
}

/// Why a request is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// Correct the request.
    #[error("{0}")]
    Invalid(String),
    /// The user name or the credential is not allowed.
    #[error("{0}")]
    UnacceptableCredential(String),
    /// The credential to remove does not exist.
    #[error("the user has no credential for this mechanism")]
    UnknownCredential,
}

fn invalid<T>(message: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::Invalid(message.into()))
}

impl Access {
    /// Returns the changes that carry out a request; none if it has no effect.
    ///
    /// # Errors
    /// If the request is invalid.
    pub fn decide(&self, request: &AccessRequest) -> Result<Vec<Change>, Rejection> {
        match request {
            AccessRequest::CreateAcl(acl) => {
                acl.check()?;
                if self.acls.contains(acl) { Ok(Vec::new()) } else { Ok(vec![Change::AddAcl(acl.clone())]) }
            }
            AccessRequest::DeleteAcls(filter) => {
                let matching = self.acls.iter().filter(|acl| filter.matches(acl));
                Ok(matching.cloned().map(Change::RemoveAcl).collect())
            }
            AccessRequest::AlterUser(user, mechanism, verifier) => {
                Ok(vec![self.users.decide(user, *mechanism, verifier.as_ref())?])
            }
            AccessRequest::CreateFirstUsers(users) => {
                let mut changes = Vec::new();
                if self.users.is_empty() {
                    for (user, mechanism, verifier) in users {
                        changes.push(Change::User(user.clone(), *mechanism, Some(verifier.clone())));
                    }
                }
                Ok(changes)
            }
            AccessRequest::AlterQuotas(entity, rates) => quotas::decide(entity, rates),
        }
    }

    /// Applies a change.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::AddAcl(acl) => self.acls.insert(acl),
            Change::RemoveAcl(acl) => self.acls.remove(acl),
            Change::User(user, mechanism, verifier) => self.users.set(user, *mechanism, verifier.clone()),
            Change::Quota(entity, kind, rate) => self.quotas.set(entity, *kind, *rate),
        }
    }

    /// Returns the changes that create this state from the empty one, always in the same order.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let users = self.users.iter().flat_map(|(user, verifiers)| {
            verifiers.iter().map(|(mechanism, verifier)| {
                Change::User(user.to_owned(), *mechanism, Some(verifier.clone()))
            })
        });
        let quotas = self.quotas.iter().flat_map(|(entity, rates)| {
            rates.iter().map(|(kind, rate)| Change::Quota(entity.clone(), *kind, Some(*rate)))
        });
        users.chain(self.acls.iter().cloned().map(Change::AddAcl)).chain(quotas)
    }
}
