//! AlterConfigs, the predecessor of IncrementalAlterConfigs: configs that the request does not contain are reset to
//! their defaults.
//!
//! The request is converted to an equivalent incremental change.

use std::collections::BTreeSet;

use headwater_controller::{ConfigChange, ConfigOperation, ConfigOperationKind, Controller};
use headwater_protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::incremental_alter_configs::{Rejection, apply, config_resource};
use crate::budgets::TopicLedger;
use crate::partition::LocalPartitions;
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// Handles an AlterConfigs request.
pub(crate) async fn handle(
    call: Call,
    request: AlterConfigsRequest,
    controller: &Controller,
    partitions: &LocalPartitions,
    topic_ledger: &TopicLedger,
) -> HandlerResult {
    let changes =
        request.resources.iter().map(|resource| change(&call.context, controller, resource)).collect();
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
    call.reply(&AlterConfigsResponse { throttle_time_ms: call.throttle_ms(), responses })
}

fn change(
    context: &RequestContext,
    controller: &Controller,
    requested: &AlterConfigsResource,
) -> Result<ConfigChange, Rejection> {
    let resource = config_resource(context, requested.resource_type, &requested.resource_name)?;
    let mut operations = Vec::new();
    let mut named = BTreeSet::new();
    for config in &requested.configs {
        let value = config
            .value
            .as_ref()
            .ok_or_else(|| (ErrorCode::InvalidRequest, format!("config `{}` has no value", config.name)))?;
        named.insert(config.name.to_string());
        operations.push(ConfigOperation {
            key: config.name.to_string(),
            kind: ConfigOperationKind::Set,
            value: Some(value.to_string()),
        });
    }
    let image = controller.image();
    if let Some(set) = image.configs.of(resource.kind, &resource.name) {
        operations.extend(set.keys().filter(|key| !named.contains(*key)).map(|key| ConfigOperation {
            key: key.clone(),
            kind: ConfigOperationKind::Delete,
            value: None,
        }));
    }
    Ok(ConfigChange { resource, operations })
}
