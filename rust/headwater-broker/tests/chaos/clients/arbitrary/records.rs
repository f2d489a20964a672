//! Arbitrary requests that write and read records, with and without transactions.

use std::time::Duration;

use headwater_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use headwater_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use headwater_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use headwater_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use headwater_protocol::messages::end_txn::EndTxnRequest;
use headwater_protocol::messages::init_producer_id::InitProducerIdRequest;
use headwater_protocol::messages::list_transactions::ListTransactionsRequest;
use headwater_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use headwater_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use headwater_record::{BatchBuilder, Compression};
use tokio::time::timeout;

use super::{NAME, Sender, TOPIC, Target};
use crate::clients::connection::{fetch, list_offsets, produce};
use crate::milestones::Milestone;

const COORDINATOR: Target = Target::Transaction(NAME);

#[derive(Default)]
pub(super) struct Producer {
    /// The producer id and the epoch.
    identity: Option<(i64, i16)>,
    sequence: i32,
    /// The offset of the last batch that was written.
    offset: i64,
    /// The id and the next epoch of a fetch session.
    session: (i32, i32),
}

impl Sender {
    pub(super) async fn use_partition(&mut self) -> Option<()> {
        let partition = self.partition();
        let offset = self.long(self.producer.offset);
        match self.client.env.random_below(10) {
            0..=3 => self.produce(false).await,
            4..=6 => self.fetch(offset).await,
            7 => {
                let mut request = list_offsets(&partition, self.long(self.pick(&[-6, -3, -2, -1, 1000])));
                request.isolation_level = self.mostly(0, &[1, -1, 2]);
                request.timeout_ms = self.millis();
                request.topics[0].partitions[0].current_leader_epoch = self.int(-1);
                self.call(self.leader(), request).await.map(drop)
            }
            8 => {
                let partitions = self.list(OffsetForLeaderPartition {
                    partition: partition.partition,
                    current_leader_epoch: self.int(-1),
                    leader_epoch: self.int(0),
                });
                let topics = self.list(OffsetForLeaderTopic { topic: TOPIC.into(), partitions });
                self.call(self.leader(), OffsetForLeaderEpochRequest { topics, ..Default::default() })
                    .await
                    .map(drop)
            }
            _ => {
                let partitions =
                    self.list(DeleteRecordsPartition { partition_index: partition.partition, offset });
                let topics = self.list(DeleteRecordsTopic { name: TOPIC.into(), partitions });
                self.call(self.leader(), DeleteRecordsRequest { topics, timeout_ms: self.millis() })
                    .await
                    .map(drop)
            }
        }
    }

    async fn produce(&mut self, is_transactional: bool) -> Option<()> {
        let mut batch = BatchBuilder::new(self.mostly(Compression::None, &Compression::ALL));
        if is_transactional || self.one_in(2) {
            let (id, epoch) = self.identity();
            batch.set_producer(id, epoch, self.int(self.producer.sequence));
            batch.set_transactional(is_transactional);
        }
        let timestamp = self.long(self.client.env.wall_ms());
        for _ in 0..2 {
            let key = self.mostly(Some(&b"k"[..]), &[None]);
            let value = self.mostly(Some(&b"v"[..]), &[None]);
            batch.append(timestamp, key, value, &[]).unwrap();
        }
        let mut request = produce(&self.partition(), batch.finish().unwrap(), self.mostly(-1, &[1, 1, 2]));
        request.timeout_ms = self.millis();
        request.transactional_id = is_transactional.then(|| self.name(NAME));
        request.topic_data[0].topic_id = self.topic_id;
        request.topic_data = self.list(request.topic_data[0].clone());
        let response = self.call(self.leader(), request).await?;
        let mut written = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if let Some(written) = written.find(|written| written.error_code == 0) {
            self.producer.offset = written.base_offset;
            self.producer.sequence += 2;
        }
        Some(())
    }

