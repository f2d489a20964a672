//! Causes the faults that the owner of the broker asks for: `headwater.testing.Faults` in Python.
//!
//! ```text
//!   ask ─► handler ─► ask, if it has succeeded ─► response
//!    └► error, rebalance, disconnect  └► delay, disconnect
//! ```
//!
//! A fetch is only asked about after its handler, and only if it has found records. Deliberately absent: any decision.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use headwater_coordinator::groups::{GroupRequest, LeaveRequest, LeavingMember};
use headwater_protocol::frame::decode_response;
use headwater_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use headwater_protocol::messages::fetch::{FetchRequest, PartitionData};
use headwater_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use headwater_protocol::messages::{offset_commit, txn_offset_commit};
use headwater_protocol::{ApiKey, ErrorCode, Message, Reader, Request, RequestHeader, Str, Uuid};
use headwater_record::BatchHeader;

use crate::handlers::{ApiRow, HandlerFuture};
use crate::request::call::Call;
use crate::request::context::Order;
use crate::request::reply::{Chunk, HandlerError, HandlerResult, Reply};
use crate::server::Server;
use crate::server::fault_hook::{Batch, Question, Verdict};

/// Starts the handler of a request, with faults if the owner causes any.
pub(super) fn handle(server: &Arc<Server>, row: &'static ApiRow, call: Call, body: Reader) -> HandlerFuture {
    use ApiKey::*;
    let can_fail = matches!(row.key, Produce | Fetch | OffsetCommit | TxnOffsetCommit | EndTxn)
        && !call.context.connection.is_from_node();
    let owner = if can_fail { server.faults.owner(&server.env) } else { None };
    let Some(owner) = owner else {
        return (row.handle)(server.clone(), call, body);
    };
    let header = RequestHeader {
        api_key: row.key,
        api_version: call.version(),
        correlation_id: call.context.correlation_id,
        client_id: call.context.client_id.clone(),
    };
    let exchange =
        Exchange { server: server.clone(), row, owner, header, order: call.order.clone(), throttle_ms: 0 };
    match row.key {
        Produce => Box::pin(exchange.produce(call, body)),
        Fetch => Box::pin(exchange.fetch(call, body)),
        OffsetCommit => Box::pin(exchange.commit(call, body)),
        TxnOffsetCommit => Box::pin(exchange.commit_in_transaction(call, body)),
        _ => Box::pin(exchange.end_transaction(call, body)),
    }
}

/// A request that may get a fault.
struct Exchange {
    server: Arc<Server>,
    row: &'static ApiRow,
    owner: String,
    header: RequestHeader,
    order: Order,
    /// As the handler has set it.
    throttle_ms: i32,
}

/// The error that the owner has chosen.
struct Rejection {
    code: i16,
    topics: Vec<String>,
}

impl Rejection {
    fn of(verdict: Verdict) -> Option<Rejection> {
        let Verdict::Fail { error, topics } = verdict else { return None };
        let code = ErrorCode::ALL.iter().find(|code| code.name() == error)?.code();
        Some(Rejection { code, topics })
    }
}

/// Defines the method for one of the two APIs that commit offsets. Their types differ, but not their fields.
macro_rules! commit {
    ($method:ident, $module:ident::{$request:ident, $response:ident, $topic:ident, $partition:ident}, $id:expr) => {
        async fn $method(mut self, call: Call, body: Reader) -> HandlerResult {
            use $module::{$partition, $request, $response, $topic};
            let request: $request = self.decode(&body)?;
            let question = Question {
                topics: request.topics.iter().map(|topic| self.name(&topic.name, topic.topic_id)).collect(),
                group: Some(request.group_id.to_string()),
                member_id: request.member_id.to_string(),
                transactional_id: $id(&request),
                ..self.question("commit")
            };
            if let Some(Rejection { code, .. }) = self.before(&question).await? {
                let topics = request.topics.into_iter().map(|topic| {
                    let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
                    let partitions =
                        indexes.map(|partition_index| $partition { partition_index, error_code: code });
                    $topic { partitions: partitions.collect(), name: topic.name, topic_id: topic.topic_id }
                });
                return call.reply(&$response { throttle_time_ms: 0, topics: topics.collect() });
            }
            let response = self.run::<$request>(call, body).await?;
            if response.topics.iter().flat_map(|topic| &topic.partitions).all(|result| result.error_code == 0)
            {
                self.after(question).await?;
            }
            self.reply(&response)
        }
    };
}

