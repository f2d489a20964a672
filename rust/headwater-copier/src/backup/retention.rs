//! Removes old records from a backup. An object first leaves the manifest, and is deleted after a delay for readers.
//!
//! The age of a record counts from its upload. By their timestamps, old records would expire in their first round.

use std::time::Duration;

use headwater_bucket::{At, Error, Note, State, Topic};
use headwater_error::Explain;
use headwater_record::Uuid;

use super::entries;
use super::{Plan, Run};
use crate::error::Result;

/// How long a running reader can rely on the objects of its manifest, unless the retention is shorter.
const READER_DELAY: Duration = Duration::from_secs(3600);
/// Manifests can only be deleted from one complete manifest to the next.
pub(crate) const MANIFESTS_PER_BASE: u64 = 100;

/// Returns whether the oldest record of a topic may be the current value of its key. That is also assumed if the
/// cluster has denied reading its settings.
pub(crate) fn may_be_compacted(topic: &Topic) -> bool {
    let is_known = topic.settings.contains_key("delete.retention.ms");
    !is_known || topic.settings.get("cleanup.policy").is_none_or(|policy| policy.contains("compact"))
}

impl Run<'_> {
    /// Returns whether a compacted topic should be copied again, which drops its overwritten values.
    pub(super) fn has_old_copy(&self, plan: &Plan, id: Uuid) -> bool {
        let (Some(retention), Some(topic)) = (self.options.retention, self.next.topics.get(&id)) else {
            return false;
        };
        let old = 1..before(plan.time_ms, retention);
        may_be_compacted(topic) && topic.partitions.iter().any(|partition| old.contains(&partition.copied_ms))
    }

    /// Takes the expired topics and objects out of the next manifest.
    pub(super) fn expire(&mut self, plan: &Plan, retention: Duration) {
        // The time of the round, so that a long round does not expire its own objects.
        let (limit_ms, now_ms) = (before(plan.time_ms, retention), self.job.env().wall_ms());
        for id in Vec::from_iter(self.next.topics.keys().copied()) {
            let topic = &self.next.topics[&id];
            if topic.deleted_ms.is_some_and(|deleted_ms| deleted_ms < limit_ms) {
                retire_all(&mut self.next, id, now_ms);
                entries::remove_topic(&mut self.next, id);
            } else if plan.topics.contains_key(&id) && !may_be_compacted(topic) {
                self.raise_starts(plan, id, limit_ms);
            }
        }
        let State { topics, objects, expired, .. } = &mut self.next;
        let unused = objects.extract_if(.., |_, object| {
            let Some(topic) = object.topic().and_then(|id| topics.get(&id)) else { return false };
            let start = |partition: i32| topic.partitions.get(partition as usize).map_or(0, |one| one.start);
            object.spans.iter().all(|span| span.offsets.end <= start(span.partition))
        });
        expired.extend(unused.map(|(key, _)| (key, now_ms)));
    }

    fn raise_starts(&mut self, plan: &Plan, id: Uuid, limit_ms: i64) {
        for (index, log) in self.next.logs(id).iter().enumerate() {
            // While a partition is offline or has stopped, its backup may be all that is left of it.
            let Some(range) = plan.ranges.get(&log.partition) else { continue };
            if Note::Stopped.get(&self.next, id, log.partition.partition).is_some() {
                continue;
            }
            let Some((_, last)) = log.spans().take_while(|(object, _)| object.created_ms < limit_ms).last()
            else {
                continue;
            };
            let stored = &mut self.next.topics.entry(id).or_default().partitions[index];
            let start = stored.gaps.iter().fold(last.offsets.end, |start, gap| {
                if gap.offsets.start == start { gap.offsets.end } else { start }
            });
            stored.start = start;
            stored.gaps.retain(|gap| gap.offsets.end > start);
            let earlier = stored.epochs.partition_point(|(_, first)| *first < start);
            stored.epochs.drain(..earlier.saturating_sub(1));
            if start > range.start {
                self.job.warn(
                    format!(
                        "records of topic `{}` have expired in the backup, although \
                         the cluster still has them",
                        log.partition.topic
                    )
                    .with_hint("make the retention of the backup longer than that of the topic"),
                );
            }
        }
    }

    /// Deletes the objects that a committed manifest has expired long enough ago.
    pub(super) async fn delete_objects(&mut self) -> Result<()> {
        let retention = self.options.retention.unwrap_or(Duration::MAX);
        let unread_ms = before(self.job.env().wall_ms(), READER_DELAY.min(retention));
        for (key, expired_ms) in self.next.expired.clone() {
            let mark = entries::replaced(&key);
            let limit_ms =
                if self.next.cluster.contains_key(&mark) { before(unread_ms, retention) } else { unread_ms };
            if expired_ms < limit_ms {
                self.writer.delete(&key).await?;
                self.next.expired.remove(&key);
                self.next.cluster.remove(&mark);
            }
        }
        Ok(())
    }

    /// Deletes the manifests that no time within the retention needs. `last` remembers the previous attempt.
    pub(super) async fn delete_manifests(&self, last: &mut Option<u64>) -> Result<()> {
        let Some(retention) = self.options.retention else { return Ok(()) };
        let base = self.writer.state().number / MANIFESTS_PER_BASE;
        if base == 0 || last.replace(base) == Some(base) {
            return Ok(());
        }
        let limit_ms = before(
            before(self.next.time_ms.min(self.job.env().wall_ms()), retention),
            READER_DELAY.min(retention),
        );
        match self.writer.backup().state(At::Time(limit_ms)).await {
            Ok(oldest) => self.writer.delete_manifests_before(oldest.number).await?,
            // The backup is younger.
            Err(Error::Invalid(_)) => {}
            Err(error) => self.job.warn(error.context("cannot delete old manifests")),
        }
        Ok(())
    }
}

/// Expires all objects of a topic, and returns their keys.
pub(super) fn retire_all(state: &mut State, topic: Uuid, now_ms: i64) -> Vec<String> {
    let keys = Vec::from_iter(
        state.objects.extract_if(.., |_, object| object.topic() == Some(topic)).map(|(key, _)| key),
    );
    state.expired.extend(keys.iter().map(|key| (key.clone(), now_ms)));
    keys
}

fn before(time_ms: i64, duration: Duration) -> i64 {
    time_ms.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}
