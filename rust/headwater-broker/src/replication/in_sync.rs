//! Proposes ISR changes to the controller: adds followers that have caught up, removes those that lag or are
//! demoted.

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{AlterPartition, IsrMember, PartitionError};

use super::ReplicationContext;
use crate::cluster::Cluster;
use crate::partition::{IsrProposal, Partition, PendingPartitions};

/// The pause before a proposal is retried, or a new one is made after a rejection.
const PAUSE: Duration = Duration::from_millis(200);
/// How long [`hand_over_unopened`] waits for the controller.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// A proposed ISR of one partition.
struct Proposal {
    partition: Arc<Partition>,
    epoch: i32,
    change: IsrProposal,
}

/// Maintains the ISRs until the broker stops. `caught_up` receives the partitions whose ISR a follower could join.
pub(super) async fn maintain_isrs(context: Arc<ReplicationContext>, caught_up: Arc<PendingPartitions>) {
    let lag_max = context.config.replica_lag_max();
    let mut applied = context.partitions.watch_applied();
    let mut demotions = context.health.watch_demoted();
    let all = || context.partitions.table().topics().flat_map(|topic| topic.online()).cloned().collect();
    // Keep the deadline across iterations, or frequent events would postpone the check forever.
    let mut check_lag_at = context.env.now() + lag_max / 2;
    loop {
        applied.borrow_and_update();
        let has_others = context.cluster.controller.image().brokers.len() > 1;
        let candidates: Vec<Arc<Partition>> = tokio::select! { biased;
            () = context.tasks.stop.cancelled() => return,
            () = tokio::time::sleep_until(check_lag_at), if has_others => {
                check_lag_at = context.env.now() + lag_max / 2;
                all()
            }
            Ok(()) = demotions.changed() => {
                if demotions.borrow().contains(&context.cluster.node_id) {
                    context.tasks.spawn_until_stop("hand-over-unopened", hand_over_unopened(context.clone()));
                }
                all()
            }
            marked = caught_up.take() => {
                let table = context.partitions.table();
                marked.iter().filter_map(|(id, index)| table.replica(*id, *index).cloned()).collect()
            }
            changed = applied.changed() => if changed.is_err() { return } else { continue },
        };
        let demoted = demotions.borrow().clone();
        let propose = |partition: Arc<Partition>| {
            let (epoch, change) = partition.propose_isr(&demoted)?;
            Some(Proposal { partition, epoch, change })
        };
        let proposals: Vec<Proposal> = candidates.into_iter().filter_map(propose).collect();
        if !proposals.is_empty() {
            context
                .tasks
                .spawn_until_stop("propose-in-sync-replicas", send_proposals(context.clone(), proposals));
        }
    }
}

/// Gives up the leadership of partitions whose logs this node has not created yet, which can take minutes on a slow
/// disk. The other members of their ISRs have all committed records.
async fn hand_over_unopened(context: Arc<ReplicationContext>) {
    let (cluster, table) = (&context.cluster, context.partitions.table_owned());
    let (image, node_id) = (cluster.controller.image(), cluster.node_id);
    let member = |id: &i32| Some(IsrMember { node_id: *id, broker_epoch: image.brokers.get(*id)?.epoch });
    let mut requests = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.leader == node_id
                && table.replica(topic.id, index).is_none()
                && partition.isr.len() > partition.needed_in_sync(topic.min_insync_replicas)
            {
                requests.push(AlterPartition {
                    node_id,
                    broker_epoch: cluster.broker_epoch(),
                    topic_id: topic.id,
                    partition: index,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    isr: partition.isr.iter().filter(|id| **id != node_id).filter_map(member).collect(),
                });
            }
        }
    }
    if !requests.is_empty() {
        // Whatever fails is requested again a second later.
        let _ = tokio::time::timeout(HAND_OVER_TIMEOUT, cluster.controller.alter_partitions(requests)).await;
    }
}

/// Sends proposals until each is answered. If an answer is lost, the change may have been applied, so the same proposal
/// is sent again.
async fn send_proposals(context: Arc<ReplicationContext>, mut proposals: Vec<Proposal>) {
    while !proposals.is_empty() {
        let requests = proposals.iter().map(|proposal| proposal.request(&context.cluster)).collect();
        let answers = context.cluster.controller.alter_partitions(requests).await;
        let mut open = Vec::new();
        let mut rejected = Vec::new();
        for (proposal, answer) in proposals.into_iter().zip(answers) {
            match answer {
                Ok(()) => {}
                Err(PartitionError::Propose(_) | PartitionError::AskNewerController { .. }) => {
                    open.push(proposal)
                }
                Err(error) => {
                    tracing::debug!(partition = %proposal.partition.id(), %error, "ISR change rejected");
                    rejected.push(proposal);
                }
            }
        }
        if !open.is_empty() || !rejected.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
        if !rejected.is_empty() {
            // An earlier attempt may have succeeded although its answer was lost. The partition must then apply the
            // new ISR from the metadata before it drops the proposal.
            context.partitions.caught_up().await;
        }
        for Proposal { partition, epoch, change } in rejected {
            partition.isr_rejected(epoch, change.partition_epoch);
        }
        proposals = open;
    }
}

impl Proposal {
    fn request(&self, cluster: &Cluster) -> AlterPartition {
        let own_epoch = cluster.broker_epoch();
        let member = |member: &IsrMember| match member.node_id == cluster.node_id {
            true => IsrMember { broker_epoch: own_epoch, ..*member },
            false => *member,
        };
        AlterPartition {
            node_id: cluster.node_id,
            broker_epoch: own_epoch,
            topic_id: self.partition.topic_id(),
            partition: self.partition.id().partition,
            leader_epoch: self.epoch,
            partition_epoch: self.change.partition_epoch,
            isr: self.change.isr.iter().map(member).collect(),
        }
    }
}
