//! Sends the requests of a transactional producer to the coordinators: one at a time, without retries.
//!
//! There are two versions of transactions. In the first one, the producer adds every partition explicitly, and only the
//! order of requests keeps those of one transaction out of the next. So each request holds a [`Turn`] until its
//! response arrives, even if the caller has stopped waiting. In the second version (KIP-890), brokers add partitions
//! themselves, and each transaction has its own epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use headwater_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use headwater_protocol::messages::end_txn::EndTxnRequest;
use headwater_protocol::messages::init_producer_id::InitProducerIdRequest;
use headwater_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use headwater_protocol::{ErrorCode, Request, Str};
use headwater_record::TopicPartition;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use crate::client::{Client, Destination};
use crate::error::ClientError;
use crate::net::Lane;
use crate::offsets::{CommitGuard, GroupMetadata, by_topic};
use crate::producer::INIT_PRODUCER_ID_VERSION_MAX;
use crate::producer::sealed_batches::Identity;

/// The newest AddPartitionsToTxn version for clients. Only brokers send later versions.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
const ADD_OFFSETS_VERSION_MAX: i16 = 4;
/// The first request versions that use the second version of transactions.
const SECOND_OFFSET_COMMIT_VERSION: i16 = 5;
const SECOND_END_VERSION: i16 = 5;
/// The first version of TxnOffsetCommit that uses topic ids.
const COMMIT_BY_ID_VERSION: i16 = 6;

/// The right to send one request.
pub(super) type Turn = OwnedMutexGuard<()>;

/// The coordinators of one transactional producer.
pub(super) struct Coordinators {
    pub(super) client: Client,
    pub(super) transactional_id: Str,
    pub(super) transaction_timeout_ms: i32,
    turn: Arc<Mutex<()>>,
    /// Whether the second version of transactions is in use. Only changes with the identity.
    is_second: AtomicBool,
}

impl Coordinators {
    pub(super) fn new(client: Client, transactional_id: Str, transaction_timeout_ms: i32) -> Self {
        let is_second = AtomicBool::new(false);
        Self { client, transactional_id, transaction_timeout_ms, turn: Arc::default(), is_second }
    }

    /// Returns whether brokers add partitions to the transaction themselves.
    pub(super) fn uses_transactions_v2(&self) -> bool {
        self.is_second.load(Ordering::Acquire)
    }

    fn newest(&self, second: i16) -> i16 {
        if self.uses_transactions_v2() { second } else { second - 1 }
    }

    /// Waits for the response to the previous request.
    pub(super) async fn turn(&self) -> Turn {
        Arc::clone(&self.turn).lock_owned().await
    }

