//! Access control lists (KIP-140, KIP-290).

use std::fmt;
use std::str::FromStr;

use futures_util::future::try_join_all;
use headwater_macros::boxed;
use headwater_protocol::Str;
use headwater_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use headwater_protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsRequest,
};
use headwater_protocol::messages::describe_acls::DescribeAclsRequest;

use super::repeats::Attempts;
use super::{Admin, ItemResults, fail_if_controller_moved};
use crate::client::Destination;
use crate::error::ClientError;

/// The code with which a filter matches every value.
const ANY: i8 = 1;

/// Defines an enum with Kafka's codes. Its names are parsed in any case, with or without `_` or `-`.
macro_rules! coded {
    ($(#[$doc:meta])* $kind:ident, $noun:literal { $($variant:ident = $code:literal $name:literal $meaning:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(i8)]
        pub enum $kind {
            /// A value of a newer broker.
            Unknown = 0,
            $(#[doc = $meaning] $variant = $code,)*
        }

        impl $kind {
            /// All known values.
            pub const KNOWN: &[Self] = &[$(Self::$variant),*];

            /// Returns Kafka's name in lower case.
            pub fn name(self) -> &'static str {
                match self {
                    Self::Unknown => "unknown",
                    $(Self::$variant => $name,)*
                }
            }

            fn from_code(code: i8) -> Self {
                Self::KNOWN.iter().copied().find(|known| *known as i8 == code).unwrap_or(Self::Unknown)
            }
        }

        impl FromStr for $kind {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let plain = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
                let found = Self::KNOWN.iter().copied().find(|known| plain(known.name()) == plain(text));
                found.ok_or_else(|| {
                    let names: Vec<String> = Self::KNOWN.iter().map(Self::to_string).collect();
                    format!("unknown {} `{text}`, expected one of {}", $noun, names.join(", "))
                })
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(&self.name().replace('_', "-"))
            }
        }
    };
}

coded! {
    /// What an ACL protects.
    ResourceType, "resource type" {
        Topic = 2 "topic" "A topic.",
        Group = 3 "group" "A consumer group.",
        Cluster = 4 "cluster" "The cluster, whose name is [`Acl::CLUSTER_NAME`].",
        TransactionalId = 5 "transactional_id" "The id of a transactional producer.",
        DelegationToken = 6 "delegation_token" "A delegation token.",
        User = 7 "user" "The owner of delegation tokens.",
    }
}

coded! {
    /// How the name in an ACL is compared with the name of a resource.
    PatternType, "pattern type" {
        Match = 2 "match" "Only in filters: every ACL that applies to the resource with this name.",
        Literal = 3 "literal" "The names are equal, or the ACL has the name `*`.",
        Prefixed = 4 "prefixed" "The name of the resource starts with that in the ACL.",
    }
}

coded! {
    /// What a principal does with a resource.
    AclOperation, "operation" {
        All = 2 "all" "Every operation.",
        Read = 3 "read" "Consuming a topic, or joining a group.",
        Write = 4 "write" "Producing to a topic, or using a transactional id.",
        Create = 5 "create" "Creating topics.",
        Delete = 6 "delete" "Deleting a topic, its records or a group.",
        Alter = 7 "alter" "Adding partitions to a topic, or changing users, ACLs and replicas of the cluster.",
        Describe = 8 "describe" "Seeing a resource.",
        ClusterAction = 9 "cluster_action" "Acting as a broker.",
        DescribeConfigs = 10 "describe_configs" "Reading settings and quotas.",
        AlterConfigs = 11 "alter_configs" "Changing settings and quotas.",
        IdempotentWrite = 12 "idempotent_write" "Getting a producer id, which `Write` on a topic also allows.",
        CreateTokens = 13 "create_tokens" "Creating delegation tokens for a user.",
        DescribeTokens = 14 "describe_tokens" "Seeing the delegation tokens of a user.",
        TwoPhaseCommit = 15 "two_phase_commit" "Taking part in a two-phase commit.",
    }
}

