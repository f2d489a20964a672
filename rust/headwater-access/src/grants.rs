//! Remembers what the ACLs have allowed one connection to do with topics.
//!
//! Clients use the same few topics in every request. Between two requests, the index of a large set of ACLs leaves the
//! CPU's caches, so even its few lookups are a noticeable part of a small produce request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::{Access, Operation, Requester, ResourceKind};

/// How many topics are remembered. The others are looked up each time.
const TOPICS_MAX: usize = 64;
/// Longer names are not cached. No valid topic has one, but a client could send them to fill the memory.
const TOPIC_BYTES_MAX: usize = 255;

/// The operations on topics that one [`Access`] has allowed one requester.
#[derive(Debug, Default)]
pub struct Grants {
    /// The `Access` that made the cached decisions, identified by its address. The weak reference prevents reuse of
    /// that address, and makes `Arc::make_mut` move the value to a new one when it changes.
    access: Weak<Access>,
    /// Each topic has a bit for the code of each operation.
    topics: BTreeMap<Box<str>, u32>,
}

impl Grants {
    /// Decides like [`Acls::allows`](crate::Acls::allows) for a topic. Every call must have the same `requester`.
    pub fn allows(
        &mut self,
        access: &Arc<Access>,
        requester: Requester<'_>,
        operation: Operation,
        topic: &str,
    ) -> bool {
        if self.access.as_ptr() != Arc::as_ptr(access) {
            *self = Grants { access: Arc::downgrade(access), topics: BTreeMap::new() };
        }
        let bit = 1 << operation as u8;
        let granted = self.topics.get(topic).copied();
        if granted.is_some_and(|granted| granted & bit != 0) {
            return true;
        }
        let is_allowed = access.acls.allows(requester, operation, ResourceKind::Topic, topic);
        let has_room = granted.is_some() || self.topics.len() < TOPICS_MAX && topic.len() <= TOPIC_BYTES_MAX;
        if is_allowed && has_room {
            *self.topics.entry(topic.into()).or_default() |= bit;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use Operation::{Describe, Read, Write};

    use super::*;
    use crate::{Acl, Change, PatternKind, Permission};

    const ALICE: Requester<'_> =
        Requester { principal: "User:alice", address: None, is_allowed_without_acls: false };

    fn add(access: &mut Arc<Access>, permission: Permission, prefix: &str) {
        Arc::make_mut(access).apply(&Change::AddAcl(Acl {
            resource: ResourceKind::Topic,
            pattern: PatternKind::Prefixed,
            name: prefix.to_owned(),
            principal: ALICE.principal.to_owned(),
            host: "*".to_owned(),
            operation: Write,
            permission,
        }));
    }

    #[test]
    fn a_grant_covers_one_operation_on_one_topic_until_the_acls_change() {
        let mut access = Arc::default();
        let mut grants = Grants::default();
        add(&mut access, Permission::Allow, "t");
        for _ in 0..2 {
            assert!(
                grants.allows(&access, ALICE, Write, "t") && grants.allows(&access, ALICE, Describe, "t")
            );
            assert!(!grants.allows(&access, ALICE, Read, "t") && !grants.allows(&access, ALICE, Write, "u"));
        }
        // There is no other strong reference, so only the weak one prevents a change in place.
        add(&mut access, Permission::Deny, "t");
        assert!(!grants.allows(&access, ALICE, Write, "t"));
    }

    #[test]
    fn a_client_cannot_make_the_grants_large() {
        let mut access = Arc::default();
        let mut grants = Grants::default();
        add(&mut access, Permission::Allow, "t");
        assert!(grants.allows(&access, ALICE, Write, &"t".repeat(TOPIC_BYTES_MAX + 1)));
        assert!(grants.topics.is_empty());
        assert!((0..2 * TOPICS_MAX).all(|number| grants.allows(
            &access,
            ALICE,
            Write,
            &format!("t{number}")
        )));
        assert_eq!(grants.topics.len(), TOPICS_MAX);
    }
}
