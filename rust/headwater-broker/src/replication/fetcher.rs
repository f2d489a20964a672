//! Fetches the partitions that this broker follows from one leader, one request at a time.
//!
//! For each partition, the leader knows the log end offset and the epoch of the last record. It returns records, or the
//! epoch end where the logs diverge (KIP-595); the follower then truncates and fetches again. After an error, a
//! partition is left out for a moment, because one of the two brokers does not have the latest metadata yet. Requests
//! only contain what has changed since the last one; see [`super::session`].
//!
//! ```text
//!   update the session ──▶ fetch ──▶ append ──▶ wait for flushes ──▶ update the session …
//! ```
//!
//! The [`Flow`] of a partition says whether the last step waits for it ([`super::flow`] chooses it):
//!
//! * `AfterFlush`: it does, and the next request tells the leader that the records are flushed. This needs the fewest
//!   messages, so it suits a fast disk. But records that reach the leader meanwhile wait for two flushes.
//! * `WhileFlushing`: it only does if too many bytes are unflushed. The next request says that they are not flushed, so
//!   the leader does not count them until [`super::flush_reports`] or a later request says so.
//!
//! While the disk is too full to append or to flush, a partition is requested with 0 bytes, and the leader removes the
//! replica from the ISR.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::time::sleep_until_some;
use headwater_log::{AppendError, EpochEnd, Log};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::{FetchRequest, FetchResponse, PartitionData, ReplicaState};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::conflicts::Conflicts;
use super::flow::Flows;
use super::flush_reports::{FlushReports, send_flush_reports};
use super::session::{FetchParameters, FetchSession, Key, SessionRequest};
use super::{Followed, ReplicationContext};
use crate::partition::{Flow, FollowError, Partition, Position};
use crate::peers::Purpose;

const FETCH_VERSION: i16 = 18;
/// How long the leader may send nothing, in addition to the maximum wait of the fetch.
const SILENCE_MAX: Duration = Duration::from_millis(4500);
/// More time for each partition in the request, which the leader must receive and read first.
const SILENCE_PER_PARTITION: Duration = Duration::from_millis(1);
/// The pause after an error of a partition, and after the leader was unreachable.
const PAUSE: Duration = Duration::from_millis(50);
/// The longest pause of a partition after an attempt that was slow and has failed.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// Faster flushes are awaited, because reporting them separately would cost more time than it saves.
const SLOW_FLUSH: Duration = Duration::from_millis(1);
/// How long a flush may delay the next request. After that, only the partition that waits for it is left out.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often appending is tried again while the disk is full.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// How often a log that conflicts with the leader's is compared again.
const CONFLICT_RETRY: Duration = Duration::from_secs(1);
/// The shortest time between two checks of the positions of all partitions. In between, only partitions that received a
/// response are checked, so a busy partition does not cause work for thousands of idle ones.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The task's state.
pub(super) struct Fetcher {
    context: Arc<ReplicationContext>,
    leader: i32,
    followed: watch::Receiver<Followed>,
    session: FetchSession,
    /// When to check the positions of all partitions.
    check_at: Instant,
    /// Partitions to check before the next request: they received a response, are being flushed, or cannot be
    /// fetched at the moment.
    to_check: BTreeSet<Key>,
    /// Partitions that are not fetched until the given time, after an error or because they are throttled.
    backoff_until: BTreeMap<Key, Instant>,
    /// Partitions that could not be written because the disk was full, with the time of the next attempt.
    full: BTreeMap<Key, Instant>,
    /// Notified when a followed partition was flushed.
    flushed: Arc<Notify>,
    reports: Arc<FlushReports>,
    flows: Flows,
    conflicts: Conflicts,
}

impl Fetcher {
    pub(super) fn new(
        context: Arc<ReplicationContext>,
        leader: i32,
        followed: watch::Receiver<Followed>,
        flushed: Arc<Notify>,
    ) -> Self {
        Fetcher {
            leader,
            followed,
            session: FetchSession::default(),
            check_at: context.env.now(),
            to_check: BTreeSet::new(),
            backoff_until: BTreeMap::new(),
            full: BTreeMap::new(),
            flushed,
            reports: Arc::default(),
            flows: Flows::new(context.clone()),
            conflicts: Conflicts::new(context.clone(), leader),
            context,
        }
    }

