//! IncrementalAlterConfigs: changes single configs of topics, groups and brokers. Lists can be extended and reduced.

use headwater_controller::{
    ConfigChange, ConfigError, ConfigOperation, ConfigOperationKind, ConfigResource, ConfigResourceKind,
    Controller, check_topic_name,
};
use headwater_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::budgets::TopicLedger;
use crate::config::{broker_keys, group_keys, topic_keys, without_effect};
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;

pub(super) type Rejection = (ErrorCode, String);

/// Handles an IncrementalAlterConfigs request.
pub(crate) async fn handle(
    call: Call,
    request: IncrementalAlterConfigsRequest,
    controller: &Controller,
    partitions: &LocalPartitions,
    topic_ledger: &TopicLedger,
) -> HandlerResult {
    let changes = request.resources.iter().map(|resource| change(&call.context, resource)).collect();
    let outcomes = apply(&call, topic_ledger, controller, partitions, changes, request.validate_only).await;
    let responses = request
        .resources
        .iter()
        .zip(outcomes)
        .map(|(resource, (code, message))| AlterConfigsResourceResponse {
            error_code: code.code(),
            error_message: message.map(Str::from),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        })
        .collect();
    call.reply(&IncrementalAlterConfigsResponse { throttle_time_ms: call.throttle_ms(), responses })
}

fn change(context: &RequestContext, resource: &AlterConfigsResource) -> Result<ConfigChange, Rejection> {
    let mut operations = Vec::with_capacity(resource.configs.len());
    for config in &resource.configs {
        let kind = ConfigOperationKind::from_code(config.config_operation).ok_or_else(|| {
            (ErrorCode::InvalidRequest, format!("unknown config operation {}", config.config_operation))
        })?;
        operations.push(ConfigOperation {
            key: config.name.to_string(),
            kind,
            value: config.value.as_ref().map(ToString::to_string),
        });
    }
    let resource = config_resource(context, resource.resource_type, &resource.resource_name)?;
    Ok(ConfigChange { resource, operations })
}

/// Returns the resource to change, after checking that it has configs and that the client may change them.
pub(super) fn config_resource(
    context: &RequestContext,
    code: i8,
    name: &str,
) -> Result<ConfigResource, Rejection> {
    let kind = u8::try_from(code).ok().and_then(ConfigResourceKind::from_code);
    let (kind, resource, rejection) = match kind {
        Some(kind @ ConfigResourceKind::Topic) => {
            (kind, Resource::Topic(name), ErrorCode::TopicAuthorizationFailed)
        }
        Some(kind @ ConfigResourceKind::Group) => {
            (kind, Resource::Group(name), ErrorCode::GroupAuthorizationFailed)
        }
        Some(kind @ ConfigResourceKind::Broker) => {
            (kind, Resource::Cluster, ErrorCode::ClusterAuthorizationFailed)
        }
        _ => {
            return Err((
                ErrorCode::InvalidRequest,
                format!("configs of resource type {code} are not supported"),
            ));
        }
    };
    if !authorize(context, Operation::AlterConfigs, resource) {
        return Err((rejection, rejection.message().to_owned()));
    }
    if kind == ConfigResourceKind::Topic {
        if name.is_empty() {
            return Err((
                ErrorCode::InvalidRequest,
                "configs for all topics are not supported, a topic name is required".to_owned(),
            ));
        }
        check_topic_name(name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    }
    Ok(ConfigResource { kind, name: name.to_owned() })
}

/// Returns the error code of a failed change. For brokers, Kafka reports an invalid config as INVALID_REQUEST.
fn code(kind: ConfigResourceKind, error: &ConfigError) -> ErrorCode {
    match (kind, ErrorCode::from_wire(error.kafka_code())) {
        (ConfigResourceKind::Broker, ErrorCode::InvalidConfig) => ErrorCode::InvalidRequest,
        (_, code) => code,
    }
}

/// Applies the changes and returns one outcome for each, in order. Changes to a duplicate resource are rejected,
/// because their order would be ambiguous.
pub(super) async fn apply(
    call: &Call,
    topic_ledger: &TopicLedger,
    controller: &Controller,
    partitions: &LocalPartitions,
    mut changes: Vec<Result<ConfigChange, Rejection>>,
    validate_only: bool,
) -> Vec<(ErrorCode, Option<String>)> {
    let mut occurrences = Occurrences::of(changes.iter().flatten().map(|change| change.resource.clone()));
    for change in &mut changes {
        if change.as_ref().is_ok_and(|change| occurrences.next(&change.resource) != Occurrence::Only) {
            let message = "duplicate resource in the request";
            *change = Err((ErrorCode::InvalidRequest, message.to_owned()));
        }
        if let Ok(requested) = change
            && let Err(rejection) = admit(call, topic_ledger, requested)
        {
            *change = Err(rejection);
        }
    }
    let valid: Vec<ConfigChange> = changes.iter().filter_map(|change| change.clone().ok()).collect();
    let mut outcomes = controller.alter_configs(valid, validate_only).await.into_iter();
    // Wait until the partitions of this broker use the new configs.
    partitions.caught_up().await;
    changes
        .into_iter()
        .map(|change| match change {
            Err((code, message)) => (code, Some(message)),
            Ok(change) => match outcomes.next() {
                Some(Err(error)) => (code(change.resource.kind, &error), Some(error.to_string())),
                Some(Ok(())) => {
                    if !validate_only {
                        note_without_effect(&change);
                    }
                    (ErrorCode::None, None)
                }
                None => (ErrorCode::UnknownServerError, None),
            },
        })
        .collect()
}

/// Charges a change to its user.
fn admit(call: &Call, ledger: &TopicLedger, change: &ConfigChange) -> Result<(), Rejection> {
    let values = change.operations.iter().flat_map(|operation| &operation.value);
    let paid = match change.resource.kind {
        ConfigResourceKind::Topic => {
            ledger.pay(call.user(), &change.resource.name, values.map(String::len).sum())
        }
        ConfigResourceKind::Group => {
            ledger.pay_group_configs(call.user(), &change.resource.name, values.count())
        }
        _ => Ok(()),
    };
    paid.map_err(|error| (ErrorCode::PolicyViolation, error.to_string()))
}

/// Logs new settings that have no effect: Kafka's tools show no message when a change succeeds.
fn note_without_effect(change: &ConfigChange) {
    let keys = match change.resource.kind {
        ConfigResourceKind::Topic => topic_keys(),
        ConfigResourceKind::Group => group_keys(),
        _ => broker_keys(),
    };
    let set = change.operations.iter().filter(|operation| operation.kind != ConfigOperationKind::Delete);
    let ignored = without_effect(keys, set.map(|operation| operation.key.as_str()));
    if !ignored.is_empty() {
        let resource = &change.resource.name;
        tracing::warn!(
            resource,
            settings = ignored.join(", "),
            "accepted settings that have no effect on this broker"
        );
    }
}
