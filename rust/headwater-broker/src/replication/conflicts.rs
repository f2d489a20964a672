//! What a follower does when its leader lacks records that the follower knows to be committed, usually because the
//! leader was restored from a backup.
//!
//! ```text
//!   an unclean election has made it the leader ───────────────▶ delete the records, as in Kafka
//!   the leader has committed nothing in their place ──────────▶ take over as the leader
//!   the topic has `unclean.leader.election.enable=true` ──────▶ delete the records
//!   otherwise ────────────────────────────────────────────────▶ keep them, stay out of the ISR, report the conflict
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_controller::TakeOver;
use headwater_log::EpochEnd;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::PartitionData;

use super::ReplicationContext;
use super::session::Key;
use crate::cluster::losses::Cause;
use crate::config::BrokerConfig;
use crate::partition::{LocalPartitions, Partition, Position};

/// How long the other partitions of a leader wait for the answer of the controller.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a stopping broker looks at its high watermarks.
const PAUSE: Duration = Duration::from_millis(10);
/// How long a stopping broker waits for a fetch response that is due. `STOP_DELAY_MAX` limits the whole wait.
const RESPONSE_TIME: Duration = Duration::from_millis(500);
const STOP_DELAY_MAX: Duration = Duration::from_secs(5);

/// The conflicts with the logs of one leader.
pub(super) struct Conflicts {
    context: Arc<ReplicationContext>,
    leader: i32,
    /// The subject under which each open conflict was reported, to clear it later.
    reported: BTreeMap<Key, String>,
    /// The leader epoch in which the deletion of committed records was reported. A truncation can take several attempts.
    deleted: BTreeMap<Key, i32>,
    take_overs: Vec<TakeOver>,
}

impl Conflicts {
    pub(super) fn new(context: Arc<ReplicationContext>, leader: i32) -> Self {
        Conflicts {
            context,
            leader,
            reported: BTreeMap::new(),
            deleted: BTreeMap::new(),
            take_overs: Vec::new(),
        }
    }

    /// Returns whether the response to a fetch from `position` must be ignored, because it would delete committed
    /// records.
    pub(super) fn check(&mut self, partition: &Partition, position: &Position, data: &PartitionData) -> bool {
        let end = EpochEnd { epoch: data.diverging_epoch.epoch, end_offset: data.diverging_epoch.end_offset };
        let deletes = match ErrorCode::from_wire(data.error_code) {
            ErrorCode::None => end.end_offset >= 0,
            ErrorCode::OffsetOutOfRange => true,
            _ => return false,
        };
        let key = (partition.topic_id(), partition.id().partition);
        let is_kept = deletes && self.keeps_records(partition, position, data, end);
        if !is_kept && let Some(subject) = self.reported.remove(&key) {
            self.context.cluster.problems.clear(&subject);
        }
        is_kept
    }

    fn keeps_records(
        &mut self,
        partition: &Partition,
        position: &Position,
        data: &PartitionData,
        end: EpochEnd,
    ) -> bool {
        let log = partition.log();
        let id = partition.id();
        let leader = self.leader;
        let committed = log.high_watermark();
        let start = data.log_start_offset;
        // Compare with the leader's end of the epoch, not with the offset to truncate to. That offset can be lower although
        // nothing is lost, if compaction has removed a whole epoch from the leader's log.
        if end.end_offset.max(start).max(log.log_start()) >= committed {
            return false;
        }
        let image = self.context.cluster.controller.image();
        let topic_id = partition.topic_id();
        let index = id.partition;
        let assigned = image.topics.by_id(topic_id).and_then(|topic| topic.partition(index));
        if assigned.is_some_and(|assigned| assigned.unclean_epoch > Some(position.last_epoch)) {
            // A mirror is truncated on request, and copies the records again.
            if !image.mirrors.is_copy(topic_id) {
                self.report_deletion(partition, position);
            }
            return false;
        }
        let common = partition.common_end(end).max(start);
        if (0..=common).contains(&data.high_watermark) {
            tracing::warn!(partition = %id, leader, from = common, to = committed, "the leader lacks committed records, taking over");
            self.take_overs.push(TakeOver { topic_id, partition: index, leader_epoch: position.epoch });
            return true;
        }
        if self.context.config.topic_settings(&image, &id.topic).allows_unclean_election {
            self.report_deletion(partition, position);
            return false;
        }
        let subject = format!("conflict in {id} with node {leader}");
        let message = format!(
            "node {leader} leads `{id}` and has committed other records than this node from offset {common} on, probably \
             after a restore from a backup; this node keeps its records up to offset {} and stays out of sync: save a \
             copy of {}, then set `unclean.leader.election.enable=true` on the topic until the replica is in sync",
            committed - 1,
            self.context.config.data_dir().join(id.to_string()).display()
        );
        self.context.cluster.problems.report(subject.clone(), message);
        self.reported.insert((topic_id, index), subject);
        true
    }