    async fn request<R: Request + Send + 'static>(
        &self,
        turn: Turn,
        to: Destination,
        newest: i16,
        request: R,
    ) -> Result<R::Response, ClientError>
    where
        R::Response: Send,
    {
        let (answer, answered) = oneshot::channel();
        let client = self.client.clone();
        self.client.env().spawn("client-transaction", async move {
            let timeout = client.config().request_timeout();
            let outcome = client.call(&to, Lane::General, newest, timeout, |_| request).await;
            drop(turn);
            // The caller may have stopped waiting; it repeats the request then.
            answer.send(outcome.map(|reply| reply.body)).ok();
        });
        answered.await.unwrap_or(Err(ClientError::Closed))
    }

    fn own(&self) -> Destination {
        Destination::Transaction(self.transactional_id.to_string())
    }

    fn check(&self, code: i16, subject: impl FnOnce() -> String) -> Result<(), ClientError> {
        // Older coordinators use this code for a fenced producer.
        let fenced = ErrorCode::from_wire(code) == ErrorCode::InvalidProducerEpoch;
        let code = if fenced { ErrorCode::ProducerFenced.code() } else { code };
        ClientError::check(code, subject)
    }

    fn subject(&self) -> String {
        format!("transactional id {}", self.transactional_id)
    }

    /// Requests a producer id and epoch, which fences all earlier producers. With a `known` identity, requests its next
    /// epoch (KIP-360).
    pub(super) async fn init_producer_id(
        &self,
        turn: Turn,
        known: Identity,
    ) -> Result<Identity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id.clone()),
            transaction_timeout_ms: self.transaction_timeout_ms,
            producer_id: known.id,
            producer_epoch: known.epoch,
            ..Default::default()
        };
        let answer = self.request(turn, self.own(), INIT_PRODUCER_ID_VERSION_MAX, request).await?;
        self.check(answer.error_code, || self.subject())?;
        let connection = self.client.connection(&self.own(), Lane::General).await?;
        self.is_second.store(connection.transaction_version() >= 2, Ordering::Release);
        Ok(Identity { id: answer.producer_id, epoch: answer.producer_epoch })
    }

    /// Adds partitions, which must be sorted, to the transaction.
    pub(super) async fn add_partitions(
        &self,
        turn: Turn,
        identity: Identity,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: identity.id,
            v3_and_below_producer_epoch: identity.epoch,
            v3_and_below_topics: by_topic(
                partitions.iter().map(|partition| (partition, partition.partition)),
                |name, partitions| AddPartitionsToTxnTopic { name, partitions },
            ),
            ..Default::default()
        };
        let answer = self.request(turn, self.own(), ADD_PARTITIONS_VERSION_MAX, request).await?;
        let mut outcome = Ok(());
        for topic in &answer.results_by_topic_v3_and_below {
            for partition in &topic.results_by_partition {
                let subject = || format!("{}-{} in a transaction", topic.name, partition.partition_index);
                let Err(error) = self.check(partition.partition_error_code, subject) else { continue };
                // OPERATION_NOT_ATTEMPTED only means that another partition failed; keep the error of that one.
                if outcome.is_ok() || !error.is(ErrorCode::OperationNotAttempted) {
                    outcome = Err(error);
                }
            }
        }
        outcome
    }

    /// Adds the offsets of a group to the transaction; [`commit_offsets`](Self::commit_offsets) may follow.
    pub(super) async fn add_offsets(
        &self,
        turn: Turn,
        identity: Identity,
        group: &str,
    ) -> Result<(), ClientError> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            group_id: group.into(),
        };
        let answer = self.request(turn, self.own(), ADD_OFFSETS_VERSION_MAX, request).await?;
        self.check(answer.error_code, || format!("offsets of group {group} in a transaction"))
    }

    /// Commits offsets as part of the transaction. The group coordinator rejects them if the group has rebalanced since
    /// `group` was obtained (KIP-447).
    pub(super) async fn commit_offsets(
        &self,
        turn: Turn,
        identity: Identity,
        group: &GroupMetadata,
        guard: &CommitGuard<'_>,
    ) -> Result<(), ClientError> {
        let to = Destination::Group(group.group_id.clone());
        let coordinator = self.client.connection(&to, Lane::General).await?;
        let takes_ids = self.uses_transactions_v2()
            && coordinator.version_of::<TxnOffsetCommitRequest>(i16::MAX)? >= COMMIT_BY_ID_VERSION;
        let commit = guard.prepare(&self.client, takes_ids).await?;
        if let Some(error) = commit.error {
            return Err(error);
        }
        let entries = commit.offsets.iter().map(|(partition, committed)| {
            let entry = TxnOffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
                committed_metadata: Some(Str::from(&committed.metadata)),
            };
            (partition, entry)
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: Str::from(&group.group_id),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            generation_id_or_member_epoch: group.generation,
            member_id: Str::from(&group.member_id),
            group_instance_id: group.instance_id.as_deref().map(Str::from),
            topics: by_topic(entries, |name, partitions| TxnOffsetCommitRequestTopic {
                topic_id: commit.id_of(&name),
                name,
                partitions,
            }),
        };
        let newest =
            if commit.has_ids() { COMMIT_BY_ID_VERSION } else { self.newest(SECOND_OFFSET_COMMIT_VERSION) };
        let answer = self.request(turn, to, newest, request).await?;
        for topic in &answer.topics {
            for partition in &topic.partitions {
                // Callers get the same code for an outdated member from every version.
                let code = match ErrorCode::from_wire(partition.error_code) {
                    ErrorCode::StaleMemberEpoch | ErrorCode::GroupIdNotFound => ErrorCode::IllegalGeneration,
                    code => code,
                };
                self.check(code.code(), || {
                    let topic = commit.name_of(&topic.name, topic.topic_id);
                    let partition = partition.partition_index;
                    format!("commit of {topic}-{partition} in group {} in a transaction", group.group_id)
                })?;
            }
        }
        Ok(())
    }

    /// Ends the transaction. Returns the identity for the next one.
    pub(super) async fn end(
        &self,
        turn: Turn,
        identity: Identity,
        committed: bool,
    ) -> Result<Identity, ClientError> {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            committed,
        };
        let answer = self.request(turn, self.own(), self.newest(SECOND_END_VERSION), request).await?;
        self.check(answer.error_code, || self.subject())?;
        let next = Identity { id: answer.producer_id, epoch: answer.producer_epoch };
        Ok(if next == Identity::NONE { identity } else { next })
    }
}