impl Exchange {
    async fn produce(mut self, call: Call, body: Reader) -> HandlerResult {
        let mut request: ProduceRequest = self.decode(&body)?;
        let mut question = self.question("produce");
        question.transactional_id = request.transactional_id.as_ref().map(Str::to_string);
        for topic in &request.topic_data {
            let name = self.name(&topic.name, topic.topic_id);
            for partition in &topic.partition_data {
                if let Some(records) = &partition.records
                    && let Ok(header) = BatchHeader::parse(records)
                    && header.has_producer_id()
                {
                    question.batches.push(Batch {
                        topic: name.clone(),
                        partition: partition.index,
                        producer_id: header.producer_id,
                        producer_epoch: header.producer_epoch,
                        sequence: header.base_sequence,
                    });
                }
            }
            question.topics.push(name);
        }
        let rejection = self.before(&question).await?;
        if request.acks == 0 {
            // Without a response, Kafka reports an error by closing the connection.
            return match rejection {
                Some(_) => Err(self.disconnect()),
                None => (self.row.handle)(self.server.clone(), call, body).await,
            };
        }
        let Some(Rejection { code, topics }) = rejection else {
            let response = self.run::<ProduceRequest>(call, body).await?;
            let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            if results.all(|result| result.error_code == 0) {
                self.after(question).await?;
            }
            return self.reply(&response);
        };
        let (rejected, accepted): (Vec<_>, Vec<_>) = std::mem::take(&mut request.topic_data)
            .into_iter()
            .partition(|topic| topics.contains(&self.name(&topic.name, topic.topic_id)));
        request.topic_data = accepted;
        let mut response = ProduceResponse::default();
        if !request.topic_data.is_empty() {
            let body = Reader::new(request.to_bytes(self.header.api_version)?);
            response = self.run::<ProduceRequest>(call, body).await?;
        }
        let failed = |index| PartitionProduceResponse {
            index,
            error_code: code,
            base_offset: -1,
            ..Default::default()
        };
        response.responses.extend(rejected.into_iter().map(|topic| TopicProduceResponse {
            partition_responses:
                topic.partition_data.iter().map(|partition| failed(partition.index)).collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        }));
        self.reply(&response)
    }

    async fn fetch(mut self, call: Call, body: Reader) -> HandlerResult {
        let mut response = self.run::<FetchRequest>(call, body).await?;
        let has_records =
            |data: &PartitionData| data.records.as_ref().is_some_and(|records| !records.is_empty());
        let found = response.responses.iter().filter(|topic| topic.partitions.iter().any(has_records));
        let topics: Vec<String> = found.map(|topic| self.name(&topic.topic, topic.topic_id)).collect();
        if !topics.is_empty()
            && let Some(Rejection { code, topics }) =
                self.after(Question { topics, ..self.question("fetch") }).await?
        {
            let is_rejected = |name: &Str, id| topics.contains(&self.name(name, id));
            let rejected =
                response.responses.iter_mut().filter(|topic| is_rejected(&topic.topic, topic.topic_id));
            for data in rejected.flat_map(|topic| &mut topic.partitions) {
                *data = PartitionData {
                    partition_index: data.partition_index,
                    error_code: code,
                    high_watermark: -1,
                    records: Some(Default::default()),
                    ..Default::default()
                };
            }
        }
        self.reply(&response)
    }

    commit!(
        commit,
        offset_commit::{
            OffsetCommitRequest, OffsetCommitResponse,
            OffsetCommitResponseTopic, OffsetCommitResponsePartition
        },
        |_| None
    );

