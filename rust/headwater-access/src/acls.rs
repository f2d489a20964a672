//! All ACLs, and the decisions of Kafka's `StandardAuthorizer` (KIP-801).
//!
//! ACLs are indexed by pattern and then by principal. A decision takes a few lookups, however many ACLs there are.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;

use crate::acl::{ALL_USERS, Acl, Operation, PatternKind, Permission, ResourceKind, WILDCARD};

/// The ACLs of one pattern by principal, each list sorted.
type ByPrincipal = OrdMap<Arc<str>, Arc<[Acl]>>;
type ByName = OrdMap<Arc<str>, ByPrincipal>;

/// A set of ACLs. No inner map is empty, so equal sets have equal representations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls(BTreeMap<(ResourceKind, PatternKind), ByName>);

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// `User:<name>`.
    pub principal: &'a str,
    /// `None` only matches the host `*`.
    pub address: Option<IpAddr>,
    /// `allow.everyone.if.no.acl.found`: whether resources without any ACL are open.
    pub is_allowed_without_acls: bool,
}

impl Requester<'_> {
    /// Returns the ACLs of a pattern that are about this requester and operation.
    fn select(self, pattern: &ByPrincipal, operation: Operation) -> impl Iterator<Item = &Acl> {
        let own = [self.principal, ALL_USERS].into_iter().filter_map(|principal| pattern.get(principal));
        own.flat_map(|acls| acls.iter()).filter(move |acl| acl.applies_to(operation, self.address))
    }
}

impl Acls {
    /// Returns whether an ACL allows the operation and none denies it.
    pub fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> bool {
        let mut has_acls = false;
        let mut is_allowed = false;
        for pattern in self.covering(kind, name) {
            has_acls = true;
            for acl in requester.select(pattern, operation) {
                if acl.permission == Permission::Deny {
                    return false;
                }
                is_allowed = true;
            }
        }
        is_allowed || (!has_acls && requester.is_allowed_without_acls)
    }

    /// Returns whether an ACL denies the operation.
    pub fn denies(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> bool {
        self.covering(kind, name)
            .flat_map(|pattern| requester.select(pattern, operation))
            .any(|acl| acl.permission == Permission::Deny)
    }

    /// Returns whether the operation is allowed on any resource of a kind, existing or not. Visits all patterns.
    pub fn allows_any(&self, requester: Requester<'_>, operation: Operation, kind: ResourceKind) -> bool {
        let patterns = PatternKind::ALL.iter().filter_map(|pattern| self.0.get(&(kind, *pattern)));
        let acls = patterns.flat_map(ByName::values).flat_map(|pattern| requester.select(pattern, operation));
        // Try one example name for each ACL that allows the operation. The empty name stands for all other resources,
        // because only `*` matches it.
        let names = acls.filter(|acl| acl.permission == Permission::Allow).map(|acl| match acl.pattern {
            PatternKind::Literal => acl.name.clone(),
            // Appending NUL gives a name that matches this prefix, but no more specific pattern.
            PatternKind::Prefixed => format!("{}\0", acl.name),
        });
        std::iter::once(String::new()).chain(names).any(|name| self.allows(requester, operation, kind, &name))
    }

    /// Returns all ACLs, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(ByName::values).flat_map(ByPrincipal::values).flat_map(|acls| acls.iter())
    }

