//! Share sessions: one for each group, member and principal on this broker. Member ids are no secret, so a user who
//! names the member of another user gets a separate session.
//!
//! Epoch 0 opens a session, each request adds one, and -1 closes it. So does the end of the connection that has opened
//! it. Other connections may use it meanwhile: franz-go fetches on one and acknowledges on another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_controller::MetadataImage;
use headwater_coordinator::Name;
use headwater_coordinator::share::{AcknowledgeType, Acknowledgements, Holder, Rules, SharePartition};
use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;
use headwater_record::crc32c;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Failure, PartitionId, Queue, over_budget};
use crate::budgets::{Budget, Lease};
use crate::config::{BrokerConfig, ShareSettings};
use crate::metrics::ShareMetrics;
use crate::request::context::ConnectionContext;

/// The epoch of the request that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// The memory of a session without its names, and what each partition adds.
const SESSION_BYTES: usize = 2048;
const PARTITION_BYTES: usize = 128;

/// Retries are not kept for a member that has sent no request for this long.
const ABSENT_AFTER: Duration = Duration::from_secs(15 * 60);

/// A group id, a member id and a principal.
type Key = (Name, Name, Name);

/// All share sessions of a broker.
pub(crate) struct Sessions {
    open: Mutex<BTreeMap<Key, Arc<Session>>>,
    slots: Budget,
    next_holder: AtomicU64,
    metrics: ShareMetrics,
}

/// The partitions that a member fetches from this broker, and the queues in which it may hold records.
pub(crate) struct Session {
    pub(crate) group_id: Name,
    member_id: Name,
    principal: Name,
    pub(crate) holder: Holder,
    connection: Weak<ConnectionContext>,
    opened_at: Instant,
    /// Set before the records are released. A fetch checks it under the lock of a queue, so it leaves none behind.
    is_closed: AtomicBool,
    state: Mutex<State>,
    _slot: Lease,
}

struct State {
    next_epoch: i32,
    fetched: BTreeSet<PartitionId>,
    queues: BTreeMap<PartitionId, Arc<Queue>>,
    /// The number of fetches, which decides the partition that comes first.
    fetches: usize,
    /// Wakes the latest request, if that is a fetch.
    waiting: Option<Arc<Notify>>,
    /// The index of a metadata image, and the group's settings in that image.
    settings: Option<(u64, Arc<ShareSettings>)>,
    has_accepted: bool,
    /// The number of records released since the last acceptance.
    releases: i64,
    released_at: Instant,
    requested_at: Instant,
    memory: Lease,
}

/// Closes the sessions of a connection when it is dropped.
pub(crate) struct ConnectionGuard<'a> {
    sessions: &'a Sessions,
    connection: &'a ConnectionContext,
    /// Cancelled if the broker disconnects its clients, because it stops or is cut off. No member has failed then.
    client_stop: &'a CancellationToken,
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let ConnectionGuard { sessions, connection, client_stop } = self;
        let own: Vec<_> =
            sessions.open.lock().values().filter(|session| session.belongs_to(connection)).cloned().collect();
        for session in own {
            if client_stop.is_cancelled() {
                sessions.close_with(&session, |records, _| records.detach_all(session.holder));
            } else {
                sessions.close(&session);
            }
        }
    }
}

impl Sessions {
    pub(super) fn new(count_max: usize, metrics: ShareMetrics) -> Self {
        let remedy = "close share consumers, or raise `group.share.max.share.sessions`";
        let slots = Budget::new("share_sessions", count_max, remedy);
        Sessions { open: Mutex::default(), slots, next_holder: AtomicU64::new(0), metrics }
    }