    /// Follows until the broker stops.
    pub(super) async fn run(mut self) {
        let stop = self.context.tasks.stop.clone();
        let reporting = send_flush_reports(
            self.context.clone(),
            self.leader,
            self.followed.clone(),
            self.reports.clone(),
        );
        tokio::select! { biased;
            () = stop.cancelled() => {}
            () = reporting => {}
            () = self.follow() => {}
        }
    }

    async fn follow(&mut self) {
        loop {
            self.update_session();
            if self.session.is_empty() {
                let wake_at = self.backoff_until.values().min().copied();
                tokio::select! { biased;
                    changed = self.followed.changed() => match changed {
                        Ok(()) => self.check_at = self.context.env.now(),
                        Err(_) => return,
                    },
                    () = sleep_until_some(wake_at) => {}
                    () = self.flushed.notified() => {}
                }
                continue;
            }
            match self.fetch().await {
                Outcome::Answered(response) => self.apply_response(response).await,
                Outcome::Unreachable => {
                    self.session.restart();
                    self.context.failed_brokers.connection_lost(self.leader);
                    tokio::time::sleep(PAUSE).await;
                }
                Outcome::Interrupted => self.session.restart(),
            }
        }
    }

    /// Passes the positions of the partitions to the session.
    fn update_session(&mut self) {
        let now = self.context.env.now();
        // Also check partitions that found the disk full: their next attempt may be due.
        self.to_check.extend(self.full.keys());
        self.backoff_until.retain(|_, until| *until > now);
        self.full.retain(|_, until| *until > now);
        self.flows.refresh(&self.followed.borrow(), &self.reports);
        let bytes_max = self.context.config.int("replica.fetch.max.bytes");
        let to_check = std::mem::take(&mut self.to_check);
        let mut check = |key: &Key, partition: &Partition| {
            let mut bytes_max = bytes_max;
            if self.context.is_throttled(partition) {
                let allowance = self.context.throttle.allowance();
                if allowance == 0 {
                    self.backoff_until.insert(*key, now + PAUSE);
                }
                bytes_max = bytes_max.min(i32::try_from(allowance).unwrap_or(i32::MAX));
            }
            let flow = self.flows.allowed(key, partition);
            let will_report = flow == Flow::WhileFlushing && partition.mark_next_flush(&self.reports.pending);
            let is_backing_off = self.backoff_until.contains_key(key);
            let position = if is_backing_off { None } else { partition.position(self.leader, flow) };
            // A report can be lost. Checking again shortens the long poll, and the next request then says the same.
            if (position.is_none() || will_report) && partition.leader_followed() == Some(self.leader) {
                self.to_check.insert(*key);
            }
            let parameters = position.map(|position| FetchParameters {
                position,
                log_start: partition.log().log_start(),
                bytes_max: if position.can_write && !self.full.contains_key(key) { bytes_max } else { 0 },
            });
            self.session.set(*key, parameters);
        };
        let followed = self.followed.borrow_and_update();
        if followed.has_changed() || self.check_at <= now {
            self.check_at = now + CHECK_INTERVAL;
            for (key, partition) in followed.iter() {
                check(key, partition);
            }
            self.session.retain(|key| followed.contains_key(key));
            self.conflicts.retain(|key| followed.contains_key(key));
        } else {
            for key in &to_check {
                if let Some(partition) = followed.get(key) {
                    check(key, partition);
                }
            }
        }
    }

