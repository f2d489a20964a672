//! The brokers of the cluster.

use std::collections::BTreeSet;

use headwater_macros::boxed;
use headwater_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use headwater_protocol::messages::metadata::MetadataResponse;
use headwater_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use headwater_protocol::{ErrorCode, Str};

use super::repeats::Attempts;
use super::{Admin, ClusterDescription};
use crate::client::Destination;
use crate::error::ClientError;
use crate::metadata::{Node, Scope};

/// The first version of DescribeCluster that can report fenced brokers.
const FENCED_SINCE: i16 = 2;

impl Admin {
    /// Returns the active brokers. Uses Metadata if a broker does not support DescribeCluster.
    #[boxed]
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        self.describe(false).await
    }

    /// Returns all registered brokers, including fenced ones. Brokers before Kafka 4.0 only report active ones.
    #[boxed]
    pub async fn describe_cluster_with_fenced(&self) -> Result<ClusterDescription, ClientError> {
        self.describe(true).await
    }

    /// Unregisters a broker that is permanently gone. If the broker is still running, it stops.
    #[boxed]
    pub async fn unregister_broker(&self, node_id: i32) -> Result<(), ClientError> {
        let operation = || format!("removing broker {node_id}");
        let unregister = || async {
            let request = UnregisterBrokerRequest { broker_id: node_id };
            let answer = self.client.send(&Destination::Controller, request).await?;
            let message = answer.error_message.as_deref();
            ClientError::check_with(answer.error_code, message, || format!("broker {node_id}"))
        };
        let attempts = Attempts::new();
        let attempt = || attempts.run(self.describe_once(true), unregister());
        let mut outcome = self.client.retrying(self.limit(), &operation, attempt).await;
        let was_registered =
            |before: &ClusterDescription| Some(before.nodes.iter().any(|node| node.id == node_id));
        if attempts.explain(&mut outcome, ErrorCode::BrokerIdNotRegistered, was_registered) {
            Ok(())
        } else {
            outcome
        }
    }

    async fn describe(&self, with_fenced: bool) -> Result<ClusterDescription, ClientError> {
        let operation = || "describing the cluster".to_owned();
        self.client.retrying(self.limit(), &operation, || self.describe_once(with_fenced)).await
    }

    async fn describe_once(&self, with_fenced: bool) -> Result<ClusterDescription, ClientError> {
        let request = |version| describe_request(with_fenced, version);
        let timeout = self.client.config().request_timeout();
        match self.client.send_versioned(&Destination::Any, i16::MAX, timeout, request).await {
            Err(ClientError::Unsupported { .. }) => {
                let metadata = self.client.request_metadata(&Scope::Topics(BTreeSet::new()), false).await?;
                Ok(description_of_metadata(&metadata))
            }
            answer => description_of_cluster(&answer?.1),
        }
    }
}

pub(super) fn describe_request(with_fenced: bool, version: i16) -> DescribeClusterRequest {
    let include_fenced_brokers = with_fenced && version >= FENCED_SINCE;
    DescribeClusterRequest { include_fenced_brokers, ..DescribeClusterRequest::default() }
}

pub(super) fn description_of_cluster(
    answer: &DescribeClusterResponse,
) -> Result<ClusterDescription, ClientError> {
    let message = answer.error_message.as_deref();
    ClientError::check_with(answer.error_code, message, || "the cluster".to_owned())?;
    let nodes =
        answer.brokers.iter().map(|broker| node(broker.broker_id, &broker.host, broker.port, &broker.rack));
    let mut fenced: Vec<i32> =
        answer.brokers.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id).collect();
    fenced.sort_unstable();
    let cluster_id = answer.cluster_id.to_string();
    Ok(ClusterDescription { cluster_id, controller_id: answer.controller_id, nodes: sorted(nodes), fenced })
}

pub(super) fn description_of_metadata(answer: &MetadataResponse) -> ClusterDescription {
    let nodes =
        answer.brokers.iter().map(|broker| node(broker.node_id, &broker.host, broker.port, &broker.rack));
    ClusterDescription {
        cluster_id: answer.cluster_id.as_deref().unwrap_or_default().to_owned(),
        controller_id: answer.controller_id,
        nodes: sorted(nodes),
        fenced: Vec::new(),
    }
}

fn node(id: i32, host: &str, port: i32, rack: &Option<Str>) -> Node {
    Node { id, host: host.to_owned(), port, rack: rack.as_deref().map(str::to_owned) }
}

fn sorted(nodes: impl Iterator<Item = Node>) -> Vec<Node> {
    let mut nodes: Vec<Node> = nodes.collect();
    nodes.sort_by_key(|node| node.id);
    nodes
}
