//! Administers topics, configurations, groups, offsets, users, ACLs, quotas and features.
//!
//! One method per operation. Each retries retriable errors within `default.api.timeout.ms`. A call fails as a whole
//! only if the cluster cannot be reached; otherwise each requested item has its own result. A retry never reports the
//! effect of the call's own earlier attempt as a conflict (`repeats.rs`).
//!
//! Not supported yet: delegation tokens.

mod access_checks;
mod acls;
mod append;
mod cluster;
mod configs;
mod features;
mod fetch;
mod group_types;
mod groups;
mod health;
mod lag;
mod log_dirs;
mod mirrors;
mod outcomes;
mod quorum;
mod quotas;
mod reader_group;
mod reassignments;
mod records;
mod redrive;
mod registry;
mod repeats;
mod retention;
mod scram;
mod share_offsets;
mod time;
mod topic_settings;
mod topics;
mod transactions;
mod types;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use access_checks::check_user_name;
pub use acls::{Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType};
pub(crate) use configs::Configs;
pub use features::{Feature, Features, UpgradeType};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;
pub use headwater_security::ScramMechanism;
pub use health::{
    ClusterHealth, Loss, Move, NodeHealth, NodeState, PartitionHealth, TopicHealth, Traffic, Verdict,
};
pub use lag::{GivenUp, GroupLag, PartitionLag, ShareLag, TotalLag};
pub use log_dirs::LogDirDescription;
pub use outcomes::Uncommitted;
pub use quorum::QuorumMembers;
pub use quotas::{QuotaChanges, QuotaEntity, Quotas};
pub use reader_group::{ReaderGroup, StoredOffsets};
pub(crate) use redrive::DEAD_LETTER_TOPIC;
pub use redrive::Redriven;
pub use retention::{RETENTION_GROUPS, RETENTION_GROUPS_DEFAULT, RetentionHold};
pub use scram::{ScramChanges, ScramCredentials, ScramPassword, parse_scram_mechanism};
pub use time::CONFIRMED_TIME_SETTING;
pub use topic_settings::TopicSettings;
pub use transactions::TransactionDescription;
pub use types::*;

use crate::client::Client;
use crate::config::AdminConfig;
use crate::error::ClientError;
use crate::net::Bootstrap;

/// One result per requested item.
pub type ItemResults<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// Administers one cluster. Cheap to clone; all clones share one client.
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    config: AdminConfig,
    /// The cluster that the last check of the health has found, with its fenced nodes.
    monitored: Arc<Mutex<Option<ClusterDescription>>>,
}

impl Admin {
    /// Creates an admin client. It connects on first use.
    pub fn new(env: Env, bootstrap: Bootstrap, config: AdminConfig) -> Result<Self, ClientError> {
        config.validate()?;
        let client = Client::new(env, bootstrap, config.client.clone())?;
        Ok(Self::with_client(client, config))
    }

    /// Creates an admin client that shares the connections of `client`; [`close`](Self::close) closes them.
    pub fn with_client(client: Client, config: AdminConfig) -> Self {
        Self { client, config, monitored: Arc::default() }
    }

    /// Returns the underlying client, for metadata and raw requests.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a handle to the same client whose calls use `limit` instead of `default.api.timeout.ms`.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        let mut limited = self.clone();
        limited.config.default_api_timeout_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        limited
    }

    /// Closes all connections and stops all tasks.
    pub fn close(&self) {
        self.client.close();
    }

    /// Returns the timeout of one operation, including retries.
    fn limit(&self) -> Duration {
        Duration::from_millis(self.config.default_api_timeout_ms)
    }

    /// Returns the `timeout_ms` that requests send to brokers.
    fn request_timeout_ms(&self) -> i32 {
        i32::try_from(self.client.config().request_timeout_ms).unwrap_or(i32::MAX)
    }
}

/// Fails the whole attempt if any item reports NOT_CONTROLLER, so that the request is retried.
fn fail_if_controller_moved<'a, T: 'a>(
    outcomes: impl IntoIterator<Item = &'a Result<T, ClientError>>,
) -> Result<(), ClientError> {
    for outcome in outcomes {
        if let Err(error) = outcome
            && error.is(ErrorCode::NotController)
        {
            return Err(error.clone());
        }
    }
    Ok(())
}