    /// Like [`allows`](Self::allows), but for the requester's address or any other.
    pub fn allows_from_any_address(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> bool {
        let acls = self.covering(kind, name).flat_map(ByPrincipal::values).flat_map(|acls| acls.iter());
        let named =
            acls.filter_map(|acl| acl.host.parse().ok()).map(|host: IpAddr| Some(host.to_canonical()));
        // `None` stands for the addresses that no ACL names.
        named
            .chain([None])
            .any(|address| self.allows(Requester { address, ..requester }, operation, kind, name))
    }

    /// Returns the ACLs of a kind of resource that can have taken access away since `earlier`: removed ones that allow,
    /// and added ones that deny.
    pub fn restrictions_since<'a>(
        &'a self,
        earlier: &'a Acls,
        kind: ResourceKind,
    ) -> impl Iterator<Item = &'a Acl> {
        let only_in = move |one: &'a Acls, other: &'a Acls, permission| {
            let patterns = PatternKind::ALL.iter().filter_map(move |pattern| one.0.get(&(kind, *pattern)));
            let acls =
                patterns.flat_map(ByName::values).flat_map(ByPrincipal::values).flat_map(|acls| acls.iter());
            acls.filter(move |acl| acl.permission == permission && !other.contains(acl))
        };
        only_in(earlier, self, Permission::Allow).chain(only_in(self, earlier, Permission::Deny))
    }

    /// Returns the patterns that include a resource.
    fn covering<'a>(&'a self, kind: ResourceKind, name: &'a str) -> impl Iterator<Item = &'a ByPrincipal> {
        let literals = self.0.get(&(kind, PatternKind::Literal));
        let prefixes = self.0.get(&(kind, PatternKind::Prefixed));
        let mut rest = name;
        // Find the keys that are prefixes of the name, longest first. Each step looks up the greatest key up to `rest`,
        // and shortens `rest` to the longest prefix that a smaller key could still match.
        let prefixed = std::iter::from_fn(move || {
            loop {
                if rest.is_empty() {
                    return None;
                }
                let (key, pattern) = prefixes?.get_prev(rest)?;
                let common = key.bytes().zip(rest.bytes()).take_while(|(one, other)| one == other).count();
                let is_prefix = common == key.len();
                let end = if is_prefix { common.saturating_sub(1) } else { common };
                rest = &rest[..rest.floor_char_boundary(end)];
                if is_prefix {
                    return Some(pattern);
                }
            }
        });
        [name, WILDCARD].into_iter().filter_map(move |name| literals?.get(name)).chain(prefixed)
    }

    /// Returns the ACLs with the pattern and the principal of `acl`.
    fn beside(&self, acl: &Acl) -> &[Acl] {
        let pattern = self.0.get(&(acl.resource, acl.pattern)).and_then(|names| names.get(acl.name.as_str()));
        pattern.and_then(|pattern| pattern.get(acl.principal.as_str())).map_or(&[], |acls| acls)
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        self.beside(acl).contains(acl)
    }

    pub(crate) fn insert(&mut self, acl: &Acl) {
        let mut acls = self.beside(acl).to_vec();
        if let Err(index) = acls.binary_search(acl) {
            acls.insert(index, acl.clone());
            self.replace(acl, acls);
        }
    }

    pub(crate) fn remove(&mut self, acl: &Acl) {
        let others = self.beside(acl).iter().filter(|other| *other != acl).cloned().collect();
        self.replace(acl, others);
    }

    /// Replaces the ACLs with the pattern and the principal of `like`.
    fn replace(&mut self, like: &Acl, acls: Vec<Acl>) {
        let names = self.0.entry((like.resource, like.pattern)).or_default();
        let pattern = names.entry(like.name.as_str().into()).or_default();
        if !acls.is_empty() {
            pattern.insert(like.principal.as_str().into(), acls.into());
            return;
        }
        pattern.remove(like.principal.as_str());
        if pattern.is_empty() {
            names.remove(like.name.as_str());
        }
        self.0.retain(|_, names| !names.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use Operation::{All, AlterConfigs, Describe, DescribeConfigs, Read, Write};
    use PatternKind::{Literal, Prefixed};
    use Permission::{Allow, Deny};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const ALICE: Requester<'_> =
        Requester { principal: "User:alice", address: None, is_allowed_without_acls: false };

    fn acl(permission: Permission, operation: Operation, pattern: PatternKind, name: &str) -> Acl {
        let name = name.to_owned();
        let principal = ALICE.principal.to_owned();
        let host = WILDCARD.to_owned();
        Acl { resource: ResourceKind::Topic, pattern, name, principal, host, operation, permission }
    }

    fn set(list: &[Acl]) -> Acls {
        let mut acls = Acls::default();
        list.iter().for_each(|acl| acls.insert(acl));
        acls
    }

    #[test]
    fn only_acls_that_allow_imply_other_operations() {
        let allows = |list: &[Acl], operation| set(list).allows(ALICE, operation, ResourceKind::Topic, "t");
        let read = acl(Allow, Read, Literal, "t");
        assert!(
            allows(std::slice::from_ref(&read), Describe)
                && !allows(std::slice::from_ref(&read), DescribeConfigs)
        );
        assert!(allows(&[acl(Allow, AlterConfigs, Literal, "t")], DescribeConfigs));
        assert!(allows(&[read.clone(), acl(Deny, Read, Literal, "*")], Describe));
        assert!(!allows(&[read, acl(Deny, All, Prefixed, "t")], Describe));
    }

    #[test]
    fn hosts_are_compared_as_addresses() {
        for (host, address, expected) in [
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("localhost", "127.0.0.1", false),
        ] {
            let acls = set(&[Acl { host: host.into(), ..acl(Allow, Read, Literal, "t") }]);
            let requester = Requester { address: address.parse().ok(), ..ALICE };
            assert_eq!(acls.allows(requester, Read, ResourceKind::Topic, "t"), expected, "{host}");
        }
    }

    #[test]
    fn an_acl_that_is_denied_completely_allows_no_resource() {
        let any = |list: &[Acl]| set(list).allows_any(ALICE, Write, ResourceKind::Topic);
        let allow = acl(Allow, Write, Prefixed, "ab");
        assert!(!any(&[acl(Allow, Read, Literal, "*")]));
        assert!(any(&[acl(Allow, All, Literal, "*"), acl(Deny, Write, Prefixed, "a")]));
        assert!(any(&[allow.clone(), acl(Deny, Write, Literal, "ab"), acl(Deny, Write, Prefixed, "abc")]));
        assert!(!any(&[allow.clone(), acl(Deny, Write, Prefixed, "a")]));
        assert!(!any(&[allow, acl(Deny, All, Literal, "*")]));
        let open = Requester { is_allowed_without_acls: true, ..ALICE };
        assert!(Acls::default().allows_any(open, Write, ResourceKind::Topic));
    }

    prop_compose! {
        fn any_acl()(
            permission in select(&[Allow, Allow, Deny]),
            operation in select(&[All, Read, Write]),
            pattern in select(PatternKind::ALL),
            name in "[aéê*]{1,3}",
            principal in select(&["User:alice", "User:bob", ALL_USERS]),
        ) -> Acl {
            Acl { principal: principal.to_owned(), ..acl(permission, operation, pattern, &name) }
        }
    }

    proptest! {
        #[test]
        fn the_index_decides_like_a_scan(
            list in prop::collection::vec(any_acl(), 0..30),
            name in "[aéê*]{0,4}",
            is_allowed_without_acls: bool,
        ) {
            let covering: Vec<&Acl> = list.iter().filter(|acl| acl.covers(&name)).collect();
            let has = |permission| covering.iter().any(|acl| {
                acl.permission == permission && acl.operation != Write && acl.principal != "User:bob"
            });
            let expected = if covering.is_empty() { is_allowed_without_acls } else { has(Allow) && !has(Deny) };
            let requester = Requester { is_allowed_without_acls, ..ALICE };
            prop_assert_eq!(set(&list).allows(requester, Read, ResourceKind::Topic, &name), expected);
        }

        #[test]
        fn removed_acls_leave_no_trace(
            kept in prop::collection::vec(any_acl(), 0..8),
            removed in prop::collection::vec(any_acl(), 0..8),
        ) {
            let mut acls = set(&[removed.clone(), kept.clone()].concat());
            removed.iter().filter(|acl| !kept.contains(acl)).for_each(|acl| acls.remove(acl));
            prop_assert_eq!(acls, set(&kept));
        }
    }
}