coded! {
    /// Whether an ACL allows or denies.
    Permission, "permission" {
        Deny = 2 "deny" "Denies, even if another ACL allows.",
        Allow = 3 "allow" "Allows.",
    }
}

/// A rule that allows or denies one operation of a principal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// Whom it applies to, such as `User:alice`; `User:*` is everyone.
    pub principal: String,
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// The name or prefix of the resources.
    pub resource_name: String,
    /// How `resource_name` is compared.
    pub pattern_type: PatternType,
    /// Whether it allows or denies.
    pub permission: Permission,
    /// The operation.
    pub operation: AclOperation,
    /// The IP address of the client, or `*` for all.
    pub host: String,
}

impl Acl {
    /// The name of the resource [`ResourceType::Cluster`].
    pub const CLUSTER_NAME: &str = "kafka-cluster";

    /// Returns the principal of a user. A name that already has a type, such as `User:alice`, is unchanged.
    pub fn principal_of(name: &str) -> String {
        if name.contains(':') { name.to_owned() } else { format!("User:{name}") }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, resource_type, resource_name, permission, operation, host, .. } = self;
        write!(formatter, "{permission} {principal} {operation} {resource_type}")?;
        match (resource_type, self.pattern_type) {
            (_, PatternType::Prefixed) => write!(formatter, " with prefix {resource_name}")?,
            (ResourceType::Cluster, _) if resource_name == Self::CLUSTER_NAME => {}
            _ => write!(formatter, " {resource_name}")?,
        }
        if host == "*" { Ok(()) } else { write!(formatter, " from {host}") }
    }
}

/// Selects the ACLs that have all the given values. The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields of `Acl`")]
pub struct AclFilter {
    pub principal: Option<String>,
    pub resource_type: Option<ResourceType>,
    pub resource_name: Option<String>,
    pub pattern_type: Option<PatternType>,
    pub permission: Option<Permission>,
    pub operation: Option<AclOperation>,
    pub host: Option<String>,
}

impl AclFilter {
    fn to_wire(&self) -> DeleteAclsFilter {
        DeleteAclsFilter {
            resource_type_filter: self.resource_type.map_or(ANY, |value| value as i8),
            resource_name_filter: self.resource_name.as_deref().map(Str::from),
            pattern_type_filter: self.pattern_type.map_or(ANY, |value| value as i8),
            principal_filter: self.principal.as_deref().map(Str::from),
            host_filter: self.host.as_deref().map(Str::from),
            operation: self.operation.map_or(ANY, |value| value as i8),
            permission_type: self.permission.map_or(ANY, |value| value as i8),
        }
    }
}

/// Reads an ACL from the two parts of a response that have the fields of its resource and the others.
macro_rules! read_acl {
    ($resource:expr, $entry:expr) => {
        Acl {
            principal: $entry.principal.to_string(),
            resource_type: ResourceType::from_code($resource.resource_type),
            resource_name: $resource.resource_name.to_string(),
            pattern_type: PatternType::from_code($resource.pattern_type),
            permission: Permission::from_code($entry.permission_type),
            operation: AclOperation::from_code($entry.operation),
            host: $entry.host.to_string(),
        }
    };
}

impl Admin {
    /// Creates ACLs. One that already exists is not an error.
    #[boxed]
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<ItemResults<Acl, ()>, ClientError> {
        let operation = || "creating ACLs".to_owned();
        let attempt = || async {
            let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };
            let answer = self.client.send(&Destination::Controller, request).await?;
            check_count("CreateAcls", answer.results.len(), acls.len())?;
            let outcomes = acls.iter().zip(&answer.results).map(|(acl, result)| {
                let message = result.error_message.as_deref();
                (acl.clone(), ClientError::check_with(result.error_code, message, || format!("ACL `{acl}`")))
            });
            let outcomes: ItemResults<Acl, ()> = outcomes.collect();
            fail_if_controller_moved(outcomes.values())?;
            Ok(outcomes)
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Returns the ACLs that match `filter`, sorted.
    #[boxed]
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let operation = || "listing ACLs".to_owned();
        self.client.retrying(self.limit(), &operation, || self.acls_at(&Destination::Any, filter)).await
    }

