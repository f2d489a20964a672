//! The group task of one consumer.

mod heartbeat;
mod join;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::time::sleep_until_some;
use headwater_protocol::Str;
use headwater_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use crate::client::Destination;
use crate::config::AssignmentStrategy;
use crate::consumer::Shared;
use crate::error::ClientError;
use crate::net::Lane;

/// Time that a JoinGroup may take beyond the rebalance timeout.
const JOIN_GRACE: Duration = Duration::from_secs(5);
/// Timeout of a LeaveGroup request.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the steady state ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Rejoin,
    /// The coordinator no longer has this member or generation.
    Lost,
    /// No poll for `max.poll.interval.ms`.
    PolledTooLate,
    /// Unsubscribed or closing.
    Leave,
    /// An error that ends the membership and is queued for the polling thread.
    Fatal,
}

pub(in crate::consumer) struct Member {
    shared: Arc<Shared>,
    group: String,
    member_id: String,
    generation: i32,
    /// The last assignment and its generation, which the sticky strategies send to the leader.
    previous: BTreeSet<TopicPartition>,
    previous_generation: i32,
    cooperative: bool,
    subscription_version: u64,
    /// Partition counts that the assignment is based on; only set on the leader.
    watched: BTreeMap<Arc<str>, usize>,
    joined_topics: BTreeSet<Arc<str>>,
    next_commit: Instant,
}

impl Member {
    pub(in crate::consumer) fn new(shared: Arc<Shared>, group: String) -> Self {
        let now = shared.client.env().now();
        let strategies = &shared.config.partition_assignment_strategy;
        // As in Kafka: cooperative only if every strategy of the list is.
        let cooperative =
            strategies.iter().all(|strategy| *strategy == AssignmentStrategy::CooperativeSticky);
        Self {
            group,
            member_id: String::new(),
            generation: -1,
            previous: BTreeSet::new(),
            previous_generation: -1,
            cooperative,
            subscription_version: 0,
            watched: BTreeMap::new(),
            joined_topics: BTreeSet::new(),
            next_commit: now + shared.auto_commit_interval(),
            shared,
        }
    }

