//! Tests of the runtime, on a log in memory and on a partition with a simulated disk.

mod disk;
mod memory_log;
mod rewrite;
mod runtime;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::groups::{
    CommitPartition, CommitRequest, CommitTopic, FetchRequest, GroupConfig, GroupReply, GroupRequest,
    GroupShard, Name,
};
use headwater_coordinator::{Rejection, Shard};
use headwater_env::Env;
use headwater_record::Uuid;

use super::log::CoordinatorLog;
use super::{CoordinatorRuntime, RuntimeSettings, Term};
use crate::metrics::CoordinatorMetrics;
use crate::request::context::Order;
use crate::tasks::Tasks;

type Runtime = CoordinatorRuntime<GroupShard>;

const TERM: Term = Term { topic_id: Uuid::ZERO, leader_epoch: 0, log_instance: 0 };

fn runtime<S: Shard>(env: Env) -> CoordinatorRuntime<S> {
    let settings = RuntimeSettings {
        commit_timeout: Duration::from_secs(5),
        load_buffer_bytes: 64 << 10,
        log_records_min: 50_000,
    };
    let metrics = CoordinatorMetrics::default();
    CoordinatorRuntime::new(
        Arc::new(Tasks::new(env)),
        settings,
        metrics,
        crate::budgets::Budget::new("state", 1 << 30, ""),
    )
}

fn shard() -> GroupShard {
    GroupShard::new(GroupConfig::default())
}

/// Creates a runtime and loads partition 0 from `log`.
async fn loaded(env: Env, log: impl CoordinatorLog) -> Runtime {
    let runtime = runtime(env);
    runtime.load(0, TERM, log, shard, |nothing, _| match nothing {});
    runtime.wait_until_loaded(0).await;
    runtime
}

/// Creates a request that commits `offset` for these partitions of topic `t`.
fn commit(group: &str, partitions: impl IntoIterator<Item = i32>, offset: i64) -> GroupRequest {
    let partition =
        |partition| CommitPartition { partition, offset, leader_epoch: -1, metadata: Name::default() };
    GroupRequest::CommitOffsets(CommitRequest {
        group_id: group.into(),
        member_id: Name::default(),
        group_instance_id: None,
        generation_id: -1,
        retention_ms: None,
        understands_group_id_not_found: true,
        transaction: None,
        topics: vec![CommitTopic {
            topic: "t".into(),
            topic_id: Uuid::ZERO,
            partitions: partitions.into_iter().map(partition).collect(),
        }],
    })
}

async fn try_commit(runtime: &Runtime, group: &str, partition: i32, offset: i64) -> Result<(), Rejection> {
    match runtime.request(0, commit(group, [partition], offset), &Order::default()).await? {
        GroupReply::CommitOffsets(Ok(results)) if results[0].partitions == [(partition, None)] => Ok(()),
        other => panic!("{other:?}"),
    }
}

/// Returns the committed offset of a partition of topic `t`; -1 if there is none.
async fn committed(runtime: &Runtime, group: &str, partition: i32) -> Result<i64, Rejection> {
    let request = FetchRequest {
        group_id: group.into(),
        topics: Some(vec![("t".into(), vec![partition])]),
        require_stable: false,
        member: None,
    };
    match runtime.request(0, GroupRequest::FetchOffsets(request), &Order::default()).await? {
        GroupReply::FetchOffsets(topics) => Ok(topics[0].partitions[0].offset),
        other => panic!("{other:?}"),
    }
}

/// Lets all tasks run that are ready.
async fn run_ready_tasks() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
