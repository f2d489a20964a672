//! The brokers of the cluster.

use std::collections::BTreeSet;

use headwater_protocol::messages::describe_cluster::DescribeClusterRequest;
use headwater_protocol::messages::unregister_broker::UnregisterBrokerRequest;

use super::{Admin, ClusterDescription};
use crate::client::Destination;
use crate::error::ClientError;
use crate::metadata::Node;

/// The first version of DescribeCluster that can report fenced brokers.
const FENCED_SINCE: i16 = 2;

impl Admin {
    /// Returns the active brokers. Uses Metadata if a broker does not support DescribeCluster.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        self.describe(false).await
    }

    /// Returns all registered brokers, including fenced ones. Brokers before Kafka 4.0 only report active ones.
    pub async fn describe_cluster_with_fenced(&self) -> Result<ClusterDescription, ClientError> {
        self.describe(true).await
    }

    /// Unregisters a broker that is permanently gone. If the broker is still running, it stops.
    pub async fn unregister_broker(&self, node_id: i32) -> Result<(), ClientError> {
        let operation = || format!("removing broker {node_id}");
        let attempt = || async {
            let request = UnregisterBrokerRequest { broker_id: node_id };
            let answer = self.client.send(&Destination::Controller, request).await?;
            let message = answer.error_message.as_deref();
            ClientError::check_with(answer.error_code, message, || format!("broker {node_id}"))
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    async fn describe(&self, with_fenced: bool) -> Result<ClusterDescription, ClientError> {
        let operation = || "describing the cluster".to_owned();
        self.client.retrying(self.limit(), &operation, || self.describe_once(with_fenced)).await
    }

    async fn describe_once(&self, with_fenced: bool) -> Result<ClusterDescription, ClientError> {
        let request = |version| DescribeClusterRequest {
            include_fenced_brokers: with_fenced && version >= FENCED_SINCE,
            ..DescribeClusterRequest::default()
        };
        let timeout = self.client.config().request_timeout();
        let answer = match self.client.send_versioned(&Destination::Any, i16::MAX, timeout, request).await {
            Err(ClientError::Unsupported { .. }) => return self.describe_by_metadata().await,
            answer => answer?.1,
        };
        let message = answer.error_message.as_deref();
        ClientError::check_with(answer.error_code, message, || "the cluster".to_owned())?;
        let node = |broker: &headwater_protocol::messages::describe_cluster::DescribeClusterBroker| Node {
            id: broker.broker_id,
            host: broker.host.to_string(),
            port: broker.port,
            rack: broker.rack.as_deref().map(str::to_owned),
        };
        let mut nodes: Vec<Node> = answer.brokers.iter().map(node).collect();
        nodes.sort_by_key(|node| node.id);
        let cluster_id = answer.cluster_id.to_string();
        let mut fenced: Vec<i32> =
            answer.brokers.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id).collect();
        fenced.sort_unstable();
        Ok(ClusterDescription { cluster_id, controller_id: answer.controller_id, nodes, fenced })
    }

    async fn describe_by_metadata(&self) -> Result<ClusterDescription, ClientError> {
        let image =
            self.client.fetch_metadata(crate::metadata::Scope::Topics(BTreeSet::new()), self.limit()).await?;
        let mut nodes: Vec<Node> = image.nodes.values().cloned().collect();
        nodes.sort_by_key(|node| node.id);
        Ok(ClusterDescription {
            cluster_id: image.cluster_id.clone().unwrap_or_default(),
            controller_id: image.controller.unwrap_or(-1),
            nodes,
            fenced: Vec::new(),
        })
    }
}
