//! Single connections for requests that Headwater's client would not send. Unlike that client, they never give up on a
//! response, so a request that hangs in a broker is noticed. `None` means that the connection has failed.

use std::net::IpAddr;

use bytes::Bytes;
use headwater_env::net::{self, MemoryConnection};
use headwater_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use headwater_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use headwater_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use headwater_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use headwater_protocol::{Request, Str, frame};
use headwater_record::TopicPartition;

use super::Client;
use crate::nodes::PORT;
use crate::pick;

/// The node to connect to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Any,
    Leader(TopicPartition),
    Group(&'static str),
    Transaction(&'static str),
}

pub(super) struct Connection {
    frames: MemoryConnection,
    correlation_id: i32,
}

impl Client {
    /// Asks a random node for the target, and connects to it. Stays with that node if it does not know the target.
    pub(super) async fn connect(&self, target: &Target) -> Option<Connection> {
        let mut connection = self.open(&pick(&self.env, &self.nodes).1.to_string()).await?;
        let host = match target {
            Target::Any => None,
            Target::Leader(partition) => connection.find_leader(partition).await,
            Target::Group(key) => connection.find_coordinator(key, 0).await,
            Target::Transaction(key) => connection.find_coordinator(key, 1).await,
        };
        match host {
            Some(host) => self.open(&host).await,
            None => Some(connection),
        }
    }

    async fn open(&self, host: &str) -> Option<Connection> {
        let mut connection = match self.env.connect(host, PORT).await.ok()? {
            net::Connection::Memory(frames) => Connection { frames, correlation_id: 0 },
            net::Connection::Tcp(_) => unreachable!("the network is simulated"),
        };
        if let [.., (_, user), (_, password)] = self.login {
            connection.call(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1).await?;
            let login = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into() };
            assert_eq!(connection.call(&login, 2).await?.error_code, 0);
        }
        Some(connection)
    }
}

impl Connection {
    /// Returns the address of the node.
    pub(super) fn ip(&self) -> IpAddr {
        self.frames.peer_addr().unwrap().ip()
    }

    pub(super) async fn send<R: Request>(&mut self, request: &R, version: i16) -> Option<()> {
        self.correlation_id += 1;
        let encoded = frame::encode_request(request, version, self.correlation_id, None).unwrap();
        self.frames.send(encoded.into_chunks()).await.ok()
    }

    pub(super) async fn receive<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        let chunks = self.frames.recv().await.ok()??;
        Some(frame::decode_response::<R>(chunks.concat().into(), version).unwrap().1)
    }

    pub(super) async fn call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        self.send(request, version).await?;
        self.receive::<R>(version).await
    }

    async fn find_leader(&mut self, partition: &TopicPartition) -> Option<Str> {
        let metadata = self.call(&metadata(&partition.topic), 9).await?;
        let found = metadata.topics[0]
            .partitions
            .iter()
            .find(|found| found.partition_index == partition.partition)?;
        metadata
            .brokers
            .iter()
            .find(|broker| broker.node_id == found.leader_id)
            .map(|broker| broker.host.clone())
    }

    async fn find_coordinator(&mut self, key: &str, key_type: i8) -> Option<Str> {
        let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        self.call(&request, 3).await.filter(|found| found.error_code == 0).map(|found| found.host)
    }
}

pub(super) fn metadata(topic: &str) -> MetadataRequest {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]);
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

pub(super) fn produce(partition: &TopicPartition, batch: Bytes, acks: i16) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index: partition.partition, records: Some(batch) }];
    let topic = TopicProduceData { name: Str::from(&*partition.topic), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() }
}

/// Returns a fetch that does not wait.
pub(super) fn fetch(partition: &TopicPartition, fetch_offset: i64) -> FetchRequest {
    let fetched = FetchPartition {
        partition: partition.partition,
        fetch_offset,
        partition_max_bytes: 2000,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: Str::from(&*partition.topic), partitions: vec![fetched], ..Default::default() };
    FetchRequest { topics: vec![topic], ..Default::default() }
}

pub(super) fn list_offsets(partition: &TopicPartition, timestamp: i64) -> ListOffsetsRequest {
    let listed =
        ListOffsetsPartition { partition_index: partition.partition, timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: Str::from(&*partition.topic), partitions: vec![listed] };
    ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }
}

/// Returns a commit of a client that is not a member of the group.
pub(super) fn commit(group: &str, partition: &TopicPartition, committed_offset: i64) -> OffsetCommitRequest {
    let partition_index = partition.partition;
    let partitions =
        vec![OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
    let topic =
        OffsetCommitRequestTopic { name: Str::from(&*partition.topic), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() }
}
