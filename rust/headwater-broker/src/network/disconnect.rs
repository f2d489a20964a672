//! Disconnects the clients of a broker that is [cut off](crate::cluster::isolation) from the cluster.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::time::Backoff;

use crate::server::Server;

/// The delay between the expiry of this broker's session and the first disconnection; each further delay is twice as
/// long. One disconnection is not enough: if this broker led the metadata quorum, the others take over later.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The longest delay between two disconnections. The broker serves clients in this time, because it cannot tell whether
/// it is cut off or the other nodes have failed.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long clients cannot reconnect. Otherwise kafka-python and aiokafka often request metadata here again, and this
/// broker still names itself as the leader.
const REJECTION: Duration = Duration::from_secs(1);

/// Disconnects clients repeatedly while this broker is isolated, so that they look for the leaders on other brokers.
pub(crate) async fn disconnect_clients(server: Arc<Server>) {
    let work = async {
        loop {
            server.session_expiry.isolation_changed(false).await;
            tracing::warn!(
                "this node has lost the metadata quorum: more than half of the voters are down, or it is cut off from \
                 them; `headwater cluster status` shows which"
            );
            let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
            while tokio::time::timeout(backoff.next_pause(), server.session_expiry.isolation_changed(true))
                .await
                .is_err()
            {
                if server.cluster.shares_led_partitions() {
                    tracing::warn!("disconnecting clients, because this broker is cut off from the cluster");
                    server.tcp_clients.reject_for(REJECTION).await;
                }
            }
            tracing::info!("this node has reached the metadata quorum again");
        }
    };
    tokio::select! { biased;
        () = server.tasks.stop.cancelled() => {}
        () = work => {}
    }
}