    async fn fetch(&mut self, offset: i64) -> Option<()> {
        let mut request = fetch(&self.partition(), offset);
        request.max_wait_ms = self.millis();
        request.min_bytes = self.int(1);
        request.max_bytes = self.int(5000);
        request.isolation_level = self.mostly(0, &[1, 1, -1]);
        if self.one_in(2) {
            let (id, epoch) = self.producer.session;
            request.session_id = id;
            request.session_epoch = self.int(epoch);
        }
        request.topics[0].topic_id = self.topic_id;
        let partition = &mut request.topics[0].partitions[0];
        partition.current_leader_epoch = self.int(-1);
        partition.last_fetched_epoch = self.int(-1);
        partition.partition_max_bytes = self.int(5000);
        partition.log_start_offset = self.long(-1);
        request.topics = self.list(request.topics[0].clone());
        let epoch = request.session_epoch;
        // A fetch may wait for as long as it asks. Giving up closes the connection.
        let patience = Duration::from_secs(if request.max_wait_ms == i32::MAX { 2 } else { 3600 });
        let response = timeout(patience, self.call(self.leader(), request)).await.ok()??;
        self.producer.session =
            if response.session_id == 0 { (0, 0) } else { (response.session_id, epoch.wrapping_add(1)) };
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|partition| partition.records.as_ref().is_some_and(|records| !records.is_empty())) {
            self.client.reach(Milestone::ArbitraryRecordsFetched);
        }
        Some(())
    }

    /// Mixes the requests of both versions of transactions.
    pub(super) async fn use_transaction(&mut self) -> Option<()> {
        let transactional_id = self.name(NAME);
        let (producer_id, producer_epoch) = self.identity();
        match self.client.env.random_below(12) {
            _ if self.producer.identity.is_none() => self.init_producer((-1, -1)).await,
            0 => self.init_producer((producer_id, producer_epoch)).await,
            1..=3 => {
                let topic =
                    AddPartitionsToTxnTopic { name: self.name(TOPIC), partitions: self.list(self.int(0)) };
                let request = AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: self.list(topic),
                    ..Default::default()
                };
                self.call(COORDINATOR, request).await?;
                self.produce(true).await
            }
            4 | 5 => self.produce(true).await,
            6 | 7 => self.commit_in_transaction().await,
            8..=10 => {
                let request = EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: self.one_in(2),
                };
                let ended = self.call(COORDINATOR, request).await?;
                if ended.error_code != 0 {
                    self.producer.identity = self.mostly(None, &[self.producer.identity]);
                    return Some(());
                }
                self.client.reach(Milestone::ArbitraryTransactionEnded);
                if ended.producer_id >= 0 {
                    self.producer.identity = Some((ended.producer_id, ended.producer_epoch));
                    self.producer.sequence = 0;
                }
                Some(())
            }
            _ => {
                let request =
                    ListTransactionsRequest { duration_filter: self.long(-1), ..Default::default() };
                self.call(COORDINATOR, request).await?;
                let transactional_ids = self.list(transactional_id);
                self.call(COORDINATOR, DescribeTransactionsRequest { transactional_ids }).await.map(drop)
            }
        }
    }

    async fn init_producer(&mut self, (producer_id, producer_epoch): (i64, i16)) -> Option<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name(NAME)),
            transaction_timeout_ms: self.int(self.pick(&[1, 500, 5000, 5000])),
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let response = self.call(COORDINATOR, request).await?;
        self.producer.identity =
            (response.error_code == 0).then_some((response.producer_id, response.producer_epoch));
        self.producer.sequence = 0;
        Some(())
    }

    async fn commit_in_transaction(&mut self) -> Option<()> {
        let transactional_id = self.name(NAME);
        let group_id = self.name(NAME);
        let (producer_id, producer_epoch) = self.identity();
        if self.one_in(2) {
            let transactional_id = transactional_id.clone();
            let group_id = group_id.clone();
            self.call(
                COORDINATOR,
                AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id },
            )
            .await?;
        }
        let partitions = self.list(TxnOffsetCommitRequestPartition {
            partition_index: self.int(0),
            committed_offset: self.long(5),
            committed_leader_epoch: self.int(-1),
            committed_metadata: Some(self.name("")),
        });
        let request = TxnOffsetCommitRequest {
            transactional_id,
            group_id,
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: self.int(-1),
            topics: self.list(TxnOffsetCommitRequestTopic {
                name: self.name(TOPIC),
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        };
        self.call(Target::Group(NAME), request).await.map(drop)
    }

    /// Returns the producer id and the epoch, or numbers that the broker has not assigned.
    fn identity(&self) -> (i64, i16) {
        let (id, epoch) = self.producer.identity.unwrap_or((1 << 40, 0));
        (self.long(id), self.short(epoch))
    }
}
