//! The share session with one broker: its connection, its requests and its timers. [`HeldLocks`] has the rules of its
//! locks.
//!
//! A session has one request in flight, and ends with its connection. The broker then releases its records.

use std::collections::BTreeSet;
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
use headwater_protocol::{Request, Str};
use headwater_record::Uuid;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::acquired::{Content, Reader};
use super::held::{Entries, Entry, FollowUp, Held, HeldLocks, Key, Leader, Lease, Place, Release, Time};
use super::lock::{GAP, LockState, RELEASE, RENEW};
use super::{PartitionId, Partitions, RecordLock, ShareRecord, Shared};
use crate::error::ClientError;
use crate::net::{Connection, LATE_AFTER, Lane};

/// The version of ShareFetch and ShareAcknowledge that has `record_limit` (KIP-1206) and renewal (KIP-1222).
const VERSION: i16 = 2;
const RECORD_LIMIT: i8 = 1;
const CLOSE_EPOCH: i32 = -1;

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
    locks: HeldLocks,
    /// Wakes the task when a lock is due before its timer.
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
        locks: HeldLocks::new(subject(shared)),
        decided: Arc::default(),
    };
    shared.client.env().spawn(
        "client-share-session",
        session.run(fetch_receiver, arrival_receiver, announcement_receiver, ended.clone().drop_guard()),
    );
    Handle { fetches, arrivals, announcements, ended }
}

