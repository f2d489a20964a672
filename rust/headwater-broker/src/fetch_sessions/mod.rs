//! Fetch sessions (KIP-227): a client sends its full list of partitions once, and then only the changes.
//!
//! ```text
//!   epoch -1          no session                    epoch 0    a new one, if the cache has room
//!   epoch n, id s     session s, which must be at epoch n; then it is at n + 1
//! ```
//!
//! A session remembers the last response for each partition, so a response only contains partitions that have
//! changed. A partition that returned records moves to the end of the queue, so that the byte limit does not starve
//! the others.
//!
//! The session of a follower can have thousands of partitions, most of which never change. Once the follower has caught
//! up on a partition, it is not read again until it is marked as changed or a request lists it.
//!
//! This module does no I/O, and time is passed as an argument.

use std::collections::{BTreeMap, BTreeSet, HashMap, hash_map};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;
use headwater_security::budget::is_fair;
use headwater_security::memory::{Memory, Part};
use tokio::time::Instant;

use crate::partition::PendingPartitions;

/// A session that was unused for this long can be replaced by a new one.
const STALE_AFTER_MS: i64 = 120_000;

/// The memory of a partition in a session. Clients for whose session there is no room still work, but send all their
/// partitions with each request.
const PARTITION_BYTES: usize = 320;

/// The maximum length of a topic name. Sessions do not store longer names, with which any client could fill the memory.
const NAME_BYTES_MAX: usize = 249;

/// The minimum interval between checks of a follower's caught-up partitions. An idle follower fetches less often than
/// this. Without the limit, each request of a busy follower would cause work for all partitions.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The epoch of a request without a session, which also closes an existing one.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;

/// A topic as given in the request: by id from version 13 on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum TopicKey {
    /// By name.
    Name(Str),
    /// By id.
    Id(Uuid),
}

/// The partition to fetch, and from where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionFetch {
    /// The topic.
    pub(crate) topic: TopicKey,
    /// The partition.
    pub(crate) partition: i32,
    /// The offset to start from.
    pub(crate) offset: i64,
    /// The byte limit for this partition.
    pub(crate) bytes_max: i32,
    /// The leader epoch known to the client; -1 if none.
    pub(crate) leader_epoch: i32,
    /// The epoch of the last record that the client has fetched; -1 if not sent.
    pub(crate) last_epoch: i32,
    /// The start of a follower's log; -1 for consumers.
    pub(crate) log_start: i64,
    /// Whether a follower has everything below `offset` on stable storage.
    pub(crate) is_flushed: bool,
    /// The high watermark of a follower that wants to learn of a new one at once.
    pub(crate) high_watermark: Option<i64>,
}

/// The parts of a partition's response that decide whether it must be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The high watermark, -1 if unknown.
    pub(crate) high_watermark: i64,
    /// The log start offset, -1 if unknown.
    pub(crate) log_start: i64,
    /// Whether there are records.
    pub(crate) has_records: bool,
    /// Whether the response is an error.
    pub(crate) is_error: bool,
    /// Whether the client is a follower that has all records and knows that they are committed. The partition is then
    /// not read again until it changes.
    pub(crate) is_complete: bool,
}

#[derive(Debug, Clone)]
struct CachedPartition {
    requested: PartitionFetch,
    high_watermark: i64,
    log_start: i64,
}

/// One session.
#[derive(Debug)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    uses_ids: bool,
    /// The node id of a follower, `None` for consumers.
    follower: Option<i32>,
    queue: BTreeMap<u64, CachedPartition>,
    positions: HashMap<(TopicKey, i32), u64>,
    next_position: u64,
    /// The queue positions of the partitions to read. For consumers, this includes every partition.
    unread: BTreeSet<u64>,
    /// Partitions add themselves to this set when they change, so that they are read again.
    changed: Arc<PendingPartitions>,
    /// When the partitions outside `unread` were last checked.
    checked_at: Option<Instant>,
}

