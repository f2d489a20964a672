//! Takes records from a share group (KIP-932), which hands each record to one member at a time.
//!
//! ```text
//!  poll ── one fetch at a time ──▶ session task of a broker: fetches, renews locks, acknowledges
//!    ▲                                  │                ▲
//!    └──────── acquired records ◀───────┘           RecordLock
//!
//!  member task: prepares a new group, sends heartbeats, receives the assignment
//! ```
//!
//! Nothing is fetched ahead. A surplus record would wait while other members are idle, and releasing it would use up
//! one of its deliveries. For the same reason the brokers are asked in turn: parallel fetches could all succeed.
//!
//! A surplus still arises if a poll is cancelled, or has moved on from a slow broker. Such records are withdrawn.

mod acquired;
mod held;
mod last_delivery;
mod lock;
mod member;
mod rotation;
mod session;
mod setup;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub use acquired::ShareRecord;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{TopicPartition, Uuid};
use last_delivery::Tasks;
pub use lock::{Acknowledgement, RecordLock};
use rotation::Rotation;
use setup::Setup;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client::Client;
use crate::config::{ClientConfig, ShareConsumerConfig};
use crate::error::ClientError;
use crate::metadata::Scope;
use crate::net::Bootstrap;

/// How long a surplus record is kept for the next poll. Short polls of a slow broker only get records in this way.
const SURPLUS_WAIT_MAX: Duration = Duration::from_secs(30);
/// The shorter wait of a surplus record whose poll has returned other records instead. It only applies if giving the
/// record back does not use up a delivery.
const SURPLUS_WAIT_MIN: Duration = Duration::from_secs(1);

/// A topic id and a partition number.
type PartitionId = (Uuid, i32);
type Partitions = BTreeMap<PartitionId, TopicPartition>;

/// A member of a share group. Cheap to clone; all clones share one member, and may poll at the same time.
///
/// Dropping the last clone closes the connections, which releases its records, but does not leave the group.
#[derive(Clone)]
pub struct ShareConsumer {
    shared: Arc<Shared>,
    _ends_tasks: Arc<DropGuard>,
}

struct Shared {
    client: Client,
    config: ShareConsumerConfig,
    topics: BTreeSet<Arc<str>>,
    member_id: Str,
    state: Mutex<State>,
    /// Held by the poll that fetches.
    rotation: tokio::sync::Mutex<Rotation>,
    /// The number of records that all running polls ask for.
    demand: AtomicUsize,
    tasks: Arc<Tasks>,
    /// Wakes a poll that has no broker to ask.
    changed: Notify,
    leaving: CancellationToken,
}

#[derive(Default)]
struct State {
    assignment: BTreeSet<PartitionId>,
    /// Acquired records that no poll has returned yet.
    ready: VecDeque<ShareRecord>,
    /// When a poll has last returned records.
    returned_at: Option<Instant>,
    /// The error for the next poll.
    error: Option<ClientError>,
    warnings: BTreeSet<Explanation>,
    is_drained: bool,
    setup: Setup,
    /// A broker that has just passed this consumer over for a last delivery.
    needs_idle_consumer: Option<i32>,
    /// By broker.
    sessions: BTreeMap<i32, session::Handle>,
}

