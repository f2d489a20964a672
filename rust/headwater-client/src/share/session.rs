//! The share session with one broker, and the locks that were acquired in it.
//!
//! A session has one request in flight, and ends with its connection. The broker then releases its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::OptionFuture;
use headwater_env::time::sleep_until_some;
use headwater_error::Explain;
use headwater_protocol::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use headwater_protocol::messages::share_fetch::{
    FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest, ShareFetchResponse,
};
use headwater_protocol::{ErrorCode, Request, Str};
use headwater_record::Uuid;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::acquired::{Content, Reader};
use super::held::{Departures, GAP, Held, Key, Place, RELEASE, RENEW, Release};
use super::lock::LockState;
use super::{PartitionId, Partitions, RecordLock, ShareRecord, Shared};
use crate::error::ClientError;
use crate::net::{Connection, LATE_AFTER, Lane};

/// The version of ShareFetch and ShareAcknowledge that has `record_limit` (KIP-1206) and renewal (KIP-1222).
const VERSION: i16 = 2;
const RECORD_LIMIT: i8 = 1;
const CLOSE_EPOCH: i32 = -1;
const RENEWALS_PER_LOCK: u32 = 3;
/// Keeps a faulty broker from causing a busy loop of renewals.
const LOCK_DURATION_MIN: Duration = Duration::from_millis(100);
/// The longest wait of a fetch while records are held, because their acknowledgements queue behind it.
const WAIT_WITH_LOCKS_MAX: Duration = Duration::from_millis(50);

/// The times of a lock that a request acquires or renews. They count from when the request was sent, because the
/// response may be read much later, for example by a process that was suspended.
#[derive(Clone, Copy)]
struct Lease {
    renew_at: Instant,
    expires_at_ms: i64,
}

/// When a request was sent, by the clock of timers and by the clock of locks.
#[derive(Clone, Copy)]
struct SentAt {
    instant: Instant,
    uptime_ms: i64,
}

/// The request of a poll.
pub(super) struct Fetch {
    pub(super) partitions: Partitions,
    pub(super) records_max: i32,
    pub(super) wait: Duration,
    pub(super) done: oneshot::Sender<Found>,
}

/// The result of a fetch. Records and errors are passed through the shared state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Records,
    Nothing,
    Error,
}

struct Session {
    shared: Arc<Shared>,
    node: i32,
    connection: Option<Arc<Connection>>,
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    held: BTreeMap<Key, Held>,
    departures: Departures,
    lock_duration: Duration,
    decided: Arc<Notify>,
}

/// Reaches the task of a session.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) fetches: mpsc::Sender<Fetch>,
    /// Locks from earlier leaders. Their number is limited by the records that the consumer holds.
    pub(super) arrivals: mpsc::UnboundedSender<(Key, Held)>,
    /// The partitions that a busy consumer will fetch later.
    pub(super) announcements: mpsc::Sender<Partitions>,
    /// Cancelled when the task ends.
    pub(super) ended: CancellationToken,
}

/// The first offset, the last offset and the acknowledge type of each lock in a request.
type Due = BTreeMap<PartitionId, Vec<(i64, i64, i8)>>;

/// Returns the session with a broker. If there is none, starts its task; it opens with its first request.
pub(super) fn with(shared: &Arc<Shared>, node: i32) -> Handle {
    shared.state.lock().sessions.entry(node).or_insert_with(|| start(shared, node)).clone()
}

fn start(shared: &Arc<Shared>, node: i32) -> Handle {
    let (fetches, fetch_receiver) = mpsc::channel(1);
    let (arrivals, arrival_receiver) = mpsc::unbounded_channel();
    let (announcements, announcement_receiver) = mpsc::channel(1);
    let ended = CancellationToken::new();
    let session = Session {
        shared: Arc::clone(shared),
        node,
        connection: None,
        epoch: 0,
        partitions: BTreeSet::new(),
        held: BTreeMap::new(),
        departures: Departures::default(),
        lock_duration: LOCK_DURATION_MIN,
        decided: Arc::default(),
    };
    shared.client.env().spawn(
        "client-share-session",
        session.run(fetch_receiver, arrival_receiver, announcement_receiver, ended.clone().drop_guard()),
    );
    Handle { fetches, arrivals, announcements, ended }
}

