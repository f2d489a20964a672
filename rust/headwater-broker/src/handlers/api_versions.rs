//! ApiVersions: the APIs and versions that this broker supports, taken from the table of handlers.
//!
//! A request of an unknown version gets a version 0 response with UNSUPPORTED_VERSION and the supported range of
//! ApiVersions, so that newer clients can downgrade. Headwater's own client on the same machine also gets the name of
//! the socket for local reads; other clients never see this field. A monitor gets the [`node_status`].

use bytes::Bytes;
use headwater_controller::{METADATA_FEATURE, METADATA_LEVEL_FIRST, METADATA_LEVEL_MAX, MetadataImage};
use headwater_env::TimeRange;
use headwater_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, NodeTime, SupportedFeatureKey,
};
use headwater_protocol::{ApiKey, ErrorCode, Reader, RequestHeader, Str};

use super::{HandlerResult, advertised, node_status};
use crate::cluster::Cluster;
use crate::health::Health;
use crate::metrics::Metrics;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;
use crate::request::context::ConnectionContext;
use crate::request::reply::Reply;
use crate::startup::Startup;

/// From this version on clients send the name and version of their software.
const SOFTWARE_NAME_SINCE: i16 = 3;

/// The software name of Headwater's own client.
const OWN_SOFTWARE_NAME: &str = "headwater";

/// The APIs for mirrors. Other clients never see them, because some fail on keys that they do not know.
const MIRROR_APIS: [ApiKey; 4] =
    [ApiKey::AppendToMirrors, ApiKey::AlterMirror, ApiKey::DescribeMirrors, ApiKey::TakeRecoveryPoint];

/// Java clients from 3.3 to 3.7, which use older versions, fail if the minimum of a feature is 0 (KAFKA-17492).
const FEATURES_FROM_ZERO_SINCE: i16 = 4;

/// Kafka's features, each with its level. They are always on.
pub(super) const KAFKA_FEATURES: [(&str, i16); 3] = [
    // The consumer protocol (KIP-848).
    ("group.version", 1),
    // Share groups (KIP-932) with dead letters (KIP-1191).
    ("share.version", 2),
    // Producers bump their epoch after each transaction (KIP-890).
    ("transaction.version", 2),
];

/// The parts of the broker that ApiVersions uses.
pub(crate) struct Parts<'a> {
    pub(super) health: &'a Health,
    pub(super) cluster: &'a Cluster,
    pub(super) partitions: &'a LocalPartitions,
    pub(super) startup: &'a Startup,
    pub(super) metrics: &'a Metrics,
    pub(super) local_name: Option<&'a str>,
}

/// Handles an ApiVersions request.
pub(crate) async fn handle(call: Call, request: ApiVersionsRequest, parts: &Parts<'_>) -> HandlerResult {
    let Parts { health, cluster, partitions, startup, metrics, local_name } = *parts;
    let image = cluster.controller.image();
    let connection = &call.context.connection;
    let mut response = response(connection, &request, call.version(), Some(&image), Some(cluster.node_id));
    let is_ours = response.error_code == 0 && &*request.client_software_name == OWN_SOFTWARE_NAME;
    if is_ours && connection.is_from_this_machine() {
        response.local_name = local_name.map(Str::from);
    }
    if request.is_monitor && is_allowed(&call.context, Operation::Describe, Resource::Cluster) {
        response.node_status =
            Some(node_status::describe(health, cluster, partitions, startup, metrics).await);
    }
    response.time = request.asks_time.then(|| {
        let TimeRange { earliest_ms, latest_ms } = health.time();
        NodeTime { earliest_ms, latest_ms }
    });
    call.reply(&response)
}