/// Counts a running poll in [`Shared::demand`].
struct Demand<'a>(&'a AtomicUsize, usize);

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl ShareConsumer {
    /// Creates a consumer of `topics`, which joins its group in the background.
    pub fn new(
        env: Env,
        bootstrap: Bootstrap,
        config: ShareConsumerConfig,
        topics: &[&str],
    ) -> Result<Self, ClientError> {
        config.validate()?;
        if topics.is_empty() {
            return Err(ClientError::Misuse("a share consumer needs at least one topic".into()));
        }
        let connections = ClientConfig { headwater_local_reads: false, ..config.client.clone() };
        let client = Client::new(env.clone(), bootstrap, connections)?;
        let topics: BTreeSet<Arc<str>> = topics.iter().map(|topic| Arc::from(*topic)).collect();
        client.keep_scope(Scope::Topics(topics.clone()), config.allow_auto_create_topics);
        let closed = client.closed().clone();
        let shared = Arc::new(Shared {
            client,
            config,
            topics,
            member_id: Str::from(Uuid::random(|bytes| env.fill_random(bytes)).to_string()),
            state: Mutex::default(),
            rotation: Default::default(),
            demand: AtomicUsize::new(0),
            tasks: Arc::default(),
            changed: Notify::new(),
            leaving: closed.child_token(),
        });
        env.spawn("client-share-member", member::run(Arc::clone(&shared)));
        Ok(Self { shared, _ends_tasks: Arc::new(closed.drop_guard()) })
    }

    /// Returns the underlying client, for metadata and raw requests.
    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Returns the settings.
    pub fn config(&self) -> &ShareConsumerConfig {
        &self.shared.config
    }

    /// Returns the id of this member, which never changes.
    pub fn member_id(&self) -> &str {
        &self.shared.member_id
    }

    /// Returns the subscribed topics, sorted.
    pub fn subscription(&self) -> Vec<Arc<str>> {
        self.shared.topics.iter().cloned().collect()
    }

    /// Returns the subscribed topics that do not exist according to the latest metadata.
    pub fn missing_topics(&self) -> Vec<Arc<str>> {
        let image = self.client().metadata();
        let is_missing = |topic: &Arc<str>| match image.topics.get(topic) {
            Some(Err(error)) => error.is(ErrorCode::UnknownTopicOrPartition),
            _ => false,
        };
        self.subscription().into_iter().filter(is_missing).collect()
    }

    /// Returns whether partitions are assigned, and the last poll found no available record in any of them.
    pub fn is_drained(&self) -> bool {
        self.shared.state.lock().is_drained
    }

    /// Returns a warning if an open transaction hides records of the subscribed topics from the group.
    #[boxed]
    pub async fn held_back(&self) -> Result<Option<String>, ClientError> {
        let Some(isolation) = self.shared.state.lock().setup.isolation else { return Ok(None) };
        let image = self.client().metadata();
        let mut partitions = Vec::new();
        for name in self.subscription() {
            let found = image.topic(&name).into_iter().flat_map(|topic| &topic.partitions);
            partitions.extend(found.map(|one| TopicPartition::new(Arc::clone(&name), one.partition)));
        }
        let timeout = Duration::from_millis(self.config().default_api_timeout_ms);
        crate::offsets::held_back(self.client(), &partitions, isolation, timeout).await
    }

    /// Returns the sentences that the user should see, and forgets them.
    pub fn take_warnings(&self) -> Vec<Explanation> {
        std::mem::take(&mut self.shared.state.lock().warnings).into_iter().collect()
    }

    /// Acquires up to `records_max` records. Returns none if there are none within `timeout`, which is extended to ask
    /// each broker once. If the call is cancelled, its records go to the next poll, or back to the group.
    ///
    /// A record whose last delivery follows a crash is alone: no poll returns another one until it is acknowledged.
    #[boxed]
    pub async fn poll(&self, records_max: usize, timeout: Duration) -> Result<Vec<ShareRecord>, ClientError> {
        let shared = &self.shared;
        let records_max = records_max.clamp(1, i32::MAX as usize);
        let deadline = shared.client.env().now() + timeout;
        shared.demand.fetch_add(records_max, Ordering::Relaxed);
        let demand = Demand(&shared.demand, records_max);
        let polling = Box::pin(async move {
            let Ok(mut rotation) = tokio::time::timeout_at(deadline, shared.rotation.lock()).await else {
                return shared.take(records_max);
            };
            // Ends before the next poll gets its turn.
            let _demand = demand;
            rotation.poll(shared, records_max, deadline).await
        });
        tokio::select! {
            biased;
            () = shared.leaving.cancelled() => Err(ClientError::Closed),
            records = polling => records,
        }
    }

    /// Keeps polled records for the next poll. Unlike a release, this does not use up a delivery.
    pub fn put_back(&self, records: Vec<ShareRecord>) {
        let mut state = self.shared.state.lock();
        for record in records.into_iter().rev() {
            state.ready.push_front(record);
        }
    }

    /// Sends the pending acknowledgements, releases all other records and leaves the group. This continues if the call
    /// is cancelled. After `timeout` it closes the connections, which also releases the records.
    #[boxed]
    pub async fn close(&self, timeout: Duration) -> Result<(), ClientError> {
        self.shared.leaving.cancel();
        let closed = tokio::time::timeout(timeout, self.client().closed().cancelled()).await;
        self.client().close();
        let operation = format!("leaving share group {}", self.config().group_id);
        closed.map_err(|_| ClientError::TimedOut { operation, after: timeout })
    }
}