/// Fails if a broker is too old for this consumer.
pub(super) fn check_version(connection: &Connection) -> Result<(), ClientError> {
    if connection.version_of::<ShareFetchRequest>(VERSION).is_ok_and(|version| version == VERSION) {
        return Ok(());
    }
    let feature = "share groups with renewable locks, which Apache Kafka has since 4.2".into();
    Err(ClientError::Unsupported { node: connection.node().to_owned(), feature, hint: None })
}

impl Session {
    async fn run(
        mut self,
        mut fetches: mpsc::Receiver<Fetch>,
        mut arrivals: mpsc::UnboundedReceiver<(Key, Held)>,
        mut announcements: mpsc::Receiver<Partitions>,
        _ended: DropGuard,
    ) {
        let shared = Arc::clone(&self.shared);
        let decided = Arc::clone(&self.decided);
        loop {
            let surplus_due_at = shared.withdraw_surplus();
            self.acknowledge_due().await;
            let connection = self.connection.clone();
            let due_at = self.held.values().map(Held::due_at).chain(surplus_due_at).min();
            tokio::select! {
                biased;
                () = shared.leaving.cancelled() => break,
                Some(error) = OptionFuture::from(connection.as_deref().map(Connection::closed)) => self.end(&error),
                () = sleep_until_some(self.departures.due_at) => self.departures.send(&shared),
                Some(first) = arrivals.recv() => {
                    self.adopt(first);
                    while let Ok(next) = arrivals.try_recv() {
                        self.adopt(next);
                    }
                }
                Some(fetch) = fetches.recv() => {
                    let found = self.fetch(&fetch).await.unwrap_or_else(|error| {
                        self.end(&error);
                        shared.report(error);
                        Found::Error
                    });
                    fetch.done.send(found).ok();
                }
                () = decided.notified() => {}
                () = sleep_until_some(due_at) => {}
                Some(partitions) = announcements.recv() => {
                    if let Err(error) = self.fetch_nothing(&partitions).await {
                        self.end(&error);
                    }
                }
            }
        }
        shared.state.lock().ready.drain(..).for_each(|record| record.lock.withdraw());
        // Closing the session would not release the records of partitions that have left it.
        for held in self.held.values_mut() {
            held.release = Release::AtOnce;
            held.lock.decision.get_or_init(|| RELEASE);
        }
        while !self.held.is_empty() {
            self.acknowledge_due().await;
        }
        self.epoch = CLOSE_EPOCH;
        self.acknowledge(Due::new()).await.ok();
    }

    fn now(&self) -> Instant {
        self.shared.client.env().now()
    }

    fn sent_now(&self) -> SentAt {
        SentAt { instant: self.now(), uptime_ms: self.shared.client.env().uptime_ms() }
    }

    fn renewal_interval(&self) -> Duration {
        self.lock_duration / RENEWALS_PER_LOCK
    }

    fn lease(&self, sent_at: SentAt) -> Lease {
        Lease {
            renew_at: sent_at.instant + self.renewal_interval(),
            expires_at_ms: sent_at.uptime_ms + self.lock_duration.as_millis() as i64,
        }
    }

    fn subject(&self) -> String {
        format!("share group {}", self.shared.config.group_id)
    }

    fn lost_lock(&self, reason: &str) -> ClientError {
        let code = ErrorCode::InvalidRecordState;
        let message = Some(reason.into());
        ClientError::Rejected { code, subject: self.subject(), message }
    }

    /// Gives up the session. The next request opens a new one.
    fn end(&mut self, error: &ClientError) {
        if let Some(connection) = self.connection.take() {
            connection.close("the share session has ended");
        }
        self.epoch = 0;
        self.partitions.clear();
        for (key, held) in std::mem::take(&mut self.held) {
            self.departures.add(&self.shared, key, held, error.clone());
        }
        self.shared.client.request_refresh();
    }

    async fn send<R: Request>(&mut self, request: R, wait: Duration) -> Result<R::Response, ClientError> {
        let client = &self.shared.client;
        let connection = self.connection.as_ref().ok_or(ClientError::Closed)?;
        let response = connection.submit(&request, VERSION, wait + client.config().request_timeout())?;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        client.refresh_while_late(wait + LATE_AFTER, response).await
    }

    fn set_lock_duration(&mut self, duration_ms: i32) {
        if duration_ms > 0 {
            self.lock_duration = Duration::from_millis(duration_ms as u64).max(LOCK_DURATION_MIN);
        }
    }