/// Returns what any client may know, also before its login. `image` and `node_id` are `None` while the node
/// does not know them.
pub(crate) fn response(
    connection: &ConnectionContext,
    request: &ApiVersionsRequest,
    version: i16,
    image: Option<&MetadataImage>,
    node_id: Option<i32>,
) -> ApiVersionsResponse {
    if let Err(code) = check(request, version, image, node_id) {
        return ApiVersionsResponse { error_code: code.code(), ..ApiVersionsResponse::default() };
    }
    connection.set_software(&request.client_software_name, &request.client_software_version);
    let supported = [(METADATA_FEATURE, METADATA_LEVEL_FIRST, METADATA_LEVEL_MAX)]
        .into_iter()
        .chain(KAFKA_FEATURES.map(|(name, level)| (name, 0, level)))
        .filter(|(_, min_version, _)| *min_version > 0 || version >= FEATURES_FROM_ZERO_SINCE)
        .map(|(name, min_version, max_version)| SupportedFeatureKey {
            name: name.into(),
            min_version,
            max_version,
        });
    let finalized = image.into_iter().flat_map(|image| image.features.iter()).chain(KAFKA_FEATURES);
    let finalized = finalized.map(|(name, level)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
    });
    let is_ours = &*request.client_software_name == OWN_SOFTWARE_NAME;
    connection.is_headwater.get_or_init(|| is_ours);
    let mut api_keys: Vec<_> =
        advertised().map(|(key, versions)| api(key, *versions.start(), *versions.end())).collect();
    if is_ours {
        if connection.has_authorizer {
            api_keys.push(api(ApiKey::SchemaRegistry, 0, 0));
        }
        api_keys.extend(MIRROR_APIS.map(|key| api(key, 0, 0)));
        api_keys.push(api(ApiKey::RedriveShareGroup, 0, 0));
    }
    ApiVersionsResponse {
        api_keys,
        supported_features: supported.collect(),
        finalized_features_epoch: image.map_or(0, |image| i64::try_from(image.index).unwrap_or(i64::MAX)),
        finalized_features: finalized.collect(),
        ..ApiVersionsResponse::default()
    }
}

/// Checks the client's software name, and that it has reached the node that it expects (KIP-1242).
fn check(
    request: &ApiVersionsRequest,
    version: i16,
    image: Option<&MetadataImage>,
    node_id: Option<i32>,
) -> Result<(), ErrorCode> {
    let names = [&request.client_software_name, &request.client_software_version];
    if (version >= SOFTWARE_NAME_SINCE && !names.into_iter().all(|name| is_software_name(name)))
        || request.cluster_id.is_some() != (request.node_id != -1)
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let Some(cluster_id) = &request.cluster_id else { return Ok(()) };
    let is_other = image.is_some_and(|image| image.cluster_id.to_string() != cluster_id.as_str())
        || node_id.is_some_and(|node_id| node_id != request.node_id);
    if is_other { Err(ErrorCode::RebootstrapRequired) } else { Ok(()) }
}

fn api(key: ApiKey, min_version: i16, max_version: i16) -> ApiVersion {
    ApiVersion { api_key: key as i16, min_version, max_version }
}

/// Applies Kafka's rule: letters, digits, dots and dashes, with a letter or digit at both ends.
fn is_software_name(name: &str) -> bool {
    let end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    end(bytes.first())
        && end(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

/// Responds to an ApiVersions request of an unsupported version.
pub(crate) fn unsupported_version(frame: &Bytes) -> HandlerResult {
    let header = RequestHeader::decode(&mut Reader::new(frame.clone()))?;
    let itself = advertised().filter(|(key, _)| *key == ApiKey::ApiVersions);
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: itself.map(|(key, versions)| api(key, *versions.start(), *versions.end())).collect(),
        ..ApiVersionsResponse::default()
    };
    Reply::to(&RequestHeader { api_version: 0, ..header }, &response)
}

#[cfg(test)]
mod tests {
    use super::is_software_name;

    #[test]
    fn software_names_follow_kafkas_pattern() {
        for name in ["apache-kafka-java", "librdkafka", "v1.6.2", "a"] {
            assert!(is_software_name(name), "{name}");
        }
        for name in ["", "-a", "a-", "a b", "a_b", "é"] {
            assert!(!is_software_name(name), "{name}");
        }
    }
}
