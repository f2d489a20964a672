//! The time of a cluster, with which clients check their own clock before they delete old data.

use headwater_env::TimeRange;
use headwater_macros::boxed;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;

use super::{Admin, ConfigChange, ConfigResource};
use crate::error::ClientError;

/// The setting for all brokers that [`Admin::confirm_time`] changes.
pub const CONFIRMED_TIME_SETTING: &str = "headwater.time.confirmed.ms";

impl Admin {
    /// Returns the bounds of the true time, as a node sees them. Returns `None` for Apache Kafka, which does not tell.
    #[boxed]
    pub async fn cluster_time(&self) -> Result<Option<TimeRange>, ClientError> {
        let request = |_| ApiVersionsRequest {
            client_software_name: "headwater".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            asks_time: true,
            ..ApiVersionsRequest::default()
        };
        let ask = || self.client.call_any(i16::MAX, request);
        let reply = self.client.retrying(self.limit(), &|| "asking for the time".to_owned(), ask).await?;
        Ok(reply.body.time.map(|time| TimeRange { earliest_ms: time.earliest_ms, latest_ms: time.latest_ms }))
    }

    /// Tells a Headwater cluster that it is `now_ms`. Nodes whose clocks agree no longer wait after a jump, and delete
    /// what has expired.
    #[boxed]
    pub async fn confirm_time(&self, now_ms: i64) -> Result<(), ClientError> {
        let change = ConfigChange::Set(CONFIRMED_TIME_SETTING.to_owned(), now_ms.to_string());
        let changes = [(ConfigResource::Broker(None), vec![change])].into();
        self.alter_configs(&changes, false).await?.into_values().collect()
    }
}