    /// Ties the sessions that a connection opens to the returned value.
    pub(crate) fn guard<'a>(
        &'a self,
        connection: &'a ConnectionContext,
        client_stop: &'a CancellationToken,
    ) -> ConnectionGuard<'a> {
        ConnectionGuard { sessions: self, connection, client_stop }
    }

    /// Checks the epoch of a request, and returns its session. A fetch of that session stops waiting.
    pub(crate) fn begin(
        &self,
        connection: &Arc<ConnectionContext>,
        (group_id, member_id): (&str, &str),
        epoch: i32,
        now: Instant,
    ) -> Result<Arc<Session>, Failure> {
        let key: Key = (group_id.into(), member_id.into(), connection.principal().into());
        let known = self.open.lock().get(&key).cloned();
        let session = match known {
            Some(session) if epoch != 0 || session.belongs_to(connection) => session,
            None if epoch != 0 => return Err((ErrorCode::ShareSessionNotFound, None)),
            known => {
                if let Some(replaced) = known {
                    self.close(&replaced);
                }
                self.create(connection, key, now)?
            }
        };
        let mut state = session.state.lock();
        match epoch {
            0 => state.fetched.clear(),
            _ if epoch == FINAL_EPOCH || epoch == state.next_epoch => {}
            _ => {
                let message = format!("expected the session epoch {}, not {epoch}", state.next_epoch);
                return Err((ErrorCode::InvalidShareSessionEpoch, Some(message)));
            }
        }
        state.requested_at = now;
        state.next_epoch = epoch.checked_add(1).unwrap_or(1);
        state.stop_waiting();
        drop(state);
        Ok(session)
    }

    fn create(
        &self,
        connection: &Arc<ConnectionContext>,
        key: Key,
        now: Instant,
    ) -> Result<Arc<Session>, Failure> {
        let memory = &connection.usage().user.state;
        let slots = self.slots.share(memory.user());
        let slot = slots
            .try_take(1)
            .ok_or_else(|| (ErrorCode::ShareSessionLimitReached, Some(slots.reject().to_string())))?;
        let memory = memory
            .try_take(SESSION_BYTES + key.0.len() + key.1.len())
            .ok_or_else(|| over_budget(memory.reject()))?;
        let holder = self.next_holder.fetch_add(1, Ordering::Relaxed);
        // Other clients forget their records when the leader changes, so keeping their locks would only delay them.
        let member =
            connection.is_from_headwater().then(|| crc32c(format!("{} {}", key.1, key.2).as_bytes()));
        let fetched = BTreeSet::new();
        let queues = BTreeMap::new();
        let session = Arc::new(Session {
            group_id: key.0.clone(),
            member_id: key.1.clone(),
            principal: key.2.clone(),
            holder: Holder { session: holder, member },
            connection: Arc::downgrade(connection),
            opened_at: now,
            is_closed: AtomicBool::new(false),
            state: Mutex::new(State {
                next_epoch: 0,
                fetched,
                queues,
                fetches: holder as usize,
                waiting: None,
                settings: None,
                has_accepted: false,
                releases: 0,
                released_at: now,
                requested_at: now,
                memory,
            }),
            _slot: slot,
        });
        self.metrics.sessions.inc();
        let replaced = self.open.lock().insert(key, session.clone());
        if let Some(replaced) = replaced {
            self.close(&replaced);
        }
        Ok(session)
    }

    /// Returns the most failed deliveries of a record that a session may acquire from a queue.
    ///
    /// A broken worker must not use up the deliveries of good records. One that releases them is recognized as failing.
    /// One that crashes returns as a new member each time, so a member has to earn last deliveries: until it has
    /// accepted a record, it leaves them to members that have, or that are senior to it. Neither limit applies without
    /// such a better member, so a record that makes all workers fail is still given up.
    pub(crate) fn failures_max(&self, session: &Session, queue: &Queue, rules: &Rules, now: Instant) -> i16 {
        let State { has_accepted, releases, released_at, .. } = *session.state.lock();
        let (limit, is_failing) = match rules.is_failing(releases) {
            true => (rules.failures_max_while_failing((now - released_at).as_millis() as i64), true),
            false if has_accepted || rules.backoff_ms == 0 => return i16::MAX,
            false => (rules.failures_max_before_last_delivery(), false),
        };
        // Usually the limit excludes no record, which saves looking at all other members.
        if !queue.has_retry_above(limit) {
            return limit;
        }
        let open = self.open.lock();
        let first: Key = (session.group_id.clone(), "".into(), "".into());
        let mut of_group = open.range(first..).take_while(|(key, _)| key.0 == session.group_id);
        let has_better_member = of_group.any(|(_, other)| {
            let earlier = session.opened_at.saturating_duration_since(other.opened_at);
            let other = other.state.lock();
            let is_present = other.fetched.contains(&queue.id()) && now < other.requested_at + ABSENT_AFTER;
            let is_preferred =
                is_failing || other.has_accepted || rules.is_senior(earlier.as_millis() as i64);
            is_present && is_preferred && !rules.is_failing(other.releases)
        });
        if has_better_member { limit } else { i16::MAX }
    }

    /// Closes a session, and releases the records that it holds.
    pub(crate) fn close(&self, session: &Session) {
        self.close_with(session, |records, now_ms| records.release_all(now_ms, session.holder));
    }

    /// Closes a session, and calls `end_locks` for each queue in which it may hold records.
    fn close_with(&self, session: &Session, end_locks: impl Fn(&mut SharePartition, i64)) {
        if session.is_closed.swap(true, Ordering::SeqCst) {
            return;
        }
        self.metrics.sessions.dec();
        let key = (session.group_id.clone(), session.member_id.clone(), session.principal.clone());
        let mut open = self.open.lock();
        if open.get(&key).is_some_and(|known| known.holder == session.holder) {
            open.remove(&key);
        }
        drop(open);
        let mut state = session.state.lock();
        state.stop_waiting();
        for queue in std::mem::take(&mut state.queues).into_values() {
            queue.free(&end_locks);
            queue.flush();
        }
    }
}