    /// Sends the request and waits for the response. Stops waiting when there are more partitions to fetch, because a
    /// long poll would delay them.
    async fn fetch(&mut self) -> Outcome {
        let Some(peer) = self.context.cluster.peer(self.leader) else { return Outcome::Unreachable };
        let request = self.request();
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let partitions: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let silence_max = wait + SILENCE_MAX + SILENCE_PER_PARTITION * partitions as u32;
        let call = self.context.cluster.peers.fetch(&peer, (&request, FETCH_VERSION), silence_max);
        tokio::pin!(call);
        loop {
            tokio::select! { biased;
                answer = &mut call => return match answer {
                    Ok(response) => Outcome::Answered(response),
                    Err(error) => {
                        tracing::debug!(%error, "cannot fetch");
                        Outcome::Unreachable
                    }
                },
                changed = self.followed.changed() => {
                    self.check_at = self.context.env.now();
                    if changed.is_err() || self.can_fetch_more() {
                        // Responses arrive in order, so the next request needs a new connection.
                        self.context.cluster.peers.disconnect(self.leader, Purpose::Fetch);
                        return Outcome::Interrupted;
                    }
                }
            }
        }
    }

    /// Returns whether there are partitions to fetch that the last request did not include.
    fn can_fetch_more(&self) -> bool {
        let is_new = |(key, partition): (&Key, &Arc<Partition>)| {
            self.session.get(key).is_none()
                && !self.backoff_until.contains_key(key)
                && partition.position(self.leader, self.flows.allowed(key, partition)).is_some()
        };
        self.followed.borrow().iter().any(is_new)
    }