/// Names the group in errors.
fn subject(shared: &Shared) -> String {
    format!("share group {}", shared.config.group_id)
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
            let due_at = [self.locks.due_at(), surplus_due_at].into_iter().flatten().min();
            tokio::select! {
                biased;
                () = shared.leaving.cancelled() => break,
                Some(error) = OptionFuture::from(connection.as_deref().map(Connection::closed)) => self.end(&error),
                () = sleep_until_some(self.locks.move_at()) => self.move_locks(),
                Some(first) = arrivals.recv() => {
                    self.adopt(first);
                    while let Ok(next) = arrivals.try_recv() {
                        self.adopt(next);
                    }
                }
                Some(fetch) = fetches.recv() => {
                    let found = match self.fetch(&fetch).await {
                        Ok(found) => found,
                        Err(error) => {
                            self.end(&error);
                            shared.report(error);
                            Found::Error
                        }
                    };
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
        self.close().await;
    }

    /// Gives back all records, and closes the session.
    async fn close(&mut self) {
        for record in self.shared.state.lock().ready.drain(..) {
            record.lock.withdraw();
        }
        // Closing the session would not release the records of partitions that have left it.
        self.locks.release_all();
        while !self.locks.is_empty() {
            self.acknowledge_due().await;
        }
        self.epoch = CLOSE_EPOCH;
        self.acknowledge(Entries::new()).await.ok();
    }

    fn now(&self) -> Time {
        let env = self.shared.client.env();
        Time { instant: env.now(), uptime_ms: env.uptime_ms() }
    }

    /// Turns the error code of a response into an error about the group.
    fn check(&self, code: i16, message: Option<&str>) -> Result<(), ClientError> {
        ClientError::check_with(code, message, || subject(&self.shared))
    }

    /// Gives up the session. The next request opens a new one.
    fn end(&mut self, error: &ClientError) {
        if let Some(connection) = self.connection.take() {
            connection.close("the share session has ended");
        }
        self.epoch = 0;
        self.partitions.clear();
        self.locks.lose_session(error, self.now());
        self.shared.client.request_refresh();
    }

    async fn send<R: Request>(&mut self, request: R, wait: Duration) -> Result<R::Response, ClientError> {
        let client = &self.shared.client;
        let connection = self.connection.as_ref().ok_or(ClientError::Closed)?;
        let response = connection.submit(&request, VERSION, wait + client.config().request_timeout())?;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        client.refresh_while_late(wait + LATE_AFTER, response).await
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
        self.check(response.error_code, response.error_message.as_deref())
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
        let wait = fetch.wait.min(self.locks.fetch_wait_max());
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
        let sent_at = self.now();
        let response = self.send(request, wait).await?;
        self.check(response.error_code, response.error_message.as_deref())?;
        self.locks.set_duration(response.acquisition_lock_timeout_ms);
        self.update_retries(&response);
        Ok(self.receive(&fetch.partitions, &response, sent_at).await)
    }

    /// Keeps what a response says about the retries of the group.
    fn update_retries(&self, response: &ShareFetchResponse) {
        let mut state = self.shared.state.lock();
        let retries = response.retries.as_ref();
        let warning = state.setup.update(&self.shared.config.group_id, retries);
        state.warnings.extend(warning);
        let needs_idle_consumer = retries.is_some_and(|retries| retries.needs_idle_consumer);
        state.needs_idle_consumer = needs_idle_consumer.then_some(self.node);
    }

    /// Keeps the locks of a response, and passes its records to the polls.
    async fn receive(
        &mut self,
        partitions: &Partitions,
        response: &ShareFetchResponse,
        sent_at: Time,
    ) -> Found {
        let shared = Arc::clone(&self.shared);
        let acquired_at = shared.client.env().now();
        let lease = self.locks.lease(sent_at);
        // Only Headwater reports retries, and only its locks survive their session.
        let place = if response.retries.is_some() { Place::Movable } else { Place::Fixed };
        let is_alone = response.retries.as_ref().is_some_and(|retries| retries.is_alone);
        let mut reader = Reader::new(&shared.config);
        let mut records = Vec::new();
        let mut has_acquired = false;
        let mut has_failed = false;
        let mut late = Entries::new();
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
                            late.entry(id).or_default().push(Entry {
                                first_offset: offset,
                                last_offset,
                                kind: RENEW,
                            });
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
                        let kind = if matches!(content, Content::Gap) { GAP } else { RELEASE };
                        lock.decision.get_or_init(|| kind);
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
    async fn confirm_late_records(&mut self, renewals: Entries, records: &mut Vec<ShareRecord>) {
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
        let mut task = None;
        let mut release = Release::AtOnce;
        if let Some(count) = delivery_count {
            task = Some(self.shared.tasks.start(is_alone));
            if let Some(delay) = state.setup.release_delay(count) {
                release = Release::After(delay);
            }
        }
        drop(state);
        let held =
            Held { lock: Arc::clone(&lock), last_offset, renew_at, goes_alone: false, task, release, place };
        self.locks.insert(key, held);
        lock
    }

    /// Takes over a lock from an earlier session. From now on, a decision about its record wakes this task.
    fn adopt(&mut self, (key, held): (Key, Held)) {
        *held.lock.wake_session.lock() = Arc::clone(&self.decided);
        self.locks.adopt(key, held);
    }

    /// Passes the locks that have left this session to the sessions with their leaders.
    fn move_locks(&mut self) {
        let shared = &self.shared;
        let image = shared.client.metadata();
        let leader_of = |(topic_id, index): PartitionId| {
            let has_id = |name: &str| image.topic(name).is_some_and(|topic| topic.id == topic_id);
            match shared.topics.iter().find(|name| has_id(name)) {
                Some(name) => image.leader(name, index).map_or(Leader::Unknown, Leader::Broker),
                None => Leader::TopicGone,
            }
        };
        for (node, key, held) in self.locks.route(&leader_of, self.now()) {
            with(shared, node).arrivals.send((key, held)).ok();
        }
        // The remaining locks have no known leader yet.
        if self.locks.move_at().is_some() {
            shared.client.request_refresh();
        }
    }

    /// Sends one request with the decisions of the application and the renewals that are due, if there are any.
    async fn acknowledge_due(&mut self) {
        let due = self.locks.due(self.now());
        if due.has_more {
            self.decided.notify_one();
        }
        if !due.entries.is_empty()
            && let Err(error) = self.acknowledge(due.entries).await
        {
            self.end(&error);
        }
    }

    async fn acknowledge(&mut self, mut entries: Entries) -> Result<(), ClientError> {
        if self.epoch == 0 {
            Box::pin(self.fetch_nothing(&Partitions::new())).await?;
        }
        let request = self.acknowledge_request(&entries);
        let sent_at = self.now();
        let response = self.send(request, Duration::ZERO).await?;
        self.check(response.error_code, response.error_message.as_deref())?;
        self.locks.set_duration(response.acquisition_lock_timeout_ms);
        let lease = self.locks.lease(sent_at);
        let now = self.now();
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                let sent = entries.remove(&id).unwrap_or_default();
                let result = self.check(data.error_code, data.error_message.as_deref());
                match self.locks.apply_result(id, &sent, &result, lease, now) {
                    FollowUp::Nothing => {}
                    FollowUp::AcknowledgeAgain => self.decided.notify_one(),
                    FollowUp::RefreshMetadata => self.shared.client.request_refresh(),
                }
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let node = format!("broker {}", self.node);
        let reason = "a partition has no result".into();
        Err(ClientError::Malformed { node, api: "ShareAcknowledge", reason })
    }

    fn acknowledge_request(&self, entries: &Entries) -> ShareAcknowledgeRequest {
        let partitions = entries.iter().map(|(&(topic_id, partition_index), entries)| {
            (topic_id, AcknowledgePartition { partition_index, acknowledgement_batches: batches(entries) })
        });
        ShareAcknowledgeRequest {
            group_id: Some(Str::from(&self.shared.config.group_id)),
            member_id: Some(self.shared.member_id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: entries.values().flatten().any(|entry| entry.kind == RENEW),
            topics: by_topic(partitions, |topic_id, partitions| AcknowledgeTopic { topic_id, partitions }),
        }
    }
}

/// Combines consecutive entries of the same type.
fn batches(entries: &[Entry]) -> Vec<AcknowledgementBatch> {
    let runs =
        entries.chunk_by(|entry, next| entry.last_offset + 1 == next.first_offset && entry.kind == next.kind);
    let batch = |run: &[Entry]| AcknowledgementBatch {
        first_offset: run[0].first_offset,
        last_offset: run[run.len() - 1].last_offset,
        acknowledge_types: vec![run[0].kind],
    };
    runs.map(batch).collect()
}

/// Groups partitions, which must be sorted by topic, into the topics of a request.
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
