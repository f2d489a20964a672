//! Retention that waits for the groups in a topic's `retention.groups`.
//!
//! ```text
//!   expired segments? ──▶ ask each group's coordinator ──┬▶ leader: delete what all groups have passed
//!                                                        └▶ every replica: note what each group holds
//! ```
//!
//! The log of such a topic never deletes by time on its own, so whatever fails here keeps the records. Followers only
//! follow the log start of their leader.
//!
//! Several topics are checked at a time, and a coordinator that has not answered is not asked again in the same round.
//! So it delays the topics of other groups by seconds, however many topics wait for it.
//!
//! Positions are used once and never cached, because a group can go back, and a topic can be created again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use headwater_client::admin::RetentionHold;
use headwater_coordinator::groups::{FetchRequest, GroupReply, GroupRequest, ShareReply, ShareRequest};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_log::Log;
use headwater_record::{TopicPartition, Uuid};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::coordinator::{GroupCoordinator, OFFSETS};
use crate::partition::{Holds, LocalPartitions, Partition, TopicEntry};
use crate::peers::{Kind, Purpose, decode, encode};
use crate::request::context::Order;

/// The longest pause between two checks. It is short, so that a full disk recovers soon after a group has caught up.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long a coordinator may take to answer. This also limits the age of the positions that release records.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many topics are checked at a time.
const CONCURRENT_TOPICS_MAX: usize = 16;

/// The partitions of the offsets topic whose coordinators have not answered in this round.
type Silent = Mutex<BTreeSet<i32>>;

/// A message of [`Kind::Positions`], to the coordinator of a group. Released structures never change.
#[derive(Serialize, Deserialize)]
pub(crate) struct PositionsRequest {
    group_id: String,
    topic_id: Uuid,
    partitions: Vec<i32>,
}

/// How far a group has come in a partition.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The first record that the group still needs.
    offset: i64,
    /// The leader epoch of the record before it; -1 if unknown.
    leader_epoch: i32,
}

/// The known positions of a group in a topic, by partition.
type Positions = BTreeMap<i32, Position>;

impl Position {
    /// Returns whether the position is in `log`. After the log has lost records, it can lie beyond the end, or refer to
    /// records that others have replaced.
    fn is_in(self, log: &Log) -> bool {
        let epoch_end = log.end_offset_for_epoch(self.leader_epoch).end_offset;
        let has_diverged = (0..self.offset).contains(&epoch_end);
        self.offset <= log.high_watermark() && !has_diverged
    }
}

/// The task that deletes the expired records of topics with `retention.groups`.
pub(crate) struct HeldRetention {
    pub(crate) env: Env,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) groups: Arc<GroupCoordinator>,
}

impl HeldRetention {
    /// Checks these topics regularly. While there are none, it only waits for changes of the metadata.
    pub(crate) async fn run(self) {
        let interval = self.partitions.log_dir.retention_check_interval().min(CHECK_INTERVAL_MAX);
        let mut applied = self.partitions.watch_applied();
        loop {
            applied.mark_unchanged();
            let topics = Vec::from_iter(self.partitions.table().topics().filter_map(with_groups));
            let silent = Silent::default();
            let checks =
                Vec::from_iter(topics.iter().map(|(topic, groups)| self.check_topic(topic, groups, &silent)));
            let mut held = stream::iter(checks).buffer_unordered(CONCURRENT_TOPICS_MAX).concat().await;
            held.sort_by(|(one, _), (other, _)| one.cmp(other));
            self.partitions.set_holds(Holds::new(held));
            if topics.is_empty() && applied.changed().await.is_err() {
                return;
            }
            sleep(interval).await;
        }
    }

    /// Deletes the expired records that all `groups` have passed, and returns what each group still holds.
    async fn check_topic(
        &self,
        topic: &TopicEntry,
        groups: &[String],
        silent: &Silent,
    ) -> Vec<(TopicPartition, RetentionHold)> {
        let now = self.env.time_range();
        let due =
            Vec::from_iter(topic.online().filter(|replica| !replica.log().held_segments(now).is_empty()));
        if due.is_empty() {
            return Vec::new();
        }
        let ask = |group: &String| {
            let partitions = due.iter().map(|replica| replica.id().partition).collect();
            self.ask(PositionsRequest { group_id: group.clone(), topic_id: topic.id, partitions }, silent)
        };
        let positions = join_all(groups.iter().map(ask)).await;
        let mut held = Vec::new();
        for replica in due {
            let passed = Vec::from_iter(positions.iter().map(|of_group| passed_offset(replica, of_group)));
            // Another group may have been named while the coordinators were asked.
            if replica.is_leader() && replica.settings().retention_groups == groups {
                self.delete_expired(replica, passed.iter().copied().min().unwrap_or(0)).await;
            }
            let segments = replica.log().held_segments(now);
            for (group, passed) in groups.iter().zip(passed) {
                let unread = segments.iter().filter(|segment| segment.end > passed);
                let bytes: u64 = unread.map(|segment| segment.bytes).sum();
                if bytes > 0 {
                    held.push((replica.id().clone(), RetentionHold { group: group.clone(), bytes }));
                }
            }
        }
        held
    }

