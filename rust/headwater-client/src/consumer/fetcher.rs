//! The fetch task of a consumer: looks up positions and fetches ahead of the polls.
//!
//! Each broker has one fetch in flight, a long poll in its own fetch session. A fetch skips partitions whose unread
//! records fill their share of `headwater.queued.bytes.max`. Such a fetch only waits briefly at the broker, so that a
//! partition is included again soon after its records were polled.
//!
//! Responses arrive in order, so a fetch that waits for new records would delay the first fetch after a seek or a
//! resume. It is cancelled then, by closing its connection.

mod responses;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Aborted, abortable};
use futures_util::stream::FuturesUnordered;
use headwater_env::time::sleep_until_some;
use headwater_protocol::messages::fetch::{FetchRequest, FetchResponse};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::Shared;
use super::partition::{PartitionState, Position};
use super::session::Session;
use super::state::{State, Subscription};
use crate::client::Destination;
use crate::error::ClientError;
use crate::leaders::Outcomes;
use crate::metadata::ClusterMetadata;
use crate::net::Lane;
use crate::offsets::{self, OffsetAndMetadata, OffsetAndTimestamp};

/// The newest Fetch version with topic names; later ones use topic ids.
const FETCH_VERSION_MAX: i16 = 12;
/// How long a fetch waits at the broker if partitions are left out of it.
const SHORT_WAIT: Duration = Duration::from_millis(20);

type Pending = Pin<Box<dyn Future<Output = Event> + Send>>;

/// The fetch parameters of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchParameters {
    pub(super) offset: i64,
    /// Leader epoch of the last batch before the offset, -1 if unknown.
    pub(super) last_epoch: i32,
    pub(super) leader_epoch: i32,
    pub(super) max_bytes: i32,
}

/// Position versions of the requested partitions, to detect a seek in the meantime.
type Versions = BTreeMap<TopicPartition, u64>;

enum Event {
    Fetched {
        node: i32,
        requested: BTreeMap<TopicPartition, (FetchParameters, u64)>,
        outcome: Result<FetchResponse, ClientError>,
    },
    /// A fetch that was cancelled.
    Cancelled,
    Committed {
        requested: Versions,
        outcome: Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError>,
    },
    Listed {
        requested: Versions,
        outcome: Result<Outcomes<Option<OffsetAndTimestamp>>, ClientError>,
    },
}

#[derive(Default)]
struct NodeState {
    session: Session,
    not_before: Option<Instant>,
    in_flight: Option<InFlight>,
}

/// A fetch without a response yet.
struct InFlight {
    /// Cancels it, even if it is still connecting.
    abort: AbortHandle,
    /// Only for a fetch that waits for new records: the position versions of all partitions that were being read.
    versions_at_send: Option<Versions>,
}

