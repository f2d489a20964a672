//! Finds out which records of a `read_uncommitted` fetch are open or aborted. The response itself does not say.
//!
//! Most transactions have their marker in the same response. For the others, the leader names those that are open
//! (KIP-664), and a `read_committed` fetch those that are aborted. That fetch stops at the first open transaction, so
//! beyond it the marker has to be searched.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_macros::boxed;
use headwater_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use headwater_record::control::ControlType;
use headwater_record::{BatchView, DecompressBuffer, batches};
use serde::Serialize;

use super::Admin;
use crate::{Destination, FetchedPartition, IsolationLevel};

/// The most fetches of each kind for one response.
const FETCHES_MAX: usize = 16;
const MARKER_BYTES_MAX: usize = 1024;
const FETCH_BYTES: i32 = 1 << 20;

/// The state of a transaction that is not known to be committed.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Uncommitted {
    /// It has not ended.
    Open,
    /// It was aborted.
    Aborted,
    /// The leader has not answered, or the marker is too far away.
    Unknown,
}

#[derive(Default)]
struct Outcomes {
    /// The offsets of the batches whose marker was not seen, by producer id. All such batches of one producer belong to
    /// the same transaction.
    pending: BTreeMap<i64, Vec<Range<i64>>>,
    found: Vec<(Range<i64>, Uncommitted)>,
    /// The offset after the examined batches.
    next: i64,
}

impl Outcomes {
    /// Ends the pending transaction of a producer. A `state` of `None` means that it was committed.
    fn resolve(&mut self, producer_id: i64, state: Option<Uncommitted>) {
        let Some(batches) = self.pending.remove(&producer_id) else { return };
        if let Some(state) = state {
            self.found.extend(batches.into_iter().map(|offsets| (offsets, state)));
        }
    }

    /// Applies the markers in `bytes`, and adds the batches that begin before `end`.
    fn read(&mut self, bytes: &[u8], end: i64) {
        for batch in batches(bytes).map_while(Result::ok) {
            let header = batch.header();
            self.next = header.next_offset();
            if header.is_control() {
                let state = match marker(&batch) {
                    Some(ControlType::Abort) => Some(Uncommitted::Aborted),
                    Some(_) => None,
                    None => Some(Uncommitted::Unknown),
                };
                self.resolve(header.producer_id, state);
            } else if header.is_transactional() && header.base_offset < end {
                self.pending.entry(header.producer_id).or_default().push(header.base_offset..self.next);
            }
        }
    }
}

fn marker(batch: &BatchView<'_>) -> Option<ControlType> {
    let mut buffer = DecompressBuffer::new();
    let mut records = batch.records(&mut buffer, MARKER_BYTES_MAX).ok()?;
    let record = records.next()?.ok()?;
    ControlType::from_key(record.key?).ok()
}

impl Admin {
    /// Returns the offsets of the transactional batches in `fetched` that are not known to be committed.
    #[boxed]
    pub async fn uncommitted(&self, fetched: &FetchedPartition) -> Vec<(Range<i64>, Uncommitted)> {
        let mut outcomes = Outcomes::default();
        outcomes.read(&fetched.bytes, fetched.end_offset);
        if !outcomes.pending.is_empty() {
            // After a failure or a timeout, the remaining batches are reported as unknown.
            let _ = tokio::time::timeout(self.limit(), self.ask_for_outcomes(fetched, &mut outcomes)).await;
        }
        let unknown = outcomes.pending.into_values().flatten().map(|offsets| (offsets, Uncommitted::Unknown));
        outcomes.found.into_iter().chain(unknown).collect()
    }

    async fn ask_for_outcomes(&self, fetched: &FetchedPartition, outcomes: &mut Outcomes) -> Option<()> {
        let fetch = |offset, bytes, isolation| async move {
            let offsets = [(fetched.topic_partition(), offset)].into();
            let mut results = self.fetch(&offsets, bytes, isolation).await.ok()?;
            let (_, result) = results.pop_first()?;
            result.ok()
        };
        let leader = Destination::Node(self.client.metadata().leader(&fetched.topic, fetched.partition)?);
        let topics =
            vec![TopicRequest { name: (&*fetched.topic).into(), partition_indexes: vec![fetched.partition] }];
        let answer = self.client.send(&leader, DescribeProducersRequest { topics }).await.unwrap_or_default();
        for producer in
            answer.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|one| &one.active_producers)
        {
            let batches = outcomes.pending.get(&producer.producer_id);
            if batches
                .is_some_and(|batches| (0..=batches[0].start).contains(&producer.current_txn_start_offset))
            {
                outcomes.resolve(producer.producer_id, Some(Uncommitted::Open));
            }
        }
        let firsts = Vec::from_iter(
            outcomes.pending.iter().take(FETCHES_MAX).map(|(id, batches)| (*id, batches[0].end - 1)),
        );
        for (id, offset) in firsts {
            let stable = fetch(offset, 1, IsolationLevel::ReadCommitted).await?;
            if stable.end_offset > offset {
                let is_aborted =
                    stable.aborted.iter().any(|one| one.producer_id == id && one.first_offset <= offset);
                outcomes.resolve(id, is_aborted.then_some(Uncommitted::Aborted));
            }
        }
        for _ in 0..FETCHES_MAX {
            if outcomes.pending.is_empty() {
                break;
            }
            let later = fetch(outcomes.next, FETCH_BYTES, IsolationLevel::ReadUncommitted).await?;
            outcomes.read(&later.bytes, 0);
        }
        Some(())
    }
}