    fn request(&mut self) -> FetchRequest {
        let config = &self.context.config;
        let wait_max = config.int("replica.fetch.wait.max.ms");
        let SessionRequest { session_id, session_epoch, topics, forgotten } =
            self.session.next_request(self.context.partitions.log_dir.directory_id());
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.context.cluster.node_id,
                replica_epoch: self.context.cluster.broker_epoch(),
            },
            // A partition that has to be checked again must not wait until a long poll ends.
            max_wait_ms: match self.to_check.is_empty() {
                true => wait_max,
                false => wait_max.min(PAUSE.as_millis() as i32),
            },
            min_bytes: config.int("replica.fetch.min.bytes"),
            max_bytes: config.int("replica.fetch.response.max.bytes"),
            session_id,
            session_epoch,
            topics,
            forgotten_topics_data: forgotten,
            ..FetchRequest::default()
        }
    }

    async fn apply_response(&mut self, response: FetchResponse) {
        let mut written = Vec::new();
        let mut log_starts = Vec::new();
        self.session.answered(&response);
        for topic in response.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let Some(position) = self.session.get(&key).map(|parameters| parameters.position) else {
                    continue;
                };
                let Some(partition) = self.followed.borrow().get(&key).cloned() else { continue };
                self.to_check.insert(key);
                if self.conflicts.check(&partition, &position, &data) {
                    self.backoff_until.insert(key, self.context.env.now() + CONFLICT_RETRY);
                    continue;
                }
                let started = self.context.env.now();
                match self.apply_partition_response(partition.clone(), position, data, &mut log_starts).await
                {
                    Applied::Done => written.push((key, partition)),
                    Applied::Failed => {
                        self.backoff_until.insert(key, self.context.env.now() + PAUSE);
                    }
                    Applied::DiskFull => {
                        let now = self.context.env.now();
                        self.full.insert(key, now + FULL_RETRY);
                        // If the logs diverge, the leader answers the next request at once. Each attempt to truncate
                        // reads the log or waits for a held file, which delays the other partitions. So the pause grows
                        // with its duration.
                        self.backoff_until.insert(key, now + ((now - started) * 8).clamp(PAUSE, PAUSE_MAX));
                    }
                }
            }
        }
        self.conflicts.take_over().await;
        self.move_log_starts(log_starts).await;
        if response.error_code != ErrorCode::None.code() {
            let code = ErrorCode::from_wire(response.error_code);
            tracing::debug!(leader = self.leader, ?code, "the leader rejected a fetch");
            tokio::time::sleep(PAUSE).await;
        }
        self.wait_for_flushes(&written).await;
    }

    /// Waits until the partitions that were just written can be fetched again, or for [`FLUSH_WAIT_MAX`].
    async fn wait_for_flushes(&mut self, written: &[(Key, Arc<Partition>)]) {
        let is_slow = self.context.partitions.log_dir.flush_time() >= SLOW_FLUSH;
        let waits = |(key, partition): &(Key, Arc<Partition>)| {
            let flow = if is_slow { self.flows.allowed(key, partition) } else { Flow::AfterFlush };
            partition.leader_followed() == Some(self.leader) && partition.waits_for_flush(flow)
        };
        let all_ready = async {
            while written.iter().any(waits) {
                self.flushed.notified().await;
            }
        };
        if tokio::time::timeout(FLUSH_WAIT_MAX, all_ready).await.is_ok() {
            return;
        }
        let overdue: Vec<Key> = written.iter().filter(|entry| waits(entry)).map(|(key, _)| *key).collect();
        for key in overdue {
            self.flows.mark_overdue(key);
        }
    }

    /// Moves the log starts of one response with a single write. The next request reports them, so they must be durable
    /// before.
    async fn move_log_starts(&self, log_starts: Vec<(Log, i64)>) {
        if log_starts.is_empty() {
            return;
        }
        if let Err(error) = self.context.env.blocking(move || Log::delete_records_of_all(&log_starts)).await {
            tracing::warn!(leader = self.leader, %error, "cannot delete records that the leader has deleted");
        }
    }

    /// Applies the response for one partition, which was fetched from `position`. If the log start has to
    /// move, it is added to `log_starts`.
    async fn apply_partition_response(
        &self,
        partition: Arc<Partition>,
        position: Position,
        data: PartitionData,
        log_starts: &mut Vec<(Log, i64)>,
    ) -> Applied {
        let diverging =
            EpochEnd { epoch: data.diverging_epoch.epoch, end_offset: data.diverging_epoch.end_offset };
        let id = partition.id().clone();
        let outcome = match ErrorCode::from_wire(data.error_code) {
            ErrorCode::None if diverging.end_offset >= 0 => {
                self.context.env.blocking(move || partition.truncate(&position, diverging)).await
            }
            ErrorCode::None if partition.has_missed_deletions(data.forgotten_offset) => {
                self.context.env.blocking(move || partition.restart(&position, data.log_start_offset)).await
            }
            ErrorCode::None => {
                let records = data.records.as_deref().unwrap_or_default();
                let log_start = data.log_start_offset;
                if self.context.is_throttled(&partition) {
                    self.context.throttle.charge(records.len() as u64);
                }
                let blocks = partition.restarts_for(records).is_some() || partition.log().jumps_for(records);
                let replica = partition.clone();
                let apply = move || replica.apply_fetched(&position, &data);
                let applied = if blocks { self.context.env.blocking(apply).await } else { apply() };
                if applied.is_ok()
                    && let Some(next) = partition.next_log_start(log_start)
                {
                    log_starts.push((partition.log().clone(), next));
                }
                applied
            }
            ErrorCode::OffsetOutOfRange if data.log_start_offset >= 0 => {
                self.context.env.blocking(move || partition.restart(&position, data.log_start_offset)).await
            }
            code => {
                tracing::debug!(partition = %id, leader = self.leader, ?code, "cannot follow the partition yet");
                return Applied::Failed;
            }
        };
        match outcome {
            Ok(()) | Err(FollowError::Outdated | FollowError::Append(AppendError::BelowLogEnd { .. })) => {
                Applied::Done
            }
            // The full disk was logged when the first partition found it.
            Err(error) if error.is_disk_full() && !self.full.is_empty() => Applied::DiskFull,
            Err(error) => {
                tracing::warn!(partition = %id, leader = self.leader, %error, "cannot apply fetched records");
                if error.is_disk_full() { Applied::DiskFull } else { Applied::Failed }
            }
        }
    }
}

/// The outcome of a response for one partition.
enum Applied {
    Done,
    /// Pause before the next attempt.
    Failed,
    DiskFull,
}

/// The outcome of a fetch.
enum Outcome {
    Answered(FetchResponse),
    Unreachable,
    Interrupted,
}
