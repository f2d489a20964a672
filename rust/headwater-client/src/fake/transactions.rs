//! The fake broker's transaction coordinator for one transactional id, with both versions of the transaction protocol.

use std::collections::VecDeque;

use bytes::Bytes;
use headwater_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};
use headwater_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use headwater_protocol::messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use headwater_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use headwater_protocol::{ApiKey, ErrorCode, Reader, RequestHeader, Writer, frame};

use super::{Fault, Script};

#[derive(Default)]
pub(crate) struct Coordinator {
    /// Faults of the next requests to the coordinator; once empty, requests are handled.
    pub(crate) faults: VecDeque<Fault>,
    /// Whether the second version of transactions is in use (KIP-890): producing to a partition adds it to the
    /// transaction, and each transaction has its own epoch.
    pub(crate) uses_transactions_v2: bool,
    /// Values of committed transactions.
    pub(crate) committed: Vec<Vec<u8>>,
    pub(crate) epoch: i16,
    /// Number of values when the open transaction began.
    open_since: Option<usize>,
    /// Whether the last transaction was committed.
    last: Option<bool>,
}

impl Coordinator {
    /// Checks a batch that is about to be appended after `values` others.
    pub(super) fn check_batch(&mut self, epoch: i16, values: usize) -> ErrorCode {
        if self.uses_transactions_v2 && epoch == self.epoch {
            self.open_since.get_or_insert(values);
        }
        if self.open_since.is_some() { ErrorCode::None } else { ErrorCode::InvalidTxnState }
    }

    /// Assigns the next epoch. Fences a producer that requests it while its transaction is still open.
    fn init_producer_id(&mut self, known: i16) -> ErrorCode {
        if known == self.epoch - 1 && self.epoch > 1 {
            // A retry: the response to the same request was lost.
            return ErrorCode::None;
        }
        if known >= 0 && (known != self.epoch || self.open_since.is_some()) {
            return ErrorCode::ProducerFenced;
        }
        self.open_since = None;
        self.last = None;
        self.epoch += 1;
        ErrorCode::None
    }

    fn add_partition(&mut self, epoch: i16, values: usize) -> ErrorCode {
        if epoch != self.epoch {
            return ErrorCode::ProducerFenced;
        }
        self.open_since.get_or_insert(values);
        ErrorCode::None
    }

    fn end(&mut self, epoch: i16, committed: bool, values: &[Vec<u8>]) -> ErrorCode {
        // A repeated request means that the first response was lost.
        let is_retry = self.open_since.is_none() && self.last == Some(committed);
        if self.uses_transactions_v2 && is_retry && epoch == self.epoch - 1 {
            return ErrorCode::None;
        }
        if epoch != self.epoch {
            return ErrorCode::ProducerFenced;
        }
        self.epoch += i16::from(self.uses_transactions_v2);
        let since = match self.open_since.take() {
            Some(since) => since,
            // In the second version, an abort may arrive although none of the batches did.
            None if self.uses_transactions_v2 && !committed => values.len(),
            None if !self.uses_transactions_v2 && is_retry => values.len(),
            None => return ErrorCode::InvalidTxnState,
        };
        if committed {
            self.committed.extend_from_slice(&values[since..]);
        }
        self.last = Some(committed);
        ErrorCode::None
    }
}

impl Script {
    /// Returns the coordinator's response; `Some(None)` means no response, `None` closes the connection.
    pub(super) fn coordinate(&mut self, whole: Bytes) -> Option<Option<Writer>> {
        let fault = self.coordinator.faults.pop_front().unwrap_or(Fault::None);
        let rejection = match fault {
            Fault::None | Fault::LoseAnswer | Fault::HandleSilently => None,
            Fault::Reject(code) => Some(code),
            Fault::LoseRequest => return None,
            Fault::Silence => return Some(None),
        };
        let header = RequestHeader::decode(&mut Reader::new(whole.clone())).unwrap();
        let key = header.api_key;
        let version = header.api_version;
        let id = header.correlation_id;
        let answer = match key {
            ApiKey::FindCoordinator => {
                let (_, _) = frame::decode_request::<FindCoordinatorRequest>(whole).unwrap();
                let error_code = rejection.unwrap_or(ErrorCode::None).code();
                let node = FindCoordinatorResponse { error_code, node_id: 1, port: 1, ..Default::default() };
                frame::encode_response(&node, key, version, id)
            }
            ApiKey::InitProducerId => {
                let (_, request) = frame::decode_request::<InitProducerIdRequest>(whole).unwrap();
                let code =
                    rejection.unwrap_or_else(|| self.coordinator.init_producer_id(request.producer_epoch));
                let producer_epoch = self.coordinator.epoch;
                let error_code = code.code();
                let identity = InitProducerIdResponse {
                    error_code,
                    producer_id: 7,
                    producer_epoch,
                    ..Default::default()
                };
                frame::encode_response(&identity, key, version, id)
            }
            ApiKey::AddPartitionsToTxn => {
                let (_, request) = frame::decode_request::<AddPartitionsToTxnRequest>(whole).unwrap();
                let epoch = request.v3_and_below_producer_epoch;
                let values = self.values.len();
                let code = rejection.unwrap_or_else(|| self.coordinator.add_partition(epoch, values));
                let partition = AddPartitionsToTxnPartitionResult {
                    partition_index: 0,
                    partition_error_code: code.code(),
                };
                let topic =
                    AddPartitionsToTxnTopicResult { name: "t".into(), results_by_partition: vec![partition] };
                let results = AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: vec![topic],
                    ..Default::default()
                };
                frame::encode_response(&results, key, version, id)
            }
            ApiKey::EndTxn => {
                let (_, request) = frame::decode_request::<EndTxnRequest>(whole).unwrap();
                let epoch = request.producer_epoch;
                let committed = request.committed;
                let end = || self.coordinator.end(epoch, committed, &self.values);
                let error_code = rejection.unwrap_or_else(end).code();
                let producer_epoch = self.coordinator.epoch;
                let ended =
                    EndTxnResponse { error_code, producer_id: 7, producer_epoch, ..Default::default() };
                frame::encode_response(&ended, key, version, id)
            }
            other => panic!("the fake coordinator does not support {other:?}"),
        };
        match fault {
            Fault::LoseAnswer => None,
            Fault::HandleSilently => Some(None),
            _ => Some(Some(answer.unwrap())),
        }
    }
}
