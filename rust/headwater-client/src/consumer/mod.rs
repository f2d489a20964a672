//! Reads partitions, standalone or as a member of a group.
//!
//! ```text
//!  polling thread ── poll ──▶ State ◀── fetch task: positions, fetches ahead
//!                               ▲
//!                               └────── group task: join, heartbeat, commit (with a group.id)
//! ```
//!
//! Checksums, decompression and decoding run on the polling thread; records never pass between tasks one by one.
//! Applications that receive a poll one record at a time add a [`ReadAhead`].
//!
//! The tasks fetch, rebalance and commit while the application processes records, but the application sees its
//! partitions change only inside a poll. If the group reassigns them while the application is busy, the consumer keeps
//! its old member id until the next poll, so that the coordinator rejects its outdated commits.

mod buffer;
mod fetched;
mod fetcher;
mod group;
mod partition;
mod polled;
mod queries;
mod read_ahead;
mod session;
mod shared;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use fetched::{FetchedPartition, RecordCursor};
use fetcher::Fetcher;
use group::Member;
#[cfg(fuzzing)]
pub(crate) use group::read_group_bytes;
pub(crate) use group::{assignment_bytes, assignment_of};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_record::RecordId;
use headwater_record::TopicPartition;
use partition::Position;
pub use polled::{PollLimits, Polled, RebalanceEvent, RebalanceKind};
pub use read_ahead::{DecodeStop, FirstOffsets, ReadAhead, RecordFormat};
use shared::Shared;
use state::{CommitView, Pattern, Selection, Subscription};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::buffer::Checksums;
use crate::client::Client;
use crate::config::ConsumerConfig;
use crate::error::ClientError;
use crate::metadata::Scope;
use crate::net::Bootstrap;
use crate::offsets::{self, Committer, GroupMetadata, OffsetAndMetadata};

/// The offset at which to stop reading each partition.
pub type EndOffsets = BTreeMap<TopicPartition, i64>;

/// Reads partitions. Cheap to clone; all clones share one consumer. Only one thread may poll; all other calls may come
/// from any thread.
///
/// Dropping the last clone ends its tasks without committing or leaving the group; see [`close`](Self::close).
#[derive(Clone)]
pub struct Consumer {
    inner: Arc<Inner>,
    /// Timeout of calls through this handle, if not `default.api.timeout.ms`.
    limit: Option<Duration>,
}

struct Inner {
    shared: Arc<Shared>,
    _ends_tasks: DropGuard,
}

/// Marks a poll in progress, during which `max.poll.interval.ms` cannot expire.
struct Polling<'a>(&'a Shared);

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let now = self.0.client.env().now();
        let mut state = self.0.state();
        state.polling = state.polling.saturating_sub(1);
        state.last_poll = Some(now);
    }
}

impl Consumer {
    /// Creates a consumer without a subscription. Does no I/O, and needs no runtime context on the calling thread.
    pub fn new(env: Env, bootstrap: Bootstrap, config: ConsumerConfig) -> Result<Self, ClientError> {
        config.validate()?;
        let client = Client::new(env.clone(), bootstrap, config.client.clone())?;
        let closing = client.closed().child_token();
        let shared = Arc::new(Shared {
            client,
            config,
            state: Mutex::default(),
            membership: Mutex::new(None),
            committing: tokio::sync::Mutex::new(()),
            changed: Notify::new(),
            wake_fetcher: Notify::new(),
            wake_member: Notify::new(),
            leaving: CancellationToken::new(),
            left: CancellationToken::new(),
            closing: closing.clone(),
        });
        env.spawn("client-fetcher", Fetcher::new(Arc::clone(&shared)).run());
        match shared.config.group_id.clone() {
            Some(group) => drop(env.spawn("client-group", Member::new(Arc::clone(&shared), group).run())),
            None => shared.left.cancel(),
        }
        Ok(Self { inner: Arc::new(Inner { shared, _ends_tasks: closing.drop_guard() }), limit: None })
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }

