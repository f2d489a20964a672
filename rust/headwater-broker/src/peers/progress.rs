//! Measures whether replication with other nodes makes progress, for [`crate::health`].
//!
//! A fetch is judged by the bytes that arrive, not by how long the whole response takes. So a slow link is never taken
//! for a broken one, however large the batches are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_controller::{Peer, TransportError};
use headwater_protocol::messages::fetch::{FetchRequest, FetchResponse};
use tokio::time::{Instant, timeout};

use super::{Peers, Purpose, Stall};

/// A call that fails after this long without progress has stalled. Calls that fail sooner have another problem.
const STALL_MIN: Duration = Duration::from_secs(4);
/// How often a waiting fetch looks for new bytes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time for one response, even if its bytes keep arriving.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// What replication has experienced since the last call of [`Peers::take_progress`].
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The nodes from which parts of a long response have arrived.
    pub(crate) sending: BTreeSet<i32>,
    /// The nodes with which a call has stalled. They may also be down.
    pub(crate) stalled: BTreeMap<i32, Stall>,
}

impl Peers {
    /// Sends the fetch of a follower, and waits for the response until nothing has arrived for `silence_max`.
    pub(crate) async fn fetch(
        &self,
        peer: &Peer,
        (request, version): (&FetchRequest, i16),
        silence_max: Duration,
    ) -> Result<FetchResponse, TransportError> {
        let env = &self.0.env;
        let node_id = peer.node_id;
        let unreachable = |reason: String| TransportError::Unreachable { node_id, reason };
        let link = self.link_soon(peer, Purpose::Fetch).await?;
        let mut arrivals = link.arrivals();
        let mut arrived_at = env.awake_now();
        let answer = link.call(request, version, RESPONSE_TIME_MAX.max(silence_max));
        let answer = answer.map_err(|error| unreachable(error.to_string()))?;
        tokio::pin!(answer);
        loop {
            if let Ok(answer) = timeout(CHECK_INTERVAL, &mut answer).await {
                return answer.map_err(|error| unreachable(error.to_string()));
            }
            if link.arrivals() != arrivals {
                arrivals = link.arrivals();
                arrived_at = env.awake_now();
                self.0.progress.lock().sending.insert(node_id);
            } else if env.awake_now() - arrived_at >= silence_max {
                self.note_failure(node_id, Stall::Fetch, arrived_at);
                self.disconnect(node_id, Purpose::Fetch);
                return Err(unreachable(format!("nothing received for {silence_max:?}")));
            }
        }
    }

    /// Returns what has happened since the last call.
    pub(crate) fn take_progress(&self) -> Progress {
        std::mem::take(&mut self.0.progress.lock())
    }

    /// Records a failed call that has made no progress `since` then, if it has stalled.
    pub(super) fn note_failure(&self, node_id: i32, stall: Stall, since: Instant) {
        if self.0.env.awake_now() - since >= STALL_MIN {
            let stalled = &mut self.0.progress.lock().stalled;
            stalled.entry(node_id).and_modify(|known| *known = stall.max(*known)).or_insert(stall);
        }
    }
}
