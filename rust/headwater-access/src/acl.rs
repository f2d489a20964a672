//! One ACL (KIP-11, KIP-290), and filters that select ACLs (KIP-140).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{NAME_BYTES_MAX, Rejection, coded, invalid};

/// The name of the only resource of the kind [`ResourceKind::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name, all resources. As a host, all addresses.
pub(crate) const WILDCARD: &str = "*";
/// All principals.
pub(crate) const ALL_USERS: &str = "User:*";

coded! {
    /// A kind of resource, with Kafka's code.
    ResourceKind {
        /// A topic.
        Topic = 2,
        /// A consumer group.
        Group = 3,
        /// The cluster as a whole.
        Cluster = 4,
        /// A transactional id.
        TransactionalId = 5,
        /// A delegation token. Only stored, because Headwater has none.
        DelegationToken = 6,
        /// The owner of delegation tokens. Only stored.
        User = 7,
    }
}

coded! {
    /// How the name in an ACL is compared with the name of a resource, with Kafka's code.
    PatternKind {
        /// The same name, or any name for `*`.
        Literal = 3,
        /// All names that start with it.
        Prefixed = 4,
    }
}

coded! {
    /// An operation on a resource, with Kafka's code.
    Operation {
        /// In an ACL, every operation.
        All = 2,
        /// Fetch, join a group, commit offsets.
        Read = 3,
        /// Produce.
        Write = 4,
        /// Create topics.
        Create = 5,
        /// Delete topics, records or groups.
        Delete = 6,
        /// Add partitions; on the cluster, change users, ACLs and replicas.
        Alter = 7,
        /// Read metadata and offsets.
        Describe = 8,
        /// Act as a node of the cluster.
        ClusterAction = 9,
        /// Read configs and quotas.
        DescribeConfigs = 10,
        /// Change configs and quotas.
        AlterConfigs = 11,
        /// Get a producer id.
        IdempotentWrite = 12,
        /// Create delegation tokens. Only stored.
        CreateTokens = 13,
        /// Describe delegation tokens. Only stored.
        DescribeTokens = 14,
        /// Take part in a two-phase commit. Only stored.
        TwoPhaseCommit = 15,
    }
}

coded! {
    /// Whether an ACL allows or denies, with Kafka's code.
    Permission {
        /// Takes precedence over all ACLs that allow.
        Deny = 2,
        /// Applies unless another ACL denies.
        Allow = 3,
    }
}

/// Allows or denies one operation of a principal from a host on the resources that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The kind of the resources.
    pub resource: ResourceKind,
    /// How `name` is compared.
    pub pattern: PatternKind,
    /// The name or prefix of the resources.
    pub name: String,
    /// `User:<name>`, or `User:*` for all.
    pub principal: String,
    /// An IP address, or `*` for all. As in Kafka, a host name is accepted but never matches.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        if [&self.name, &self.principal, &self.host].iter().any(|text| text.len() > NAME_BYTES_MAX) {
            return invalid(format!(
                "a resource name, principal or host has more than {NAME_BYTES_MAX} bytes"
            ));
        }
        if self.name.is_empty() {
            return invalid("the resource name is empty; `*` stands for all resources");
        }
        if self.resource == ResourceKind::Cluster && self.name != CLUSTER_NAME {
            return invalid(format!("the name of the cluster resource must be `{CLUSTER_NAME}`"));
        }
        if !self.principal.contains(':') {
            return invalid(format!("the principal `{0}` has no type; write `User:{0}`", self.principal));
        }
        Ok(())
    }

    /// Returns whether the ACL is about this operation from this address. An ACL that allows an operation also allows
    /// describing the resource, but one that denies it does not deny that.
    pub(crate) fn applies_to(&self, operation: Operation, address: Option<IpAddr>) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = self.permission == Permission::Allow
            && matches!(
                (self.operation, operation),
                (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
            );
        (self.operation == All || self.operation == operation || is_implied) && self.applies_from(address)
    }

    fn applies_from(&self, address: Option<IpAddr>) -> bool {
        self.host == WILDCARD
            || self.host.parse().is_ok_and(|own: IpAddr| Some(own.to_canonical()) == address)
    }

    /// Returns whether the pattern includes the resource with this name.
    pub(crate) fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternKind::Literal => self.name == name || self.name == WILDCARD,
            PatternKind::Prefixed => name.starts_with(&self.name),
        }
    }
}

/// Selects ACLs. A field that is `None` matches every value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// The kind of the resources.
    pub resource: Option<ResourceKind>,
    /// The kind of the pattern.
    pub pattern: Option<PatternKind>,
    /// The name in the ACL.
    pub name: Option<String>,
    /// Whether `name` is that of a resource instead, and selects all ACLs that apply to it (Kafka's `MATCH`).
    pub names_resource: bool,
    /// The principal, where `User:*` only matches itself.
    pub principal: Option<String>,
    /// The host, where `*` only matches itself.
    pub host: Option<String>,
    /// The operation, where [`Operation::All`] only matches itself.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Returns whether the filter selects `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(expected: &Option<T>, actual: &T) -> bool {
            expected.as_ref().is_none_or(|expected| expected == actual)
        }
        let has_name = |name: &String| if self.names_resource { acl.covers(name) } else { *name == acl.name };
        is(&self.resource, &acl.resource)
            && is(&self.pattern, &acl.pattern)
            && self.name.as_ref().is_none_or(has_name)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }
}
