//! What ShareFetch and ShareAcknowledge have in common: the session and the acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::share::{AcknowledgeError, Acknowledgements};
use headwater_env::Env;
use headwater_protocol::ErrorCode;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::cluster::isolation::SessionExpiry;
use crate::config::{BrokerConfig, ShareSettings};
use crate::handlers::error_codes;
use crate::metrics::Metrics;
use crate::partition::{LocalPartitions, Partition};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::reply::Failure;
use crate::server::quotas::QuotaUsage;
use crate::share::{FINAL_EPOCH, PartitionId, Queue, Session, Shares};

/// How long a response waits for its changes to be stored. It outlasts most changes of the coordinator, and is shorter
/// than the timeouts of clients.
pub(super) const STORE_WAIT_MAX: Duration = Duration::from_secs(8);

/// The longest group id or member id that a coordinator accepts.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// The parts of the broker that both APIs use.
pub(crate) struct Parts<'a> {
    pub(in crate::handlers) env: &'a Env,
    pub(in crate::handlers) config: &'a BrokerConfig,
    pub(in crate::handlers) cluster: &'a Cluster,
    pub(in crate::handlers) partitions: &'a LocalPartitions,
    pub(in crate::handlers) session_expiry: &'a SessionExpiry,
    pub(in crate::handlers) shares: &'a Arc<Shares>,
    pub(in crate::handlers) quotas: &'a QuotaUsage,
    pub(in crate::handlers) metrics: &'a Metrics,
}

/// The acknowledgements of a request.
#[derive(Default)]
pub(super) struct Received(BTreeMap<PartitionId, Result<Acknowledgements, AcknowledgeError>>);

impl Received {
    /// Adds the acknowledgements for the offsets `first..=last`.
    pub(super) fn push(&mut self, id: PartitionId, first: i64, last: i64, types: &[i8]) {
        let entry = self.0.entry(id).or_insert_with(|| Ok(Acknowledgements::default()));
        if let Ok(valid) = entry
            && let Err(error) = valid.push(first, last, types)
        {
            *entry = Err(error);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

pub(super) fn invalid(reason: &str) -> Failure {
    (ErrorCode::InvalidRequest, Some(reason.to_owned()))
}

/// Returns the group id and the member id of a request, if the client may read from that group.
pub(super) fn admit<'a>(
    call: &Call,
    group_id: Option<&'a str>,
    member_id: Option<&'a str>,
) -> Result<(&'a str, &'a str), Failure> {
    let is_valid = |id: &&str| (1..=ID_BYTES_MAX).contains(&id.len());
    let group_id = group_id.filter(is_valid).ok_or_else(|| invalid("the group id is missing or too long"))?;
    super::admit(call, Operation::Read, group_id)?;
    Ok((group_id, member_id.filter(is_valid).ok_or_else(|| invalid("the member id is missing or too long"))?))
}

/// Returns a partition that this broker leads, and that the client may read.
pub(super) fn find(
    call: &Call,
    parts: &Parts<'_>,
    (topic_id, index): PartitionId,
) -> Result<Arc<Partition>, Failure> {
    let table = parts.partitions.table();
    let topic = table.find_id(topic_id).map_err(|error| (error_codes::unavailable(error), None))?;
    if !authorize(&call.context, Operation::Read, Resource::Topic(&topic.name)) {
        return Err((ErrorCode::TopicAuthorizationFailed, None));
    }
    let partition = parts.partitions.led_in(&table, &topic.name, index);
    let partition = partition.map_err(|error| (error_codes::unavailable(error), None))?;
    if !parts.session_expiry.leads_in_session(&topic.name, index) {
        return Err((ErrorCode::NotLeaderOrFollower, None));
    }
    Ok(partition)
}

/// One request of a session, after its acknowledgements were applied.
pub(super) struct Exchange {
    pub(super) session: Arc<Session>,
    pub(super) settings: Arc<ShareSettings>,
    /// The partitions with applied acknowledgements. Each has its queue, and the version that the queue must store
    /// before the acknowledgements are confirmed.
    applied: Vec<(PartitionId, Arc<Queue>, u64)>,
    failed: Vec<(PartitionId, Failure)>,
}

impl Exchange {
    /// Checks the session epoch, applies the acknowledgements, and closes the session if this is its last request. It
    /// does not wait, so the requests of a connection take effect in their order.
    pub(super) fn begin(
        call: &Call,
        parts: &Parts<'_>,
        member: (&str, &str),
        epoch: i32,
        is_renewal: bool,
        received: Received,
    ) -> Result<Exchange, Failure> {
        let session =
            parts.shares.sessions.begin(&call.context.connection, member, epoch, parts.env.now())?;
        let settings = session.settings(parts.config, &parts.cluster.controller.image());
        let mut applied = Vec::new();
        let mut failed = Vec::new();
        for (id, acknowledgements) in received.0 {
            let outcome = find(call, parts, id).and_then(|partition| {
                let not_held = |reason: &str| (ErrorCode::InvalidRecordState, Some(reason.to_owned()));
                let acknowledgements =
                    acknowledgements.map_err(|error| (error.code(), Some(error.to_string())))?;
                match acknowledgements.has_renewals() {
                    true if !is_renewal => {
                        return Err(invalid("a request that renews locks must set `IsRenewAck`"));
                    }
                    true if !settings.may_renew => {
                        return Err(not_held("`share.renew.acknowledge.enable` is false for this group"));
                    }
                    _ => {}
                }
                let queue = match session.queue(id) {
                    Some(queue) => queue,
                    // It may hold locks of an earlier leader, and retries until the queue has started.
                    None if session.is_headwater() => {
                        parts.shares.queue(&session, &partition, &call.context.connection.usage().user)?
                    }
                    None => return Err(not_held("the member holds no records of this partition")),
                };
                let version = queue.acknowledge(session.holder, &settings, &acknowledgements)?;
                session.count(&acknowledgements, parts.env.now());
                Ok((id, queue, version))
            });
            match outcome {
                Ok(change) => applied.push(change),
                Err(error) => failed.push((id, error)),
            }
        }
        if epoch == FINAL_EPOCH {
            parts.shares.sessions.close(&session);
        }
        Ok(Exchange { session, settings, applied, failed })
    }

    /// Starts to store the acknowledgements. A fetch acquires first, so that one write serves both.
    pub(super) fn flush(&self) {
        for (_, queue, _) in &self.applied {
            queue.flush();
        }
    }

    /// Waits until the acknowledgements are committed. Returns the partitions for which they are not.
    pub(super) async fn confirm(&mut self, deadline: Instant) -> Vec<(PartitionId, Failure)> {
        self.flush();
        for (id, queue, version) in std::mem::take(&mut self.applied) {
            let stored =
                tokio::time::timeout_at(deadline, queue.stored(version)).await.unwrap_or_else(|_| {
                    let message =
                        "the acknowledgements are not stored yet; the records may be delivered again";
                    Err((ErrorCode::RequestTimedOut, Some(message.to_owned())))
                });
            self.failed.extend(stored.err().map(|error| (id, error)));
        }
        std::mem::take(&mut self.failed)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.flush();
    }
}
