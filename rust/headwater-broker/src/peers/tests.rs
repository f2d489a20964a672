//! Connections to a node that answers late.

use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_env::net::MemoryConnection;
use headwater_env::sim::{self, SimEnv};
use headwater_protocol::{ApiKey, frame};
use tokio::time::sleep;

use super::*;
use crate::config::BrokerConfig;
use crate::security::Security;

const HEARTBEAT: Duration = Duration::from_millis(250);
const SLOW: Duration = Duration::from_secs(3);
const FOREVER: Duration = Duration::from_secs(3600);

/// A node, and the connections of another one to it.
struct SlowNode {
    peers: Peers,
    peer: Peer,
    accepted: AtomicUsize,
    /// The delays of its next responses. Later ones have none.
    delays: Mutex<std::vec::IntoIter<Duration>>,
}

impl SlowNode {
    async fn start(env: &SimEnv, delays: Vec<Duration>) -> Arc<Self> {
        let security = Security::load(env, &BrokerConfig::new("/data")).await.unwrap().between_nodes;
        let machine = env.new_machine();
        let listener = machine.listen("0.0.0.0:9092").await.unwrap();
        let endpoint =
            Endpoint { name: security.listener.clone(), host: machine.ip().to_string(), port: 9092 };
        let sender = Sender { cluster_id: Uuid::ZERO, node_id: 1, incarnation: Uuid::ZERO };
        let node = Arc::new(Self {
            peers: Peers::new(Env::clone(env), sender, security, CancellationToken::new()),
            peer: Peer { node_id: 2, endpoints: vec![endpoint] },
            accepted: AtomicUsize::new(0),
            delays: Mutex::new(delays.into_iter()),
        });
        let own = node.clone();
        env.spawn("accept", async move {
            while let Ok((net::Connection::Memory(connection), _)) = listener.accept().await {
                own.accepted.fetch_add(1, Ordering::Relaxed);
                machine.spawn("serve", own.clone().serve(connection));
            }
        });
        node
    }

    async fn serve(self: Arc<Self>, mut connection: MemoryConnection) {
        let hello =
            Hello { incarnation: Uuid::ZERO, cluster_id: None, node_id: Some(2), addresses: Vec::new() };
        let response = PeerResponse { error_code: 0, body: encode(&hello) };
        while let Ok(Some(request)) = connection.recv().await {
            let (header, _) = frame::decode_request::<PeerRequest>(request.concat().into()).unwrap();
            let delay = self.delays.lock().next().unwrap_or_default();
            sleep(delay).await;
            let frame = frame::encode_response(&response, ApiKey::Peer, PEER_VERSION, header.correlation_id);
            drop(connection.send(frame.unwrap().into_chunks()).await);
        }
    }

    async fn heartbeat(&self) -> bool {
        Transport::call(&self.peers, &self.peer, Lane::Heartbeat, Bytes::new(), HEARTBEAT).await.is_ok()
    }
}

#[test]
fn a_connection_outlasts_its_callers_unless_it_stays_silent() {
    // The first response is part of the handshake.
    for (delays, wait_max, connections) in [
        (vec![SLOW], CONNECT_WAIT_MAX, 1),
        (vec![FOREVER], CONNECT_WAIT_MAX, 2),
        (vec![Duration::ZERO, SLOW], HEARTBEAT, 1),
        (vec![Duration::ZERO, FOREVER], HEARTBEAT, 2),
    ] {
        sim::run(1, |env| async move {
            let node = SlowNode::start(&env, delays.clone()).await;
            assert!(!node.heartbeat().await);
            assert!(env.elapsed() < wait_max + HEARTBEAT, "{delays:?}");
            while !node.heartbeat().await {
                assert!(env.elapsed() < SILENCE_MAX + 2 * HEARTBEAT, "{delays:?}");
                sleep(HEARTBEAT).await;
            }
            assert_eq!(node.accepted.load(Ordering::Relaxed), connections, "{delays:?}");
        });
    }
}

#[test]
fn new_certificates_wait_for_the_check_of_a_slow_node() {
    sim::run(1, |env| async move {
        let node = SlowNode::start(&env, vec![SLOW, FOREVER]).await;
        let outcome =
            node.peers.try_certificates(&node.peer, node.peers.security(), &Chain(Vec::new())).await;
        assert!(outcome.unwrap_err().contains("has not checked"));
    });
}
