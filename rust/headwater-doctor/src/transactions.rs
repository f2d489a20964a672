//! Finds the open transactions that keep `read_committed` consumers waiting.
//!
//! A transaction hangs if it is open in a partition, but its coordinator does not know that (KIP-664). Nothing ever ends
//! it. The partition is asked before and after the coordinators, so a transaction that ends meanwhile is not reported.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::IsolationLevel::{ReadCommitted, ReadUncommitted};
use headwater_client::admin::{ClusterHealth, OffsetSpec, TransactionDescription};
use headwater_client::{Admin, ClientError, Destination};
use headwater_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use headwater_protocol::{Request, Str};
use headwater_record::TopicPartition;

use crate::Severity::{Error, Warning};
use crate::{CALL_TIMEOUT, Findings, Options, led_partitions, named, offsets, serving};

/// A transaction that is open in a partition.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Open {
    producer_id: i64,
    partition: TopicPartition,
    first_offset: i64,
}

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    options: &Options,
    copies: &BTreeSet<String>,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let mut partitions = led_partitions(health);
    partitions.retain(|partition| !copies.contains(&*partition.topic));
    let blocked = blocked_partitions(admin, &partitions).await?;
    let before = open_in(admin, &blocked).await?;
    if before.is_empty() {
        return Ok(());
    }
    let known = coordinated(admin, health).await?;
    let after = open_in(admin, &blocked).await?;
    let mut waiting: BTreeMap<i64, Vec<&TopicPartition>> = BTreeMap::new();
    for Open { producer_id, partition, first_offset } in before.intersection(&after) {
        if known.get(producer_id).is_some_and(|transaction| transaction.partitions.contains(partition)) {
            waiting.entry(*producer_id).or_default().push(partition);
            continue;
        }
        findings.push(Error.finding(
            "hanging_transaction",
            format!(
                "producer {producer_id} has an open transaction in {partition} that no coordinator reports, so \
                 `read_committed` consumers cannot get past offset {first_offset}"
            ),
            format!(
                "check again as a user who may describe all transactional ids, while all partitions have leaders. If \
                 it remains, run Kafka's `kafka-transactions.sh abort --topic {} --partition {} --start-offset \
                 {first_offset}`",
                partition.topic, partition.partition
            ),
        ));
    }
    for (producer_id, partitions) in waiting {
        let transaction = &known[&producer_id];
        let age_ms = options.now_ms.saturating_sub(transaction.start_time_ms).max(0).unsigned_abs();
        if u128::from(age_ms) >= options.transaction_age.as_millis() {
            findings.push(Warning.finding(
                "long_transaction",
                format!(
                    "transaction {} has been open for {} s, and `read_committed` consumers of {} wait for it",
                    transaction.transactional_id,
                    age_ms / 1000,
                    named(partitions)
                ),
                format!(
                    "let its producer commit, or start a producer with the same `transactional.id`, which aborts it. \
                     It times out {} s after its start",
                    transaction.timeout_ms / 1000
                ),
            ));
        }
    }
    Ok(())
}

/// Returns the partitions whose last stable offset is below their high watermark, by leader.
async fn blocked_partitions(
    admin: &Admin,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<BTreeMap<i32, Vec<TopicPartition>>, ClientError> {
    let specs = || partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest));
    // Read the ends before the stable offsets, so that records written in between do not look like an open transaction.
    let ends = offsets(admin, specs(), ReadUncommitted).await?;
    let mut stable = offsets(admin, specs(), ReadCommitted).await?;
    stable.retain(|partition, stable| ends.get(partition).is_some_and(|end| *end > *stable));
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let metadata = admin.client().metadata();
    for partition in stable.into_keys() {
        let leader = metadata.leader(&partition.topic, partition.partition).unwrap_or(-1);
        by_leader.entry(leader).or_default().push(partition);
    }
    Ok(by_leader)
}

async fn open_in(
    admin: &Admin,
    by_leader: &BTreeMap<i32, Vec<TopicPartition>>,
) -> Result<BTreeSet<Open>, ClientError> {
    let mut open = BTreeSet::new();
    for (leader, partitions) in by_leader {
        let topics = partitions.chunk_by(|one, next| one.topic == next.topic).map(|same| TopicRequest {
            name: Str::from(&*same[0].topic),
            partition_indexes: same.iter().map(|partition| partition.partition).collect(),
        });
        for topic in ask(admin, *leader, DescribeProducersRequest { topics: topics.collect() }).await?.topics
        {
            for answer in topic.partitions {
                let partition = TopicPartition::new(&*topic.name, answer.partition_index);
                ClientError::check(answer.error_code, || partition.to_string())?;
                let producers =
                    answer.active_producers.iter().filter(|one| one.current_txn_start_offset >= 0);
                open.extend(producers.map(|producer| Open {
                    producer_id: producer.producer_id,
                    partition: partition.clone(),
                    first_offset: producer.current_txn_start_offset,
                }));
            }
        }
    }
    Ok(open)
}

/// Sends a request for which `Admin` has no call.
async fn ask<R: Request + Send>(admin: &Admin, node: i32, request: R) -> Result<R::Response, ClientError> {
    let timed_out =
        |_| ClientError::TimedOut { operation: format!("asking node {node}"), after: CALL_TIMEOUT };
    let destination = Destination::Node(node);
    tokio::time::timeout(CALL_TIMEOUT, admin.client().send(&destination, request)).await.map_err(timed_out)?
}

/// Returns the transactions that the coordinators know to be open, by producer id.
async fn coordinated(
    admin: &Admin,
    health: &ClusterHealth,
) -> Result<BTreeMap<i64, TransactionDescription>, ClientError> {
    let mut known = BTreeMap::new();
    for node in serving(health) {
        known.extend(admin.open_transactions(node).await?.into_iter().map(|open| (open.producer_id, open)));
    }
    Ok(known)
}
