//! The requests of a transactional producer, and the view of a `read_committed` consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_env::Env;
use headwater_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use headwater_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{BatchBuilder, Compression, batches};

use crate::client::Client;
use crate::support::*;

/// The state of a minimal transactional producer.
pub(crate) struct Identity {
    pub(crate) transactional_id: Str,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    pub(crate) sequences: BTreeMap<(String, i32), i32>,
    /// The timestamp of its records. It must be close to the time of the transaction markers; otherwise each marker
    /// would start a new segment.
    now_ms: i64,
}

/// Returns a request for the coordinator of a transactional id.
pub(crate) fn find(transactional_id: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { key: transactional_id.into(), key_type: 1, ..FindCoordinatorRequest::default() }
}

/// Returns a request that starts a new session for a transactional id, which fences the previous producer.
pub(crate) fn init(transactional_id: &str, timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: Some(transactional_id.into()),
        transaction_timeout_ms: timeout_ms,
        ..InitProducerIdRequest::default()
    }
}

impl Identity {
    pub(crate) fn of(env: &Env, transactional_id: &str, given: &InitProducerIdResponse) -> Identity {
        assert_eq!(ErrorCode::from_wire(given.error_code), ErrorCode::None);
        let id = given.producer_id;
        let epoch = given.producer_epoch;
        let transactional_id = transactional_id.into();
        let sequences = BTreeMap::new();
        Identity { transactional_id, id, epoch, sequences, now_ms: env.wall_ms() }
    }

    pub(crate) fn add(&self, topic: &str, partitions: &[i32]) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: partitions.to_vec(),
            }],
            ..AddPartitionsToTxnRequest::default()
        }
    }

    pub(crate) fn produce(&mut self, topic: &str, partition: i32, value: &str) -> ProduceRequest {
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(self.id, self.epoch, *sequence);
        builder.set_transactional(true);
        builder.append(self.now_ms, None, Some(value.as_bytes()), &[]).unwrap();
        *sequence += 1;
        let transactional_id = Some(self.transactional_id.clone());
        ProduceRequest {
            transactional_id,
            ..produce_request(topic, partition, builder.finish().unwrap(), -1)
        }
    }

    pub(crate) fn end(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    /// Takes the producer id and epoch for the next transaction from an EndTxn response of version 5.
    pub(crate) fn start_next(&mut self, ended: &EndTxnResponse) {
        self.id = ended.producer_id;
        self.epoch = ended.producer_epoch;
        self.sequences.clear();
    }
}

/// Waits until a partition has no open transactions, and returns the values that a `read_committed` consumer sees.
pub(crate) async fn committed_values(client: &mut Client, topic: &str, partition: i32) -> Vec<String> {
    let request = FetchRequest { isolation_level: 1, ..fetch_request(topic, partition, 0) };
    loop {
        let response = client.call(&request, FETCH).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!(ErrorCode::from_wire(data.error_code), ErrorCode::None);
        if data.last_stable_offset < data.high_watermark {
            tokio::time::sleep(Duration::from_millis(1)).await;
            continue;
        }
        let mut aborted: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for transaction in data.aborted_transactions.iter().flatten() {
            aborted.entry(transaction.producer_id).or_default().push(transaction.first_offset);
        }
        return visible(data.records.as_deref().unwrap_or_default(), aborted);
    }
}

/// Returns the values without transaction markers and without the records of aborted transactions.
fn visible(bytes: &[u8], mut aborted: BTreeMap<i64, Vec<i64>>) -> Vec<String> {
    let mut values = Vec::new();
    for batch in batches(bytes) {
        let batch = batch.unwrap();
        let header = batch.header();
        let starts = aborted.entry(header.producer_id).or_default();
        let is_aborted = starts.first().is_some_and(|first| *first <= header.base_offset);
        if header.is_control() {
            if is_aborted {
                starts.remove(0);
            }
        } else if !is_aborted {
            let position = usize::try_from(header.base_offset).unwrap();
            values.extend(
                decode(bytes).into_iter().filter(|(offset, _)| *offset == position as i64).map(|(_, v)| v),
            );
        }
    }
    values
}
