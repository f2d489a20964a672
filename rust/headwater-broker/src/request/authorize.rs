//! Authorization. There are no ACLs yet, so every operation is allowed.
//!
//! Handlers call `authorize` before they read any state: an authorization error must not reveal whether a topic
//! exists. The bit fields follow KIP-430.

use crate::request::context::RequestContext;

/// An operation on a resource, with Kafka's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Operation {
    /// Fetch, join a group, commit offsets.
    Read = 3,
    /// Produce.
    Write = 4,
    /// Create topics.
    Create = 5,
    /// Delete topics, records, groups.
    Delete = 6,
    /// Change the number of partitions.
    Alter = 7,
    /// Metadata and offsets.
    Describe = 8,
    /// Read configs.
    DescribeConfigs = 10,
    /// Change configs.
    AlterConfigs = 11,
}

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

/// Returns whether the principal of `context` may perform `operation` on `resource`.
pub(crate) fn authorize(context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
    tracing::trace!(principal = %context.connection.principal, ?operation, ?resource, "allowed");
    true
}

/// Returns the operations that the principal may perform on `resource`, as a bit field of operation codes.
pub(crate) fn authorized_operations(context: &RequestContext, resource: Resource<'_>) -> i32 {
    const TOPIC: &[Operation] = &[
        Operation::Read,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::Alter,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    const GROUP: &[Operation] = &[
        Operation::Read,
        Operation::Delete,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    const TRANSACTIONAL_ID: &[Operation] = &[Operation::Write, Operation::Describe];
    const CLUSTER: &[Operation] = &[
        Operation::Create,
        Operation::Alter,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    // ClusterAction (9) and IdempotentWrite (12) apply to the cluster only. No handler checks them, but clients
    // that print the list expect them.
    const CLUSTER_ONLY: i32 = 1 << 9 | 1 << 12;
    let (operations, extra) = match resource {
        Resource::Topic(_) => (TOPIC, 0),
        Resource::Group(_) => (GROUP, 0),
        Resource::TransactionalId(_) => (TRANSACTIONAL_ID, 0),
        Resource::Cluster => (CLUSTER, CLUSTER_ONLY),
    };
    operations
        .iter()
        .filter(|operation| authorize(context, **operation, resource))
        .fold(extra, |bits, operation| bits | 1 << *operation as u8)
}