    /// Deletes the expired segments below `passed`.
    async fn delete_expired(&self, replica: &Partition, passed: i64) {
        let now = self.env.time_range();
        if replica.log().held_segments(now).first().is_some_and(|oldest| oldest.end <= passed) {
            let log_dir = self.partitions.log_dir.clone();
            let log = replica.log().clone();
            self.env.blocking(move || log_dir.release(&log, now, passed)).await;
            replica.notify_followers();
        }
    }

    /// Asks the coordinator of a group for its positions. Returns none if it does not answer.
    async fn ask(&self, request: PositionsRequest, silent: &Silent) -> Positions {
        let image = self.cluster.controller.image();
        let index = self.groups.partition_of(&image, &request.group_id);
        let Some(index) = index.filter(|index| !silent.lock().contains(index)) else {
            return Positions::new();
        };
        let answer = async {
            let coordinator = image.topics.partition(OFFSETS.name, index)?.leader;
            if coordinator == self.cluster.node_id {
                return Some(positions(&self.cluster, &self.groups, &request).await);
            }
            let peer = self.cluster.peer(coordinator)?;
            let message = (Kind::Positions, encode(&request));
            let sent = self.cluster.peers.send_to_peer(&peer, Purpose::Positions, message, ANSWER_TIMEOUT);
            decode::<Positions>(&sent.await.ok()?)
        };
        let answer = timeout(ANSWER_TIMEOUT, Box::pin(answer)).await.ok().flatten();
        if answer.is_none() {
            silent.lock().insert(index);
        }
        answer.unwrap_or_default()
    }
}

/// Returns a topic with the groups that it waits for, if it has any.
fn with_groups(topic: &Arc<TopicEntry>) -> Option<(Arc<TopicEntry>, Vec<String>)> {
    let groups = topic.online().next()?.settings().retention_groups.clone();
    (!groups.is_empty()).then(|| (topic.clone(), groups))
}

/// Returns the offset below which a group has passed all records of a replica; 0 if its position is unknown.
fn passed_offset(replica: &Partition, positions: &Positions) -> i64 {
    let position = positions.get(&replica.id().partition).filter(|position| position.is_in(replica.log()));
    position.map_or(0, |position| position.offset)
}

/// Returns the committed positions of a group; none unless this broker is its coordinator.
pub(crate) async fn positions(
    cluster: &Cluster,
    groups: &GroupCoordinator,
    request: &PositionsRequest,
) -> Positions {
    match committed_offsets(cluster, groups, request).await {
        Some(offsets) if offsets.is_empty() => share_start_offsets(groups, request).await.unwrap_or_default(),
        offsets => offsets.unwrap_or_default(),
    }
}

async fn committed_offsets(
    cluster: &Cluster,
    groups: &GroupCoordinator,
    request: &PositionsRequest,
) -> Option<Positions> {
    let topic = cluster.controller.image().topics.by_id(request.topic_id)?.name.clone();
    let fetch = GroupRequest::FetchOffsets(FetchRequest {
        group_id: request.group_id.as_str().into(),
        topics: Some(vec![(topic, request.partitions.clone())]),
        require_stable: false,
        member: None,
    });
    let reply = groups.request(&request.group_id, fetch, &Order::default()).await;
    let Ok(GroupReply::FetchOffsets(topics)) = reply else { return None };
    let mut positions = Positions::new();
    for found in topics.into_iter().flat_map(|topic| topic.partitions) {
        // The offset may belong to an earlier topic with the same name.
        if found.topic_id == request.topic_id {
            positions
                .insert(found.partition, Position { offset: found.offset, leader_epoch: found.leader_epoch });
        }
    }
    Some(positions)
}

/// Returns the first unfinished records of a share group.
async fn share_start_offsets(groups: &GroupCoordinator, request: &PositionsRequest) -> Option<Positions> {
    let fetch = GroupRequest::Share(request.group_id.as_str().into(), ShareRequest::Offsets);
    let reply = groups.request(&request.group_id, fetch, &Order::default()).await;
    let Ok(GroupReply::Share(ShareReply::Offsets(offsets))) = reply else { return None };
    let position = |index: &i32| {
        let progress = &offsets.get(&(request.topic_id, *index))?.as_ref()?.progress;
        Some((*index, Position { offset: progress.start_offset(), leader_epoch: progress.last_epoch }))
    };
    Some(request.partitions.iter().filter_map(position).collect())
}
