//! Repairs damaged replicas from the other nodes.
//!
//! ```text
//!   damage found ─▶ leave the ISR ─▶ find the holes ─▶ copy them from any replica ─▶ reopen the log ─▶ rejoin
//!                                                         │ no replica has them
//!                                                         ▼
//!                        the leader's whole log is intact? ── yes ─▶ start again with an empty log
//!                                                         │ no
//!                                                         ▼
//!                        report the problem, rejoin, and ask the other replicas from time to time
//! ```
//!
//! A replica keeps its intact records, unless the leader has just checked its whole log. So replicas with damage at
//! different places repair each other. If no replica has the damaged records, this one is no worse than the others, so
//! it rejoins the ISR.

mod sources;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_controller::{LostReplica, PartitionImage};
use headwater_env::Env;
use headwater_env::time::Backoff;
use headwater_error::shell_word;
use headwater_log::{Damage, SegmentRebuild, StorageError};
use headwater_record::{TopicPartition, Uuid};
use tokio::sync::Semaphore;

use crate::cluster::Cluster;
use crate::partition::{LocalPartitions, Partition};
use crate::reconcile::{NewLog, Replacements};

/// The maximum number of replicas that are repaired at the same time.
const REPAIRS_AT_ONCE: usize = 2;
/// The pauses between attempts to repair the same damage.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// How often a replica that waits for the next attempt is checked for new damage.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The task's state.
pub(crate) struct Repairs {
    env: Env,
    cluster: Arc<Cluster>,
    partitions: Arc<LocalPartitions>,
    replacements: Replacements,
    permits: Semaphore,
}

impl Repairs {
    pub(crate) fn new(
        env: Env,
        cluster: Arc<Cluster>,
        partitions: Arc<LocalPartitions>,
        replacements: Replacements,
    ) -> Repairs {
        Repairs { env, cluster, partitions, replacements, permits: Semaphore::new(REPAIRS_AT_ONCE) }
    }

    /// Repairs replicas as their damage is found. Never returns.
    pub(crate) async fn run(self) {
        let mut running = FuturesUnordered::new();
        let mut names = BTreeSet::new();
        loop {
            for id in self.partitions.log_dir.damaged() {
                let Some(topic_id) = self.partitions.table().topic(&id.topic).map(|topic| topic.id) else {
                    continue;
                };
                let repair = Repair { context: &self, topic_id, id };
                if repair.assignment().is_some() && names.insert(repair.id.clone()) {
                    running.push(repair.run());
                }
            }
            tokio::select! { biased;
                Some(id) = running.next() => { names.remove(&id); }
                () = self.partitions.log_dir.damage_found() => {}
            }
        }
    }
}

/// The repair of one replica.
struct Repair<'a> {
    context: &'a Repairs,
    topic_id: Uuid,
    id: TopicPartition,
}

/// Why a replica is still damaged.
enum Failure {
    /// No running node has an intact copy of these offsets; `None` if it is unknown which records are lost.
    NoCopy(Option<Range<i64>>),
    Storage(StorageError),
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Failure {
        Failure::Storage(error)
    }
}

