//! DescribeCluster: the cluster id, the controller and the brokers.

use headwater_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::{HandlerResult, controller_id};
use crate::cluster::Cluster;
use crate::request::authorize::{Resource, authorized_operations};
use crate::request::call::Call;

/// The endpoint type for brokers.
const BROKERS: i8 = 1;
/// The endpoint type for controllers. They have no endpoints for clients.
const CONTROLLERS: i8 = 2;

/// Handles a DescribeCluster request.
pub(crate) async fn handle(call: Call, request: DescribeClusterRequest, cluster: &Cluster) -> HandlerResult {
    let image = cluster.controller.image();
    let mut response = DescribeClusterResponse {
        throttle_time_ms: call.throttle_ms(),
        endpoint_type: request.endpoint_type,
        cluster_id: Str::from(image.cluster_id.to_string()),
        controller_id: controller_id(cluster, &image),
        ..DescribeClusterResponse::default()
    };
    let rejection = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some((
            ErrorCode::MismatchedEndpointType,
            "this endpoint belongs to a broker, not to a controller",
        )),
        _ => Some((ErrorCode::UnsupportedEndpointType, "unknown endpoint type")),
    };
    if let Some((code, message)) = rejection {
        response.error_code = code.code();
        response.error_message = Some(Str::from(message));
        return call.reply(&response);
    }
    response.brokers = image
        .brokers
        .iter()
        .filter(|broker| request.include_fenced_brokers || !broker.is_fenced())
        .map(|broker| {
            let (host, port) = call.address_of(broker);
            DescribeClusterBroker {
                broker_id: broker.node_id,
                host: Str::from(host),
                port,
                rack: broker.rack.as_ref().map(Str::from),
                is_fenced: broker.is_fenced(),
            }
        })
        .collect();
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized_operations(&call.context, Resource::Cluster);
    }
    call.reply(&response)
}
