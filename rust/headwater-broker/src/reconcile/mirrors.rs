//! Does what the metadata asks of the leaders of mirrors: truncating a log, and writing the barrier of a
//! promotion. A step stays due until the controller has recorded it, so the next leader continues after any failure.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use headwater_controller::{MetadataImage, MirrorStep, MirrorStepKind};
use headwater_env::Env;
use headwater_env::time::Backoff;
use headwater_log::CopyEnd;
use headwater_mirror::{ABORTED_MAX, Aborted, MirrorPartition, MirrorState, Promotion};

use crate::cluster::Cluster;
use crate::partition::{LocalPartitions, Partition, PartitionTable, WriteError};

/// The pauses while barriers wait for their followers, or steps fail.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));
/// The maximum number of logs that are changed concurrently.
const STEPS_AT_ONCE: usize = 16;

/// A partition that this broker leads in `epoch`, and that needs a step.
struct Due {
    partition: Arc<Partition>,
    epoch: i32,
    state: MirrorPartition,
    /// Its end at the recovery point.
    point_end: i64,
}

/// Runs until it is dropped.
pub(crate) async fn follow_mirrors(env: Env, cluster: Arc<Cluster>, partitions: Arc<LocalPartitions>) {
    let mut applied = partitions.watch_applied();
    let mut backoff = BACKOFF;
    loop {
        let due = find_due(&cluster, &partitions);
        if due.is_empty() {
            backoff = BACKOFF;
            if applied.changed().await.is_err() {
                return;
            }
            continue;
        }
        let running = stream::iter(due).map(|due| env.blocking(move || due.run()));
        let steps: Vec<Option<MirrorStep>> = running.buffered(STEPS_AT_ONCE).collect().await;
        let steps: Vec<MirrorStep> = steps.into_iter().flatten().collect();
        if !steps.is_empty() {
            match cluster.controller.complete_mirror_steps(steps).await {
                Ok(()) => backoff = BACKOFF,
                Err(error) => tracing::warn!(%error, "cannot report the progress of mirrors, retrying"),
            }
        }
        backoff.sleep().await;
    }
}

/// Tells the logs of mirrors how far they may be compacted.
pub(super) fn limit_compaction(image: &MetadataImage, table: &PartitionTable) {
    for mirror in image.mirrors.iter() {
        for replica in table.topic_by_id(mirror.topic_id).into_iter().flat_map(|topic| topic.online()) {
            replica.log().set_compaction_limit(mirror.compaction_limit(replica.id().partition as usize));
        }
    }
}

fn find_due(cluster: &Cluster, partitions: &LocalPartitions) -> Vec<Due> {
    let image = cluster.controller.image();
    let table = partitions.table();
    let mut due = Vec::new();
    for mirror in image.mirrors.iter() {
        let assigned = image.topics.by_id(mirror.topic_id).into_iter().flat_map(|topic| &topic.partitions);
        for ((index, state), assigned) in (0..).zip(&mirror.partitions).zip(assigned) {
            let needs_barrier = mirror.state == MirrorState::Promoting && state.promotion.is_none();
            if assigned.leader == cluster.node_id
                && let Some(partition) = table.replica(mirror.topic_id, index)
                && (state.truncation.is_some() || needs_barrier || partition.lacks_barrier(state))
            {
                due.push(Due {
                    partition: partition.clone(),
                    epoch: assigned.leader_epoch,
                    state: state.clone(),
                    point_end: mirror
                        .recovery_point
                        .as_ref()
                        .map_or(0, |point| point.partition(index as usize).end),
                });
            }
        }
    }
    due
}

impl Due {
    /// Returns the step if it is complete. Blocking.
    fn run(self) -> Option<MirrorStep> {
        let Due { partition, epoch, state, .. } = &self;
        let outcome = match state.truncation {
            Some(offset) => partition
                .truncate_copy(*epoch, offset)
                .map(|is_done| is_done.then_some(MirrorStepKind::Truncated))
                .map_err(|error| error.to_string()),
            None => self.promote(),
        };
        let id = partition.id();
        let kind = match outcome {
            Ok(kind) => kind?,
            Err(error) => {
                tracing::warn!(partition = %id, %error, "cannot promote or truncate a mirror, retrying");
                return None;
            }
        };
        Some(MirrorStep {
            topic_id: partition.topic_id(),
            partition: id.partition,
            leader_epoch: *epoch,
            kind,
        })
    }

    fn promote(&self) -> Result<Option<MirrorStepKind>, String> {
        let Due { partition, epoch, state, point_end } = self;
        let CopyEnd { end, barrier, aborted } = match partition.end_copy(*epoch, state, *point_end) {
            Err(WriteError::NotLeader) => return Ok(None),
            ended => ended.map_err(|error| error.to_string())?,
        };
        if partition.log().high_watermark() <= barrier {
            return Ok(None);
        }
        // An earlier leader may have failed before this replica learned the log start.
        let start = state.start.unwrap_or(0).min(end);
        partition.log().delete_records_before(start).map_err(|error| error.to_string())?;
        let listed = aborted.iter().take(ABORTED_MAX);
        let listed =
            listed.map(|one| Aborted { producer_id: one.producer_id, first_offset: one.first_offset });
        let promotion = Promotion { end, barrier, aborted_count: aborted.len(), aborted: listed.collect() };
        Ok(Some(MirrorStepKind::Promoted(promotion, partition.report(state))))
    }
}