impl Shared {
    /// Returns acquired records, or else the error that is waiting.
    fn take(&self, records_max: usize) -> Result<Vec<ShareRecord>, ClientError> {
        let mut state = self.state.lock();
        let mut records = Vec::new();
        while records.len() < records_max
            && let Some(record) = state.ready.pop_front()
        {
            if record.lock.is_held() {
                records.push(record);
            }
        }
        if !records.is_empty() {
            state.returned_at = Some(self.client.env().now());
        } else if let Some(error) = state.error.take() {
            return Err(error);
        }
        Ok(records)
    }

    /// Gives back the records that have waited too long for a poll. Returns when to call this again.
    fn withdraw_surplus(&self) -> Option<Instant> {
        let now = self.client.env().now();
        let State { ready, returned_at, warnings, .. } = &mut *self.state.lock();
        let is_polling = self.demand.load(Ordering::Relaxed) > 0;
        let is_due = |record: &mut ShareRecord| {
            let is_replaced = *returned_at > Some(record.requested_at);
            let wait = if is_replaced && record.can_withdraw { SURPLUS_WAIT_MIN } else { SURPLUS_WAIT_MAX };
            !is_polling && now >= record.acquired_at + wait
        };
        while let Some(record) = ready.pop_front_if(is_due) {
            if !record.can_withdraw && record.lock.is_held() {
                let group = &self.config.group_id;
                let seconds = SURPLUS_WAIT_MAX.as_secs();
                let warning = format!(
                    "released records of group `{group}` that waited {seconds} s for a poll, which uses up a delivery"
                );
                let hint = "this happens after a cancelled poll, or if a broker is slow";
                warnings.insert(warning.with_hint(hint));
            }
            record.lock.withdraw();
        }
        (!ready.is_empty()).then(|| now + SURPLUS_WAIT_MIN)
    }

    /// Passes an error to the next poll, unless a retry can solve it. The tasks keep trying in both cases.
    fn report(&self, error: ClientError) {
        tracing::debug!(group = self.config.group_id, %error, "share group request failed");
        // Apache Kafka can answer a fetch from a new topic with an unknown error. Its own client also only warns.
        if error.is(ErrorCode::ShareSessionLimitReached) || error.is(ErrorCode::UnknownServerError) {
            self.state.lock().warnings.insert(error.context("no records yet, still retrying"));
        } else if !error.retriable() {
            self.state.lock().error = Some(error);
            self.changed.notify_one();
        }
    }

    /// Returns the assigned partitions by leader, and whether all of them have one.
    fn leaders(&self) -> Result<(BTreeMap<i32, Partitions>, bool), ClientError> {
        let image = self.client.metadata();
        if let Some(denied) = self.topics.iter().find_map(|topic| image.authorization_error(topic)) {
            return Err(denied.clone());
        }
        let names: BTreeMap<Uuid, &Arc<str>> =
            self.topics.iter().filter_map(|name| Some((image.topic(name)?.id, name))).collect();
        let mut leaders = BTreeMap::<i32, Partitions>::new();
        let mut is_complete = true;
        for &(topic_id, index) in &self.state.lock().assignment {
            match names.get(&topic_id).and_then(|name| Some((*name, image.leader(name, index)?))) {
                Some((name, leader)) => {
                    let partition = TopicPartition::new(Arc::clone(name), index);
                    leaders.entry(leader).or_default().insert((topic_id, index), partition);
                }
                None => is_complete = false,
            }
        }
        Ok((leaders, is_complete))
    }
}
