//! Proposes ISR changes to the controller: adds followers that have caught up, removes those that lag or are
//! demoted.

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{AlterPartition, IsrMember, PartitionError};
use headwater_env::time::sleep_until_some;

use super::ReplicationContext;
use crate::cluster::Cluster;
use crate::partition::{IsrProposal, Partition, PendingPartitions};

/// The pause before a proposal is retried, or a new one is made after a rejection.
const PAUSE: Duration = Duration::from_millis(200);
const DEMOTED_INTERVAL: Duration = Duration::from_secs(1);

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
    let mut images = context.cluster.controller.watch();
    let mut demoted = Vec::new();
    let mut check_demoted_at = context.env.now();
    let all = || context.partitions.table().topics().flat_map(|topic| topic.online()).cloned().collect();
    // Keep the deadline across iterations, or frequent events would postpone the check forever.
    let mut check_lag_at = context.env.now() + lag_max / 2;
    loop {
        applied.borrow_and_update();
        let has_others = context.cluster.controller.image().brokers.len() > 1;
        // While a node is demoted, the check repeats, so that it reaches the partitions that this node leads since then.
        let demotion_check = async {
            let changed = async { images.wait_for(|image| image.brokers.demoted() != demoted).await.is_ok() };
            tokio::select! { biased;
                true = changed => {}
                () = sleep_until_some((!demoted.is_empty()).then_some(check_demoted_at)) => {}
            }
        };
        let candidates: Vec<Arc<Partition>> = tokio::select! { biased;
            () = context.tasks.stop.cancelled() => return,
            () = tokio::time::sleep_until(check_lag_at), if has_others => {
                check_lag_at = context.env.now() + lag_max / 2;
                all()
            }
            () = demotion_check => {
                let image = context.cluster.controller.image();
                demoted = image.brokers.demoted().to_vec();
                check_demoted_at = context.env.now() + DEMOTED_INTERVAL;
                all()
            }
            marked = caught_up.take() => {
                let table = context.partitions.table();
                marked.iter().filter_map(|(id, index)| table.replica(*id, *index).cloned()).collect()
            }
            changed = applied.changed() => if changed.is_err() { return } else { continue },
        };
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
