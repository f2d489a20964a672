//! Removes old records from the state of a backup. Their objects are deleted later, so that running readers can finish.
//!
//! The age of a record counts from its upload. If it counted from its timestamp, an old record would expire in the same
//! round that backs it up.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_bucket::{LogId, READER_DELAY, Round, Topic};
use headwater_error::Explain;
use headwater_record::Uuid;

use super::{RoundPlan, Run};
use crate::error::Result;

/// Finding the old manifests needs a listing of all, so it is only done after this many new ones.
const MANIFESTS_PER_DELETION: u64 = 100;

/// Returns whether the oldest record of a topic may be the current value of its key. That is also assumed if the
/// cluster has denied reading its settings.
pub(crate) fn may_be_compacted(topic: &Topic) -> bool {
    let is_known = topic.settings.contains_key("delete.retention.ms");
    !is_known || topic.settings.get("cleanup.policy").is_none_or(|policy| policy.contains("compact"))
}

impl Run<'_> {
    /// Returns whether a compacted topic should be copied again, which drops its overwritten values.
    pub(super) fn has_old_copy(&self, plan: &RoundPlan, id: Uuid) -> bool {
        let (Some(retention), Some(topic)) = (self.options.retention, self.next.topics.get(&id)) else {
            return false;
        };
        let old = 1..before(plan.expiry_ms, retention);
        may_be_compacted(topic) && topic.partitions.iter().any(|partition| old.contains(&partition.copied_ms))
    }

    /// Takes the expired topics, copies and records out of the next manifest.
    pub(super) fn expire(&mut self, plan: &RoundPlan, retention: Duration) {
        // The time of the round, so that a long round does not expire its own objects.
        let limit_ms = before(plan.expiry_ms, retention);
        self.next.topics.retain(|_, topic| topic.deleted_ms.is_none_or(|deleted_ms| deleted_ms >= limit_ms));
        for topic in self.next.topics.values_mut() {
            topic.replaced.retain(|old| old.time_ms >= limit_ms);
        }
        // For each partition that may expire, the later one of its starts in the backup and in the cluster.
        let mut starts = BTreeMap::new();
        for (id, source) in &plan.topics {
            let Some(topic) = self.next.topics.get(id).filter(|topic| !may_be_compacted(topic)) else {
                continue;
            };
            for (name, stored) in source.partition_names().zip(&topic.partitions) {
                // While a partition is offline or has stopped, its backup may be all that is left of it.
                if stored.stopped.is_none()
                    && let Some(range) = plan.ranges.get(&name)
                {
                    let log = LogId { topic: *id, copy: topic.copy, partition: name.partition };
                    starts.insert(log, range.start.max(stored.start));
                }
            }
        }
        self.writer.expire(&mut self.next, limit_ms, &|log| starts.contains_key(&log));
        for (log, _) in starts.iter().filter(|(log, start)| self.next.start_of(**log) > Some(**start)) {
            let name = &plan.topics[&log.topic].name;
            self.job.warn(
                format!("records of topic `{name}` have expired in the backup, although the cluster still has them")
                    .with_hint("make the retention of the backup longer than that of the topic"),
            );
        }
    }

    /// Gives up what the round has not committed, and deletes what has expired. Returns whether there was anything.
    pub(super) async fn free_space(&mut self) -> Result<bool> {
        let Some(retention) = self.options.retention else { return Ok(false) };
        self.writer.discard(std::mem::take(&mut self.uploaded)).await?;
        let objects = self.writer.state().objects;
        let mut damage = Vec::new();
        // Only merged objects can expire.
        self.writer.free_space(retention, &mut damage).await?;
        self.next = self.writer.state().clone();
        let Some(plan) = self.plan().await? else { return Ok(false) };
        self.expire(&plan, retention);
        self.next.round = Round::Unfinished;
        self.writer.commit(self.next.clone(), Vec::new()).await?;
        self.writer.free_space(retention, &mut damage).await?;
        self.add_damage(damage);
        Ok(self.writer.state().objects < objects)
    }

    /// Deletes the manifests that are not needed to restore any time within the retention. `last` remembers the
    /// previous attempt.
    pub(super) async fn delete_manifests(&self, plan: &RoundPlan, last: &mut Option<u64>) {
        let Some(retention) = self.options.retention else { return };
        let turn = self.writer.state().number / MANIFESTS_PER_DELETION;
        if turn == 0 || *last == Some(turn) {
            return;
        }
        *last = Some(turn);
        let now_ms = self.next.time_ms.min(plan.expiry_ms);
        let limit_ms = before(before(now_ms, retention), READER_DELAY.min(retention));
        if let Err(error) = self.writer.delete_history_before(limit_ms).await {
            self.job.warn(error.context("cannot delete old manifests"));
        }
    }
}

fn before(time_ms: i64, duration: Duration) -> i64 {
    time_ms.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}
