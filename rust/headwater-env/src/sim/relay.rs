//! Transfers the frames of one connection between two simulated machines.

use std::collections::VecDeque;
use std::net::IpAddr;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::network::SimNetwork;
use crate::net::{Frame, Hangup, KEEPALIVE_IDLE, MemoryConnection, MemoryReceiver, MemorySender};
use crate::time::sleep_until_some;

/// Maximum number of frames in transit per direction.
const FRAMES_IN_FLIGHT_MAX: usize = 16;

/// Maximum number of frames that are delivered without an acknowledgement, while the link in the other direction is
/// cut.
const UNACKNOWLEDGED_FRAMES_MAX: usize = 10;

/// Transfers the frames of one connection. It does not belong to a machine.
pub(super) struct Relay {
    network: SimNetwork,
    id: u64,
    ends: [End; 2],
    /// Receives the index of the end whose machine has lost power.
    lost: oneshot::Receiver<usize>,
}

/// One end of the connection, from the perspective of the network.
pub(super) struct End {
    ip: IpAddr,
    /// Receives the frames that the machine sends.
    outgoing: MemoryReceiver,
    incoming: MemorySender,
    hangup: Hangup,
}

impl End {
    pub(super) fn new(ip: IpAddr, network_side: MemoryConnection, hangup: Hangup) -> Self {
        let (incoming, outgoing) = network_side.split();
        Self { ip, outgoing, incoming, hangup }
    }
}

impl Relay {
    pub(super) fn new(network: SimNetwork, id: u64, ends: [End; 2], lost: oneshot::Receiver<usize>) -> Self {
        Self { network, id, ends, lost }
    }

    /// Runs until the connection has ended for both machines.
    pub(super) async fn run(mut self) {
        let [one, other] = &mut self.ends;
        let there = carry(&self.network, (one.ip, &mut one.outgoing), (other.ip, &mut other.incoming));
        let back = carry(&self.network, (other.ip, &mut other.outgoing), (one.ip, &mut one.incoming));
        let lost = tokio::select! { biased;
            Ok(lost) = &mut self.lost => Some(lost),
            _ = async { tokio::join!(there, back) } => None,
        };
        match lost {
            Some(0) => reset_survivor(&self.network, one.ip, other).await,
            Some(_) => reset_survivor(&self.network, other.ip, one).await,
            None => {}
        }
        self.network.forget(self.id);
    }
}

/// Transfers frames in one direction until either end is closed.
async fn carry(
    network: &SimNetwork,
    (from, source): (IpAddr, &mut MemoryReceiver),
    (to, target): (IpAddr, &mut MemorySender),
) {
    // Frames with their arrival times. `None` is the end of the connection.
    let mut in_flight: VecDeque<(Instant, Option<Frame>)> = VecDeque::new();
    let mut unacknowledged = 0;
    loop {
        let has_ended = in_flight.back().is_some_and(|(_, last)| last.is_none());
        let has_room = !has_ended && in_flight.len() < FRAMES_IN_FLIGHT_MAX;
        let arrival = in_flight.front().map(|(arrival, _)| *arrival);
        tokio::select! { biased;
            () = sleep_until_some(arrival) => {
                network.until(|state| {
                    if state.passes(to, from) {
                        unacknowledged = 0;
                    }
                    state.passes(from, to) && unacknowledged < UNACKNOWLEDGED_FRAMES_MAX
                }).await;
                unacknowledged += 1;
                let Some((_, Some(frame))) = in_flight.pop_front() else { return target.close() };
                if target.send(frame).await.is_err() {
                    return source.close();
                }
            }
            frame = source.recv(), if has_room => {
                let arrival = now() + network.latency();
                let arrival = in_flight.back().map_or(arrival, |(last, _)| arrival.max(*last));
                in_flight.push_back((arrival, frame.unwrap_or(None)));
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the paused clock of the runtime")]
fn now() -> Instant {
    Instant::now()
}

/// Handles a connection after one machine has lost power. The other end only sees a reset once that machine is back and
/// receives a packet of the unknown connection: the next frame, or a keep-alive probe.
async fn reset_survivor(network: &SimNetwork, lost: IpAddr, survivor: &mut End) {
    network.until(|state| state.is_linked(survivor.ip, lost)).await;
    let probe = network.time_below(KEEPALIVE_IDLE);
    if let Ok(Ok(None)) = timeout(probe, survivor.outgoing.recv()).await {
        return;
    }
    sleep(network.latency()).await;
    survivor.hangup.close();
}