    async fn connect(&mut self) -> Result<(), ClientError> {
        if self.connection.is_none() {
            let connection = self.shared.client.node_connection(self.node, Lane::Fetch).await?;
            check_version(&connection)?;
            self.connection = Some(connection);
        }
        Ok(())
    }

    /// Opens or continues the session with these partitions, without acquiring records.
    async fn fetch_nothing(&mut self, partitions: &Partitions) -> Result<(), ClientError> {
        self.connect().await?;
        let request = self.set_partitions(partitions);
        let response = self.send(request, Duration::ZERO).await?;
        ClientError::check_with(response.error_code, response.error_message.as_deref(), || self.subject())
    }

    /// Replaces the partitions of the session. Returns the request that tells the broker, and asks for no records.
    fn set_partitions(&mut self, partitions: &Partitions) -> ShareFetchRequest {
        let before = std::mem::replace(&mut self.partitions, partitions.keys().copied().collect());
        let added = self.partitions.difference(&before).map(|&(topic_id, partition_index)| {
            (topic_id, FetchPartition { partition_index, acknowledgement_batches: Vec::new() })
        });
        let removed = before.difference(&self.partitions).copied();
        ShareFetchRequest {
            group_id: Some(Str::from(&self.shared.config.group_id)),
            member_id: Some(self.shared.member_id.clone()),
            share_session_epoch: self.epoch,
            topics: by_topic(added, |topic_id, partitions| FetchTopic { topic_id, partitions }),
            forgotten_topics_data: by_topic(removed, |topic_id, partitions| ForgottenTopic {
                topic_id,
                partitions,
            }),
            ..Default::default()
        }
    }

    async fn fetch(&mut self, fetch: &Fetch) -> Result<Found, ClientError> {
        self.connect().await?;
        // The poll may have ended while this task was connecting.
        if self.shared.demand.load(Ordering::Relaxed) == 0 {
            return Ok(Found::Error);
        }
        // The wait counts toward the lease of the records, so it must leave time for a renewal.
        let wait_max = if self.held.is_empty() { self.renewal_interval() } else { WAIT_WITH_LOCKS_MAX };
        let wait = fetch.wait.min(wait_max);
        let request = ShareFetchRequest {
            max_wait_ms: wait.as_micros().div_ceil(1000) as i32,
            min_bytes: 1,
            max_bytes: self.shared.config.fetch_max_bytes as i32,
            max_records: fetch.records_max,
            batch_size: fetch.records_max,
            share_acquire_mode: RECORD_LIMIT,
            is_busy: self.shared.tasks.is_busy(),
            ..self.set_partitions(&fetch.partitions)
        };
        let sent_at = self.sent_now();
        let response = self.send(request, wait).await?;
        ClientError::check_with(response.error_code, response.error_message.as_deref(), || self.subject())?;
        self.set_lock_duration(response.acquisition_lock_timeout_ms);
        self.update_retries(&response);
        Ok(self.receive(&fetch.partitions, &response, sent_at).await)
    }

    /// Keeps what a response says about the retries of the group.
    fn update_retries(&self, response: &ShareFetchResponse) {
        let mut state = self.shared.state.lock();
        let retries = response.retries.as_ref();
        let warning = state.setup.update(&self.shared.config.group_id, retries);
        state.warnings.extend(warning);
        state.needs_idle_consumer =
            retries.is_some_and(|retries| retries.needs_idle_consumer).then_some(self.node);
    }