impl InFlight {
    /// Returns whether this fetch waits for new records, and a partition was added, resumed or moved by a seek since it
    /// was sent.
    fn is_outdated(&self, fetches: &BTreeMap<TopicPartition, (FetchParameters, u64)>) -> bool {
        let Some(sent) = &self.versions_at_send else { return false };
        fetches.iter().any(|(name, (_, version))| sent.get(name) != Some(version))
    }
}

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    nodes: BTreeMap<i32, NodeState>,
    pending: FuturesUnordered<Pending>,
    /// Until then, fetches name no rack, so that the leaders answer them.
    without_rack_until: Option<Instant>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, nodes: BTreeMap::new(), pending: FuturesUnordered::new(), without_rack_until: None }
    }

    /// Runs until the consumer is closed or dropped.
    pub(super) async fn run(mut self) {
        let mut metadata = self.shared.client.metadata_changes();
        // A metadata response may have arrived before this task first ran.
        metadata.mark_changed();
        let closing = self.shared.closing.clone();
        let shared = Arc::clone(&self.shared);
        loop {
            let wake = shared.wake_fetcher.notified();
            tokio::pin!(wake);
            wake.as_mut().enable();
            let next = self.dispatch();
            let timer = sleep_until_some(next);
            tokio::select! {
                biased;
                () = closing.cancelled() => return,
                Some(event) = self.pending.next() => self.handle(event),
                () = wake => {}
                changed = metadata.changed() => if changed.is_ok() { self.metadata_changed() },
                () = timer => {}
            }
        }
    }

    fn now(&self) -> Instant {
        self.shared.client.env().now()
    }

    fn metadata_changed(&self) {
        self.report_denial();
        self.assign_current_partitions();
        self.shared.restart_recreated();
        self.shared.changed.notify_waiters();
    }

    /// Reports a failed login or a topic that this client may not see. Polls would otherwise just return no records.
    fn report_denial(&self) {
        let image = self.shared.client.metadata();
        let mut state = self.shared.state();
        let subscribed = state.subscription.topics();
        let mut topics = subscribed.iter().chain(state.partitions.keys().map(|name| &name.topic));
        let of_topic = topics.find_map(|topic| image.authorization_error(topic));
        if let Some(error) = image.authentication_error.as_ref().or(of_topic) {
            state.fail(error.clone());
        }
    }

    /// Updates the assignment of `assign_topics` to the current partitions of its topics.
    fn assign_current_partitions(&self) {
        let image = self.shared.client.metadata();
        let mut state = self.shared.state();
        let Subscription::AllOf(topics) = &state.subscription else { return };
        let mut subscribed = BTreeSet::new();
        let mut errors = Vec::new();
        for topic in topics {
            match image.topics.get(topic) {
                Some(Ok(metadata)) => {
                    let all = metadata.partitions.iter();
                    subscribed.extend(
                        all.map(|partition| TopicPartition::new(Arc::clone(topic), partition.partition)),
                    );
                }
                Some(Err(error)) if !error.retriable() => errors.push(error.clone()),
                // A broker with outdated metadata may not know the topic.
                _ => subscribed.extend(state.partitions.keys().filter(|name| name.topic == *topic).cloned()),
            }
        }
        for error in errors {
            state.fail(error);
        }
        if state.assigned() != subscribed {
            let known = state.assigned();
            state.assign(&subscribed, Position::Unknown);
            // Records written to a new partition before it was noticed must not be missed.
            let topics: BTreeSet<&str> = known.iter().map(|name| &*name.topic).collect();
            let is_new = |name: &TopicPartition| topics.contains(&*name.topic) && !known.contains(name);
            for (_, partition) in state.partitions.iter_mut().filter(|(name, _)| is_new(name)) {
                partition.go_to(Position::Reset(offsets::EARLIEST));
            }
        }
    }

    /// Sends all requests that are due. Returns when to check again if nothing else happens.
    fn dispatch(&mut self) -> Option<Instant> {
        let now = self.now();
        let shared = Arc::clone(&self.shared);
        let mut state = shared.state();
        let mut next = None;
        let mut wake_at = |at: Instant| next = Some(next.map_or(at, |next: Instant| next.min(at)));
        self.find_positions(&mut state, now, &mut wake_at);
        self.fetch(&mut state, now, &mut wake_at);
        next
    }

    /// Starts lookups for the partitions that have no position yet.
    ///
    /// A position comes from a seek, from the group's committed offset, or from `auto.offset.reset`. Committed offsets
    /// are requested from the coordinator. Resets, and seeks to the beginning or end, are resolved by the leader.
    fn find_positions(&mut self, state: &mut State, now: Instant, wake_at: &mut impl FnMut(Instant)) {
        let mut committed = Versions::new();
        let mut specs = BTreeMap::new();
        let mut listed = Versions::new();
        let mut without_offset = Vec::new();
        let policy = self.shared.config.auto_offset_reset;
        let now_ms = self.shared.client.env().wall_ms();
        for (name, partition) in &mut state.partitions {
            if partition.resolving || matches!(partition.position, Position::At(_)) {
                continue;
            }
            if let Some(at) = partition.not_before.filter(|at| *at > now) {
                wake_at(at);
                continue;
            }
            if partition.position == Position::Unknown && self.shared.config.group_id.is_none() {
                match State::reset_position(policy, now_ms) {
                    Some(position) => partition.position = position,
                    None => {
                        without_offset.push(name.clone());
                        partition.resolving = true;
                        continue;
                    }
                }
            }
            partition.resolving = true;
            // A seek or a new assignment during the lookup changes `version`. Remember it, so that the outdated
            // response is dropped and does not overwrite the new position.
            match partition.position {
                Position::Reset(spec) => {
                    specs.insert(name.clone(), spec);
                    listed.insert(name.clone(), partition.version);
                }
                _ => drop(committed.insert(name.clone(), partition.version)),
            }
        }
        for name in without_offset {
            state.fail(ClientError::NoOffset { topic: name.topic, partition: name.partition });
            self.shared.changed.notify_waiters();
        }
        if !committed.is_empty()
            && let Some(group) = self.shared.config.group_id.clone()
        {
            let shared = Arc::clone(&self.shared);
            self.pending.push(Box::pin(async move {
                let partitions = committed.keys().cloned().collect();
                let limit = shared.api_timeout();
                let outcome = offsets::committed(
                    &shared.client,
                    &group,
                    Some(&partitions),
                    offsets::Pending::Await,
                    limit,
                )
                .await;
                Event::Committed { requested: committed, outcome }
            }));
        }
        if !specs.is_empty() {
            let shared = Arc::clone(&self.shared);
            self.pending.push(Box::pin(async move {
                let isolation = shared.config.isolation_level;
                let outcome = offsets::list(
                    &shared.client,
                    &specs,
                    isolation,
                    shared.client.config().request_timeout(),
                );
                Event::Listed { requested: listed, outcome: outcome.await }
            }));
        }
    }

    fn fetch(&mut self, state: &mut State, now: Instant, wake_at: &mut impl FnMut(Instant)) {
        let shared = Arc::clone(&self.shared);
        let image = shared.client.metadata();
        let config = &shared.config;
        let queued = state.queued_bytes();
        let share = config.headwater_queued_bytes_max / state.partitions.len().max(1);
        let mut by_node: BTreeMap<i32, BTreeMap<TopicPartition, (FetchParameters, u64)>> = BTreeMap::new();
        // Brokers with a partition that is left out of the fetch, because too much is queued.
        let mut left_out: BTreeSet<i32> = BTreeSet::new();
        // Brokers with unread records, according to their last responses.
        let mut have_records: BTreeSet<i32> = BTreeSet::new();
        let mut stale = false;
        for (name, partition) in &mut state.partitions {
            if !partition.is_fetchable() {
                continue;
            }
            if let Some(at) = partition.not_before.filter(|at| *at > now) {
                wake_at(at);
                continue;
            }
            let Some(ReadTarget { node, leader_epoch }) = read_from(&image, name, partition, now) else {
                stale = true;
                continue;
            };
            let limit = shared.client.config().request_timeout();
            if let Some(until) = partition.wait_for_newer_leader(name, leader_epoch, now, limit) {
                stale = true;
                wake_at(until);
                continue;
            }
            let full = partition.queued_bytes > 0
                && (partition.queued_bytes >= share || queued >= config.headwater_queued_bytes_max);
            if full || (config.headwater_queued_bytes_strict && queued >= config.headwater_queued_bytes_max) {
                left_out.insert(node);
                continue;
            }
            if partition.end.is_some_and(|end| partition.fetch_offset < end) {
                have_records.insert(node);
            }
            let max_bytes = config.max_partition_fetch_bytes as i32;
            let last_epoch = partition.fetch_epoch.unwrap_or(-1);
            let parameters =
                FetchParameters { offset: partition.fetch_offset, last_epoch, leader_epoch, max_bytes };
            by_node.entry(node).or_default().insert(name.clone(), (parameters, partition.version));
        }
        if stale {
            // Without a current leader there is no broker to ask. The refreshed metadata wakes this task.
            self.shared.client.request_refresh();
        }
        let room = config.headwater_queued_bytes_max.saturating_sub(queued).max(1);
        for (node, fetches) in by_node {
            let mut wait = Duration::from_millis(config.fetch_max_wait_ms);
            if left_out.contains(&node) {
                wait = wait.min(SHORT_WAIT);
            }
            let node_state = self.nodes.entry(node).or_default();
            if let Some(former) = node_state.in_flight.take_if(|fetch| fetch.is_outdated(&fetches)) {
                former.abort.abort();
                node_state.session.reset();
                shared.client.disconnect(node, Lane::Fetch);
            }
            if node_state.in_flight.is_some() {
                continue;
            }
            if let Some(at) = node_state.not_before.filter(|at| *at > now) {
                wake_at(at);
                continue;
            }
            let waits = wait > SHORT_WAIT && (config.fetch_min_bytes > 1 || !have_records.contains(&node));
            let versions_at_send = waits.then(|| {
                let read = state.partitions.iter().filter(|(_, partition)| partition.should_fetch());
                read.map(|(name, partition)| (name.clone(), partition.version)).collect()
            });
            let abort = self.send_fetch(node, fetches, wait, room);
            self.nodes.entry(node).or_default().in_flight = Some(InFlight { abort, versions_at_send });
        }
    }

    /// Sends a fetch; the returned handle cancels it.
    fn send_fetch(
        &mut self,
        node: i32,
        requested: BTreeMap<TopicPartition, (FetchParameters, u64)>,
        wait: Duration,
        room: usize,
    ) -> AbortHandle {
        let config = &self.shared.config;
        let avoids_replicas = self.without_rack_until.is_some_and(|until| self.now() < until);
        let rack = if avoids_replicas { "" } else { config.client_rack.as_str() };
        let state = self.nodes.entry(node).or_default();
        let fetches = requested.iter().map(|(name, (parameters, _))| (name.clone(), *parameters)).collect();
        let session = state.session.next_request(&fetches);
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: config.fetch_min_bytes as i32,
            max_bytes: config.fetch_max_bytes.min(room.max(config.max_partition_fetch_bytes)) as i32,
            isolation_level: config.isolation_level.wire(),
            session_id: session.session_id,
            session_epoch: session.session_epoch,
            topics: session.topics,
            forgotten_topics_data: session.forgotten,
            rack_id: rack.into(),
            ..Default::default()
        };
        let client = self.shared.client.clone();
        let call = async move {
            let connection = client.connection(&Destination::Node(node), Lane::Fetch).await?;
            let version = connection.version_of::<FetchRequest>(FETCH_VERSION_MAX)?;
            let timeout = client.config().request_timeout();
            let answer = connection.submit(&strip(request, version), version, wait + timeout)?;
            // A response is not late while the broker waits for new records.
            client.refresh_while_late(wait + timeout / 10, answer).await
        };
        let (call, abort) = abortable(call);
        self.pending.push(Box::pin(async move {
            match call.await {
                Ok(outcome) => {
                    let outcome =
                        outcome.map_err(|error: ClientError| error.in_fetch_of(&mut requested.keys()));
                    Event::Fetched { node, requested, outcome }
                }
                Err(Aborted) => Event::Cancelled,
            }
        }));
        abort
    }
}

/// The broker to read a partition from, and the leader epoch to send.
struct ReadTarget {
    node: i32,
    leader_epoch: i32,
}

/// Returns the preferred replica if there is one, otherwise the leader.
fn read_from(
    image: &ClusterMetadata,
    name: &TopicPartition,
    partition: &mut PartitionState,
    now: Instant,
) -> Option<ReadTarget> {
    let metadata = image.partition(&name.topic, name.partition)?;
    let preferred =
        partition.preferred.filter(|(node, until)| *until > now && image.nodes.contains_key(node));
    partition.preferred = preferred;
    let node = preferred.map(|(node, _)| node).or(metadata.leader)?;
    Some(ReadTarget { node, leader_epoch: metadata.leader_epoch })
}

/// Clears fields that older versions do not support.
fn strip(mut request: FetchRequest, version: i16) -> FetchRequest {
    if version < 7 {
        request.session_id = 0;
        request.session_epoch = -1;
        request.forgotten_topics_data.clear();
    }
    if version < 12 {
        let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in partitions {
            partition.last_fetched_epoch = -1;
        }
    }
    request
}
