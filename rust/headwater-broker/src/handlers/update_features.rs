//! UpdateFeatures (KIP-584): raises the metadata level after all nodes are upgraded. If one update of a request fails,
//! none is applied.

use headwater_controller::{Controller, FeatureError, METADATA_FEATURE};
use headwater_protocol::messages::update_features::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::api_versions::KAFKA_FEATURES;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// The upgrade type that is not a downgrade.
const UPGRADE: i8 = 1;
/// The safe and the unsafe downgrade. Neither can lower a level here.
const DOWNGRADES: [i8; 2] = [2, 3];

/// Handles an UpdateFeatures request.
pub(crate) async fn handle(
    call: Call,
    request: UpdateFeaturesRequest,
    controller: &Controller,
) -> HandlerResult {
    let outcome = match authorize(&call.context, Operation::Alter, Resource::Cluster) {
        true => update(controller, &request).await.map_err(|error| (error.kafka_code(), error.to_string())),
        false => Err((
            ErrorCode::ClusterAuthorizationFailed.code(),
            ErrorCode::ClusterAuthorizationFailed.message().into(),
        )),
    };
    let updated = |update: &FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature.clone(),
        error_code: 0,
        error_message: None,
    };
    let (error_code, error_message, results) = match outcome {
        Ok(()) => (0, None, request.feature_updates.iter().map(updated).collect()),
        Err((code, message)) => (code, Some(Str::from(message)), Vec::new()),
    };
    call.reply(&UpdateFeaturesResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code,
        error_message,
        results,
    })
}

async fn update(controller: &Controller, request: &UpdateFeaturesRequest) -> Result<(), FeatureError> {
    let mut metadata_level = None;
    for FeatureUpdateKey { feature, max_version_level: level, allow_downgrade, upgrade_type } in
        &request.feature_updates
    {
        let is_raised = controller.image().features.level(feature).is_some_and(|current| *level > current);
        let is_downgrade = *allow_downgrade || DOWNGRADES.contains(upgrade_type);
        if (is_downgrade && is_raised) || (!is_downgrade && *upgrade_type != UPGRADE) {
            return Err(FeatureError::Invalid(format!(
                "level {level} of `{feature}` needs the upgrade type {UPGRADE}"
            )));
        }
        if !KAFKA_FEATURES.contains(&(feature.as_str(), *level)) {
            controller.check_feature(feature, *level)?;
            metadata_level = Some(*level);
        }
    }
    match metadata_level {
        Some(level) if !request.validate_only => {
            controller.update_feature(METADATA_FEATURE.to_owned(), level).await
        }
        _ => Ok(()),
    }
}
