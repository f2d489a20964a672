//! The fetch task of a consumer: looks up positions and fetches ahead of the polls.
//!
//! Each broker has one fetch in flight, a long poll in its own fetch session. A partition is left out while its share
//! of `headwater.queued.bytes.max` waits to be polled. Such a fetch only waits briefly at the broker, so that the
//! partition is included again soon after it has been polled empty.
//!
//! Responses arrive in order, so a fetch that waits for new records would delay the first fetch after a seek or a
//! resume. It is cancelled then, by closing its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Aborted, abortable};
use futures_util::stream::FuturesUnordered;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::{EpochEndOffset, FetchRequest, FetchResponse, PartitionData};
use headwater_record::{AbortedTransaction, TopicPartition};
use tokio::time::Instant;

use super::Shared;
use super::buffer::{FetchBuffer, LogOffsets, end_of};
use super::session::Session;
use super::state::{OffsetAndEpoch, PartitionState, Position, State, Subscription};
use crate::client::Destination;
use crate::config::{AutoOffsetReset, IsolationLevel};
use crate::error::ClientError;
use crate::metadata::ClusterMetadata;
use crate::net::Lane;
use crate::offsets::{self, OffsetAndMetadata, OffsetAndTimestamp, Outcomes};

/// The newest Fetch version with topic names; later ones use topic ids.
const FETCH_VERSION_MAX: i16 = 12;
/// How long a fetch waits at the broker if partitions are left out of it.
const SHORT_WAIT: Duration = Duration::from_millis(20);
/// How long to read from a preferred replica before asking the leader again (KIP-392).
const PREFERRED_REPLICA: Duration = Duration::from_secs(300);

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
    waits_since: Option<Versions>,
}

