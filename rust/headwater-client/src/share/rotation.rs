//! Chooses the broker that a poll asks next, and how long that broker may wait for records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::last_delivery::Pause;
use super::session::{self, Fetch, Found};
use super::{Partitions, ShareRecord, Shared};
use crate::backoff::Backoff;
use crate::error::ClientError;
use crate::net::LATE_AFTER;

/// How often a poll looks for a broker while it has none to ask.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Rotation {
    brokers: BTreeMap<i32, Broker>,
    /// The number of fetches so far.
    turn: u64,
    pause: Pause,
}

struct Broker {
    session: mpsc::Sender<Fetch>,
    /// The running fetch, and the time from which polls continue without it.
    running: Option<(oneshot::Receiver<Found>, Instant)>,
    last_turn: u64,
    last_found: Found,
    backoff: Backoff,
    not_before: Instant,
}

impl Rotation {
    pub(super) async fn poll(
        &mut self,
        shared: &Arc<Shared>,
        records_max: usize,
        deadline: Instant,
    ) -> Result<Vec<ShareRecord>, ClientError> {
        let turn_before = self.turn;
        shared.state.lock().is_drained = false;
        loop {
            self.finish_fetches(shared).await;
            let records = shared.take(records_max)?;
            if !records.is_empty() {
                return Ok(records);
            }
            let (mut leaders, is_complete) = shared.leaders()?;
            if !is_complete {
                shared.client.request_refresh();
            }
            let now = shared.client.env().now();
            let may_fetch = self.may_fetch(shared, now);
            self.add_brokers(shared, &leaders, now);
            let next = if may_fetch { self.next_broker(&leaders, now) } else { None };
            if now >= deadline && next.is_none_or(|node| self.brokers[&node].last_turn > turn_before) {
                let mut brokers = leaders.keys().map(|node| &self.brokers[node]);
                shared.state.lock().is_drained = is_complete
                    && may_fetch
                    && !leaders.is_empty()
                    && brokers.all(|broker| broker.running.is_none() && broker.last_found == Found::Nothing);
                return Ok(records);
            }
            let Some(node) = next else {
                let change = if may_fetch { &shared.changed } else { &shared.tasks.idle };
                tokio::time::timeout_at(deadline.min(now + RECHECK_INTERVAL), change.notified()).await.ok();
                continue;
            };
            let mut wait = Duration::from_millis(shared.config.fetch_max_wait_ms) / leaders.len() as u32;
            let partitions = leaders.remove(&node).unwrap_or_default();
            let mut others = leaders.keys().map(|other| &self.brokers[other]);
            if others.any(|other| other.running.is_none() && other.last_found == Found::Records) {
                wait = Duration::ZERO;
            }
            self.start_fetch(shared, node, partitions, wait.min(deadline.saturating_duration_since(now)));
        }
    }

    /// Returns false while the consumer holds a last delivery, or makes room for one.
    fn may_fetch(&mut self, shared: &Shared, now: Instant) -> bool {
        let asking = shared.state.lock().needs_idle_consumer.take();
        if let Some(broker) = asking.and_then(|node| self.brokers.get_mut(&node))
            && self.pause.request(now)
        {
            // It is asked first after the pause.
            broker.last_turn = 0;
        }
        self.pause.allows_fetch(&shared.tasks, now)
    }

    /// Waits for the running fetches, except for late ones: a broker that hangs must not hide the others.
    async fn finish_fetches(&mut self, shared: &Shared) {
        let env = shared.client.env();
        for broker in self.brokers.values_mut() {
            let Some((found, late_at)) = &mut broker.running else { continue };
            let Ok(found) = tokio::time::timeout_at(*late_at, found).await else { continue };
            broker.running = None;
            broker.last_found = found.unwrap_or(Found::Error);
            if broker.last_found == Found::Error {
                broker.not_before = env.now() + broker.backoff.next(env);
            } else {
                broker.backoff.reset();
            }
        }
    }

    /// Starts a session task for each new leader.
    fn add_brokers(&mut self, shared: &Arc<Shared>, leaders: &BTreeMap<i32, Partitions>, now: Instant) {
        for &node in leaders.keys() {
            self.brokers.entry(node).or_insert_with(|| Broker {
                session: session::with(shared, node).fetches,
                running: None,
                last_turn: 0,
                last_found: Found::Records,
                backoff: shared.client.backoff(),
                not_before: now,
            });
        }
    }

    /// Returns the usable leader that has waited longest for its turn.
    fn next_broker(&self, leaders: &BTreeMap<i32, Partitions>, now: Instant) -> Option<i32> {
        let brokers = leaders.keys().map(|node| (*node, &self.brokers[node]));
        let usable = brokers.filter(|(_, broker)| broker.running.is_none() && broker.not_before <= now);
        let (node, _) = usable.min_by_key(|(node, broker)| (broker.last_turn, *node))?;
        Some(node)
    }

    fn start_fetch(&mut self, shared: &Shared, node: i32, partitions: Partitions, wait: Duration) {
        let Some(broker) = self.brokers.get_mut(&node) else { return };
        let records_max = i32::try_from(shared.demand.load(Ordering::Relaxed)).unwrap_or(i32::MAX);
        let (done, found) = oneshot::channel();
        // If the task has ended, dropping `done` reports the failure.
        broker.session.try_send(Fetch { partitions, records_max, wait, done }).ok();
        self.turn += 1;
        broker.last_turn = self.turn;
        broker.running = Some((found, shared.client.env().now() + wait + LATE_AFTER));
    }
}
