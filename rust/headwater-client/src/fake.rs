//! A scripted in-memory broker, for faults that a real one rarely shows: lost responses, errors, no response.
//!
//! It has one topic `t` with one partition, checks sequence numbers as Kafka does and stores every record value. An
//! optional second partition acknowledges every batch and stores nothing.

mod transactions;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_env::Env;
use headwater_env::net::{Connection, Frame, MemoryConnection, MemoryNetwork};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::messages::api_versions::{ApiVersion, ApiVersionsResponse, FinalizedFeatureKey};
use headwater_protocol::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use headwater_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use headwater_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use headwater_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use headwater_protocol::{ApiKey, ErrorCode, Reader, RequestHeader, Writer, frame};
use headwater_record::{BatchHeader, BatchView, DecompressBuffer};
use transactions::Coordinator;

/// What happens to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It is handled.
    None,
    /// It is rejected and not appended.
    Reject(ErrorCode),
    /// It is appended, but the connection closes before the response.
    LoseAnswer,
    /// The connection closes before the request is read.
    LoseRequest,
    /// It is ignored; the connection stays open.
    Silence,
    /// It is handled, but never answered; the connection stays open.
    HandleSilently,
}

#[derive(Default)]
pub(crate) struct Script {
    pub(crate) produce: VecDeque<Fault>,
    /// Applies once `produce` is empty; `None` handles all requests.
    pub(crate) forever: Option<Fault>,
    pub(crate) has_second_partition: bool,
    /// The newest supported version of ApiVersions.
    pub(crate) api_versions_max: i16,
    /// An older Metadata request closes the connection.
    pub(crate) metadata_version_min: i16,
    pub(crate) cluster_id: Option<&'static str>,
    pub(crate) advertised: Option<SocketAddr>,
    pub(crate) values: Vec<Vec<u8>>,
    pub(crate) epochs: Vec<i16>,
    pub(crate) connections: usize,
    /// The leader and controller in the metadata, if it is not broker 1.
    pub(crate) moved_to: Option<i32>,
    /// First and last sequence number and offset of the last five batches.
    pub(crate) sequences: VecDeque<(i32, i32, i64)>,
    /// The producer's epoch, and how many producer ids were assigned.
    pub(crate) epoch: i16,
    pub(crate) init_count: i64,
    pub(crate) coordinator: Coordinator,
    /// Errors of the next offset commits; once empty, commits are accepted.
    pub(crate) commit_errors: VecDeque<ErrorCode>,
    /// The accepted commits, in order.
    pub(crate) committed_offsets: Vec<i64>,
    /// The error of every topic in the metadata.
    pub(crate) topic_error: Option<ErrorCode>,
    /// The throttle times of the next responses to Produce and CreateTopics, which then creates only one topic.
    pub(crate) throttles: VecDeque<Duration>,
    /// The throttle time of the response that is being sent.
    pub(crate) throttle: Duration,
    pub(crate) sent_while_throttled: usize,
    pub(crate) created: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct FakeBroker {
    pub(crate) network: MemoryNetwork,
    script: Arc<Mutex<Script>>,
}

impl FakeBroker {
    pub(crate) fn start(env: &Env, script: Script) -> Self {
        let broker = Self { network: MemoryNetwork::new(), script: Arc::new(Mutex::new(script)) };
        broker.listen(env, 1);
        broker
    }

    /// Also accepts connections under this node id.
    pub(crate) fn listen(&self, env: &Env, node_id: i32) {
        let mut listener = self.network.listen(node_id);
        let serving = self.clone();
        let runtime_too = env.clone();
        env.spawn("fake-broker", async move {
            while let Some(connection) = listener.accept().await {
                serving.script().connections += 1;
                runtime_too.spawn("fake-connection", serve(serving.clone(), runtime_too.clone(), connection));
            }
        });
    }

