//! ListConfigResources: the topics and brokers, and everything else that has configs. Version 0 only lists the
//! subscriptions of client metrics.

use std::collections::BTreeSet;

use headwater_controller::{ConfigResourceKind, Controller, MetadataImage};
use headwater_protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Handles a ListConfigResources request.
pub(crate) async fn handle(
    call: Call,
    request: ListConfigResourcesRequest,
    controller: &Controller,
) -> HandlerResult {
    let mut response = ListConfigResourcesResponse {
        throttle_time_ms: call.throttle_ms(),
        ..ListConfigResourcesResponse::default()
    };
    let supported: &[ConfigResourceKind] = match call.version() {
        0 => &[ConfigResourceKind::ClientMetrics],
        _ => &ConfigResourceKind::ALL,
    };
    if !authorize(&call.context, Operation::DescribeConfigs, Resource::Cluster) {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return call.reply(&response);
    }
    let kind = |code: &i8| {
        let kind = u8::try_from(*code).ok().and_then(ConfigResourceKind::from_code);
        kind.filter(|kind| supported.contains(kind))
    };
    let requested: Option<BTreeSet<ConfigResourceKind>> = request.resource_types.iter().map(kind).collect();
    let Some(requested) = requested else {
        response.error_code = ErrorCode::UnsupportedVersion.code();
        return call.reply(&response);
    };
    let image = controller.image();
    // An empty list requests all kinds.
    for kind in supported.iter().filter(|kind| requested.is_empty() || requested.contains(kind)) {
        let resource = |name: Str| ConfigResource { resource_name: name, resource_type: *kind as i8 };
        response.config_resources.extend(names(&image, *kind).into_iter().map(resource));
    }
    call.reply(&response)
}

/// Returns the names of all resources of a kind.
fn names(image: &MetadataImage, kind: ConfigResourceKind) -> Vec<Str> {
    match kind {
        ConfigResourceKind::Topic => image.topics.iter().map(|topic| Str::from(&*topic.name)).collect(),
        ConfigResourceKind::Broker => {
            image.brokers.unfenced().map(|broker| Str::from(broker.node_id.to_string())).collect()
        }
        // The broker has no loggers with configs.
        ConfigResourceKind::BrokerLogger => Vec::new(),
        ConfigResourceKind::ClientMetrics | ConfigResourceKind::Group => {
            image.configs.resources(kind).map(|(name, _)| Str::from(name)).collect()
        }
    }
}
