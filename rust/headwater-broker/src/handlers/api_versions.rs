//! ApiVersions: the APIs and versions that this broker supports, taken from the table of handlers.
//!
//! A request of an unknown version gets a version 0 response with UNSUPPORTED_VERSION and the supported range of
//! ApiVersions, so that newer clients can downgrade. Headwater's own client on the same machine also gets the name of
//! the socket for local reads; other clients never see this field. A monitor gets the [`node_status`].

use std::sync::Arc;

use bytes::Bytes;
use headwater_env::Env;
use headwater_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use headwater_protocol::{ApiKey, ErrorCode, Reader, RequestHeader, Str};

use super::{HandlerResult, advertised, node_status};
use crate::cluster::Cluster;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::{ConnectionContext, RequestContext};
use crate::request::reply::{HandlerError, Reply};
use crate::startup::Startup;

/// From this version on clients send the name and version of their software.
const SOFTWARE_NAME_SINCE: i16 = 3;

/// The software name of Headwater's own client.
const OWN_SOFTWARE_NAME: &str = "headwater";

/// Java clients from 3.3 to 3.7, which use older versions, fail if the minimum of a feature is 0 (KAFKA-17492).
const FEATURES_FROM_ZERO_SINCE: i16 = 4;

/// The feature (and its level) that makes producers bump their epoch after each transaction (KIP-890).
const TRANSACTION_VERSION: (&str, i16) = ("transaction.version", 2);

/// The parts of the broker that ApiVersions uses.
pub(crate) struct Parts<'a, E: Env> {
    pub(super) env: &'a E,
    pub(super) cluster: &'a Cluster<E>,
    pub(super) partitions: &'a LocalPartitions<E>,
    pub(super) startup: &'a Startup,
    pub(super) local_name: Option<&'a str>,
}

/// Handles an ApiVersions request.
pub(crate) async fn handle<E: Env>(
    call: Call,
    request: ApiVersionsRequest,
    parts: &Parts<'_, E>,
) -> HandlerResult<E> {
    let Parts { env, cluster, partitions, startup, local_name } = *parts;
    let names = [&request.client_software_name, &request.client_software_version];
    if call.version() >= SOFTWARE_NAME_SINCE && !names.into_iter().all(|name| is_software_name(name)) {
        let response = ApiVersionsResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            throttle_time_ms: call.throttle_ms(),
            ..ApiVersionsResponse::default()
        };
        return call.reply(&response);
    }
    call.context.connection.set_software(&request.client_software_name, &request.client_software_version);
    let api_keys =
        advertised::<E>().map(|(key, versions)| api(key, *versions.start(), *versions.end())).collect();
    let is_ours = &*request.client_software_name == OWN_SOFTWARE_NAME;
    let may_read_locally = is_ours && call.context.connection.is_from_this_machine();
    let local_name = local_name.filter(|_| may_read_locally).map(Str::from);
    let (feature, level) = TRANSACTION_VERSION;
    let name = Str::from_static(feature);
    let supported = SupportedFeatureKey { name: name.clone(), min_version: 0, max_version: level };
    let is_understood = call.version() >= FEATURES_FROM_ZERO_SINCE;
    let node_status =
        match request.is_monitor && authorize(&call.context, Operation::Describe, Resource::Cluster) {
            true => Some(node_status::describe(env, cluster, partitions, startup).await),
            false => None,
        };
    call.reply(&ApiVersionsResponse {
        api_keys,
        supported_features: is_understood.then_some(supported).into_iter().collect(),
        finalized_features_epoch: i64::try_from(cluster.controller.image().index).unwrap_or(i64::MAX),
        finalized_features: vec![FinalizedFeatureKey {
            name,
            max_version_level: level,
            min_version_level: level,
        }],
        local_name,
        node_status,
        throttle_time_ms: call.throttle_ms(),
        ..ApiVersionsResponse::default()
    })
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

/// Responds to a request of an unsupported version. Only ApiVersions gets a response; for all other APIs the
/// connection is closed, as in Kafka.
pub(crate) fn unsupported_version<E: Env>(
    connection: Arc<ConnectionContext>,
    api_key: ApiKey,
    frame: &Bytes,
) -> HandlerResult<E> {
    if api_key != ApiKey::ApiVersions {
        return Err(HandlerError::Disconnect("the request has an unsupported version"));
    }
    let header = RequestHeader::decode(&mut Reader::new(frame.clone()))?;
    let context = RequestContext {
        connection,
        api_key,
        api_version: 0,
        correlation_id: header.correlation_id,
        client_id: None,
    };
    let itself = advertised::<E>().filter(|(key, _)| *key == ApiKey::ApiVersions);
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: itself.map(|(key, versions)| api(key, *versions.start(), *versions.end())).collect(),
        ..ApiVersionsResponse::default()
    };
    Reply::message(&context, &response, 0)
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
