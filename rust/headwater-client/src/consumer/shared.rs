//! What the polling thread and the tasks of one consumer share, including commits of positions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use headwater_record::TopicPartition;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::state::{CommitView, State, Subscription};
use crate::client::Client;
use crate::config::ConsumerConfig;
use crate::error::ClientError;
use crate::offsets::{self, Committer, OffsetAndMetadata};

/// Shared by the polling thread and the tasks of one consumer.
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) config: ConsumerConfig,
    pub(super) state: Mutex<State>,
    pub(super) membership: Mutex<Option<Committer>>,
    /// Held during a commit and its retries, so that an earlier commit cannot overwrite a later one. The lock is fair.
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
        // Every change leaves the state consistent, so it is usable after a panic of another thread.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn membership(&self) -> Option<Committer> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns what the polling thread would commit now.
    pub(super) fn view(&self) -> CommitView {
        let state = self.state();
        state.view(self.membership())
    }

    pub(super) fn set_membership(&self, membership: Option<Committer>) {
        *self.membership.lock().unwrap_or_else(PoisonError::into_inner) = membership;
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
        let dealt_with = self.state().revoke(partitions);
        self.changed.notify_waiters();
        dealt_with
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
        state.restart_recreated(&self.client.metadata(), self.config.offset_reset());
    }

    /// Commits the positions of the assigned partitions and returns them. Without `all`, only records of earlier polls
    /// count.
    pub(super) async fn commit_positions(
        &self,
        all: bool,
        limit: Duration,
    ) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
        let offsets = self.state().reached(|partition| match all {
            true => partition.reached(),
            false => partition.committable,
        });
        let committer = self.membership().unwrap_or_else(Committer::standalone);
        self.commit(&committer, &offsets, limit).await?;
        Ok(offsets)
    }

    /// Commits after all earlier commits have ended. `limit` includes the wait for them.
    pub(super) async fn commit(
        &self,
        committer: &Committer,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        limit: Duration,
    ) -> Result<(), ClientError> {
        let group = self.group()?;
        if offsets.is_empty() {
            return Ok(());
        }
        let (_in_order, limit) = match self.committing.try_lock() {
            Ok(guard) => (guard, limit),
            Err(_) => {
                let started = self.client.runtime().now();
                let doing = format!("waiting for an earlier commit of group {group}");
                let guard = tokio::time::timeout(limit, self.committing.lock()).await;
                let guard = guard.map_err(|_| ClientError::TimedOut { doing, after: limit })?;
                (guard, limit.saturating_sub(self.client.runtime().now() - started))
            }
        };
        offsets::commit(&self.client, group, committer, offsets, limit).await
    }
}
