//! Rejects ACLs, users and quotas that a broker would store, but that would never match the user or host that they name.
//!
//! The command line, the HTTP server and Python check what their users create. A restore copies entries as they are,
//! and deletions are never checked, so that such entries can be removed.

use std::net::IpAddr;

use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;

use super::{Acl, AclOperation, Admin, ItemResults, PatternType, QuotaChanges, QuotaEntity, ResourceType};
use crate::error::ClientError;

/// The start of the principal of a user.
const USER_TYPE: &str = "User:";
const WILDCARD: &str = "*";

impl Admin {
    /// Like [`create_acls`](Self::create_acls), but creates none if one of them would have no effect.
    #[boxed]
    pub async fn create_checked_acls(&self, acls: &[Acl]) -> Result<ItemResults<Acl, ()>, ClientError> {
        acls.iter().try_for_each(Acl::check).map_err(ClientError::Misuse)?;
        // Plugins of Apache Kafka can have other types, such as `Group`. Only Headwater has mirrors.
        if let Some(Acl { principal, .. }) = acls.iter().find(|acl| !acl.principal.starts_with(USER_TYPE))
            && self.has_mirrors().await?
        {
            let problem =
                format!("no client has the principal `{principal}`, because Headwater only has users");
            let hint = format!("for a user with this name, write `{USER_TYPE}{principal}`");
            return Err(ClientError::Misuse(problem.with_hint(&hint)));
        }
        self.create_acls(acls).await
    }
}

impl Acl {
    /// Checks that the ACL can apply to a request.
    pub fn check(&self) -> Result<(), Explanation> {
        check_principal(&self.principal)?;
        if self.host != WILDCARD && self.host.parse::<IpAddr>().is_err() {
            return Err(format!("the host `{}` is not an IP address", self.host).with_hint(
                "ACLs cannot name hosts or networks: write one address, such as `127.0.0.1`, or `*` for all",
            ));
        }
        check_resource_name(
            self.resource_type,
            &self.resource_name,
            self.pattern_type == PatternType::Prefixed,
        )?;
        check_operation(self.operation, self.resource_type)
    }
}

impl QuotaEntity {
    /// Checks that the quotas which `changes` sets can apply to a client. Removing quotas is always allowed.
    pub fn check(&self, changes: &QuotaChanges) -> Result<(), Explanation> {
        if changes.values().all(Option::is_none) {
            return Ok(());
        }
        for (kind, name) in &self.0 {
            match name.as_deref() {
                Some(name @ (WILDCARD | "<default>")) => {
                    return Err(format!("the {kind} `{name}` would not be a wildcard").with_hint(&format!(
                        "for all, set the quota of the default {kind}, which has no name"
                    )));
                }
                Some(name) if kind == "user" => check_user_name(name)?,
                Some(name) => check_spaces(kind, name)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// Checks that `name` is a name to log in with, which ACLs and quotas can refer to.
pub fn check_user_name(name: &str) -> Result<(), Explanation> {
    check_spaces("user name", name)?;
    if name == WILDCARD || without_user_type(name).is_some() {
        return Err(format!("`{name}` has a special meaning in ACLs")
            .with_hint("use the name to log in with, such as `alice`"));
    }
    Ok(())
}

/// Returns what follows `User:`, however that is spelled.
fn without_user_type(text: &str) -> Option<&str> {
    let (kind, name) = text.split_once(':')?;
    kind.trim().eq_ignore_ascii_case("User").then_some(name)
}

fn check_principal(principal: &str) -> Result<(), Explanation> {
    let Some(written) = without_user_type(principal) else { return check_spaces("principal", principal) };
    let name = without_user_type(written).unwrap_or(written).trim();
    if name.is_empty() {
        return Err(format!("the principal `{principal}` has no name")
            .with_hint("write the name of a user, or `*` for all"));
    }
    if principal.strip_prefix(USER_TYPE) != Some(name) {
        return Err(format!("no client has the principal `{principal}`")
            .with_hint(&format!("write `{name}` or `{USER_TYPE}{name}`")));
    }
    // The subject of a certificate can end with one, as in `CN=*`.
    if name != WILDCARD && name.ends_with('*') && !name.contains('=') {
        return Err(format!("the `*` in `{principal}` would not be a wildcard")
            .with_hint("`*` alone means all users; otherwise each user needs an ACL"));
    }
    check_spaces("principal", principal)
}

/// Rejects invisible characters, which can get into a pasted name.
fn check_spaces(what: &str, name: &str) -> Result<(), Explanation> {
    let is_invisible = |char: char| char.is_control() || matches!(char, '\u{200b}' | '\u{feff}');
    if name.trim() != name || name.contains(is_invisible) {
        return Err(format!("the {what} {name:?} has a space at one end, or an invisible character")
            .with_hint("remove it"));
    }
    Ok(())
}

fn check_resource_name(kind: ResourceType, name: &str, is_prefix: bool) -> Result<(), Explanation> {
    check_spaces("resource name", name)?;
    if name.ends_with('*') && (is_prefix || name != WILDCARD) {
        let hint = "`*` alone means all; for names that start with `logs-`, write `logs-` and make the ACL `prefixed`";
        return Err(format!("the `*` in `{name}` would not be a wildcard").with_hint(hint));
    }
    // Allow `/`: topic ACLs also cover the schema subject of the same name, and the subjects of imported Protobuf
    // files are paths.
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
    if kind == ResourceType::Topic && name != WILDCARD && !name.bytes().all(is_legal) {
        return Err(format!("no topic can have the name `{name}`").with_hint("name each topic separately"));
    }
    Ok(())
}

fn check_operation(operation: AclOperation, kind: ResourceType) -> Result<(), Explanation> {
    use AclOperation::*;
    let valid: &[AclOperation] = match kind {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, DescribeConfigs, AlterConfigs, ClusterAction, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::User => &[CreateTokens, DescribeTokens],
        ResourceType::DelegationToken | ResourceType::Unknown => &[Describe],
    };
    if operation == All || valid.contains(&operation) {
        return Ok(());
    }
    let valid: Vec<String> = valid.iter().map(ToString::to_string).collect();
    let hint = format!("its operations are {} and all", valid.join(", "));
    Err(format!("a {kind} has no operation `{operation}`").with_hint(&hint))
}