    commit!(
        commit_in_transaction,
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitResponse,
            TxnOffsetCommitResponseTopic, TxnOffsetCommitResponsePartition
        },
        |request: &txn_offset_commit::TxnOffsetCommitRequest| Some(request.transactional_id.to_string())
    );

    async fn end_transaction(mut self, call: Call, body: Reader) -> HandlerResult {
        let request: EndTxnRequest = self.decode(&body)?;
        let transactional_id = Some(request.transactional_id.to_string());
        let question = Question { transactional_id, ..self.question("end_transaction") };
        if let Some(Rejection { code, .. }) = self.before(&question).await? {
            return call.reply(&EndTxnResponse { error_code: code, ..Default::default() });
        }
        let response = self.run::<EndTxnRequest>(call, body).await?;
        if response.error_code == 0 {
            self.after(question).await?;
        }
        self.reply(&response)
    }

    /// Asks about a request that has not started. Later requests of the connection wait, so that they keep their order.
    async fn before(&self, question: &Question) -> Result<Option<Rejection>, HandlerError> {
        let _hold = self.order.hold();
        match self.server.faults.ask(&self.server.env, &self.owner, question).await {
            Verdict::Disconnect => Err(self.disconnect()),
            Verdict::Rebalance => {
                let group_id = question.group.as_deref().unwrap_or_default();
                let member =
                    LeavingMember { member_id: question.member_id.as_str().into(), group_instance_id: None };
                let leave =
                    GroupRequest::Leave(LeaveRequest { group_id: group_id.into(), members: vec![member] });
                // If this fails, the commit fails for the same reason.
                drop(self.server.groups.request(group_id, leave, &self.order).await);
                Ok(None)
            }
            verdict => Ok(Rejection::of(verdict)),
        }
    }

    /// Asks about a request that has succeeded.
    async fn after(&self, question: Question) -> Result<Option<Rejection>, HandlerError> {
        let question = Question { is_done: true, ..question };
        match self.server.faults.ask(&self.server.env, &self.owner, &question).await {
            Verdict::Disconnect => Err(self.disconnect()),
            Verdict::Delay { milliseconds } => {
                tokio::time::sleep(Duration::from_millis(milliseconds)).await;
                Ok(None)
            }
            verdict => Ok(Rejection::of(verdict)),
        }
    }

    /// Returns the error that closes the connection once the earlier requests are answered. No later one may start
    /// until then, because a broken connection cannot lose one request and deliver the next.
    fn disconnect(&self) -> HandlerError {
        std::mem::forget(self.order.hold());
        HandlerError::Disconnect("the owner of the broker has asked for this fault")
    }

    /// Runs the handler, and decodes its response.
    async fn run<R: Request>(&mut self, call: Call, body: Reader) -> Result<R::Response, HandlerError> {
        let reply = (self.row.handle)(self.server.clone(), call, body).await?;
        self.throttle_ms = reply.throttle_ms;
        let mut frame = BytesMut::new();
        for chunk in reply.chunks.into_iter().flatten() {
            frame.extend_from_slice(&match chunk {
                Chunk::Bytes(bytes) => bytes,
                Chunk::File(range) => {
                    let read = range.read(&self.server.env).await;
                    read.map_err(|_| HandlerError::Disconnect("cannot read a segment file"))?
                }
            });
        }
        Ok(decode_response::<R>(frame.freeze(), self.header.api_version)?.1)
    }

    fn reply<M: Message>(&self, response: &M) -> HandlerResult {
        Ok(Reply { throttle_ms: self.throttle_ms, ..Reply::to(&self.header, response)? })
    }

    fn decode<R: Request>(&self, body: &Reader) -> Result<R, HandlerError> {
        Ok(R::decode(&mut body.clone(), self.header.api_version)?)
    }

    fn question(&self, request: &'static str) -> Question {
        let client_id = self.header.client_id.as_deref().unwrap_or_default().to_owned();
        Question { request, client_id, ..Question::default() }
    }

    /// Returns the name of a topic that a message gives by name or by id.
    fn name(&self, name: &Str, id: Uuid) -> String {
        let image = self.server.cluster.controller.image();
        image.topics.by_id(id).map_or_else(|| name.to_string(), |topic| topic.name.to_string())
    }
}
