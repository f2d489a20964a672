//! Who a client is, and whether ACLs apply to it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use headwater_access::Requester;

use crate::config::{BrokerConfig, ConfigError};

const PRINCIPAL_PREFIX: &str = "User:";
/// The user of a client that has neither a login nor a certificate.
pub(crate) const ANONYMOUS: &str = "ANONYMOUS";

/// The settings of the authorizer.
#[derive(Clone)]
pub(crate) struct Authorizer {
    pub(crate) is_enabled: bool,
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
}

/// An authenticated client.
pub(crate) struct Identity {
    /// `User:<name>`.
    pub(crate) principal: String,
    is_subject_to_acls: bool,
    is_allowed_without_acls: bool,
}

impl Authorizer {
    pub(crate) fn new(config: &BrokerConfig) -> Result<Self, ConfigError> {
        let list = config.text("super.users").unwrap_or_default();
        let super_users: BTreeSet<_> =
            list.split(';').map(str::trim).filter(|one| !one.is_empty()).map(str::to_owned).collect();
        if super_users.iter().any(|one| !one.contains(':') || one.contains(",User:")) {
            let expected = "principals such as `User:admin`, separated by semicolons".to_owned();
            return Err(ConfigError::Invalid { key: "super.users".to_owned(), value: list, expected });
        }
        let allows_without_acls = config.flag("allow.everyone.if.no.acl.found");
        Ok(Authorizer { is_enabled: config.has_authorizer(), super_users, allows_without_acls })
    }

    /// Returns the identity of a user; `None` is the anonymous one.
    pub(crate) fn identify(&self, user: Option<&str>) -> Identity {
        let principal = format!("{PRINCIPAL_PREFIX}{}", user.unwrap_or(ANONYMOUS));
        let is_subject_to_acls = self.is_enabled && !self.super_users.contains(&principal);
        Identity { principal, is_subject_to_acls, is_allowed_without_acls: self.allows_without_acls }
    }

    /// Returns the identity of a client in the broker's own process, which could also read its memory and its files.
    pub(crate) fn owner(&self) -> Identity {
        Identity { is_subject_to_acls: false, ..self.identify(None) }
    }
}

impl Identity {
    /// Returns the name of the user, by which quotas are found.
    pub(crate) fn user(&self) -> &str {
        &self.principal[PRINCIPAL_PREFIX.len()..]
    }

    /// Returns what ACLs are matched against; `None` if everything is allowed.
    pub(crate) fn requester(&self, address: Option<IpAddr>) -> Option<Requester<'_>> {
        let Identity { principal, is_subject_to_acls, is_allowed_without_acls } = self;
        is_subject_to_acls.then_some(Requester {
            principal,
            address,
            is_allowed_without_acls: *is_allowed_without_acls,
        })
    }
}
