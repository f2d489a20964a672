//! The links on which small messages pass, but replication makes no progress. A wrong MTU is the usual cause.
//!
//! Only replication finds such a link, so no size of packets or batches is special. But once the cluster has moved its
//! leaders, no records may cross the link any more, and it would look healthy until the leaders return and stall again.
//! So a link stays on the list until it has carried an echo that is larger than any packet.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use headwater_env::{Env, TaskHandle};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::peers::{Kind, Purpose, Stall};

/// How long a link stays on the list in any case. If replication still uses it, it stalls again within this time.
const LISTED_MIN: Duration = Duration::from_secs(7);
const ECHO_BYTES: usize = 64 << 10;
const ECHO_TIMEOUT: Duration = Duration::from_secs(5);

/// The stalled links of this node, by the node at their other end.
#[derive(Default)]
pub(super) struct Stalls(BTreeMap<i32, StalledLink>);

struct StalledLink {
    stall: Stall,
    stalled_at: Instant,
    /// Whether the running echo has returned.
    echo: Option<TaskHandle<bool>>,
}

impl StalledLink {
    /// Starts an echo if one is due. Returns `false` if an echo has returned, or the other node was removed.
    fn check(&mut self, node_id: i32, env: &Env, cluster: &Cluster) -> bool {
        let Some(peer) = cluster.peer(node_id) else { return false };
        let is_echo_due = match &mut self.echo {
            None => env.now() >= self.stalled_at + LISTED_MIN,
            Some(echo) => match echo.now_or_never() {
                None => false,
                Some(Ok(true)) => return false,
                Some(_) => true,
            },
        };
        if is_echo_due {
            let peers = cluster.peers.clone();
            let message = (Kind::Echo, vec![0; ECHO_BYTES].into());
            let echo =
                async move { peers.send_to_peer(&peer, Purpose::Echo, message, ECHO_TIMEOUT).await.is_ok() };
            self.echo = Some(env.spawn("check-stalled-link", echo));
        }
        true
    }
}

impl Stalls {
    /// Records that replication with a node has stalled, although the node has answered all the time.
    pub(super) fn add(&mut self, node_id: i32, stall: Stall, now: Instant) {
        let stall = self.0.get(&node_id).map_or(stall, |known| known.stall.max(stall));
        self.0.insert(node_id, StalledLink { stall, stalled_at: now, echo: None });
    }

    /// Removes the links that work again, and starts echoes on the others.
    pub(super) fn check(&mut self, env: &Env, cluster: &Cluster) {
        self.0.retain(|node_id, link| link.check(*node_id, env, cluster));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i32, Stall)> {
        self.0.iter().map(|(node_id, link)| (*node_id, link.stall))
    }
}
