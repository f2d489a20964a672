//! What must hold in every run, one file each.

mod accepted_records_never_return;
mod acknowledged_records_survive;
mod committed_records_are_flushed;
mod deleted_records_stay_deleted;
mod group_offsets_survive;
mod groups_converge;
mod images_are_equal;
mod no_partition_has_two_owners;
mod no_task_panics;
mod no_task_syncs;
mod nothing_lags;
mod offsets_never_decrease;
mod one_leader_per_epoch;
mod one_record_per_offset;
mod positions_never_move_back;
mod queued_records_are_finished;
mod records_are_copied_once;
mod replicas_are_identical;
mod requests_are_answered;
mod retention_waits_for_groups;
mod schemas_keep_their_ids;
mod settings_take_effect;
mod the_cluster_comes_to_rest;
mod transactions_are_atomic;

use headwater_env::sim::SimEnv;
use headwater_log::{Isolation, Log};
use headwater_record::{BatchView, DecompressBuffer, Uuid, batches};
pub(super) use nothing_lags::check_nothing_lags;

use super::RunSettings;
use super::clients::Event;
use super::nodes::{NodeState, Nodes};

/// Describes a condition that does not hold.
pub(super) type Violation = String;

/// A property of the cluster. Methods without a result panic if it is violated.
pub(super) trait Invariant {
    /// Checks what a client has observed.
    fn on_event(&mut self, _event: &Event) {}

    /// Checks all machines. Called at every step.
    fn on_step(&mut self, _nodes: &Nodes) {}

    /// Checks a running node. Called at every step.
    fn on_node(&mut self, _node: &NodeState) {}

    /// Checks the cluster after the quiet period. Repeated for a while if it fails, because consumers may be behind.
    fn at_end(&self, _nodes: &Nodes) -> Result<(), Violation> {
        Ok(())
    }
}

pub(super) fn all(env: &SimEnv, plan: RunSettings) -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(no_task_panics::NoTaskPanics::new()),
        Box::new(no_task_syncs::NoTaskSyncs),
        Box::new(requests_are_answered::RequestsAreAnswered::new(env)),
        // Early, because it is cheap and usually the last one to hold.
        Box::new(the_cluster_comes_to_rest::TheClusterComesToRest::new(env)),
        Box::<images_are_equal::ImagesAreEqual>::default(),
        Box::<one_leader_per_epoch::OneLeaderPerEpoch>::default(),
        Box::<offsets_never_decrease::OffsetsNeverDecrease>::default(),
        Box::new(committed_records_are_flushed::CommittedRecordsAreFlushed::new(plan)),
        Box::<one_record_per_offset::OneRecordPerOffset>::default(),
        Box::new(replicas_are_identical::ReplicasAreIdentical),
        Box::<acknowledged_records_survive::AcknowledgedRecordsSurvive>::default(),
        Box::new(transactions_are_atomic::TransactionsAreAtomic::new(plan)),
        Box::<group_offsets_survive::GroupOffsetsSurvive>::default(),
        Box::<no_partition_has_two_owners::NoPartitionHasTwoOwners>::default(),
        Box::new(groups_converge::GroupsConverge::new(env, plan)),
        Box::<accepted_records_never_return::AcceptedRecordsNeverReturn>::default(),
        Box::<queued_records_are_finished::QueuedRecordsAreFinished>::default(),
        Box::<records_are_copied_once::RecordsAreCopiedOnce>::default(),
        Box::<positions_never_move_back::PositionsNeverMoveBack>::default(),
        Box::<deleted_records_stay_deleted::DeletedRecordsStayDeleted>::default(),
        Box::<retention_waits_for_groups::RetentionWaitsForGroups>::default(),
        Box::<schemas_keep_their_ids::SchemasKeepTheirIds>::default(),
        Box::new(settings_take_effect::SettingsTakeEffect),
    ]
}

/// Returns the invariants that also hold if unclean elections discard committed records.
pub(super) fn despite_unclean_elections() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(no_task_panics::NoTaskPanics::new()),
        Box::<images_are_equal::ImagesAreEqual>::default(),
        Box::<one_leader_per_epoch::OneLeaderPerEpoch>::default(),
        Box::new(replicas_are_identical::ReplicasAreIdentical),
    ]
}

/// Topic id and partition index. Unlike the name, the id changes when a topic is created again.
type PartitionId = (Uuid, i32);

fn id_of(log: &Log) -> PartitionId {
    (log.identity().topic_id, log.identity().partition)
}

/// Names a replica in messages.
fn name_of(node: &NodeState, log: &Log) -> String {
    format!("{} on node {}", log.identity().topic_partition(), node.id)
}

/// Visits the committed batches from `offset` on, as far as they can be read. Returns the offset after them.
fn read_batches(log: &Log, offset: i64, mut visit: impl FnMut(&BatchView<'_>)) -> i64 {
    let mut next = offset.max(log.log_start());
    let mut bytes = Vec::new();
    while next < log.high_watermark()
        && let Ok(slice) = log.read(next, 1 << 24, true, Isolation::HighWatermark)
        && !slice.is_empty()
        && slice.read_into(&mut bytes).is_ok()
    {
        for batch in batches(&bytes).map(Result::unwrap) {
            visit(&batch);
            next = batch.header().next_offset();
        }
    }
    next
}

/// Like [`read_batches`], for the offset and the value of each record. For a transaction marker it passes the key
/// instead, which says whether the transaction was committed.
pub(super) fn read_records(log: &Log, offset: i64, mut visit: impl FnMut(i64, &[u8])) -> i64 {
    read_batches(log, offset, |batch| {
        for record in batch.records(&mut DecompressBuffer::new(), 1 << 24).unwrap().map(Result::unwrap) {
            let value = if batch.header().is_control() { record.key } else { record.value };
            visit(record.offset, value.unwrap_or_default());
        }
    })
}