    /// Keeps the locks of a response, and passes its records to the polls.
    async fn receive(
        &mut self,
        partitions: &Partitions,
        response: &ShareFetchResponse,
        sent_at: SentAt,
    ) -> Found {
        let shared = Arc::clone(&self.shared);
        let acquired_at = self.now();
        let lease = self.lease(sent_at);
        let place = if response.retries.is_some() { Place::Movable } else { Place::Fixed };
        let is_alone = response.retries.as_ref().is_some_and(|retries| retries.is_alone);
        let mut reader = Reader::new(&shared.config);
        let mut records = Vec::new();
        let mut has_acquired = false;
        let mut has_failed = false;
        let mut late = Due::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                let Some(source) = partitions.get(&id) else { continue };
                let message = data.error_message.as_deref();
                if let Err(error) = ClientError::check_with(data.error_code, message, || source.to_string()) {
                    has_failed = true;
                    shared.client.request_refresh();
                    shared.report(error);
                    continue;
                }
                for (offset, last_offset, content) in reader.read(source, data) {
                    has_acquired = true;
                    let count = if let Content::Record(.., count) = content { Some(count) } else { None };
                    let lock = self.hold((id, offset), last_offset, count, is_alone, place, lease);
                    if let Content::Record(header, encoded, delivery_count) = content {
                        if lock.has_expired() {
                            late.entry(id).or_default().push((offset, last_offset, RENEW));
                        }
                        let source = source.clone();
                        let lock = RecordLock(lock);
                        records.push(ShareRecord {
                            source,
                            offset,
                            delivery_count,
                            header,
                            encoded,
                            lock,
                            requested_at: sent_at.instant,
                            acquired_at,
                            can_withdraw: place != Place::Fixed,
                        });
                    } else {
                        lock.decision
                            .get_or_init(|| if matches!(content, Content::Gap) { GAP } else { RELEASE });
                    }
                }
            }
        }
        if !late.is_empty() {
            Box::pin(self.confirm_late_records(late, &mut records)).await;
        }
        shared.state.lock().ready.extend(records);
        if let Some(error) = reader.error {
            shared.report(error);
        }
        match (has_acquired, has_failed) {
            (true, _) => Found::Records,
            (false, true) => Found::Error,
            (false, false) => Found::Nothing,
        }
    }

    /// Renews the locks of records that have arrived after their lease, and skips the records whose locks are lost.
    /// The locks can still be valid, because a stalled broker acquires the records long after the request was sent.
    /// They get their own request, because an older lock that has expired would make it fail.
    async fn confirm_late_records(&mut self, renewals: Due, records: &mut Vec<ShareRecord>) {
        if let Err(error) = self.acknowledge(renewals).await {
            self.end(&error);
        }
        let arrived = records.len();
        records.retain(|record| record.lock.is_held());
        if records.len() == arrived {
            return;
        }
        let group = &self.shared.config.group_id;
        let warning = format!(
            "records of share group `{group}` arrived after their locks had expired, so this delivery is skipped"
        );
        let hint = "if the network is slow, raise the group's `share.record.lock.duration.ms`";
        self.shared.state.lock().warnings.insert(warning.with_hint(hint));
    }

    /// Keeps the lock of acquired offsets. They have a delivery count if they are a record.
    fn hold(
        &mut self,
        key: Key,
        last_offset: i64,
        delivery_count: Option<i16>,
        is_alone: bool,
        place: Place,
        lease: Lease,
    ) -> Arc<LockState> {
        let Lease { renew_at, expires_at_ms } = lease;
        let env = self.shared.client.env().clone();
        let lock = Arc::new(LockState::new(env, expires_at_ms, Arc::clone(&self.decided)));
        let state = self.shared.state.lock();
        let task = delivery_count.map(|_| self.shared.tasks.start(is_alone));
        let release = delivery_count
            .and_then(|count| state.setup.release_delay(count))
            .map_or(Release::AtOnce, Release::After);
        drop(state);
        self.insert(
            key,
            Held { lock: Arc::clone(&lock), last_offset, renew_at, goes_alone: false, task, release, place },
        );
        lock
    }

    /// Keeps a lock from an earlier session, unless this one has acquired the record since.
    fn adopt(&mut self, (key, held): (Key, Held)) {
        *held.lock.wake_session.lock() = Arc::clone(&self.decided);
        if let Some(newer) = self.held.insert(key, held) {
            self.insert(key, newer);
        }
    }

    fn insert(&mut self, key: Key, held: Held) {
        if let Some(mut earlier) = self.held.insert(key, held) {
            earlier.end(Err(self.lost_lock("the record was delivered again")));
        }
    }

    /// Sends one request with the decisions of the application and the renewals that are due, if there are any.
    async fn acknowledge_due(&mut self) {
        let now = self.now();
        let mut due = Due::new();
        let mut full = None;
        for (&(id, offset), held) in &mut self.held {
            let Some(kind) = held.due(now) else {
                continue;
            };
            if full == Some(id) || (held.goes_alone && due.contains_key(&id)) {
                self.decided.notify_one();
                continue;
            }
            full = held.goes_alone.then_some(id);
            due.entry(id).or_default().push((offset, held.last_offset, kind));
        }
        if !due.is_empty()
            && let Err(error) = self.acknowledge(due).await
        {
            self.end(&error);
        }
    }

    async fn acknowledge(&mut self, mut due: Due) -> Result<(), ClientError> {
        if self.epoch == 0 {
            Box::pin(self.fetch_nothing(&Partitions::new())).await?;
        }
        let request = self.acknowledge_request(&due);
        let sent_at = self.sent_now();
        let response = self.send(request, Duration::ZERO).await?;
        ClientError::check_with(response.error_code, response.error_message.as_deref(), || self.subject())?;
        self.set_lock_duration(response.acquisition_lock_timeout_ms);
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                let outcome = ClientError::check_with(data.error_code, data.error_message.as_deref(), || {
                    self.subject()
                });
                self.apply_result(id, &due.remove(&id).unwrap_or_default(), &outcome, self.lease(sent_at));
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        let node = format!("broker {}", self.node);
        let reason = "a partition has no result".into();
        Err(ClientError::Malformed { node, api: "ShareAcknowledge", reason })
    }

    fn acknowledge_request(&self, due: &Due) -> ShareAcknowledgeRequest {
        let partitions = due.iter().map(|(&(topic_id, partition_index), locks)| {
            let runs = locks
                .chunk_by(|(_, last, kind), (first, _, next_kind)| last + 1 == *first && kind == next_kind);
            let batches = runs.map(|run| {
                let (first_offset, _, kind) = run[0];
                let (_, last_offset, _) = run[run.len() - 1];
                AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![kind] }
            });
            (topic_id, AcknowledgePartition { partition_index, acknowledgement_batches: batches.collect() })
        });
        ShareAcknowledgeRequest {
            group_id: Some(Str::from(&self.shared.config.group_id)),
            member_id: Some(self.shared.member_id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: due.values().flatten().any(|(_, _, kind)| *kind == RENEW),
            topics: by_topic(partitions, |topic_id, partitions| AcknowledgeTopic { topic_id, partitions }),
        }
    }

    /// Applies the result of one partition to the locks that were sent for it.
    fn apply_result(
        &mut self,
        id: PartitionId,
        sent: &[(i64, i64, i8)],
        outcome: &Result<(), ClientError>,
        lease: Lease,
    ) {
        let code = outcome.as_ref().err().and_then(ClientError::code);
        let has_moved = matches!(
            code,
            Some(
                ErrorCode::NotLeaderOrFollower
                    | ErrorCode::FencedLeaderEpoch
                    | ErrorCode::UnknownTopicOrPartition
            )
        );
        for &(offset, _, kind) in sent {
            let Some(held) = self.held.get_mut(&(id, offset)) else { continue };
            held.goes_alone = code == Some(ErrorCode::InvalidRecordState) && sent.len() > 1;
            if held.goes_alone {
                self.decided.notify_one();
                continue;
            }
            // Apache Kafka confirms anything for a record that another member has finished. So its confirmation only
            // counts while the lock lasts.
            if outcome.is_ok() && held.place == Place::Fixed && held.lock.has_expired() {
                if let Some(mut held) = self.held.remove(&(id, offset)) {
                    held.end(Err(self.lost_lock("the broker's confirmation came too late")));
                }
                continue;
            }
            if kind == RENEW && outcome.is_ok() {
                held.lock.extend(lease.expires_at_ms);
                held.place = if held.place == Place::Moving { Place::Movable } else { held.place };
            }
            let is_leaving = has_moved || held.place == Place::Moving;
            // A lock can outlast a failed renewal, for example if the group does not allow renewals.
            let may_be_held = outcome.is_ok() || !held.lock.has_expired();
            if kind == RENEW && !is_leaving && may_be_held {
                held.renew_at = lease.renew_at;
            } else if let Some(mut held) = self.held.remove(&(id, offset)) {
                match outcome {
                    Err(error) if is_leaving => {
                        self.departures.add(&self.shared, (id, offset), held, error.clone())
                    }
                    _ => held.end(outcome.clone()),
                }
            }
        }
    }
}

fn by_topic<P, T>(partitions: impl Iterator<Item = (Uuid, P)>, topic: fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (id, partition) in partitions {
        match topics.last_mut() {
            Some((last, of_topic)) if *last == id => of_topic.push(partition),
            _ => topics.push((id, vec![partition])),
        }
    }
    topics.into_iter().map(|(id, partitions)| topic(id, partitions)).collect()
}