    /// Also accepts connections at an address of the simulated machine `env`.
    pub(crate) async fn listen_at(&self, env: Env, address: SocketAddr) {
        let listener = env.listen(&address.to_string()).await.unwrap();
        let broker = self.clone();
        env.clone().spawn("fake-broker", async move {
            while let Ok((Connection::Memory(connection), _)) = listener.accept().await {
                env.spawn("fake-connection", serve(broker.clone(), env.clone(), connection));
            }
        });
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }
}

async fn serve(broker: FakeBroker, env: Env, mut connection: MemoryConnection) {
    // Responses are sent in the order of the requests, so a missing one holds back all later ones.
    let mut is_silent = false;
    let mut held = VecDeque::new();
    loop {
        if held.is_empty() {
            held.extend(connection.recv().await.ok().flatten());
        }
        let Some(chunks) = held.pop_front() else { return };
        if is_silent {
            continue;
        }
        let answer = broker.answer(Bytes::from(chunks.concat()));
        let began = env.now();
        let throttle = std::mem::take(&mut broker.script().throttle);
        match answer {
            Some(Some(answer)) => connection.send(answer).await.unwrap_or(()),
            Some(None) => is_silent = true,
            None => return,
        }
        while !throttle.is_zero()
            && let Ok(Ok(Some(chunks))) = tokio::time::timeout_at(began + throttle, connection.recv()).await
        {
            // Requests that arrive at once were already in flight.
            let waited = env.now() - began;
            broker.script().sent_while_throttled += usize::from(!waited.is_zero() && waited < throttle);
            held.push_back(chunks);
        }
    }
}

impl FakeBroker {
    /// Returns the response; `Some(None)` means no response, `None` closes the connection.
    fn answer(&self, whole: Bytes) -> Option<Option<Frame>> {
        let header = RequestHeader::decode(&mut Reader::new(whole.clone())).unwrap();
        let key = header.api_key;
        let version = header.api_version;
        let id = header.correlation_id;
        let mut script = self.script();
        let answer = match key {
            ApiKey::ApiVersions => {
                let known = version <= script.api_versions_max;
                let code = if known { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
                let entry = |key: ApiKey, max_version| ApiVersion {
                    api_key: key as i16,
                    min_version: 0,
                    max_version,
                };
                let api_keys = vec![
                    entry(ApiKey::ApiVersions, script.api_versions_max),
                    entry(ApiKey::Metadata, 12),
                    entry(ApiKey::Produce, if script.coordinator.uses_transactions_v2 { 12 } else { 9 }),
                    entry(ApiKey::InitProducerId, 4),
                    entry(ApiKey::FindCoordinator, 3),
                    entry(ApiKey::AddPartitionsToTxn, 3),
                    entry(ApiKey::EndTxn, 5),
                    entry(ApiKey::OffsetCommit, 8),
                    entry(ApiKey::CreateTopics, 7),
                ];
                let level = if script.coordinator.uses_transactions_v2 { 2 } else { 1 };
                let transactions = FinalizedFeatureKey {
                    name: "transaction.version".into(),
                    max_version_level: level,
                    min_version_level: level,
                };
                let response = ApiVersionsResponse {
                    error_code: code.code(),
                    api_keys,
                    finalized_features: vec![transactions],
                    ..Default::default()
                };
                frame::encode_response(&response, key, if known { version } else { 0 }, id)
            }
            ApiKey::Metadata if version < script.metadata_version_min => return None,
            ApiKey::Metadata => frame::encode_response(&metadata(whole, &script), key, version, id),
            ApiKey::InitProducerId if !is_transactional(&whole) => {
                script.init_count += 1;
                let producer_id = script.init_count;
                script.epoch = 0;
                script.sequences.clear();
                let response =
                    InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() };
                frame::encode_response(&response, key, version, id)
            }
            ApiKey::Produce => {
                let next = script.produce.pop_front();
                let fault = next.or(script.forever).unwrap_or(Fault::None);
                let (_, request) = frame::decode_request::<ProduceRequest>(whole).unwrap();
                let mut response = match fault {
                    Fault::None | Fault::LoseAnswer | Fault::HandleSilently => script.append(&request),
                    Fault::Reject(code) => outcome(code, -1),
                    Fault::LoseRequest => return None,
                    Fault::Silence => return Some(None),
                };
                response.throttle_time_ms = script.start_throttle();
                match fault {
                    Fault::LoseAnswer => return None,
                    Fault::HandleSilently => return Some(None),
                    _ => frame::encode_response(&response, key, version, id),
                }
            }
            ApiKey::CreateTopics => frame::encode_response(&script.create(whole), key, version, id),
            ApiKey::OffsetCommit => frame::encode_response(&script.commit(whole), key, version, id),
            _ => return script.coordinate(whole).map(|answer| answer.map(Writer::into_chunks)),
        };
        Some(Some(answer.unwrap().into_chunks()))
    }
}

impl Script {
    fn start_throttle(&mut self) -> i32 {
        self.throttle = self.throttles.pop_front().unwrap_or_default();
        self.throttle.as_millis() as i32
    }

    fn create(&mut self, whole: Bytes) -> CreateTopicsResponse {
        let (_, request) = frame::decode_request::<CreateTopicsRequest>(whole).unwrap();
        let mut response =
            CreateTopicsResponse { throttle_time_ms: self.start_throttle(), ..Default::default() };
        for topic in request.topics {
            let mut result = CreatableTopicResult { name: topic.name, ..Default::default() };
            if response.topics.is_empty() || self.throttle.is_zero() {
                self.created.push(result.name.to_string());
            } else {
                result.error_code = ErrorCode::ThrottlingQuotaExceeded.code();
            }
            response.topics.push(result);
        }
        response
    }

