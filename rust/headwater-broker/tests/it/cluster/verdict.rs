//! Asks a cluster for its health, as a new client.

use headwater_client::admin::ClusterHealth;
use headwater_client::{Admin, AdminConfig};

use super::*;

pub(super) fn admin(env: &SimEnv, bootstrap: &str) -> Admin {
    let bootstrap = Bootstrap::parse(bootstrap).unwrap();
    Admin::new(env.new_machine().into(), bootstrap, AdminConfig::default()).unwrap()
}

/// Checks the health with a new client, within 5 seconds of simulated time.
pub(super) async fn health(env: &SimEnv, bootstrap: &str) -> ClusterHealth {
    timeout(Duration::from_secs(5), admin(env, bootstrap).cluster_health()).await.expect("a verdict in time")
}