impl InFlight {
    /// Returns whether it still waits although a partition was added, resumed or moved by a seek since.
    fn is_outdated(&self, wanted: &BTreeMap<TopicPartition, (FetchParameters, u64)>) -> bool {
        let Some(then) = &self.waits_since else { return false };
        wanted.iter().any(|(name, (_, version))| then.get(name) != Some(version))
    }
}

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    nodes: BTreeMap<i32, NodeState>,
    pending: FuturesUnordered<Pending>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, nodes: BTreeMap::new(), pending: FuturesUnordered::new() }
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
            let timer = async {
                match next {
                    Some(next) => tokio::time::sleep_until(next).await,
                    None => std::future::pending().await,
                }
            };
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
        self.shared.client.runtime().now()
    }

    fn metadata_changed(&self) {
        self.assign_current_partitions();
        self.shared.restart_recreated();
        self.shared.changed.notify_waiters();
    }

    /// Updates the assignment of `assign_topics` to the current partitions of its topics.
    fn assign_current_partitions(&self) {
        let image = self.shared.client.metadata();
        let mut state = self.shared.state();
        let Subscription::AllOf(topics) = &state.subscription else { return };
        let mut wanted = BTreeSet::new();
        let mut errors = Vec::new();
        for topic in topics {
            match image.topics.get(topic) {
                Some(Ok(metadata)) => {
                    let all = metadata.partitions.iter();
                    wanted.extend(
                        all.map(|partition| TopicPartition::new(Arc::clone(topic), partition.partition)),
                    );
                }
                Some(Err(error)) if !error.retriable() => errors.push(error.clone()),
                // A broker with outdated metadata may not know the topic.
                _ => wanted.extend(state.partitions.keys().filter(|name| name.topic == *topic).cloned()),
            }
        }
        for error in errors {
            state.fail(error);
        }
        if state.assigned() != wanted {
            let known = state.assigned();
            state.assign(&wanted, Position::Unknown);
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
        let mut later = |at: Instant| next = Some(next.map_or(at, |next: Instant| next.min(at)));
        self.find_positions(&mut state, now, &mut later);
        self.fetch(&mut state, now, &mut later);
        next
    }

    fn find_positions(&mut self, state: &mut State, now: Instant, later: &mut impl FnMut(Instant)) {
        let mut committed = Versions::new();
        let mut specs = BTreeMap::new();
        let mut listed = Versions::new();
        let mut without_start = Vec::new();
        let policy = self.shared.config.offset_reset();
        let now_ms = self.shared.client.runtime().wall_ms();
        for (name, partition) in &mut state.partitions {
            if partition.resolving || matches!(partition.position, Position::At(_)) {
                continue;
            }
            if let Some(at) = partition.not_before.filter(|at| *at > now) {
                later(at);
                continue;
            }
            if partition.position == Position::Unknown && self.shared.config.group_id.is_none() {
                match State::reset_position(policy, now_ms) {
                    Some(position) => partition.position = position,
                    None => {
                        without_start.push(name.clone());
                        partition.resolving = true;
                        continue;
                    }
                }
            }
            partition.resolving = true;
            match partition.position {
                Position::Reset(spec) => {
                    specs.insert(name.clone(), spec);
                    listed.insert(name.clone(), partition.version);
                }
                _ => drop(committed.insert(name.clone(), partition.version)),
            }
        }
        for name in without_start {
            state.fail(ClientError::NoOffset { topic: name.topic, partition: name.partition });
            self.shared.changed.notify_waiters();
        }
        if let (false, Some(group)) = (committed.is_empty(), self.shared.config.group_id.clone()) {
            let shared = Arc::clone(&self.shared);
            self.pending.push(Box::pin(async move {
                let partitions = committed.keys().cloned().collect();
                let limit = shared.api_timeout();
                let outcome = offsets::committed(&shared.client, &group, Some(&partitions), limit).await;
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

    fn fetch(&mut self, state: &mut State, now: Instant, later: &mut impl FnMut(Instant)) {
        let shared = Arc::clone(&self.shared);
        let image = shared.client.metadata();
        let config = &shared.config;
        let queued = state.queued_bytes();
        let share = config.headwater_queued_bytes_max / state.partitions.len().max(1);
        let mut by_node: BTreeMap<i32, BTreeMap<TopicPartition, (FetchParameters, u64)>> = BTreeMap::new();
        let mut left_out: BTreeMap<i32, ()> = BTreeMap::new();
        // Brokers with unread records, according to their last responses.
        let mut have_records: BTreeSet<i32> = BTreeSet::new();
        let mut stale = false;
        for (name, partition) in &mut state.partitions {
            if !partition.is_fetchable() {
                continue;
            }
            if let Some(at) = partition.not_before.filter(|at| *at > now) {
                later(at);
                continue;
            }
            let Some((node, leader_epoch)) = read_from(&image, name, partition, now) else {
                stale = true;
                continue;
            };
            let full = partition.queued_bytes > 0
                && (partition.queued_bytes >= share || queued >= config.headwater_queued_bytes_max);
            if full {
                left_out.insert(node, ());
                continue;
            }
            if partition.end.is_some_and(|end| partition.fetch_offset < end) {
                have_records.insert(node);
            }
            let max_bytes = config.max_partition_fetch_bytes as i32;
            let last_epoch = partition.fetch_epoch.unwrap_or(-1);
            let wanted =
                FetchParameters { offset: partition.fetch_offset, last_epoch, leader_epoch, max_bytes };
            by_node.entry(node).or_default().insert(name.clone(), (wanted, partition.version));
        }
        if stale {
            // Without a leader there is no broker to ask. The refreshed metadata wakes this task.
            self.shared.client.request_refresh();
        }
        let room = config.headwater_queued_bytes_max.saturating_sub(queued).max(1);
        for (node, wanted) in by_node {
            let wait = match left_out.contains_key(&node) {
                true => SHORT_WAIT.min(Duration::from_millis(config.fetch_max_wait_ms)),
                false => Duration::from_millis(config.fetch_max_wait_ms),
            };
            let node_state = self.nodes.entry(node).or_default();
            if let Some(former) = node_state.in_flight.take_if(|fetch| fetch.is_outdated(&wanted)) {
                former.abort.abort();
                node_state.session.reset();
                shared.client.disconnect(node, Lane::Fetch);
            }
            if node_state.in_flight.is_some() {
                continue;
            }
            if let Some(at) = node_state.not_before.filter(|at| *at > now) {
                later(at);
                continue;
            }
            let waits = wait > SHORT_WAIT && (config.fetch_min_bytes > 1 || !have_records.contains(&node));
            let waits_since = waits.then(|| {
                let read = state.partitions.iter().filter(|(_, partition)| partition.is_wanted());
                read.map(|(name, partition)| (name.clone(), partition.version)).collect()
            });
            let abort = self.send_fetch(node, wanted, wait, room);
            self.nodes.entry(node).or_default().in_flight = Some(InFlight { abort, waits_since });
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
        let state = self.nodes.entry(node).or_default();
        let wanted = requested.iter().map(|(name, (wanted, _))| (name.clone(), *wanted)).collect();
        let session = state.session.next_request(&wanted);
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
            rack_id: config.client_rack.as_str().into(),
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
                Ok(outcome) => Event::Fetched { node, requested, outcome },
                Err(Aborted) => Event::Cancelled,
            }
        }));
        abort
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Fetched { node, requested, outcome } => self.fetched(node, &requested, outcome),
            Event::Cancelled => return,
            Event::Committed { requested, outcome } => self.committed(&requested, outcome),
            Event::Listed { requested, outcome } => self.listed(&requested, outcome),
        }
        self.shared.changed.notify_waiters();
    }

    fn pause(&self) -> Instant {
        self.now() + self.shared.client.backoff().next(self.shared.client.runtime())
    }

    fn committed(
        &mut self,
        requested: &Versions,
        outcome: Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError>,
    ) {
        let pause = self.pause();
        let now_ms = self.shared.client.runtime().wall_ms();
        let mut state = self.shared.state();
        if let Err(error) = &outcome {
            if !error.retriable() {
                state.fail(error.clone());
            }
            tracing::debug!(%error, "reading committed offsets failed");
        }
        let mut without = Vec::new();
        for (name, version) in requested {
            let Some(partition) = current(&mut state, name, *version) else { continue };
            partition.resolving = false;
            match &outcome {
                Err(_) => partition.not_before = Some(pause),
                Ok(found) => match found.get(name) {
                    Some(committed) => partition.found(OffsetAndEpoch {
                        offset: committed.offset,
                        leader_epoch: committed.leader_epoch,
                    }),
                    None => match State::reset_position(self.shared.config.offset_reset(), now_ms) {
                        Some(position) => partition.position = position,
                        None => {
                            // Report the error once: no new lookup until a seek.
                            partition.resolving = true;
                            without.push(name.clone());
                        }
                    },
                },
            }
        }
        for name in without {
            state.fail(ClientError::NoOffset { topic: name.topic, partition: name.partition });
        }
    }

    fn listed(
        &mut self,
        requested: &Versions,
        outcome: Result<Outcomes<Option<OffsetAndTimestamp>>, ClientError>,
    ) {
        let pause = self.pause();
        let outcomes = outcome.unwrap_or_default();
        let mut state = self.shared.state();
        for (name, version) in requested {
            let Some(partition) = current(&mut state, name, *version) else { continue };
            partition.resolving = false;
            match outcomes.get(name) {
                Some(Ok(Some(found))) => {
                    partition.found(OffsetAndEpoch { offset: found.offset, leader_epoch: None })
                }
                // No record is that recent: start after the last one.
                Some(Ok(None)) => partition.position = Position::Reset(offsets::LATEST),
                Some(Err(error)) if !error.retriable() => {
                    partition.resolving = true;
                    state.fail(error.clone());
                }
                _ => partition.not_before = Some(pause),
            }
        }
    }

    fn fetched(
        &mut self,
        node: i32,
        requested: &BTreeMap<TopicPartition, (FetchParameters, u64)>,
        outcome: Result<FetchResponse, ClientError>,
    ) {
        let pause = self.pause();
        let now = self.now();
        let state = self.nodes.entry(node).or_default();
        state.in_flight = None;
        let answer = match outcome.and_then(|answer| {
            ClientError::check(answer.error_code, || format!("fetch from broker {node}"))?;
            Ok(answer)
        }) {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(node, %error, "fetch failed");
                if error.is(ErrorCode::FetchSessionIdNotFound) {
                    state.session.unknown();
                    return;
                }
                state.session.reset();
                if error.is(ErrorCode::InvalidFetchSessionEpoch) {
                    return;
                }
                state.not_before = Some(pause);
                self.shared.client.request_refresh();
                if !error.retriable() {
                    self.shared.state().fail(error);
                }
                return;
            }
        };
        state.session.answered(answer.session_id);
        state.not_before = None;
        let mut stale = false;
        let mut state = self.shared.state();
        for topic in answer.responses {
            for data in topic.partitions {
                let name = TopicPartition::new(&*topic.topic, data.partition_index);
                // In a session, a response may contain partitions of an earlier request.
                let Some((wanted, version)) = requested.get(&name) else { continue };
                stale |= self.fetched_partition(&mut state, &name, *wanted, *version, data, now, pause);
            }
        }
        drop(state);
        if stale {
            self.shared.client.request_refresh();
        }
    }

    /// Processes one partition of a response. Returns whether the metadata seems to be stale.
    #[expect(clippy::too_many_arguments, reason = "one response and its request")]
    fn fetched_partition(
        &self,
        state: &mut State,
        name: &TopicPartition,
        wanted: FetchParameters,
        version: u64,
        data: PartitionData,
        now: Instant,
        pause: Instant,
    ) -> bool {
        let Some(partition) = current(state, name, version) else { return false };
        let code = ErrorCode::from_wire(data.error_code);
        if code != ErrorCode::None {
            return self.partition_failed(state, name, wanted, code, pause);
        }
        if data.diverging_epoch.end_offset >= 0 {
            self.diverged(state, name, &data.diverging_epoch, pause);
            // The topic may have been recreated, which the metadata shows.
            return true;
        }
        partition.high_watermark = Some(data.high_watermark);
        partition.end = Some(match self.shared.config.isolation_level {
            IsolationLevel::ReadCommitted => data.last_stable_offset,
            IsolationLevel::ReadUncommitted => data.high_watermark,
        });
        if data.preferred_read_replica >= 0 {
            partition.preferred = Some((data.preferred_read_replica, now + PREFERRED_REPLICA));
            return false;
        }
        let bytes = data.records.unwrap_or_default();
        if bytes.is_empty() || partition.fetch_offset != wanted.offset {
            return false;
        }
        let Some(end) = end_of(&bytes) else {
            let reason = "the response contains no complete batch".to_owned();
            let (topic, number) = (Arc::clone(&name.topic), name.partition);
            partition.not_before = Some(pause);
            state.fail(ClientError::CorruptBatch { topic, partition: number, offset: wanted.offset, reason });
            return false;
        };
        let marks = LogOffsets {
            high_watermark: data.high_watermark,
            last_stable_offset: data.last_stable_offset,
            log_start_offset: data.log_start_offset,
        };
        let aborted = (self.shared.config.isolation_level == IsolationLevel::ReadCommitted).then(|| {
            let aborted = data.aborted_transactions.into_iter().flatten();
            let aborted = aborted.map(|transaction| AbortedTransaction {
                producer_id: transaction.producer_id,
                first_offset: transaction.first_offset,
            });
            aborted.collect()
        });
        let end = OffsetAndEpoch { offset: end.offset.max(wanted.offset), ..end };
        partition.push(FetchBuffer::new(bytes, marks, aborted), end);
        false
    }

    /// Handles a log that an unclean leader election has truncated: continues at the offset where it diverges from the
    /// fetched records (KIP-320).
    fn diverged(&self, state: &mut State, name: &TopicPartition, common: &EpochEndOffset, pause: Instant) {
        let Some(partition) = state.partitions.get_mut(name) else { return };
        // A follower may lag behind: ask the leader.
        if partition.preferred.take().is_some() {
            return;
        }
        let end = OffsetAndEpoch { offset: common.end_offset, leader_epoch: Some(common.epoch) };
        let offset = partition.offset().unwrap_or_default();
        let is_lost = offset > end.offset;
        if is_lost && self.shared.config.offset_reset() == AutoOffsetReset::None {
            partition.not_before = Some(pause);
            let (topic, partition) = (Arc::clone(&name.topic), name.partition);
            return state.fail(ClientError::OffsetOutOfRange { topic, partition, offset });
        }
        if is_lost {
            tracing::warn!(%name, offset, end = end.offset, "records were lost in the log, continuing at its end");
        }
        partition.truncate(end);
    }

    fn partition_failed(
        &self,
        state: &mut State,
        name: &TopicPartition,
        wanted: FetchParameters,
        code: ErrorCode,
        pause: Instant,
    ) -> bool {
        let Some(partition) = state.partitions.get_mut(name) else { return false };
        tracing::debug!(%name, %code, "partition fetch failed");
        let at_replica = partition.preferred.take().is_some();
        match code {
            // A follower may lag behind: ask the leader.
            ErrorCode::OffsetOutOfRange if at_replica => false,
            ErrorCode::OffsetOutOfRange if partition.answers.is_empty() => {
                let policy = self.shared.config.offset_reset();
                match State::reset_position(policy, self.shared.client.runtime().wall_ms()) {
                    Some(position) => partition.go_to(position),
                    None => {
                        partition.not_before = Some(pause);
                        let (topic, number) = (Arc::clone(&name.topic), name.partition);
                        state.fail(ClientError::OffsetOutOfRange {
                            topic,
                            partition: number,
                            offset: wanted.offset,
                        });
                    }
                }
                // The topic may have been recreated, which the metadata shows.
                true
            }
            // Let the polls consume the data that was fetched earlier first.
            ErrorCode::OffsetOutOfRange => {
                partition.not_before = Some(pause);
                false
            }
            code if code.is_retriable() => {
                partition.not_before = Some(pause);
                true
            }
            code => {
                partition.not_before = Some(pause);
                state.fail(ClientError::refused(code, name.to_string()));
                false
            }
        }
    }
}

/// Returns the partition, if its position still has this version.
fn current<'a>(state: &'a mut State, name: &TopicPartition, version: u64) -> Option<&'a mut PartitionState> {
    state.partitions.get_mut(name).filter(|partition| partition.version == version)
}

/// Returns the broker to read from and the leader epoch.
fn read_from(
    image: &ClusterMetadata,
    name: &TopicPartition,
    partition: &mut PartitionState,
    now: Instant,
) -> Option<(i32, i32)> {
    let metadata = image.partition(&name.topic, name.partition)?;
    let preferred =
        partition.preferred.filter(|(node, until)| *until > now && image.nodes.contains_key(node));
    partition.preferred = preferred;
    let node = preferred.map(|(node, _)| node).or(metadata.leader)?;
    Some((node, metadata.leader_epoch))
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
        partitions.for_each(|partition| partition.last_fetched_epoch = -1);
    }
    request
}
