//! The response to a Produce request.

use std::borrow::Cow;

use headwater_client::admin::RetentionHold;
use headwater_log::{AppendError, Appended, StorageError};
use headwater_protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{ProduceError, Uuid};

use crate::cluster::Cluster;
use crate::handlers::error_codes;
use crate::handlers::leader_hints::{Leader, LeaderEndpoint, LeaderHints};
use crate::partition::{LocalPartitions, WriteError};
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// From this version on errors can name the actual leader.
const LEADER_HINTS_SINCE: i16 = 10;

/// A partition as given in the request.
#[derive(Hash)]
pub(super) struct Target {
    /// Empty if the topic is given by id.
    pub(super) topic: Str,
    /// Zero if the topic is given by name.
    pub(super) topic_id: Uuid,
    pub(super) index: i32,
}

/// Why a batch was not stored, as the producer sees it.
#[derive(Debug, Clone)]
pub(super) struct Rejection {
    pub(super) code: ErrorCode,
    message: Cow<'static, str>,
    /// The invalid records of the batch, if only some are.
    records: Vec<BatchIndexAndErrorMessage>,
}

impl Rejection {
    pub(super) fn new(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Rejection {
        Rejection { code, message: message.into(), records: Vec::new() }
    }

    /// Describes a failed append. If the disk is full, this names the group that holds the most expired records, unless
    /// the producer may not describe that group.
    pub(super) fn of_append(
        error: WriteError,
        context: &RequestContext,
        partitions: &LocalPartitions,
    ) -> Rejection {
        let is_temporary =
            matches!(error, WriteError::Append(AppendError::Storage(StorageError::Temporary { .. })));
        let mut rejection = Rejection::from(error);
        if is_temporary
            && partitions.log_dir.space().is_low()
            && let Some(hold) = &partitions.holds().largest
        {
            let held = match is_allowed(context, Operation::Describe, Resource::Group(&hold.group)) {
                true => format!("{hold} there: {}", RetentionHold::REMEDY),
                false => "a group holds expired records there, and `headwater doctor` names it".to_owned(),
            };
            rejection.message = format!("{}; {held}", rejection.message).into();
        }
        rejection
    }

    /// Estimates the memory of its messages.
    pub(super) fn bytes_in_memory(&self) -> usize {
        self.message.len() + self.records.len() * 200
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Rejection {
        Rejection::new(code, code.message())
    }
}

impl From<WriteError> for Rejection {
    fn from(error: WriteError) -> Rejection {
        if let WriteError::Append(AppendError::Storage(error)) = &error
            && !matches!(error, StorageError::Closed)
        {
            tracing::warn!(%error, "cannot append to partition");
        }
        Rejection::new(error_codes::write(&error), error.to_string())
    }
}

impl From<ProduceError> for Rejection {
    fn from(error: ProduceError) -> Rejection {
        let mut rejection = Rejection::new(error_codes::produce(&error), error.to_string());
        if let ProduceError::InvalidRecords(records) | ProduceError::InvalidTimestamps(records) = error {
            let invalid = records.errors.iter().map(|record| BatchIndexAndErrorMessage {
                batch_index: i32::try_from(record.index).unwrap_or(i32::MAX),
                batch_index_error_message: Some(Str::from(record.reason.to_string())),
            });
            rejection.records = invalid.collect();
        }
        rejection
    }
}

/// Creates the response from the outcome of each partition.
pub(super) fn response(
    call: &Call,
    cluster: &Cluster,
    outcomes: Vec<(Target, Result<Appended, Rejection>)>,
) -> ProduceResponse {
    let mut responses: Vec<TopicProduceResponse> = Vec::new();
    let mut hints = LeaderHints::new(call, cluster);
    for (Target { topic, topic_id, index }, outcome) in outcomes {
        let mut partition = partition_response(index, outcome);
        if call.version() >= LEADER_HINTS_SINCE
            && let Some(Leader { leader_id, leader_epoch }) =
                hints.leader((&topic, topic_id), index, partition.error_code)
        {
            partition.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        }
        match responses.last_mut() {
            Some(last) if last.name == topic && last.topic_id == topic_id => {
                last.partition_responses.push(partition);
            }
            _ => responses.push(TopicProduceResponse {
                name: topic,
                topic_id,
                partition_responses: vec![partition],
            }),
        }
    }
    let endpoint = |LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack };
    let node_endpoints = hints.endpoints().map(endpoint).collect();
    ProduceResponse { responses, throttle_time_ms: call.throttle_ms(), node_endpoints }
}

fn partition_response(index: i32, outcome: Result<Appended, Rejection>) -> PartitionProduceResponse {
    match outcome {
        Ok(appended) => PartitionProduceResponse {
            index,
            base_offset: appended.first_offset,
            log_append_time_ms: appended.log_append_time.unwrap_or(-1),
            log_start_offset: appended.log_start,
            ..PartitionProduceResponse::default()
        },
        Err(Rejection { code, message, records }) => PartitionProduceResponse {
            index,
            error_code: code.code(),
            base_offset: -1,
            record_errors: records,
            error_message: Some(Str::from(&*message)),
            ..PartitionProduceResponse::default()
        },
    }
}
