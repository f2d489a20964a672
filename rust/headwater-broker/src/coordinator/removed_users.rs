//! Removes the group members of a user whose password was replaced or deleted, or who may no longer read their group.
//! They would otherwise keep their partitions until a session timeout that they have chosen themselves.
//!
//! The last twelve digits of a member id are a hash of its user. So the next coordinator also knows whose member it is,
//! although Kafka's records have no field for that. Members that choose their own ids have the hash in a tagged field.
//!
//! The open transactions of a deleted user are aborted, because they block readers. After a change of the password they
//! stay open: an application such as Flink commits them when it restarts, and would otherwise lose their records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_access::{Access, Acls, Operation, ResourceKind};
use headwater_coordinator::groups::{GroupReply, GroupRequest};
use headwater_coordinator::transactions::TransactionRequest;

use super::{GroupCoordinator, TransactionCoordinator};
use crate::request::context::Order;
use crate::security::identity::Authorizer;

const HASH_MASK: u128 = (1 << 48) - 1;
/// The time for the user's connections to close, so that no join arrives after the removal.
const CLOSE_WAIT: Duration = Duration::from_millis(100);
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns the `random` part of a new member id with the hash of its user. This is FNV-1a, which is the same in every
/// version.
pub(crate) fn member_id_of(user: &str, random: u128) -> u128 {
    let hash = user.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    random & !HASH_MASK | u128::from(hash) & HASH_MASK
}

/// Returns the text that marks the members of a user.
pub(crate) fn member_id_ending(user: &str) -> String {
    format!("-{:012x}", member_id_of(user, 0))
}

impl GroupCoordinator {
    /// Follows the users and the ACLs in the metadata until the future is dropped.
    pub(crate) async fn follow_users(
        self: Arc<Self>,
        transactions: Arc<TransactionCoordinator>,
        authorizer: Authorizer,
    ) {
        let mut images = self.context.cluster.controller.watch();
        let mut known = images.borrow_and_update().access.clone();
        while images.changed().await.is_ok() {
            if Arc::ptr_eq(&known, &images.borrow_and_update().access) {
                continue;
            }
            let before = std::mem::replace(&mut known, images.borrow().access.clone());
            self.end_passwords(&before, &known, &transactions).await;
            self.end_permissions(&before.acls, &known.acls, &authorizer).await;
        }
    }

    async fn end_passwords(&self, before: &Access, after: &Access, transactions: &TransactionCoordinator) {
        let removed = before.users.iter().filter(|(user, old)| {
            let new = after.users.get(user);
            new.is_none_or(|new| old.iter().any(|(code, verifier)| new.get(code) != Some(verifier)))
        });
        let endings: Arc<[_]> = removed.map(|(user, _)| member_id_ending(user)).collect();
        if endings.is_empty() {
            return;
        }
        let deleted = before.users.iter().filter(|(user, _)| after.users.get(user).is_none());
        let deleted: Arc<[String]> = deleted.map(|(user, _)| format!("User:{user}")).collect();
        tokio::time::sleep(CLOSE_WAIT).await;
        for index in transactions.runtime.terms().into_keys() {
            let request = TransactionRequest::TimeOut(deleted.clone());
            // This fails if the partition is not loaded, and then it knows no principals.
            let _ = transactions.request_partition(index, request, &Order::default()).await;
        }
        self.remove_members(endings, &|_| true, "their password was replaced or deleted").await;
    }

    async fn end_permissions(&self, before: &Acls, after: &Acls, authorizer: &Authorizer) {
        let restricted = after.restrictions_since(before, ResourceKind::Group);
        for user in BTreeSet::from_iter(restricted.filter_map(|acl| acl.principal.strip_prefix("User:"))) {
            let identity = authorizer.identify(Some(user));
            let Some(requester) = identity.requester(None) else { continue };
            let is_denied = |group: &str| {
                !after.allows_from_any_address(requester, Operation::Read, ResourceKind::Group, group)
            };
            self.remove_members(
                [member_id_ending(user)].into(),
                &is_denied,
                "they may no longer read the group",
            )
            .await;
        }
    }

    /// Removes the members whose id or user ends in one of `endings`, from the groups that `is_affected` selects.
    async fn remove_members(
        &self,
        endings: Arc<[String]>,
        is_affected: &(dyn Fn(&str) -> bool + Sync),
        reason: &str,
    ) {
        let endings = &endings;
        let removals = self.runtime.terms().into_keys().map(|partition| async move {
            // After a timeout, the request below fails.
            let _ = tokio::time::timeout(LOAD_WAIT_MAX, self.runtime.wait_until_loaded(partition)).await;
            let order = Order::default();
            let found =
                self.request_partition(partition, GroupRequest::FindMembers(endings.clone()), &order).await;
            let Ok(GroupReply::FindMembers(requests)) = found else {
                return tracing::warn!(
                    partition,
                    "cannot look for the group members of a removed user; their sessions will expire"
                );
            };
            for request in requests.into_iter().filter(|request| is_affected(&request.group_id)) {
                let group = request.group_id.clone();
                let members = request.members.len();
                if self.request_partition(partition, GroupRequest::Leave(request), &order).await.is_ok() {
                    tracing::info!(group = &*group, members, reason, "removed members");
                }
            }
        });
        join_all(removals).await;
    }
}
