//! Authorization: what the principal of a connection may do, according to the ACLs when its request arrived.
//!
//! Handlers call [`authorize`] before they read any state: an authorization error must not reveal whether a topic
//! exists. The table of APIs lists the operations that each one checks.

use std::fmt;

pub(crate) use headwater_access::Operation;
use headwater_access::{Access, CLUSTER_NAME, Requester, ResourceKind};
use headwater_security::{AUDIT, Actor};

use crate::request::context::{ConnectionContext, RequestContext};

/// The target of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource<'a> {
    /// The cluster as a whole.
    Cluster,
    /// A topic by name.
    Topic(&'a str),
    /// A group by id.
    Group(&'a str),
    /// A transactional id.
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    fn parts(self) -> (ResourceKind, &'a str) {
        match self {
            Resource::Cluster => (ResourceKind::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceKind::Topic, name),
            Resource::Group(name) => (ResourceKind::Group, name),
            Resource::TransactionalId(name) => (ResourceKind::TransactionalId, name),
        }
    }
}

impl fmt::Display for Resource<'_> {
    /// Shortens long names, which clients choose.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.parts();
        write!(formatter, "{kind:?}:{name:.300}")
    }
}

impl ConnectionContext {
    /// Returns whether the client may perform an operation.
    pub(crate) fn is_allowed(&self, access: &Access, operation: Operation, resource: Resource<'_>) -> bool {
        let (kind, name) = resource.parts();
        self.decide(|requester| access.acls.allows(requester, operation, kind, name))
    }

    /// Returns whether an ACL explicitly denies the operation. It is not enough that no ACL allows it.
    pub(crate) fn is_denied(&self, access: &Access, operation: Operation, resource: Resource<'_>) -> bool {
        let (kind, name) = resource.parts();
        !self.decide(|requester| !access.acls.denies(requester, operation, kind, name))
    }

    /// Asks `acls` if they apply to the client. Before its authentication, it may do nothing.
    fn decide(&self, acls: impl FnOnce(Requester<'_>) -> bool) -> bool {
        self.identity.get().is_some_and(|identity| identity.requester(self.peer.ip()).is_none_or(acls))
    }

    /// Returns whether the client may send the requests of nodes.
    pub(crate) fn may_act_as_node(&self, access: &Access) -> bool {
        self.is_between_nodes && self.is_allowed(access, Operation::ClusterAction, Resource::Cluster)
    }

    /// Like [`may_act_as_node`](Self::may_act_as_node), but logs a denial, and returns the remedy.
    pub(crate) fn authorize_node(&self, access: &Access) -> Result<(), String> {
        if self.may_act_as_node(access) {
            return Ok(());
        }
        self.log_denial(Operation::ClusterAction, Resource::Cluster);
        Err(match self.is_between_nodes {
            true => {
                format!("{} may not act as a node; add it to `super.users` on all nodes", self.principal())
            }
            false => format!(
                "the listener {} is only for clients; use the address of the listener between nodes",
                self.listener
            ),
        })
    }

    /// Adds a denial to the audit log.
    pub(crate) fn log_denial(&self, operation: Operation, resource: Resource<'_>) {
        let principal = self.principal();
        let peer = self.peer;
        let listener = &*self.listener;
        if self.audit.admits(Actor::Principal(principal), (peer.ip(), listener, operation, resource.parts()))
        {
            tracing::warn!(target: AUDIT, principal, %peer, ?operation, resource = resource.to_string(), listener, "access denied");
        }
    }
}

/// Returns whether the client may perform an operation that it has requested, and logs a denial.
pub(crate) fn authorize(context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
    debug_assert!(
        context.needs.contains(&(operation, resource.parts().0)),
        "{operation:?} is not in the table of APIs"
    );
    let RequestContext { connection, access, .. } = context;
    let is_allowed = match resource {
        Resource::Topic(name) => {
            connection.decide(|requester| connection.grants.lock().allows(access, requester, operation, name))
        }
        _ => connection.is_allowed(access, operation, resource),
    };
    if !is_allowed {
        connection.log_denial(operation, resource);
    }
    is_allowed
}

/// Like [`authorize`], without a log line: for filtering lists, and where another permission may suffice.
pub(crate) fn is_allowed(context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
    context.connection.is_allowed(&context.access, operation, resource)
}

/// Returns whether the client may create a topic, and logs a denial.
pub(crate) fn authorize_creation(context: &RequestContext, topic: &str) -> bool {
    is_allowed(context, Operation::Create, Resource::Cluster)
        || authorize(context, Operation::Create, Resource::Topic(topic))
}

/// Returns whether there is a topic name, existing or not, to which the client may write.
pub(crate) fn may_write_any_topic(context: &RequestContext) -> bool {
    let RequestContext { connection, access, .. } = context;
    connection.decide(|requester| access.acls.allows_any(requester, Operation::Write, ResourceKind::Topic))
}

/// Returns the operations that the client may perform on `resource`, as a bit field of their codes (KIP-430). It is
/// empty if the client may not describe the resource.
pub(crate) fn authorized_operations(context: &RequestContext, resource: Resource<'_>) -> i32 {
    use Operation::*;
    let operations: &[Operation] = match resource {
        _ if !is_allowed(context, Describe, resource) => &[],
        Resource::Topic(_) => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        Resource::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        Resource::TransactionalId(_) => &[Write, Describe],
        Resource::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
    };
    let allowed = operations.iter().filter(|operation| is_allowed(context, **operation, resource));
    allowed.fold(0, |bits, operation| bits | 1 << *operation as u8)
}