    async fn acls_at(&self, to: &Destination, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let filter = filter.to_wire();
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let answer = self.client.send(to, request).await?;
        ClientError::check_with(answer.error_code, answer.error_message.as_deref(), || {
            "listing ACLs".to_owned()
        })?;
        let mut acls = Vec::new();
        for resource in &answer.resources {
            acls.extend(resource.acls.iter().map(|entry| read_acl!(resource, entry)));
        }
        acls.sort();
        Ok(acls)
    }

    /// Deletes the ACLs that match any of `filters`. Returns them for each filter, in the order of the filters.
    #[boxed]
    pub async fn delete_acls(
        &self,
        filters: &[AclFilter],
    ) -> Result<Vec<Result<Vec<Acl>, ClientError>>, ClientError> {
        let operation = || "deleting ACLs".to_owned();
        let look =
            || try_join_all(filters.iter().map(|filter| self.acls_at(&Destination::Controller, filter)));
        let delete = || async {
            let request = DeleteAclsRequest { filters: filters.iter().map(AclFilter::to_wire).collect() };
            let answer = self.client.send(&Destination::Controller, request).await?;
            check_count("DeleteAcls", answer.filter_results.len(), filters.len())?;
            let outcomes: Vec<_> = answer.filter_results.iter().map(deleted).collect();
            fail_if_controller_moved(&outcomes)?;
            Ok(outcomes)
        };
        let attempts = Attempts::new();
        let attempt = || attempts.run(look(), delete());
        let mut outcomes = self.client.retrying(self.limit(), &operation, attempt).await?;
        // The last attempt does not report what an earlier one has deleted.
        for (outcome, matched) in outcomes.iter_mut().zip(attempts.before(Vec::clone).unwrap_or_default()) {
            if let Ok(acls) = outcome {
                acls.extend(matched);
                acls.sort();
                acls.dedup();
            }
        }
        Ok(outcomes)
    }
}

fn creation(acl: &Acl) -> AclCreation {
    AclCreation {
        resource_type: acl.resource_type as i8,
        resource_name: Str::from(&acl.resource_name),
        resource_pattern_type: acl.pattern_type as i8,
        principal: Str::from(&acl.principal),
        host: Str::from(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}

fn deleted(result: &DeleteAclsFilterResult) -> Result<Vec<Acl>, ClientError> {
    ClientError::check_with(result.error_code, result.error_message.as_deref(), || {
        "deleting ACLs".to_owned()
    })?;
    let mut acls = Vec::new();
    for entry in &result.matching_acls {
        let acl = read_acl!(entry, entry);
        ClientError::check_with(entry.error_code, entry.error_message.as_deref(), || format!("ACL `{acl}`"))?;
        acls.push(acl);
    }
    acls.sort();
    Ok(acls)
}

/// Results belong to the items of the request by their position.
fn check_count(api: &'static str, results: usize, items: usize) -> Result<(), ClientError> {
    if results == items {
        return Ok(());
    }
    let reason = format!("{results} results for {items} items");
    Err(ClientError::Malformed { node: "the controller".into(), api, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_in_the_styles_of_all_tools() {
        for name in ["describe_configs", "describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS"] {
            assert_eq!(name.parse(), Ok(AclOperation::DescribeConfigs));
        }
        let error = "unknown".parse::<Permission>().unwrap_err();
        assert_eq!(error, "unknown permission `unknown`, expected one of deny, allow");
        assert_eq!(AclOperation::from_code(99), AclOperation::Unknown);
    }
}
