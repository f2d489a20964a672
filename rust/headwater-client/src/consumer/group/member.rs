//! The group task of one consumer.

mod heartbeat;
mod join;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::time::sleep_until_some;
use headwater_protocol::Str;
use headwater_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use headwater_record::{TopicPartition, Uuid};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::client::Destination;
use crate::config::{AssignmentStrategy, GroupProtocol};
use crate::consumer::Shared;
use crate::error::ClientError;
use crate::heartbeats::LEAVE_TIMEOUT;
use crate::net::Lane;
use crate::offsets::Committer;

/// Time that a JoinGroup may take beyond the rebalance timeout.
const JOIN_GRACE: Duration = Duration::from_secs(5);

/// The first pause after a failed join. The coordinator of a new offsets topic needs a few milliseconds to start.
const JOIN_BACKOFF_MS: u64 = 5;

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
    /// The generation of a classic group, or the member epoch.
    generation: i32,
    /// The member id for the consumer protocol, in which the client chooses it.
    generated_id: Option<Uuid>,
    /// The last assignment and its generation, which the sticky strategies send to the leader.
    previous: BTreeSet<TopicPartition>,
    previous_generation: i32,
    cooperative: bool,
    subscription_version: u64,
    /// Partition counts that the assignment is based on; only set on the leader.
    watched: BTreeMap<Arc<str>, usize>,
    joined_topics: BTreeSet<Arc<str>>,
    next_commit: Instant,
    /// When the first rebalance of a classic member ended.
    first_joined: Option<Instant>,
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
            generated_id: None,
            previous: BTreeSet::new(),
            previous_generation: -1,
            cooperative,
            subscription_version: 0,
            watched: BTreeMap::new(),
            joined_topics: BTreeSet::new(),
            next_commit: now + shared.auto_commit_interval(),
            first_joined: None,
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
            self.shared.commit_automatically(true).await;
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
        let config = self.shared.client.config();
        let mut backoff =
            Backoff::new(config.retry_backoff_ms.min(JOIN_BACKOFF_MS), config.retry_backoff_max_ms);
        loop {
            if self.shared.leaving.is_cancelled() {
                return;
            }
            if !self.wants_membership() {
                return self.leave("unsubscribed").await;
            }
            let change = match self.shared.config.group_protocol {
                GroupProtocol::Classic => self.run_generation(&mut backoff).await,
                GroupProtocol::Consumer => self.follow_coordinator().await,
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

    /// Joins the next generation of a classic group, and stays until it ends.
    async fn run_generation(&mut self, backoff: &mut Backoff) -> Change {
        match self.rebalance().await {
            Ok(true) => Change::Rejoin,
            Ok(false) => {
                backoff.reset();
                self.steady().await
            }
            Err(error) => {
                tracing::debug!(group = self.group, %error, "joining the group failed");
                let pause = backoff.next(self.shared.client.env());
                self.join_failed(error, pause).await
            }
        }
    }

    /// Makes commits use the current member id and generation.
    fn publish_membership(&self) {
        self.shared.set_membership(Some(Committer {
            member_id: self.member_id.clone(),
            generation: self.generation,
            instance_id: self.shared.config.group_instance_id.clone(),
        }));
    }

    /// Adds the partitions of `assignment` that the consumer does not read yet.
    fn start_reading(&self, assignment: &BTreeSet<TopicPartition>) {
        {
            let mut state = self.shared.state();
            state.take_over(assignment);
            for partition in state.partitions.values_mut() {
                partition.assignment_epoch.get_or_insert(self.generation);
            }
        }
        // Fetch the current topic ids, to detect if a topic is recreated later.
        self.shared.client.request_refresh();
        self.shared.wake_fetcher.notify_one();
        self.shared.changed.notify_waiters();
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
        let member_id = std::mem::take(&mut self.member_id);
        self.generation = -1;
        self.previous.clear();
        self.previous_generation = -1;
        let left = match self.shared.config.group_protocol {
            _ if member_id.is_empty() => return,
            GroupProtocol::Classic if self.shared.config.group_instance_id.is_some() => return,
            GroupProtocol::Classic => self.send_leave_group(&member_id, reason).await,
            GroupProtocol::Consumer => self.send_last_heartbeat(&member_id).await,
        };
        if let Err(error) = left {
            tracing::debug!(group = self.group, %error, "leaving the group failed, the session will time out");
        }
    }

    async fn send_leave_group(&self, member_id: &str, reason: &str) -> Result<(), ClientError> {
        let build = |version: i16| {
            let mut request = LeaveGroupRequest { group_id: Str::from(&self.group), ..Default::default() };
            if version >= 3 {
                request.members.push(MemberIdentity {
                    member_id: Str::from(member_id),
                    group_instance_id: None,
                    reason: Some(Str::from(reason)),
                });
            } else {
                request.member_id = Str::from(member_id);
            }
            request
        };
        // Avoid the group's connection, which a pending JoinGroup may block.
        let to = Destination::Group(self.group.clone());
        self.shared.client.call(&to, Lane::General, i16::MAX, LEAVE_TIMEOUT, build).await.map(drop)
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

    /// Returns a timeout that leaves time to reach another coordinator before the session expires.
    fn heartbeat_timeout(&self) -> Duration {
        let session_timeout = Duration::from_millis(self.shared.config.session_timeout_ms);
        self.shared.client.config().request_timeout().min(session_timeout / 3)
    }

    /// Returns the time of the next heartbeat, commit or poll deadline.
    fn next_deadline(&self, next_heartbeat: Instant) -> Instant {
        let next_commit = self.shared.config.auto_commit().then_some(self.next_commit);
        [self.poll_deadline(), next_commit].into_iter().flatten().fold(next_heartbeat, Instant::min)
    }

    /// Returns when `max.poll.interval.ms` expires; `None` during a poll.
    fn poll_deadline(&self) -> Option<Instant> {
        let interval = Duration::from_millis(self.shared.config.max_poll_interval_ms);
        self.shared.state().poll_deadline(interval)
    }
}
