//! Transfers the frames of one connection between two simulated machines.

use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::network::SimNetwork;
use crate::net::{Frame, Hangup, KEEPALIVE_IDLE, MemoryConnection, MemoryReceiver, MemorySender, frame_size};
use crate::sync::Mutex;
use crate::time::sleep_until_some;

/// Number of frames of any size that can be in transit per direction.
const FRAMES_IN_FLIGHT_MAX: usize = 16;

/// Further frames are accepted up to this total size, so that many small ones can arrive together.
const BYTES_IN_FLIGHT_MAX: usize = 64 * 1024;

/// Maximum number of frames that are delivered without an acknowledgement, while the link in the other direction is
/// cut.
const UNACKNOWLEDGED_FRAMES_MAX: usize = 10;

/// How many bytes a connection sends in one turn on a link with limited bandwidth.
const TURN_BYTES: usize = 16 * 1024;

/// Identifies a connection to an observer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// Unique in the scenario.
    pub id: u64,
    /// The machine that has opened the connection.
    pub client: IpAddr,
    /// The machine that listens.
    pub server: IpAddr,
}

/// What an observer sees of a connection; see [`SimNetwork::observe`].
#[derive(Debug)]
pub enum Traffic<'a> {
    /// A frame has arrived at the server's machine.
    Request(&'a Frame),
    /// The server has sent a frame. The client receives what the observer leaves here.
    Response(&'a mut Frame),
    /// One direction has ended. Reported at least once, and after the last request.
    Closed,
}

type Observer = Box<dyn FnMut(Route, &mut Traffic<'_>) + Send>;

#[derive(Default)]
pub(super) struct Observers(Mutex<Vec<Observer>>);

impl Observers {
    pub(super) fn add(&self, observer: Observer) {
        self.0.lock().push(observer);
    }

    pub(super) fn report(&self, route: Route, mut traffic: Traffic<'_>) {
        for observer in self.0.lock().iter_mut() {
            observer(route, &mut traffic);
        }
    }
}

impl fmt::Debug for Observers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Observers").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToServer,
    ToClient,
}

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
        let network = &self.network;
        let route = Route { id: self.id, client: one.ip, server: other.ip };
        let there = async {
            carry(network, route, Direction::ToServer, &mut one.outgoing, &mut other.incoming).await;
            network.report(route, Traffic::Closed);
        };
        let back = async {
            carry(network, route, Direction::ToClient, &mut other.outgoing, &mut one.incoming).await;
            network.report(route, Traffic::Closed);
        };
        let lost = tokio::select! { biased;
            Ok(lost) = &mut self.lost => Some(lost),
            _ = async { tokio::join!(there, back) } => None,
        };
        network.report(route, Traffic::Closed);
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
    route: Route,
    direction: Direction,
    source: &mut MemoryReceiver,
    target: &mut MemorySender,
) {
    let (from, to) = match direction {
        Direction::ToServer => (route.client, route.server),
        Direction::ToClient => (route.server, route.client),
    };
    // Frames with their arrival times. `None` is the end of the connection.
    let mut in_flight: VecDeque<(Instant, Option<Frame>)> = VecDeque::new();
    let mut bytes_in_flight = 0;
    let mut unacknowledged = 0;
    loop {
        let has_ended = in_flight.back().is_some_and(|(_, last)| last.is_none());
        let has_room =
            !has_ended && (in_flight.len() < FRAMES_IN_FLIGHT_MAX || bytes_in_flight < BYTES_IN_FLIGHT_MAX);
        let arrival = in_flight.front().map(|(arrival, _)| *arrival);
        tokio::select! { biased;
            () = sleep_until_some(arrival) => {
                let bytes = in_flight.front().and_then(|(_, frame)| frame.as_ref()).map_or(0, frame_size);
                network.until(|state| {
                    if state.passes(to, from) {
                        unacknowledged = 0;
                    }
                    state.passes(from, to)
                        && state.fits(from, to, bytes)
                        && state.admits(route.client, route.server)
                        && unacknowledged < UNACKNOWLEDGED_FRAMES_MAX
                }).await;
                unacknowledged += 1;
                transmit(network, from, bytes, target).await;
                let Some((_, Some(frame))) = in_flight.pop_front() else { return target.close() };
                bytes_in_flight -= frame_size(&frame);
                let request = (direction == Direction::ToServer).then(|| frame.clone());
                if target.send(frame).await.is_err() {
                    return source.close();
                }
                if let Some(request) = request {
                    network.report(route, Traffic::Request(&request));
                }
            }
            frame = source.recv(), if has_room => {
                let mut frame = frame.unwrap_or(None);
                if let Some(frame) = &mut frame {
                    if direction == Direction::ToClient {
                        network.report(route, Traffic::Response(frame));
                    }
                    bytes_in_flight += frame_size(frame);
                }
                let arrival = now() + network.latency() + network.delay(from, to);
                let arrival = in_flight.back().map_or(arrival, |(last, _)| arrival.max(*last));
                in_flight.push_back((arrival, frame));
            }
        }
    }
}

/// Waits until a frame of this size has passed the link of its sender.
async fn transmit(network: &SimNetwork, from: IpAddr, bytes: usize, target: &MemorySender) {
    for start in (0..bytes).step_by(TURN_BYTES) {
        let Some(sent_at) = network.transmit(from, TURN_BYTES.min(bytes - start), now()) else { return };
        sleep_until(sent_at).await;
        target.note_arrival();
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
