//! Disconnects the clients of a broker that is [cut off](crate::isolation) from the cluster.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;

use crate::server::Server;

/// The delay before each round of disconnections, once this broker's session has expired. Other brokers take over
/// immediately, or after another session timeout if this one also led the metadata quorum.
const DISCONNECTIONS: [Duration; 5] = [
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];

/// Disconnects clients when this broker is isolated, so that they look for the leaders on other brokers. If these have
/// no new leaders yet, clients return here and are disconnected again, but only a few times: all other brokers may have
/// failed.
pub(crate) async fn disconnect_clients<E: Env>(server: Arc<Server<E>>) {
    let work = async {
        loop {
            server.session_expiry.isolation_changed(false).await;
            for pause in DISCONNECTIONS {
                if tokio::time::timeout(pause, server.session_expiry.isolation_changed(true)).await.is_err()
                    && server.cluster.shares_led_partitions()
                {
                    tracing::warn!("disconnecting clients, because this broker is cut off from the cluster");
                    server.disconnect_clients();
                }
            }
            server.session_expiry.isolation_changed(true).await;
        }
    };
    tokio::select! { biased;
        () = server.tasks.stop.cancelled() => {}
        () = work => {}
    }
}
