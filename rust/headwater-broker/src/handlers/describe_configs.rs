//! DescribeConfigs: the configs of topics, groups and brokers with their values, sources and synonyms.

use std::collections::BTreeSet;

use headwater_client::admin::RETENTION_GROUPS;
use headwater_controller::{ConfigResourceKind, MetadataImage, check_topic_name};
use headwater_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeConfigsSynonym,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::cluster::Cluster;
use crate::config::{BrokerConfig, Key, Layers, Resolved, Update, broker_keys, group_keys, topic_keys};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

type Rejection = (ErrorCode, String);

/// The end of the client id with which MirrorMaker 2 reads the topic configs that it copies.
const MIRROR_MAKER_ROLE: &str = "|replication-source-admin";

/// Handles a DescribeConfigs request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeConfigsRequest,
    config: &BrokerConfig,
    cluster: &Cluster,
) -> HandlerResult {
    let image = cluster.controller.image();
    let mut occurrences = Occurrences::of(
        request.resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
    );
    let mut results = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        let described = match occurrences.next(&(resource.resource_type, &resource.resource_name)) {
            Occurrence::Only | Occurrence::First => {
                describe(&call, config, cluster, &image, &request, resource)
            }
            Occurrence::Repeated => {
                Err((ErrorCode::InvalidRequest, "duplicate resource in the request".to_owned()))
            }
        };
        let (code, message, configs) = match described {
            Ok(configs) => (ErrorCode::None, None, configs),
            Err((code, message)) => (code, Some(message), Vec::new()),
        };
        results.push(DescribeConfigsResult {
            error_code: code.code(),
            error_message: message.map(Str::from),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs,
        });
    }
    call.reply(&DescribeConfigsResponse { throttle_time_ms: call.throttle_ms(), results })
}

fn describe(
    call: &Call,
    config: &BrokerConfig,
    cluster: &Cluster,
    image: &MetadataImage,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Rejection> {
    let name = &*resource.resource_name;
    let layers = config.layers_in(image);
    let lines = match kind(resource.resource_type)? {
        ConfigResourceKind::Topic => {
            if !authorize(&call.context, Operation::DescribeConfigs, Resource::Topic(name)) {
                return Err(plain(ErrorCode::TopicAuthorizationFailed));
            }
            check_topic_name(name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
            let topic =
                image.topics.by_name(name).ok_or_else(|| plain(ErrorCode::UnknownTopicOrPartition))?;
            let set = image.configs.of(ConfigResourceKind::Topic, name).map(AsRef::as_ref);
            // Report Headwater's own configs to MirrorMaker as read-only, so that it does not copy them. Apache Kafka
            // rejects all configs of a topic if one is unknown.
            let is_mirror_maker = call.context.client_id().ends_with(MIRROR_MAKER_ROLE);
            lines(topic_keys(), |key| {
                let is_ours = key.name.starts_with("headwater.") || key.name == RETENTION_GROUPS;
                let read_only = is_mirror_maker && is_ours;
                Some((layers.value_in_topic(key, name, set, topic.min_insync_replicas), read_only))
            })
        }
        ConfigResourceKind::Group => {
            if !authorize(&call.context, Operation::DescribeConfigs, Resource::Group(name)) {
                return Err(plain(ErrorCode::GroupAuthorizationFailed));
            }
            if name.is_empty() {
                return Err((ErrorCode::InvalidRequest, "the group id is empty".to_owned()));
            }
            // The group does not have to exist, so that it can be configured before its first member joins.
            let set = image.configs.of(ConfigResourceKind::Group, name).map(AsRef::as_ref);
            lines(group_keys(), |key| Some((layers.group_value(key, set), false)))
        }
        _ => {
            if !authorize(&call.context, Operation::DescribeConfigs, Resource::Cluster) {
                return Err(plain(ErrorCode::ClusterAuthorizationFailed));
            }
            broker_lines(cluster, &layers, name)?
        }
    };
    // Both an empty list and null request all configs.
    let requested_keys: Option<BTreeSet<&str>> = resource
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty())
        .map(|keys| keys.iter().map(|key| &**key).collect());
    Ok(lines
        .into_iter()
        .filter(|(key, _, _)| {
            requested_keys.as_ref().is_none_or(|requested_keys| requested_keys.contains(key.name))
        })
        .map(|(key, resolved, read_only)| line(request, key, resolved, read_only))
        .collect())
}

fn plain(code: ErrorCode) -> Rejection {
    (code, code.message().to_owned())
}

/// Returns the kind of resource, if its configs can be described.
fn kind(code: i8) -> Result<ConfigResourceKind, Rejection> {
    let kind = u8::try_from(code).ok().and_then(ConfigResourceKind::from_code);
    match kind {
        Some(kind @ (ConfigResourceKind::Topic | ConfigResourceKind::Broker | ConfigResourceKind::Group)) => {
            Ok(kind)
        }
        _ => Err((ErrorCode::InvalidRequest, format!("configs of resource type {code} are not supported"))),
    }
}

type Line = (&'static Key, Resolved, bool);

fn lines(keys: &'static [Key], value: impl Fn(&'static Key) -> Option<(Resolved, bool)>) -> Vec<Line> {
    keys.iter().filter_map(|key| value(key).map(|(resolved, read_only)| (key, resolved, read_only))).collect()
}

/// Returns the configs of this broker or, if `name` is empty, those set for all brokers.
fn broker_lines(cluster: &Cluster, layers: &Layers<'_>, name: &str) -> Result<Vec<Line>, Rejection> {
    if name.is_empty() {
        let set = |key: &Key| layers.cluster.is_some_and(|cluster| cluster.contains_key(key.name));
        let alone = Layers { broker: None, ..*layers };
        return Ok(lines(broker_keys(), |key| set(key).then(|| (alone.broker_value(key), false))));
    }
    match name.parse::<i32>() {
        Ok(id) if id == cluster.node_id => {
            Ok(lines(broker_keys(), |key| Some((layers.broker_value(key), key.update == Update::ReadOnly))))
        }
        _ => Err((
            ErrorCode::InvalidRequest,
            format!("this broker has the id {}, not `{name}`", cluster.node_id),
        )),
    }
}

fn line(
    request: &DescribeConfigsRequest,
    key: &Key,
    resolved: Resolved,
    read_only: bool,
) -> DescribeConfigsResourceResult {
    let shown = |value: String| (!key.is_sensitive()).then(|| Str::from(key.check(&value).unwrap_or(value)));
    let synonyms = if request.include_synonyms { resolved.synonyms } else { Vec::new() };
    DescribeConfigsResourceResult {
        name: Str::from(key.name),
        value: resolved.value.and_then(shown),
        read_only,
        config_source: resolved.source as i8,
        is_sensitive: key.is_sensitive(),
        synonyms: synonyms
            .into_iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: Str::from(synonym.name),
                value: (!key.is_sensitive()).then(|| Str::from(synonym.value)),
                source: synonym.source as i8,
            })
            .collect(),
        config_type: key.kind as i8,
        documentation: request.include_documentation.then(|| Str::from(key.doc)),
    }
}