    fn commit(&mut self, whole: Bytes) -> OffsetCommitResponse {
        let (_, request) = frame::decode_request::<OffsetCommitRequest>(whole).unwrap();
        let code = self.commit_errors.pop_front().unwrap_or(ErrorCode::None);
        if code == ErrorCode::None {
            self.committed_offsets.push(request.topics[0].partitions[0].committed_offset);
        }
        let partitions = vec![OffsetCommitResponsePartition { partition_index: 0, error_code: code.code() }];
        let topic = OffsetCommitResponseTopic { name: "t".into(), partitions, ..Default::default() };
        OffsetCommitResponse { topics: vec![topic], ..Default::default() }
    }

    fn append(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let first = request.topic_data[0].partition_data.iter().find(|partition| partition.index == 0);
        let Some(records) = first.and_then(|partition| partition.records.clone()) else {
            return outcome(ErrorCode::None, -1);
        };
        let view = BatchView::new(&records).unwrap();
        view.verify_crc().unwrap();
        let header = view.header();
        if header.is_transactional() {
            let code = self.coordinator.check_batch(header.producer_epoch, self.values.len());
            if code != ErrorCode::None {
                return outcome(code, -1);
            }
        }
        let offset = self.values.len() as i64;
        if header.producer_id >= 0
            && let Err(known) = self.check_sequence(header, offset)
        {
            return known;
        }
        let mut buffer = DecompressBuffer::new();
        for record in view.records(&mut buffer, 1 << 20).unwrap() {
            self.values.push(record.unwrap().value.unwrap().to_vec());
        }
        self.epochs.push(header.producer_epoch);
        outcome(ErrorCode::None, offset)
    }

    /// Registers the sequence numbers of a batch. Fails with the response to a duplicate or an invalid batch.
    fn check_sequence(&mut self, header: &BatchHeader, offset: i64) -> Result<(), ProduceResponse> {
        if header.producer_epoch > self.epoch {
            if header.base_sequence != 0 {
                return Err(outcome(ErrorCode::OutOfOrderSequenceNumber, -1));
            }
            self.epoch = header.producer_epoch;
            self.sequences.clear();
        }
        if header.producer_epoch < self.epoch {
            return Err(outcome(ErrorCode::InvalidProducerEpoch, -1));
        }
        let first = header.base_sequence;
        let last = header.last_sequence();
        if let Some((_, _, offset)) = self.sequences.iter().find(|(f, l, _)| (*f, *l) == (first, last)) {
            return Err(outcome(ErrorCode::None, *offset));
        }
        let expected = self.sequences.back().map_or(0, |(_, last, _)| last + 1);
        if first != expected {
            return Err(outcome(ErrorCode::OutOfOrderSequenceNumber, -1));
        }
        self.sequences.push_back((first, last, offset));
        if self.sequences.len() > 5 {
            self.sequences.pop_front();
        }
        Ok(())
    }
}

fn is_transactional(init_producer_id: &Bytes) -> bool {
    let (_, request) = frame::decode_request::<InitProducerIdRequest>(init_producer_id.clone()).unwrap();
    request.transactional_id.is_some()
}

/// Returns a response with this outcome for the first partition, and a success for the second.
fn outcome(code: ErrorCode, base_offset: i64) -> ProduceResponse {
    let first = PartitionProduceResponse { error_code: code.code(), base_offset, ..Default::default() };
    let second = PartitionProduceResponse { index: 1, ..Default::default() };
    let topic = TopicProduceResponse {
        name: "t".into(),
        partition_responses: vec![first, second],
        ..Default::default()
    };
    ProduceResponse { responses: vec![topic], ..Default::default() }
}

fn metadata(whole: Bytes, script: &Script) -> MetadataResponse {
    let (_, request) = frame::decode_request::<MetadataRequest>(whole).unwrap();
    let leader_id = script.moved_to.unwrap_or(1);
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        leader_id,
        leader_epoch: 0,
        ..Default::default()
    };
    let partitions: Vec<_> = (0..=i32::from(script.has_second_partition)).map(partition).collect();
    let error_code = script.topic_error.unwrap_or(ErrorCode::None).code();
    let topic = |name| MetadataResponseTopic {
        name,
        error_code,
        partitions: partitions.clone(),
        ..Default::default()
    };
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: script.advertised.map_or("unreachable".into(), |address| address.ip().to_string().into()),
            port: script.advertised.map_or(1, |address| address.port().into()),
            ..Default::default()
        }],
        cluster_id: script.cluster_id.map(Into::into),
        controller_id: leader_id,
        topics: request
            .topics
            .unwrap_or_default()
            .into_iter()
            .map(|requested| topic(requested.name))
            .collect(),
        ..Default::default()
    }
}