/// How a request uses sessions.
#[derive(Debug)]
pub(crate) enum Kind {
    /// It does not use a session.
    Sessionless,
    /// It starts a session.
    Full {
        /// The principal of the client.
        owner: String,
        /// Whether the request contains topic ids.
        uses_ids: bool,
        /// The node id of a follower.
        follower: Option<i32>,
        /// Partitions add themselves to this set when they change.
        changed: Arc<PendingPartitions>,
    },
    /// It continues this session.
    Incremental(Arc<Mutex<Session>>),
}

impl Kind {
    /// Returns the set that partitions add themselves to when they change. Only used for followers.
    pub(crate) fn changed(&self) -> Arc<PendingPartitions> {
        match self {
            Kind::Sessionless => Arc::default(),
            Kind::Full { changed, .. } => changed.clone(),
            Kind::Incremental(session) => session.lock().changed.clone(),
        }
    }

    /// Returns the partitions to read next, given those of the previous read (`last`) and those that have `changed`.
    pub(crate) fn read_again(
        &self,
        last: impl Iterator<Item = PartitionFetch>,
        changed: &BTreeSet<(Uuid, i32)>,
    ) -> Vec<PartitionFetch> {
        match self {
            Kind::Sessionless | Kind::Full { .. } => last.collect(),
            Kind::Incremental(session) => session.lock().read_again(changed),
        }
    }

    /// Calls `has_changed` for each partition of the session that the request skips, passing the log start offset that
    /// the client knows. Returns the partitions that must be read after all. Runs at most once per [`CHECK_INTERVAL`].
    pub(crate) fn check_unchanged(
        &self,
        now: Instant,
        has_changed: impl FnMut(&PartitionFetch, i64) -> bool,
    ) -> Vec<PartitionFetch> {
        match self {
            Kind::Sessionless | Kind::Full { .. } => Vec::new(),
            Kind::Incremental(session) => session.lock().check_unchanged(now, has_changed),
        }
    }
}

#[derive(Debug)]
struct Entry {
    session: Arc<Mutex<Session>>,
    /// Only this principal can use or close the session.
    owner: String,
    created_ms: i64,
    used_ms: i64,
    size: usize,
    is_follower: bool,
}

/// All sessions of a broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    slots_max: usize,
    partitions_max: usize,
    entries: Mutex<HashMap<i32, Entry>>,
}

impl FetchSessions {
    /// Creates a cache of at most `slots_max` sessions.
    pub(crate) fn new(slots_max: usize, memory: Memory) -> FetchSessions {
        let partitions_max = memory.of(Part::FetchSessions) / PARTITION_BYTES;
        FetchSessions { slots_max, partitions_max, entries: Mutex::default() }
    }

    /// Returns the number of sessions.
    pub(crate) fn count(&self) -> usize {
        self.lock().len()
    }

    /// Returns the partitions to read, in this order. `follower` is the node id of a follower.
    pub(crate) fn begin(
        &self,
        request: &FetchRequest,
        uses_ids: bool,
        (principal, follower): (&str, Option<i32>),
        now_ms: i64,
    ) -> Result<(Kind, Vec<PartitionFetch>), ErrorCode> {
        let has_long_name = request.topics.iter().any(|topic| topic.topic.len() > NAME_BYTES_MAX);
        if matches!(request.session_epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            if request.session_id != 0
                && let hash_map::Entry::Occupied(entry) = self.lock().entry(request.session_id)
                && entry.get().owner == principal
            {
                entry.remove();
            }
            let kind = if request.session_epoch == FINAL_EPOCH || has_long_name {
                Kind::Sessionless
            } else {
                Kind::Full { owner: principal.to_owned(), uses_ids, follower, changed: Arc::default() }
            };
            return Ok((kind, deduplicate(requested_partitions(request, uses_ids))));
        }
        let session = {
            let mut entries = self.lock();
            let entry = entries
                .get_mut(&request.session_id)
                .filter(|entry| entry.owner == principal && !has_long_name);
            let entry = entry.ok_or(ErrorCode::FetchSessionIdNotFound)?;
            entry.used_ms = now_ms;
            entry.session.clone()
        };
        let (requested, size) = session.lock().update(request, uses_ids, follower)?;
        if size == 0 {
            self.lock().remove(&request.session_id);
            return Ok((Kind::Sessionless, requested));
        }
        self.resize(request.session_id, size)?;
        Ok((Kind::Incremental(session), requested))
    }

