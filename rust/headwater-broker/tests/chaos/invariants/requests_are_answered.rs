//! Every request is answered, in order, or its connection is closed. This holds for clients and between nodes.
//!
//! Time counts from when a request is the oldest of its connection, and only while both machines run at their usual
//! speed and can reach each other.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::net::Frame;
use headwater_env::sim::{Route, SimEnv, Traffic};
use headwater_env::sync::Mutex;
use headwater_protocol::messages::delete_records::DeleteRecordsRequest;
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_protocol::{ApiKey, Request, frame};

use super::{Invariant, Nodes};
use crate::STEP;
use crate::nodes::DISK_DELAY_MS_MAX;

/// How much longer than a request asks for a node may take. A broker's own timeouts are at most 30 seconds.
const DELAY_MAX: Duration = Duration::from_secs(35);
/// How long a member waits for the others. Each of them acts or loses its session within 30 seconds.
const REBALANCE_MS_MAX: i32 = 90_000;

pub(super) struct RequestsAreAnswered {
    env: SimEnv,
    /// The unanswered requests of each connection that has any, oldest first.
    connections: Arc<Mutex<BTreeMap<Route, VecDeque<Unanswered>>>>,
}

#[derive(Debug)]
struct Unanswered {
    api: ApiKey,
    correlation_id: i32,
    waited: Duration,
    wait_max: Duration,
}

impl RequestsAreAnswered {
    pub(super) fn new(env: &SimEnv) -> RequestsAreAnswered {
        let invariant = RequestsAreAnswered { env: env.clone(), connections: Arc::default() };
        let connections = invariant.connections.clone();
        env.network().observe(move |route, traffic| {
            let mut connections = connections.lock();
            let requests = connections.entry(route).or_default();
            match traffic {
                Traffic::Request(frame) => requests.extend(Unanswered::new(frame)),
                // There is no request if the client has closed the connection.
                Traffic::Response(frame) => {
                    let answered = i32::from_be_bytes(start_of(frame));
                    let oldest = requests.pop_front().filter(|oldest| oldest.correlation_id != answered);
                    assert!(oldest.is_none(), "{route:?}: response {answered} has overtaken {oldest:?}");
                }
                Traffic::Closed => requests.clear(),
            }
            if requests.is_empty() {
                connections.remove(&route);
            }
        });
        invariant
    }
}

impl Invariant for RequestsAreAnswered {
    fn on_step(&mut self, nodes: &Nodes) {
        let usual = Duration::from_millis(DISK_DELAY_MS_MAX);
        let stalled = nodes.all.iter().map(|node| &node.env).filter(|env| env.is_stalled(usual));
        let stalled: Vec<IpAddr> = stalled.map(SimEnv::ip).collect();
        for (route, requests) in self.connections.lock().iter_mut() {
            let is_stalled = stalled.contains(&route.client) || stalled.contains(&route.server);
            if !is_stalled && self.env.network().is_linked(route.client, route.server) {
                let oldest = &mut requests[0];
                oldest.waited += STEP;
                assert!(oldest.waited <= oldest.wait_max, "{route:?}: no response to {:?}", oldest.api);
            }
        }
    }
}

impl Unanswered {
    /// Returns `None` if the request has no response.
    fn new(frame: &Frame) -> Option<Unanswered> {
        let [key_high, key_low, _, _, correlation_id @ ..] = start_of::<8>(frame);
        let api = ApiKey::from_i16(i16::from_be_bytes([key_high, key_low])).unwrap();
        let asked_ms = match api {
            ApiKey::Produce => match decode::<ProduceRequest>(frame) {
                ProduceRequest { acks: 0, .. } => return None,
                request => request.timeout_ms,
            },
            ApiKey::Fetch => decode::<FetchRequest>(frame).max_wait_ms,
            ApiKey::DeleteRecords => decode::<DeleteRecordsRequest>(frame).timeout_ms,
            ApiKey::JoinGroup | ApiKey::SyncGroup => REBALANCE_MS_MAX,
            _ => 0,
        };
        let wait_max = DELAY_MAX + Duration::from_millis(asked_ms.try_into().unwrap_or(0));
        let correlation_id = i32::from_be_bytes(correlation_id);
        Some(Unanswered { api, correlation_id, waited: Duration::ZERO, wait_max })
    }
}

fn start_of<const N: usize>(frame: &Frame) -> [u8; N] {
    let mut bytes = frame.iter().flatten();
    std::array::from_fn(|_| *bytes.next().unwrap())
}

fn decode<R: Request>(frame: &Frame) -> R {
    frame::decode_request(frame.concat().into()).unwrap().1
}
