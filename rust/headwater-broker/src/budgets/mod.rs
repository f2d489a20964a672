//! The budgets of a node: all memory and processor time that clients cause is charged to their [`User`].
//!
//! ```text
//!   connections ─► requests ─► responses ─► turns: lookups, changes, registry ─► compute, expansions       state
//!   rejects        the frame   room to start       of a request                  of a blocking thread      rejects
//! ```
//!
//! [`headwater_security::memory`] has their sizes. The registry reads and writes its topic as another user.
//!
//! A request waits for budgets only in this order, and never for `state`, so requests cannot deadlock. A permit of
//! `threads` is released after each poll, so it cannot cause a deadlock either. Other nodes have separate budgets, and
//! so do connections that have not logged in yet. [`headwater_security::budget`] has the rule for sharing.
//!
//! To keep a new kind of state, give it a [`Ledger`]. Coordinators have one, so their shards only report sizes.

mod ledger;
pub(crate) mod limits;
#[cfg(test)]
mod tests;
mod topics;
mod turns;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_env::descriptors;
use headwater_env::sync::Mutex;
use headwater_security::budget;
pub(crate) use headwater_security::budget::{Budget, Lease, OverBudget, Share};
use headwater_security::memory::Part;
pub(crate) use ledger::Ledger;
use tokio::runtime::Handle;
pub(crate) use topics::TopicLedger;
pub(crate) use turns::Turns;

use crate::config::BrokerConfig;

/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 16 << 10;
/// A connection pays for its responses in whole steps of this size, so that usual requests take no shared lock.
const STEP_BYTES: usize = 16 << 10;
/// How long a request waits for room for its response. Its connection is not read meanwhile, so without a limit the
/// broker would not notice that the client has left.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(30);

/// The budgets of clients, or those of other nodes. [`User`] says what each one counts.
pub(crate) struct Budgets {
    connections: Budget,
    requests: Budget,
    responses: Budget,
    pub(crate) state: Budget,
    lookups: Budget,
    changes: Budget,
    registry: Budget,
    threads: Budget,
    compute: Budget,
    expansions: Budget,
    users: Mutex<BTreeMap<String, Weak<User>>>,
}

/// The shares of a login, or of an address without one.
pub(crate) struct User {
    /// Open connections.
    pub(crate) connections: Share,
    /// Bytes of requests, from before they are received until they are handled.
    pub(crate) requests: Share,
    /// Bytes that running requests keep, and of responses that are not sent yet.
    pub(crate) responses: Share,
    /// Bytes that outlive their request: groups, offsets, transactions, topics and producer ids.
    pub(crate) state: Share,
    /// Running requests that make coordinators copy their state.
    pub(crate) lookups: Share,
    /// Running requests that change topics. They share the controller's queue with the heartbeats of nodes.
    pub(crate) changes: Share,
    /// Running calls of the schema registry.
    pub(crate) registry: Share,
    /// Worker threads; see [`Turns`].
    threads: Share,
    /// Blocking threads for work that needs little memory.
    pub(crate) compute: Share,
    /// Blocking threads for work that may need much time and memory, such as zstd with a window of 128 MiB.
    pub(crate) expansions: Share,
    /// How many more polls of its connections must take turns.
    polls_in_turns: AtomicUsize,
}

impl Budgets {
    /// Creates the budgets of clients, for the current runtime.
    pub(crate) fn of_clients(config: &BrokerConfig) -> Self {
        let memory = config.memory;
        let connections = memory.of(Part::Connections) / CONNECTION_BYTES;
        let connections = match config.int("max.connections") {
            i32::MAX => connections,
            _ => config.count("max.connections").max(connections),
        };
        let connections =
            descriptors::limit().map_or(connections, |files| connections.min(files as usize / 2));
        // One user can occupy all processors, and there is still a turn for the next.
        let threads = (Handle::current().metrics().num_workers() * 4).div_ceil(3);
        let remedy = "read the responses, or raise `headwater.memory.bytes`";
        Budgets {
            connections: Budget::new(
                "connections",
                connections,
                "close connections, or raise `ulimit -n` and `max.connections`",
            ),
            requests: Budget::new("requests", memory.of(Part::Requests), remedy),
            responses: Budget::for_responses(memory.of(Part::Responses), remedy),
            state: Budget::new(
                "state",
                memory.state(),
                "delete unused groups and topics, reuse producers, or raise `headwater.memory.bytes`",
            ),
            // Few, because the copy that each one makes is only charged as its response.
            lookups: Budget::for_turns(4),
            changes: Budget::for_turns(16),
            registry: Budget::for_turns(3),
            threads: Budget::for_turns(threads),
            compute: Budget::for_turns(threads),
            expansions: Budget::for_turns(2),
            users: Mutex::default(),
        }
    }