impl Repair<'_> {
    /// Tries until the replica has no known damage, or is removed from this broker.
    async fn run(self) -> TopicPartition {
        let Repairs { env, cluster, partitions, .. } = self.context;
        let subject = format!("damage in {}", self.id);
        let mut known = Vec::new();
        let mut failure = None;
        let mut backoff = BACKOFF;
        let mut retry_at = env.now();
        while let Some(assignment) = self.assignment() {
            let damage = partitions.log_dir.damage(&self.id);
            let Some(first) = damage.first().cloned() else {
                tracing::info!(partition = %self.id, "the replica is no longer damaged");
                break;
            };
            let is_new = damage != known;
            known = damage;
            if is_new {
                backoff = BACKOFF;
                cluster.problems.report(subject.clone(), format!("{first}; repairing {}", self.id));
            } else if env.now() < retry_at {
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
            if is_new || self.can_succeed(failure.as_ref()).await {
                self.set_paused(true);
                if is_new || assignment.leader == cluster.node_id {
                    self.resign().await;
                }
                // If the same damage remains after its repair, it is not in the batches of a segment.
                let was_rebuilt = !is_new && failure.is_none();
                failure = self.attempt(was_rebuilt).await.err();
                let has_no_copy = matches!(failure, Some(Failure::NoCopy(_)));
                partitions.set_beyond_repair(&self.id, has_no_copy);
                // After an error of the local disk, the replica is worse than the others and stays outside the ISR.
                self.set_paused(matches!(failure, Some(Failure::Storage(_))));
                if let Some(failure) = &failure {
                    cluster.problems.report(subject.clone(), self.describe(&first, failure));
                }
            }
            retry_at = env.now() + backoff.next_pause();
        }
        self.set_paused(false);
        partitions.set_beyond_repair(&self.id, false);
        cluster.problems.clear(&subject);
        self.id
    }

    /// Returns whether anything has changed that may make another attempt worthwhile.
    async fn can_succeed(&self, failure: Option<&Failure>) -> bool {
        match failure {
            Some(Failure::NoCopy(Some(offsets))) => {
                // If the damaged records are not committed, another replica can take over without them.
                let blocks_followers = |replica: Arc<Partition>| {
                    replica.is_leader() && replica.log().high_watermark() <= offsets.start
                };
                (self.replica().is_some_and(blocks_followers) && self.has_successor())
                    || self.is_obtainable(offsets).await
            }
            Some(Failure::NoCopy(None)) => self.is_complete_elsewhere(),
            Some(Failure::Storage(_)) | None => true,
        }
    }

    /// Leaves the ISR and the ELR, unless no other replica could lead. The repair does not depend on it.
    async fn resign(&self) {
        let cluster = &self.context.cluster;
        if self.electable().contains(&cluster.node_id) && self.has_successor() {
            let lost = vec![LostReplica { topic_id: self.topic_id, partition: self.id.partition }];
            let reported =
                cluster.controller.report_lost(cluster.node_id, cluster.broker_epoch(), lost).await;
            if let Some(Err(error)) = reported.first() {
                tracing::warn!(partition = %self.id, %error, "the damaged replica cannot leave the ISR");
            }
        }
    }

    async fn attempt(&self, was_rebuilt: bool) -> Result<(), Failure> {
        let Repairs { env, partitions, permits, .. } = self.context;
        let _permit = permits.acquire().await;
        let log_dir = partitions.log_dir.clone();
        let id = self.id.clone();
        let segments = env.blocking(move || log_dir.inspect(&id)).await?;
        // Replicas compact at different times. A mix of two could contain an old value without its tombstone.
        let has_holes = segments.iter().any(|segment| segment.missing().is_some());
        let prefers_whole_log = was_rebuilt || (has_holes && self.is_compacted());
        if prefers_whole_log && self.start_again().await {
            return Ok(());
        }
        if was_rebuilt && !has_holes {
            return Err(Failure::NoCopy(None));
        }
        let mut rebuilt = Vec::new();
        let mut failure = Failure::NoCopy(None);
        for segment in segments {
            match self.rebuild(segment).await {
                Ok(segment) => rebuilt.push(segment),
                Err(reason) => failure = reason,
            }
        }
        if !rebuilt.is_empty() {
            // Install the segments that could be rebuilt. Any remaining damage is detected again later.
            self.replace(NewLog::Rebuilt(rebuilt)).await;
            return Ok(());
        }
        if !prefers_whole_log && self.start_again().await { Ok(()) } else { Err(failure) }
    }

    async fn rebuild(&self, mut segment: SegmentRebuild) -> Result<SegmentRebuild, Failure> {
        if segment.may_lose_tail() && !self.is_complete_elsewhere() {
            return Err(Failure::NoCopy(None));
        }
        segment = self.fill(segment).await?;
        match segment.missing() {
            Some(offsets) => Err(Failure::NoCopy(Some(offsets))),
            None => Ok(self.context.env.blocking(move || segment.finish().map(|()| segment)).await?),
        }
    }

    /// Replaces the log with an empty one if the leader's is intact. Returns whether it did.
    async fn start_again(&self) -> bool {
        self.is_leader_intact().await && self.replace(NewLog::Empty).await
    }

    async fn replace(&self, log: NewLog) -> bool {
        self.context.replacements.replace(self.topic_id, self.id.partition, log).await
    }

    fn describe(&self, damage: &Damage, failure: &Failure) -> String {
        let id = &self.id;
        let directory = self.context.partitions.log_dir.path().to_string_lossy();
        let records = match failure {
            Failure::Storage(error) => return format!("{damage}; cannot repair {id}, retrying: {error}"),
            Failure::NoCopy(Some(offsets)) => {
                format!("offsets {} to {} of {id}", offsets.start, offsets.end - 1)
            }
            Failure::NoCopy(None) => id.to_string(),
        };
        format!(
            "{damage}; no running node has an intact copy of {records}: start a node that has one, or stop this node \
             and skip the damaged records with `headwater repair {}`",
            shell_word(&directory, "DIRECTORY")
        )
    }

    /// Returns the partition's metadata, while this broker has a replica of it.
    fn assignment(&self) -> Option<Arc<PartitionImage>> {
        let image = self.context.cluster.controller.image();
        let partitions = &image.topics.by_id(self.topic_id)?.partitions;
        let assignment = partitions.get(usize::try_from(self.id.partition).ok()?)?;
        assignment.replicas.contains(&self.context.cluster.node_id).then(|| assignment.clone())
    }

    /// Returns the replicas that have all committed records, according to the metadata.
    fn electable(&self) -> Vec<i32> {
        let Some(assignment) = self.assignment() else { return Vec::new() };
        [&assignment.isr[..], &assignment.elr].concat()
    }

    fn is_complete_elsewhere(&self) -> bool {
        self.electable().iter().any(|id| *id != self.context.cluster.node_id)
    }

    /// Returns whether another replica could lead right now.
    fn has_successor(&self) -> bool {
        let cluster = &self.context.cluster;
        self.electable()
            .iter()
            .any(|id| *id != cluster.node_id && cluster.controller.image().brokers.is_active(*id))
    }

    fn is_compacted(&self) -> bool {
        self.context.partitions.log_dir.is_compacted(&self.id)
    }

    /// Returns the replica, if its log is open.
    fn replica(&self) -> Option<Arc<Partition>> {
        self.context.partitions.table().replica(self.topic_id, self.id.partition).cloned()
    }

    fn set_paused(&self, is_paused: bool) {
        if let Some(replica) = self.replica() {
            replica.set_paused(is_paused);
        }
    }
}