    /// Updates the number of partitions of a session. Removes the session if there are then too many in total, so that
    /// the client starts again without one.
    fn resize(&self, session_id: i32, size: usize) -> Result<(), ErrorCode> {
        let mut entries = self.lock();
        let Some(entry) = entries.get_mut(&session_id) else { return Ok(()) };
        let grows = size > entry.size;
        entry.size = size;
        if !grows || entry.is_follower {
            return Ok(());
        }
        let owner = entry.owner.clone();
        if !self.has_room(&entries, &owner, 0) {
            entries.remove(&session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(())
    }

    /// Completes a request. Returns the session id (0 for none), and for each partition whether to include it in the
    /// response. `new_id` generates session ids.
    pub(crate) fn finish(
        &self,
        kind: Kind,
        answers: &[(PartitionFetch, Answer)],
        now_ms: i64,
        new_id: impl FnMut() -> i32,
    ) -> (i32, Vec<bool>) {
        match kind {
            Kind::Sessionless => (0, vec![true; answers.len()]),
            Kind::Full { owner, uses_ids, follower, changed } => {
                let session = Session::new(uses_ids, follower, changed);
                let id = self.create(owner, session, answers, now_ms, new_id).unwrap_or(0);
                (id, vec![true; answers.len()])
            }
            Kind::Incremental(session) => {
                let mut session = session.lock();
                let sent =
                    answers.iter().map(|(requested, answer)| session.answered(requested, answer)).collect();
                (session.id, sent)
            }
        }
    }

    fn create(
        &self,
        owner: String,
        mut session: Session,
        answers: &[(PartitionFetch, Answer)],
        now_ms: i64,
        mut new_id: impl FnMut() -> i32,
    ) -> Option<i32> {
        if answers.is_empty() {
            return None;
        }
        let size = answers.len();
        let is_follower = session.follower.is_some();
        let mut entries = self.lock();
        if !is_follower && !self.has_room(&entries, &owner, size) {
            entries.retain(|_, entry| now_ms.saturating_sub(entry.used_ms) <= STALE_AFTER_MS);
        }
        if !is_follower && !self.has_room(&entries, &owner, size) {
            return None;
        }
        if entries.len() >= self.slots_max
            && !make_room(&mut entries, size, is_follower, now_ms)
            && !evict_for(&mut entries, &owner)
        {
            return None;
        }
        let mut id = new_id();
        while id <= 0 || entries.contains_key(&id) {
            id = new_id();
        }
        session.id = id;
        for (requested, answer) in answers {
            session.put(requested.clone());
            session.answered(requested, answer);
        }
        let session = Arc::new(Mutex::new(session));
        entries.insert(id, Entry { session, owner, created_ms: now_ms, used_ms: now_ms, size, is_follower });
        Some(id)
    }

    /// Returns whether the consumers of `owner` may have `more` partitions, by the rule of all budgets.
    fn has_room(&self, entries: &HashMap<i32, Entry>, owner: &str, more: usize) -> bool {
        let mut held = more;
        let mut used = more;
        for entry in entries.values().filter(|entry| !entry.is_follower) {
            used += entry.size;
            if entry.owner == owner {
                held += entry.size;
            }
        }
        is_fair(held, used, self.partitions_max)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<i32, Entry>> {
        self.entries.lock()
    }
}

/// Evicts the least recently used session of the user who has the most, if `owner` has far fewer.
fn evict_for(entries: &mut HashMap<i32, Entry>, owner: &str) -> bool {
    let consumers = || entries.iter().filter(|(_, entry)| !entry.is_follower);
    let mut counts = BTreeMap::from([(owner, 0)]);
    for (_, entry) in consumers() {
        *counts.entry(&entry.owner).or_default() += 1;
    }
    let others = consumers().filter(|(_, entry)| counts[&*entry.owner] > 2 * counts[owner] + 1);
    let victim = others.map(|(id, entry)| (counts[&*entry.owner], -entry.used_ms, *id)).max();
    let Some((.., id)) = victim else { return false };
    entries.remove(&id);
    true
}

/// Evicts a session to make room for a new one with `size` partitions: one that is unused, or an old one that is
/// smaller. As in Kafka, a follower can replace any consumer, but not the other way round.
fn make_room(entries: &mut HashMap<i32, Entry>, size: usize, is_follower: bool, now_ms: i64) -> bool {
    let old = |ms: i64| now_ms.saturating_sub(ms) > STALE_AFTER_MS;
    let is_less_important = |entry: &Entry| match entry.is_follower == is_follower {
        true => old(entry.created_ms) && entry.size < size,
        false => is_follower,
    };
    let mut victim = entries.iter().min_by_key(|(id, entry)| (entry.used_ms, **id));
    if !victim.is_some_and(|(_, entry)| old(entry.used_ms)) {
        let evictable = entries.iter().filter(|(_, entry)| is_less_important(entry));
        victim = evictable.min_by_key(|(id, entry)| (entry.is_follower, entry.size, **id));
    }
    let Some((&id, _)) = victim else { return false };
    entries.remove(&id);
    true
}

fn topic_key(uses_ids: bool, name: &Str, id: Uuid) -> TopicKey {
    // Copy the name, because sessions outlive the buffer of the request.
    if uses_ids { TopicKey::Id(id) } else { TopicKey::Name(name.detach()) }
}

fn requested_partitions(request: &FetchRequest, uses_ids: bool) -> Vec<PartitionFetch> {
    let mut requested = Vec::new();
    for topic in &request.topics {
        let key = topic_key(uses_ids, &topic.topic, topic.topic_id);
        requested.extend(topic.partitions.iter().map(|partition| PartitionFetch {
            topic: key.clone(),
            partition: partition.partition,
            offset: partition.fetch_offset,
            bytes_max: partition.partition_max_bytes,
            leader_epoch: partition.current_leader_epoch,
            last_epoch: partition.last_fetched_epoch,
            log_start: partition.log_start_offset,
            // Fetch has no field for this: a follower sends a non-zero directory id only if it has flushed
            // everything below the fetch offset. See `replication::session`.
            is_flushed: partition.replica_directory_id != Uuid::ZERO,
            high_watermark: (partition.high_watermark != i64::MAX).then_some(partition.high_watermark),
        }));
    }
    requested
}

/// Removes duplicate partitions. The last occurrence wins and takes the position of the first.
///
/// A single request can repeat a partition so often that answering every occurrence would exhaust the memory.
fn deduplicate(all: Vec<PartitionFetch>) -> Vec<PartitionFetch> {
    let mut positions: HashMap<(TopicKey, i32), usize> = HashMap::with_capacity(all.len());
    let mut unique: Vec<PartitionFetch> = Vec::with_capacity(all.len());
    for requested in all {
        match positions.entry((requested.topic.clone(), requested.partition)) {
            hash_map::Entry::Occupied(position) => unique[*position.get()] = requested,
            hash_map::Entry::Vacant(position) => {
                position.insert(unique.len());
                unique.push(requested);
            }
        }
    }
    unique
}

impl Session {
    fn new(uses_ids: bool, follower: Option<i32>, changed: Arc<PendingPartitions>) -> Session {
        Session {
            id: 0,
            epoch: 1,
            uses_ids,
            follower,
            queue: BTreeMap::new(),
            positions: HashMap::new(),
            next_position: 0,
            unread: BTreeSet::new(),
            changed,
            checked_at: None,
        }
    }

    /// Applies the changes of a request. Returns the partitions to read, and the number of all partitions.
    fn update(
        &mut self,
        request: &FetchRequest,
        uses_ids: bool,
        follower: Option<i32>,
    ) -> Result<(Vec<PartitionFetch>, usize), ErrorCode> {
        // `unread` reflects the progress of one follower, so no other client may use its session.
        if follower != self.follower {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if request.session_epoch != self.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if uses_ids != self.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        for requested in requested_partitions(request, uses_ids) {
            self.put(requested);
        }
        for topic in &request.forgotten_topics_data {
            let key = topic_key(uses_ids, &topic.topic, topic.topic_id);
            for partition in &topic.partitions {
                if let Some(position) = self.positions.remove(&(key.clone(), *partition)) {
                    self.queue.remove(&position);
                    self.unread.remove(&position);
                }
            }
        }
        let changed = self.changed.take_now();
        Ok((self.read_again(&changed), self.queue.len()))
    }

    /// Returns the partitions to read, including those in `changed`.
    fn read_again(&mut self, changed: &BTreeSet<(Uuid, i32)>) -> Vec<PartitionFetch> {
        let position = |(id, partition): &(Uuid, i32)| self.positions.get(&(TopicKey::Id(*id), *partition));
        self.unread.extend(changed.iter().filter_map(position));
        self.partitions_at(&self.unread)
    }

    fn check_unchanged(
        &mut self,
        now: Instant,
        mut has_changed: impl FnMut(&PartitionFetch, i64) -> bool,
    ) -> Vec<PartitionFetch> {
        if self.checked_at.is_some_and(|at| now.duration_since(at) < CHECK_INTERVAL) {
            return Vec::new();
        }
        self.checked_at = Some(now);
        let mut changed = BTreeSet::new();
        for (position, known) in &self.queue {
            if !self.unread.contains(position) && has_changed(&known.requested, known.log_start) {
                changed.insert(*position);
            }
        }
        self.unread.extend(&changed);
        self.partitions_at(&changed)
    }

    fn partitions_at(&self, positions: &BTreeSet<u64>) -> Vec<PartitionFetch> {
        let cached = positions.iter().filter_map(|position| self.queue.get(position));
        cached.map(|cached| cached.requested.clone()).collect()
    }

    fn put(&mut self, requested: PartitionFetch) {
        let key = (requested.topic.clone(), requested.partition);
        if let Some(position) = self.positions.get(&key)
            && let Some(cached) = self.queue.get_mut(position)
        {
            cached.requested = requested;
            self.unread.insert(*position);
            return;
        }
        self.unread.insert(self.next_position);
        self.positions.insert(key, self.next_position);
        self.queue
            .insert(self.next_position, CachedPartition { requested, high_watermark: -1, log_start: -1 });
        self.next_position += 1;
    }

    /// Remembers the response for a partition. Returns whether it must be sent.
    fn answered(&mut self, requested: &PartitionFetch, answer: &Answer) -> bool {
        let key = (requested.topic.clone(), requested.partition);
        let Some(position) = self.positions.get(&key).copied() else {
            // Another request has removed the partition in the meantime.
            return true;
        };
        let Some(cached) = self.queue.get_mut(&position) else { return true };
        let moved = cached.high_watermark != answer.high_watermark || cached.log_start != answer.log_start;
        // The client has not seen these offsets, so the next response without an error must be sent in any case.
        let (high_watermark, log_start) = match answer.is_error {
            true => (-1, -1),
            false => (answer.high_watermark, answer.log_start),
        };
        cached.high_watermark = high_watermark;
        cached.log_start = log_start;
        if answer.has_records {
            self.move_to_end(position, key);
        } else if answer.is_complete {
            self.unread.remove(&position);
        }
        moved || answer.has_records || answer.is_error
    }

    fn move_to_end(&mut self, position: u64, key: (TopicKey, i32)) {
        if let Some(cached) = self.queue.remove(&position) {
            self.unread.remove(&position);
            self.unread.insert(self.next_position);
            self.queue.insert(self.next_position, cached);
            self.positions.insert(key, self.next_position);
            self.next_position += 1;
        }
    }
}

#[cfg(test)]
mod tests;
