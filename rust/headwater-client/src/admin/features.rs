//! The levels of features that all nodes of a cluster must agree on (KIP-584, KIP-778).

use std::collections::BTreeMap;

use headwater_macros::boxed;
use headwater_protocol::Str;
use headwater_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use super::{Admin, ItemResults, fail_if_controller_moved};
use crate::client::Destination;
use crate::error::ClientError;
use crate::net::{Lane, api_versions_request};

/// A feature, as one broker reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Feature {
    /// The level that the cluster uses; 0 if the feature is off.
    pub level: i16,
    /// The lowest and the highest level that this broker supports.
    pub supported: Option<(i16, i16)>,
}

/// The features that one broker reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Features {
    /// The features by name.
    pub by_name: BTreeMap<String, Feature>,
    /// Grows when the levels change; `None` if the broker does not know it.
    pub epoch: Option<i64>,
}

/// The direction in which the level of a feature may change, with Kafka's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum UpgradeType {
    /// Up.
    Upgrade = 1,
    /// Down, if no metadata is lost.
    SafeDowngrade = 2,
    /// Down, even if metadata is lost.
    UnsafeDowngrade = 3,
}

impl Admin {
    /// Returns the features as this broker, or (`None`) any broker, reports them.
    #[boxed]
    pub async fn describe_features(&self, node: Option<i32>) -> Result<Features, ClientError> {
        let operation = || "describing features".to_owned();
        let to = node.map_or(Destination::Any, Destination::Node);
        let attempt = || async {
            let answer = self.client.send(&to, api_versions_request(false)).await?;
            ClientError::check(answer.error_code, operation)?;
            let mut by_name = BTreeMap::<String, Feature>::new();
            for feature in &answer.supported_features {
                let supported = Some((feature.min_version, feature.max_version));
                by_name.entry(feature.name.to_string()).or_default().supported = supported;
            }
            for feature in &answer.finalized_features {
                by_name.entry(feature.name.to_string()).or_default().level = feature.max_version_level;
            }
            Ok(Features { by_name, epoch: Some(answer.finalized_features_epoch).filter(|epoch| *epoch >= 0) })
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Sets the levels of features, or only validates the request.
    ///
    /// # Errors
    /// Brokers since Kafka 4.0 change all features or none, so they reject the whole call.
    #[boxed]
    pub async fn update_features(
        &self,
        levels: &BTreeMap<String, (i16, UpgradeType)>,
        validate_only: bool,
    ) -> Result<ItemResults<String, ()>, ClientError> {
        let operation = || "changing features".to_owned();
        let attempt = || async {
            let build = |version| UpdateFeaturesRequest {
                timeout_ms: self.request_timeout_ms(),
                feature_updates: levels.iter().map(|(name, to)| update(name, *to, version)).collect(),
                validate_only,
            };
            let to = Destination::Controller;
            let timeout = self.client.config().request_timeout();
            let answer = self.client.call(&to, Lane::General, i16::MAX, timeout, build).await?.body;
            ClientError::check_with(answer.error_code, answer.error_message.as_deref(), operation)?;
            let mut outcomes: ItemResults<String, ()> =
                levels.keys().map(|name| (name.clone(), Ok(()))).collect();
            for result in &answer.results {
                let name = result.feature.to_string();
                let message = result.error_message.as_deref();
                let outcome =
                    ClientError::check_with(result.error_code, message, || format!("feature {name}"));
                outcomes.insert(name, outcome);
            }
            fail_if_controller_moved(outcomes.values())?;
            Ok(outcomes)
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }
}

fn update(name: &str, (level, kind): (i16, UpgradeType), version: i16) -> FeatureUpdateKey {
    let update =
        FeatureUpdateKey { feature: Str::from(name), max_version_level: level, ..Default::default() };
    match version {
        0 => FeatureUpdateKey { allow_downgrade: kind != UpgradeType::Upgrade, ..update },
        _ => FeatureUpdateKey { upgrade_type: kind as i8, ..update },
    }
}