    /// Runs until the consumer is closed or dropped.
    pub(in crate::consumer) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        tokio::select! {
            biased;
            () = shared.closing.cancelled() => {}
            () = self.live() => {}
        }
        shared.set_membership(None);
        shared.left.cancel();
    }

    async fn live(&mut self) {
        while !self.shared.leaving.is_cancelled() {
            if self.wants_membership() {
                self.participate().await;
            } else {
                self.idle().await;
            }
        }
        if self.shared.config.auto_commit() {
            self.commit(true).await;
        }
        self.leave("the consumer was closed").await;
    }

    fn wants_membership(&self) -> bool {
        self.shared.state().subscription.is_membership()
    }

    /// Runs while partitions are assigned manually: only commits are due then.
    async fn idle(&mut self) {
        let timer = sleep_until_some(self.shared.config.auto_commit().then_some(self.next_commit));
        tokio::select! {
            biased;
            () = self.shared.leaving.cancelled() => {}
            () = self.shared.wake_member.notified() => {}
            () = timer => self.commit_if_due(),
        }
    }

    /// Stays in the group until the subscription ends.
    async fn participate(&mut self) {
        let mut backoff = self.shared.client.backoff();
        loop {
            if self.shared.leaving.is_cancelled() {
                return;
            }
            if !self.wants_membership() {
                return self.leave("unsubscribed").await;
            }
            let change = match self.rebalance().await {
                Ok(true) => continue,
                Ok(false) => {
                    backoff.reset();
                    self.steady().await
                }
                Err(error) => {
                    tracing::debug!(group = self.group, %error, "joining the group failed");
                    let pause = backoff.next(self.shared.client.env());
                    self.join_failed(error, pause).await
                }
            };
            match change {
                Change::Rejoin => {}
                Change::Lost => self.lost(),
                Change::Leave if self.shared.leaving.is_cancelled() => return,
                Change::Leave => {}
                Change::PolledTooLate => self.polled_too_late().await,
                Change::Fatal => return self.wait_for_another_subscription().await,
            }
        }
    }

    /// Waits for `operation`; returns `None` if the subscription ends first.
    async fn interruptible<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        let unsubscribed = async {
            while self.wants_membership() {
                self.shared.wake_member.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = self.shared.leaving.cancelled() => None,
            () = unsubscribed => None,
            done = operation => Some(done),
        }
    }

    /// Passes an error to the application and keeps trying, because the credentials or the ACLs may change.
    fn report(&self, error: ClientError) {
        self.shared.client.request_refresh();
        self.shared.state().fail_once(error);
        self.shared.changed.notify_waiters();
    }

    fn fatal(&mut self, error: ClientError) -> Change {
        self.member_id.clear();
        self.lost();
        self.shared.state().fail(error);
        self.shared.changed.notify_waiters();
        Change::Fatal
    }

    /// Drops the assignment, because it belongs to other members now.
    fn lost(&mut self) {
        self.generation = -1;
        self.shared.lose();
    }

    async fn polled_too_late(&mut self) {
        // Drop the partitions before leaving the group, so that a poll in between returns no more records.
        self.lost();
        let interval = Duration::from_millis(self.shared.config.max_poll_interval_ms);
        self.shared.state().fail(ClientError::PolledTooLate(interval));
        self.leave("no poll for max.poll.interval.ms").await;
        // Rejoin only after another poll.
        while self.poll_deadline().is_some_and(|late| late <= self.now()) && self.wants_membership() {
            tokio::select! {
                biased;
                () = self.shared.leaving.cancelled() => return,
                () = self.shared.changed.notified() => {}
                () = self.shared.wake_member.notified() => {}
                () = tokio::time::sleep(self.heartbeat_interval()) => {}
            }
        }
    }

    async fn wait_for_another_subscription(&mut self) {
        while self.shared.state().subscription_version == self.subscription_version {
            tokio::select! {
                biased;
                () = self.shared.leaving.cancelled() => return,
                () = self.shared.wake_member.notified() => {}
            }
        }
    }

    /// Leaves the group immediately. A static member stays until its session expires, so that it can restart.
    async fn leave(&mut self, reason: &str) {
        self.shared.set_membership(None);
        let known = !self.member_id.is_empty();
        let member_id = std::mem::take(&mut self.member_id);
        self.generation = -1;
        self.previous.clear();
        self.previous_generation = -1;
        if !known || self.shared.config.group_instance_id.is_some() {
            return;
        }
        let build = |version: i16| {
            let mut request = LeaveGroupRequest { group_id: Str::from(&self.group), ..Default::default() };
            if version >= 3 {
                request.members.push(MemberIdentity {
                    member_id: Str::from(&member_id),
                    group_instance_id: None,
                    reason: Some(Str::from(reason)),
                });
            } else {
                request.member_id = Str::from(&member_id);
            }
            request
        };
        // Avoid the group's connection, which a pending JoinGroup may block.
        let to = Destination::Group(self.group.clone());
        let left = self.shared.client.call(&to, Lane::General, i16::MAX, LEAVE_TIMEOUT, build).await;
        if let Err(error) = left {
            tracing::debug!(group = self.group, %error, "leaving the group failed, the session will time out");
        }
    }

    /// Commits the offsets of processed records; with `all`, of all records that polls have returned.
    async fn commit(&self, all: bool) {
        if let Err(error) = self.shared.commit_positions(all, self.shared.api_timeout()).await {
            tracing::warn!(group = self.group, %error, "automatic commit failed");
        }
    }

    /// Starts a background commit if one is due.
    fn commit_if_due(&mut self) {
        let now = self.now();
        if !self.shared.config.auto_commit() || now < self.next_commit {
            return;
        }
        self.next_commit = now + self.shared.auto_commit_interval();
        let shared = Arc::clone(&self.shared);
        let group = self.group.clone();
        self.shared.client.env().spawn("client-auto-commit", async move {
            let closing = shared.closing.clone();
            tokio::select! {
                biased;
                () = closing.cancelled() => {}
                outcome = shared.commit_unless_busy() => if let Err(error) = outcome {
                    tracing::warn!(group, %error, "automatic commit failed");
                }
            }
        });
    }

    fn now(&self) -> Instant {
        self.shared.client.env().now()
    }

    fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.shared.config.heartbeat_interval_ms)
    }

    /// Returns when `max.poll.interval.ms` expires; `None` during a poll.
    fn poll_deadline(&self) -> Option<Instant> {
        let interval = Duration::from_millis(self.shared.config.max_poll_interval_ms);
        self.shared.state().poll_deadline(interval)
    }
}