    fn report_deletion(&mut self, partition: &Partition, position: &Position) {
        let key = (partition.topic_id(), partition.id().partition);
        if self.deleted.insert(key, position.epoch) == Some(position.epoch) {
            return;
        }
        let cluster = &self.context.cluster;
        let description = format!(
            "node {} deleted committed records that the leader, node {}, did not have",
            cluster.node_id, self.leader
        );
        cluster.losses.report(Cause::Truncation, description, &[partition.id().to_string()]);
    }

    /// Asks the controller for the leadership of the partitions that [`check`](Self::check) has selected.
    pub(super) async fn take_over(&mut self) {
        if self.take_overs.is_empty() {
            return;
        }
        let cluster = &self.context.cluster;
        let requests = std::mem::take(&mut self.take_overs);
        let taking_over = cluster.controller.take_over(cluster.node_id, cluster.broker_epoch(), requests);
        // After a failure, the next fetch finds the conflict again.
        let _ = tokio::time::timeout(TAKE_OVER_TIMEOUT, taking_over).await;
    }

    /// Clears the problems of partitions that are no longer followed from this leader.
    pub(super) fn retain(&mut self, is_followed: impl Fn(&Key) -> bool) {
        self.deleted.retain(|key, _| is_followed(key));
        for (_, subject) in self.reported.extract_if(.., |key, _| !is_followed(key)) {
            self.context.cluster.problems.clear(&subject);
        }
    }
}

/// Saves the high watermarks until the broker stops, so that a replica knows its committed records after a crash.
pub(super) async fn save_high_watermarks(context: Arc<ReplicationContext>) {
    let interval = context.config.duration("replica.high.watermark.checkpoint.interval.ms");
    let mut images = context.cluster.controller.watch();
    loop {
        let due = async {
            let has_others = images.wait_for(|image| image.brokers.len() > 1).await.is_ok();
            tokio::time::sleep(interval.max(Duration::from_millis(1))).await;
            has_others
        };
        if context.tasks.stop.run_until_cancelled(due).await != Some(true) {
            return;
        }
        let log_dir = context.partitions.log_dir.clone();
        if let Err(error) = context.env.blocking(move || log_dir.save_high_watermarks()).await {
            tracing::debug!(%error, "cannot save the high watermarks");
        }
    }
}

/// Waits before a stop until the followers on this broker know which of their records are committed. They learn it only
/// from the next fetch response. Otherwise, after a restore, this replica would delete acknowledged records if a node
/// with an older backup became the leader.
pub(crate) async fn learn_high_watermarks(config: &BrokerConfig, partitions: &LocalPartitions) {
    let table = partitions.table_owned();
    let replicas = table.topics().flat_map(|topic| topic.online());
    let ends: Vec<_> = replicas.map(|replica| (replica, replica.log().log_end())).collect();
    let learning = async {
        for (replica, end) in ends {
            while replica.leader_followed().is_some() && replica.log().high_watermark() < end {
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    // Limit the wait. If it takes longer, the records are not committed, or their leader is down.
    let wait = config.duration("replica.fetch.wait.max.ms") + RESPONSE_TIME;
    let _ = tokio::time::timeout(wait.min(STOP_DELAY_MAX), learning).await;
}
