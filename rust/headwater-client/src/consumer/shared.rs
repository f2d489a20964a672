//! What the polling thread and the tasks of one consumer share, including commits of positions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::state::{CommitView, State, Subscription};
use crate::client::Client;
use crate::config::ConsumerConfig;
use crate::error::ClientError;
use crate::offsets::{self, CommitGuard, Committer};

/// Shared by the polling thread and the tasks of one consumer.
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) config: ConsumerConfig,
    pub(super) state: Mutex<State>,
    pub(super) membership: Mutex<Option<Committer>>,
    /// Held during a commit and its retries, so that a retry cannot overwrite a commit that started later.
    pub(super) committing: tokio::sync::Mutex<()>,
    /// Notifies waiting calls to check their conditions again.
    pub(super) changed: Notify,
    pub(super) wake_fetcher: Notify,
    pub(super) wake_member: Notify,
    /// Cancelled to leave gracefully: commit, then leave the group.
    pub(super) leaving: CancellationToken,
    pub(super) left: CancellationToken,
    pub(super) closing: CancellationToken,
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn membership(&self) -> Option<Committer> {
        self.membership.lock().clone()
    }

    /// Calls `check` until it returns a value, again after every change of the shared state.
    pub(super) async fn until<T>(&self, mut check: impl FnMut() -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(value) = check() {
                return value;
            }
            changed.await;
        }
    }

    /// Returns what the polling thread would commit now.
    pub(super) fn view(&self) -> CommitView {
        let state = self.state();
        state.view(self.membership())
    }

    pub(super) fn set_membership(&self, membership: Option<Committer>) {
        *self.membership.lock() = membership;
        self.changed.notify_waiters();
    }

    /// Remembers the membership before the partitions go to other members without the polling thread's knowledge.
    pub(super) fn remember_membership(&self) {
        let mut state = self.state();
        state.remember_membership(self.membership());
    }

    /// Removes all partitions, because they belong to other members now. The state stays locked until the membership is
    /// cleared; in between, a commit could be sent without a member id.
    pub(super) fn lose(&self) {
        let mut state = self.state();
        state.lose(self.membership());
        self.set_membership(None);
    }

    pub(super) fn revoke(&self, partitions: &BTreeSet<TopicPartition>) -> oneshot::Receiver<()> {
        let acknowledged = self.state().revoke(partitions);
        self.changed.notify_waiters();
        acknowledged
    }

    pub(super) fn api_timeout(&self) -> Duration {
        Duration::from_millis(self.config.default_api_timeout_ms)
    }

    pub(super) fn auto_commit_interval(&self) -> Duration {
        Duration::from_millis(self.config.auto_commit_interval_ms.max(1))
    }

    pub(super) fn group(&self) -> Result<&str, ClientError> {
        self.config.group_id.as_deref().ok_or_else(|| ClientError::Misuse("commits need a group.id".into()))
    }

    /// Matches the subscription pattern against the latest metadata. Returns whether the topics changed.
    pub(super) fn match_pattern(&self) -> bool {
        let image = self.client.metadata();
        let mut state = self.state();
        let Subscription::Pattern(pattern) = &mut state.subscription else { return false };
        let usable = image.topics.iter().filter_map(|(name, topic)| Some((name, topic.as_ref().ok()?)));
        let matching: BTreeSet<Arc<str>> = usable
            .filter(|(name, topic)| {
                !(topic.internal && self.config.exclude_internal_topics) && pattern.regex.is_match(name)
            })
            .map(|(name, _)| Arc::clone(name))
            .collect();
        let changed = matching != pattern.matching;
        pattern.matching = matching;
        changed
    }

    /// Restarts partitions whose topic was recreated according to the latest metadata. The fetch task and the group
    /// task both call this, because each of them may be the first to use the old positions.
    pub(super) fn restart_recreated(&self) {
        let mut state = self.state();
        state.restart_recreated(&self.client.metadata(), self.config.auto_offset_reset);
    }

    /// Commits the positions of the assigned partitions. Without `all`, only records of earlier polls count.
    pub(super) async fn commit_positions(
        self: &Arc<Self>,
        all: bool,
        limit: Duration,
    ) -> Result<(), ClientError> {
        self.commit(self.committable(all), limit).await
    }

    /// Like [`commit_positions`](Self::commit_positions), but logs a failure, because there is no caller to return it to.
    pub(super) async fn commit_automatically(self: &Arc<Self>, all: bool) {
        if let Err(error) = self.commit_positions(all, self.api_timeout()).await {
            tracing::warn!(group = self.config.group_id, %error, "automatic commit failed");
        }
    }

    /// Commits the records of earlier polls, unless another commit is running. Periodic commits must not queue up: they
    /// would delay the commit of a rebalance, and carry outdated offsets.
    pub(super) async fn commit_unless_busy(&self) -> Result<(), ClientError> {
        let Ok(_in_order) = self.committing.try_lock() else { return Ok(()) };
        self.send_commit(&self.committable(false), self.api_timeout()).await
    }

    fn committable(&self, all: bool) -> CommitView {
        let mut state = self.state();
        if all {
            state.mark_processed();
        }
        let committer = self.membership().unwrap_or_else(Committer::standalone);
        let positions = state.reached(|partition| partition.committable);
        let topic_ids = state.topic_ids(|partition| partition.topic_id);
        CommitView { committer, positions, topic_ids, is_automatic: true }
    }

    /// Commits after all earlier commits have ended. `limit` includes the wait for them.
    ///
    /// A separate task holds the lock, because the caller may stop polling this future: Python runs signal handlers
    /// while it waits, and they may commit or close the consumer.
    pub(super) async fn commit(
        self: &Arc<Self>,
        view: CommitView,
        limit: Duration,
    ) -> Result<(), ClientError> {
        self.group()?;
        if view.positions.is_empty() {
            return Ok(());
        }
        let shared = Arc::clone(self);
        let (mut done, outcome) = oneshot::channel();
        let mut task = Box::pin(async move {
            let commit = async {
                let (_in_order, left) = shared.wait_for_earlier_commits(limit).await?;
                shared.send_commit(&view, left).await?;
                shared.state().mark_committed(&view.positions);
                Ok(())
            };
            tokio::select! {
                biased;
                () = done.closed() => {}
                result = commit => drop(done.send(result)),
            }
        });
        // The first poll queues for the lock. Spawned tasks could start in another order than their calls.
        if futures_util::future::poll_immediate(&mut task).await.is_none() {
            self.client.env().spawn("client-commit", task);
        }
        outcome.await.unwrap_or(Err(ClientError::Closed))
    }

    /// Sends a commit. Before KIP-1251, a coordinator rejects it if a heartbeat has raised the member epoch meanwhile. It
    /// is then repeated with the new epoch, but only if no other member can have owned its partitions in between.
    async fn send_commit(&self, view: &CommitView, mut limit: Duration) -> Result<(), ClientError> {
        let mut committer = view.committer.clone();
        let offsets = &view.positions;
        if offsets.is_empty() {
            return Ok(());
        }
        let guard = CommitGuard::new(offsets, &view.topic_ids);
        let deadline = self.client.env().now() + limit;
        loop {
            let sent =
                offsets::commit(&self.client, self.group()?, &committer, &guard, view.is_automatic, limit);
            let error = match sent.await {
                Err(error) if error.is(ErrorCode::StaleMemberEpoch) => error,
                Err(error)
                    if error.is(ErrorCode::UnknownMemberId) || error.is(ErrorCode::IllegalGeneration) =>
                {
                    self.state().is_heartbeat_due = true;
                    self.wake_member.notify_one();
                    return Err(error);
                }
                outcome => return outcome,
            };
            let next = self.until(|| {
                let state = self.state();
                let is_kept = |name| {
                    let since = state.partitions.get(name).and_then(|partition| partition.assignment_epoch);
                    since.is_some_and(|epoch| epoch <= committer.generation)
                };
                match self.membership() {
                    Some(current) if offsets.keys().all(is_kept) => {
                        // Keep waiting until a heartbeat has brought the new epoch.
                        if current == committer { None } else { Some(Some(current)) }
                    }
                    // Another member may have owned a partition, so the commit is not repeated.
                    _ => Some(None),
                }
            });
            // A consumer that is closing sends no more heartbeats.
            let next = tokio::select! {
                biased;
                next = tokio::time::timeout_at(deadline, next) => next.ok().flatten(),
                () = self.leaving.cancelled() => None,
            };
            committer = next.ok_or(error)?;
            limit = deadline - self.client.env().now();
        }
    }

    /// Returns the lock for commits, and the part of `limit` that is left.
    async fn wait_for_earlier_commits(
        &self,
        limit: Duration,
    ) -> Result<(tokio::sync::MutexGuard<'_, ()>, Duration), ClientError> {
        if let Ok(guard) = self.committing.try_lock() {
            return Ok((guard, limit));
        }
        let started = self.client.env().now();
        let timed_out =
            |_| ClientError::TimedOut { operation: "waiting for an earlier commit".into(), after: limit };
        let guard = tokio::time::timeout(limit, self.committing.lock()).await.map_err(timed_out)?;
        Ok((guard, limit.saturating_sub(self.client.env().now() - started)))
    }
}