    /// Returns a handle to the same consumer whose calls use `limit` instead of `default.api.timeout.ms`.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        Self { limit: Some(limit), ..self.clone() }
    }

    fn limit(&self) -> Duration {
        self.limit.unwrap_or_else(|| self.shared().api_timeout())
    }

    fn open(&self) -> Result<(), ClientError> {
        let shared = self.shared();
        if shared.closing.is_cancelled() || shared.leaving.is_cancelled() {
            return Err(ClientError::Closed);
        }
        Ok(())
    }

    /// Returns the underlying client, for metadata and raw requests.
    pub fn client(&self) -> &Client {
        &self.shared().client
    }

    /// Returns the settings.
    pub fn config(&self) -> &ConsumerConfig {
        &self.shared().config
    }

    /// Subscribes to these topics as a member of the group. Replaces an earlier subscription; partitions of topics in
    /// both are kept until the next rebalance.
    pub fn subscribe(&self, topics: &[&str]) -> Result<(), ClientError> {
        self.subscribe_to(Subscription::Topics(topics.iter().map(|topic| Arc::from(*topic)).collect()))
    }

    /// Subscribes to all topics whose full name matches `pattern`, including topics created later (detected within
    /// `metadata.max.age.ms`).
    pub fn subscribe_pattern(&self, pattern: &str) -> Result<(), ClientError> {
        let regex = regex::Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
            // The regex error spans several lines; only the last one contains the reason.
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            ClientError::Misuse(format!("invalid regular expression {pattern:?}: {reason}").into())
        })?;
        self.subscribe_to(Subscription::Pattern(Pattern { regex, matching: BTreeSet::new() }))
    }

    fn subscribe_to(&self, subscription: Subscription) -> Result<(), ClientError> {
        self.open()?;
        let shared = self.shared();
        if shared.config.group_id.is_none() {
            return Err(ClientError::Misuse(
                "subscribing needs a group.id".with_hint("without one, assign topics or partitions"),
            ));
        }
        let now = shared.client.env().now();
        {
            let mut state = shared.state();
            if !state.subscription.is_membership() {
                state.assign(&BTreeSet::new(), Position::Unknown);
            }
            state.subscribe(subscription);
            state.last_poll = Some(now);
        }
        shared.wake_member.notify_one();
        Ok(())
    }

    /// Assigns these partitions manually, without group membership. Commits work if `group.id` is set. Partitions that
    /// were already assigned keep their positions.
    pub fn assign(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.open()?;
        let target: BTreeSet<TopicPartition> = partitions.iter().cloned().collect();
        let topics = target.iter().map(|partition| Arc::clone(&partition.topic)).collect();
        self.replace(Subscription::Partitions, &target, topics);
        Ok(())
    }

    /// Assigns all partitions of these topics manually, without group membership. Partitions that are added later are
    /// read from their beginning.
    pub fn assign_topics(&self, topics: &[&str]) -> Result<(), ClientError> {
        self.open()?;
        let topics: BTreeSet<Arc<str>> = topics.iter().map(|topic| Arc::from(*topic)).collect();
        let kept: BTreeSet<TopicPartition> =
            self.assignment().into_iter().filter(|partition| topics.contains(&partition.topic)).collect();
        self.replace(Subscription::AllOf(topics.clone()), &kept, topics);
        Ok(())
    }

    fn replace(
        &self,
        subscription: Subscription,
        target: &BTreeSet<TopicPartition>,
        topics: BTreeSet<Arc<str>>,
    ) {
        let shared = self.shared();
        {
            let mut state = shared.state();
            state.subscribe(subscription);
            state.assign(target, Position::Unknown);
        }
        shared.client.keep_scope(Scope::Topics(topics), shared.config.allow_auto_create_topics);
        shared.wake_member.notify_one();
        shared.wake_fetcher.notify_one();
    }

    /// Commits (if auto-commit is on), leaves the group and clears the assignment.
    #[boxed]
    pub async fn unsubscribe(&self) -> Result<(), ClientError> {
        let shared = self.shared();
        let committed = if shared.config.auto_commit() {
            shared.commit_positions(true, self.limit()).await
        } else {
            Ok(())
        };
        self.replace(Subscription::None, &BTreeSet::new(), BTreeSet::new());
        let gone = self.shared().until(|| shared.membership().is_none().then_some(()));
        tokio::time::timeout(self.limit(), gone).await.ok();
        committed
    }

    /// Returns the assigned partitions, sorted. Partitions lost in a rebalance are included until a poll has reported
    /// the loss.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared().state().partitions_seen()
    }

    /// Returns whether the partitions of [`assignment`](Self::assignment) may already belong to other members.
    pub fn has_lost_partitions(&self) -> bool {
        self.shared().state().has_unhandled_loss()
    }

    /// Returns the subscribed topics, sorted; for a pattern, the topics that match now.
    pub fn subscription(&self) -> Vec<Arc<str>> {
        self.shared().state().subscription.topics().into_iter().collect()
    }

    /// Returns whether the group decides which partitions the consumer reads.
    pub fn is_assigned_by_group(&self) -> bool {
        self.shared().state().subscription.is_membership()
    }

    /// Returns whether there is nothing to poll: neither a subscription nor an assignment.
    pub fn reads_nothing(&self) -> bool {
        let state = self.shared().state();
        match state.subscription {
            Subscription::None => true,
            Subscription::Partitions => state.partitions.is_empty(),
            _ => false,
        }
    }

    /// Returns the subscribed or assigned topics that do not exist according to the latest metadata.
    pub fn missing_topics(&self) -> Vec<Arc<str>> {
        let image = self.client().metadata();
        let state = self.shared().state();
        let mut topics = state.subscription.topics();
        topics.extend(state.partitions.keys().map(|partition| Arc::clone(&partition.topic)));
        let is_missing = |topic: &Arc<str>| {
            let unknown = |error: &ClientError| error.is(ErrorCode::UnknownTopicOrPartition);
            image.topics.get(topic).is_some_and(|known| known.as_ref().is_err_and(unknown))
        };
        topics.into_iter().filter(is_missing).collect()
    }

    /// Returns records and events that are already available; never waits. Counts as a poll: it restarts
    /// `max.poll.interval.ms` and marks the records of earlier polls as processed.
    pub fn try_poll(&self, limits: PollLimits) -> Result<Polled, ClientError> {
        self.open()?;
        self.shared().state().begin_poll(self.client().env().now());
        Ok(self.take(limits, Selection::All)?.unwrap_or_default())
    }

    fn take(&self, limits: PollLimits, selection: Selection<'_>) -> Result<Option<Polled>, ClientError> {
        let shared = self.shared();
        let checksums = match (shared.config.check_crcs, selection) {
            (false, _) => Checksums::Ignored,
            (true, Selection::All | Selection::Before(_)) => Checksums::Verified,
            (true, Selection::Partition(_)) => Checksums::LeftToReader,
        };
        let mut state = shared.state();
        let queued = state.queued_bytes();
        let taken = state.take(limits, selection, checksums);
        // Data without visible records, such as aborted transactions, frees space as well.
        if state.queued_bytes() < queued || matches!(taken, Ok(Some(Polled { loss: Some(_), .. }))) {
            shared.wake_fetcher.notify_one();
        }
        taken
    }

    /// Waits at most `timeout` for records or events. Empty after the timeout.
    #[boxed]
    pub async fn poll(&self, limits: PollLimits, timeout: Duration) -> Result<Polled, ClientError> {
        self.poll_for(limits, Selection::All, timeout).await
    }

    /// Like [`poll`](Self::poll), but only returns records before `ends`, and none of other partitions. Later records
    /// stay queued. Does not wait if it has partitions to read, and [has reached](Self::has_reached) their ends.
    #[boxed]
    pub async fn poll_before(
        &self,
        ends: &EndOffsets,
        limits: PollLimits,
        timeout: Duration,
    ) -> Result<Polled, ClientError> {
        self.poll_for(limits, Selection::Before(ends), timeout).await
    }

    /// Returns whether each assigned partition that is not paused has an end in `ends`, and has been read up to it.
    pub fn has_reached(&self, ends: &EndOffsets) -> bool {
        self.shared().state().has_reached(ends)
    }

    /// Like [`poll`](Self::poll), but only returns records of this partition; fetched data of the others stays queued.
    /// The caller must verify checksums ([`FetchedPartition::checksums_due`]), best right before reading a batch, while
    /// its bytes are in the CPU caches.
    #[boxed]
    pub async fn poll_partition(
        &self,
        partition: &TopicPartition,
        limits: PollLimits,
        timeout: Duration,
    ) -> Result<Polled, ClientError> {
        self.poll_for(limits, Selection::Partition(partition), timeout).await
    }

    async fn poll_for(
        &self,
        limits: PollLimits,
        selection: Selection<'_>,
        timeout: Duration,
    ) -> Result<Polled, ClientError> {
        self.open()?;
        let shared = self.shared();
        {
            let mut state = shared.state();
            state.begin_poll(shared.client.env().now());
            state.polling += 1;
        }
        let _polling = Polling(shared);
        let found = self.shared().until(|| self.take(limits, selection).transpose());
        tokio::select! {
            biased;
            () = shared.closing.cancelled() => Err(ClientError::Closed),
            found = tokio::time::timeout(timeout, found) => found.unwrap_or_else(|_| Ok(Polled::default())),
        }
    }

    /// Confirms that all events returned so far are handled. The next poll does the same implicitly.
    pub fn acknowledge(&self) {
        self.shared().state().acknowledge();
    }

    /// Waits until the partitions of [`assign_topics`](Self::assign_topics) are assigned. Topics that do not exist have
    /// none.
    #[boxed]
    pub async fn partitions_found(&self) -> Result<(), ClientError> {
        let found = self.shared().until(|| {
            if let Err(closed) = self.open() {
                return Some(Err(closed));
            }
            let image = self.client().metadata();
            let state = self.shared().state();
            let Subscription::AllOf(topics) = &state.subscription else { return Some(Ok(())) };
            let is_found = |topic: &Arc<str>| match image.topics.get(topic) {
                Some(Ok(_)) => state.partitions.keys().any(|partition| partition.topic == *topic),
                failed => failed.is_some(),
            };
            if topics.iter().all(is_found) {
                return Some(Ok(()));
            }
            image.authentication_error.clone().map(Err)
        });
        let after = self.limit();
        let timed_out =
            |_| ClientError::TimedOut { operation: "finding the partitions of the topics".into(), after };
        tokio::time::timeout(after, found).await.map_err(timed_out)?
    }

    /// Returns the offset of the next record that a poll returns; waits until it is known.
    #[boxed]
    pub async fn position(&self, partition: &TopicPartition) -> Result<i64, ClientError> {
        let known = self.shared().until(|| {
            if let Some(offset) = self.known_position(partition) {
                return Some(Ok(offset));
            }
            if let Err(closed) = self.open() {
                return Some(Err(closed));
            }
            if let Some(error) = &self.client().metadata().authentication_error {
                return Some(Err(error.clone()));
            }
            let mut state = self.shared().state();
            if let Some(error) = state.take_position_error(partition) {
                return Some(Err(error));
            }
            let is_assigned = state.partitions.contains_key(partition);
            drop(state);
            (!is_assigned).then(|| Err(self.not_assigned(partition)))
        });
        let after = self.limit();
        let timed_out =
            |_| ClientError::TimedOut { operation: format!("finding the position of {partition}"), after };
        tokio::time::timeout(after, known).await.map_err(timed_out)?
    }

    /// Returns the position of a partition, if it is already known.
    pub fn known_position(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.shared().state().position_seen(partition)?.offset)
    }

    /// Returns all known positions, as [`commit`](Self::commit) would commit them. Partitions lost in a rebalance are
    /// included until a poll has reported the loss; the coordinator rejects their commits.
    pub fn positions(&self) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        self.shared().view().positions
    }

    /// Identifies the last record that polls have returned or skipped in each partition since the previous call, for a
    /// checkpoint. The first call only makes polls keep what this needs.
    pub fn take_last_records(&self) -> BTreeMap<TopicPartition, RecordId> {
        let mut state = self.shared().state();
        state.keeps_last_batches = true;
        let mut kept = Vec::new();
        for (name, partition) in &mut state.partitions {
            if let Some((batch, end)) = partition.last_batch.take() {
                kept.push((name.clone(), batch, end));
            }
        }
        drop(state);
        kept.into_iter()
            .filter_map(|(name, batch, end)| Some((name, RecordId::last_before(&batch, end)?)))
            .collect()
    }

    fn on(
        &self,
        partition: &TopicPartition,
        act: impl FnOnce(&mut partition::PartitionState),
    ) -> Result<(), ClientError> {
        self.open()?;
        let mut state = self.shared().state();
        if let Some(assigned) = state.partitions.get_mut(partition) {
            act(assigned);
        } else if !state.partitions_seen().contains(partition) {
            drop(state);
            return Err(self.not_assigned(partition));
        }
        Ok(())
    }

    /// Continues reading at `offset`.
    pub fn seek(&self, partition: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        self.seek_within(partition, offset..i64::MAX)
    }

    /// Continues reading at the start of `range`, and fetches no batch that begins at or after its end. Polls may still
    /// return records after the end, because batches are fetched whole.
    pub fn seek_within(&self, partition: &TopicPartition, range: Range<i64>) -> Result<(), ClientError> {
        let offset = range.start;
        if offset < 0 {
            return Err(ClientError::Misuse(format!("cannot seek to the negative offset {offset}").into()));
        }
        self.open()?;
        if !self.shared().state().seek(partition, Position::At(offset), Some(range.end)) {
            return Err(self.not_assigned(partition));
        }
        self.shared().wake_fetcher.notify_one();
        self.shared().changed.notify_waiters();
        Ok(())
    }

    /// Continues reading at the first retained record. An empty list means all assigned partitions.
    pub fn seek_to_beginning(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.seek_to(partitions, offsets::EARLIEST)
    }

    /// Continues reading after the last record. An empty list means all assigned partitions.
    pub fn seek_to_end(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.seek_to(partitions, offsets::LATEST)
    }

    fn seek_to(&self, partitions: &[TopicPartition], spec: i64) -> Result<(), ClientError> {
        self.open()?;
        let all: Vec<TopicPartition> = self.shared().state().assigned().into_iter().collect();
        for partition in if partitions.is_empty() { &all } else { partitions } {
            if !self.shared().state().seek(partition, Position::Reset(spec), None) {
                return Err(self.not_assigned(partition));
            }
        }
        self.shared().wake_fetcher.notify_one();
        Ok(())
    }

    fn not_assigned(&self, partition: &TopicPartition) -> ClientError {
        let hint =
            if self.is_assigned_by_group() { "poll until the group assigns it" } else { "assign it first" };
        ClientError::Misuse(format!("{partition} is not assigned to this consumer: {hint}").into())
    }

    /// Returns no records of these partitions until they are resumed. Does not affect the group membership.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for partition in partitions {
            self.on(partition, |state| state.paused = true)?;
        }
        Ok(())
    }

    /// Resumes paused partitions.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for partition in partitions {
            self.on(partition, |state| state.paused = false)?;
        }
        self.shared().wake_fetcher.notify_one();
        self.shared().changed.notify_waiters();
        Ok(())
    }

    /// Returns the paused partitions, sorted.
    pub fn paused(&self) -> Vec<TopicPartition> {
        let state = self.shared().state();
        state
            .partitions
            .iter()
            .filter(|(_, partition)| partition.paused)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Commits the positions of all assigned partitions: all records returned so far count as processed. Returns the
    /// committed offsets.
    #[boxed]
    pub async fn commit(&self) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
        self.open()?;
        let view = self.shared().view();
        let positions = view.positions.clone();
        self.shared().commit(view, self.limit()).await?;
        Ok(positions)
    }

    /// Commits these offsets. Fails with [`ClientError::TopicRecreated`] for a partition that was last read before its
    /// topic was recreated; the other offsets are still committed.
    #[boxed]
    pub async fn commit_offsets(
        &self,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<(), ClientError> {
        self.open()?;
        let view = CommitView { positions: offsets.clone(), ..self.shared().view() };
        self.shared().commit(view, self.limit()).await
    }

    /// Returns the number of records between the position and the last known end, if both are known.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        let state = self.shared().state();
        let partition = state.partitions.get(partition)?;
        Some((partition.end? - partition.offset()?).max(0))
    }

    /// Returns the last known high watermark of an assigned partition.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared().state().partitions.get(partition)?.high_watermark
    }

    /// Returns the member id and the generation or member epoch, or `None` if the consumer is not a member.
    pub fn group_membership(&self) -> Option<(String, i32)> {
        self.shared().membership().map(|membership| (membership.member_id, membership.generation))
    }

    /// Returns the current group metadata for
    /// [`Producer::send_offsets_to_transaction`](crate::Producer::send_offsets_to_transaction). It changes with every
    /// rebalance, so call this for each transaction.
    pub fn group_metadata(&self) -> Result<GroupMetadata, ClientError> {
        let group_id = self.shared().group()?.to_owned();
        let CommitView { committer, topic_ids, .. } = self.shared().view();
        let Committer { member_id, generation, instance_id } = committer;
        Ok(GroupMetadata { group_id, generation, member_id, instance_id, topic_ids })
    }

    /// Commits (if auto-commit is on), leaves the group and stops all tasks. Fails if this takes longer than `timeout`;
    /// the tasks stop in any case.
    #[boxed]
    pub async fn close(&self, timeout: Duration) -> Result<(), ClientError> {
        let shared = self.shared();
        shared.leaving.cancel();
        let left = tokio::time::timeout(timeout, shared.left.cancelled()).await;
        shared.closing.cancel();
        shared.client.close();
        shared.state().clear();
        left.map_err(|_| ClientError::TimedOut { operation: "closing the consumer".into(), after: timeout })
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let client = &self.shared().client;
        formatter.debug_struct("Consumer").field("client", client).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod commit_tests;
#[cfg(test)]
mod tests;