impl State {
    fn stop_waiting(&mut self) {
        if let Some(notify) = self.waiting.take() {
            notify.notify_one();
        }
    }
}

impl Session {
    fn belongs_to(&self, connection: &ConnectionContext) -> bool {
        std::ptr::eq(self.connection.as_ptr(), connection)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Returns whether the member uses Headwater's client.
    pub(crate) fn is_headwater(&self) -> bool {
        self.holder.member.is_some()
    }

    /// Tracks whether the member is failing, from acknowledgements that were applied.
    pub(crate) fn count(&self, acknowledgements: &Acknowledgements, now: Instant) {
        let mut state = self.state.lock();
        let released = acknowledgements.count(AcknowledgeType::Release);
        if acknowledgements.count(AcknowledgeType::Accept) > 0 {
            state.has_accepted = true;
            state.releases = 0;
        } else if released > 0 {
            state.releases = state.releases.saturating_add(released);
            state.released_at = now;
        }
    }

    /// Returns the settings of the group. They are only parsed again when the metadata has changed.
    pub(crate) fn settings(&self, config: &BrokerConfig, image: &MetadataImage) -> Arc<ShareSettings> {
        let mut state = self.state.lock();
        if let Some((index, settings)) = &state.settings
            && *index == image.index
        {
            return settings.clone();
        }
        let settings = Arc::new(config.share_settings(image, &self.group_id));
        state.settings = Some((image.index, settings.clone()));
        settings
    }

    /// Starts a fetch that adds and forgets partitions, and waits with `notify`. Returns all partitions. Each fetch
    /// starts with another one, so that none is starved.
    pub(crate) fn begin_fetch(
        &self,
        added: &[PartitionId],
        forgotten: impl Iterator<Item = PartitionId>,
        notify: &Arc<Notify>,
    ) -> Result<Vec<PartitionId>, Failure> {
        let state = &mut *self.state.lock();
        let new = added.iter().filter(|id| !state.fetched.contains(*id)).count();
        if new > 0 {
            state.memory.grow(new * PARTITION_BYTES).map_err(over_budget)?;
            state.fetched.extend(added);
        }
        for id in forgotten {
            state.fetched.remove(&id);
        }
        state.queues.retain(|_, queue| !queue.has_ended());
        let partitions = state.fetched.len().max(state.queues.len());
        state.memory.resize(
            SESSION_BYTES + self.group_id.len() + self.member_id.len() + partitions * PARTITION_BYTES,
        );
        state.waiting = Some(notify.clone());
        let mut all: Vec<PartitionId> = state.fetched.iter().copied().collect();
        all.rotate_left(state.fetches % state.fetched.len().max(1));
        state.fetches += 1;
        Ok(all)
    }

    /// Returns whether the fetch that waits with `notify` is still the latest request.
    pub(crate) fn is_latest(&self, notify: &Arc<Notify>) -> bool {
        self.state.lock().waiting.as_ref().is_some_and(|waiting| Arc::ptr_eq(waiting, notify))
    }

    /// Returns the queue in which the session may hold records of a partition.
    pub(crate) fn queue(&self, id: PartitionId) -> Option<Arc<Queue>> {
        self.state.lock().queues.get(&id).filter(|queue| !queue.has_ended()).cloned()
    }

    pub(super) fn attach(&self, id: PartitionId, queue: Arc<Queue>) {
        self.state.lock().queues.insert(id, queue);
    }
}