    /// Creates the budgets of other nodes, which wait only for memory for large requests.
    pub(crate) fn of_nodes(config: &BrokerConfig) -> Self {
        let clients = Self::of_clients(config);
        Budgets {
            requests: Budget::new("node_requests", 2 * clients.requests.capacity(), ""),
            responses: Budget::new("node_responses", usize::MAX, ""),
            ..clients
        }
    }

    /// Returns the shares of a user.
    pub(crate) fn user(&self, name: &str) -> Arc<User> {
        let mut users = self.users.lock();
        if let Some(user) = users.get(name).and_then(Weak::upgrade) {
            return user;
        }
        users.retain(|_, user| user.strong_count() > 0);
        let user = Arc::new(User {
            connections: self.connections.share(name),
            requests: self.requests.share(name),
            responses: self.responses.share(name),
            state: self.state.share(name),
            lookups: self.lookups.share(name),
            changes: self.changes.share(name),
            registry: self.registry.share(name),
            threads: self.threads.share(name),
            compute: self.compute.share(name),
            expansions: self.expansions.share(name),
            polls_in_turns: AtomicUsize::new(0),
        });
        users.insert(name.to_owned(), Arc::downgrade(&user));
        user
    }

    /// Returns the metrics in the text format of Prometheus.
    pub(crate) fn metrics(&self) -> String {
        let Budgets {
            connections,
            requests,
            responses,
            state,
            lookups,
            changes,
            registry,
            threads,
            compute,
            expansions,
            ..
        } = self;
        let all = [
            connections,
            requests,
            responses,
            state,
            lookups,
            changes,
            registry,
            threads,
            compute,
            expansions,
        ];
        budget::metrics("headwater_budget", &all)
    }
}

/// The user of a connection, and what the connection holds of [`User::responses`].
///
/// The size of a response is only known once it exists. So it is charged afterwards, and later requests wait.
pub(crate) struct Usage {
    pub(crate) user: Arc<User>,
    /// The exact bytes, and the lease for their whole steps.
    kept: Mutex<(usize, Lease)>,
}

impl Usage {
    pub(crate) fn new(user: Arc<User>) -> Self {
        Usage { kept: Mutex::new((0, user.responses.charge(0))), user }
    }

    /// Counts memory that the connection keeps.
    ///
    /// # Errors
    /// If requests that had already started have overdrawn the budget. The connection must close.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), OverBudget> {
        let (kept, lease) = &mut *self.kept.lock();
        let steps = (*kept + bytes) / STEP_BYTES * STEP_BYTES;
        if steps > lease.amount() {
            if lease.share().is_overdrawn() {
                return Err(lease.share().reject());
            }
            lease.resize(steps);
        }
        *kept += bytes;
        Ok(())
    }

    /// Stops counting what was added.
    pub(crate) fn remove(&self, bytes: usize) {
        let (kept, lease) = &mut *self.kept.lock();
        *kept -= bytes;
        // Shrink late, so that a steady pipeline keeps its lease.
        if *kept <= lease.amount() / 2 {
            lease.resize(*kept / STEP_BYTES * STEP_BYTES);
        }
    }

    /// Returns whether a request may start, which needs room in the user's budget for responses. A request that
    /// `is_urgent` may also start without room, if its own connection holds less than [`STEP_BYTES`].
    pub(crate) fn has_room(&self, is_urgent: bool) -> bool {
        self.user.responses.has_room(STEP_BYTES) || (is_urgent && self.kept.lock().0 < STEP_BYTES)
    }

    /// Waits until a request may start.
    pub(crate) async fn room(&self) -> Result<(), OverBudget> {
        let waiting = async {
            while !self.has_room(false) {
                drop(self.user.responses.take(STEP_BYTES).await);
            }
        };
        tokio::time::timeout(ROOM_WAIT_MAX, waiting).await.map_err(|_| self.user.responses.reject())
    }
}
