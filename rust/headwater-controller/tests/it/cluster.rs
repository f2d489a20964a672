//! Three controllers on simulated machines: each one can fail, and no acknowledged change is lost.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_controller::{
    Answer, BrokerError, BrokerRegistration, BrokerState, Controller, ControllerOptions, Endpoint,
    JoiningNode, Lane, MetadataImage, NewTopic, Owner, Peer, ProposeError, TopicError, Transport,
    TransportError,
};
use headwater_env::net::{Connection, Listener};
use headwater_env::sim::{self, SimEnv};
use headwater_env::sync::Mutex;
use headwater_record::Uuid;
use tokio::time::{sleep, timeout};

use super::directory;

const PORT: u16 = 9092;
const CLUSTER: Uuid = Uuid::from_bytes([9; 16]);

/// Sends each message over a separate connection.
struct SimTransport(SimEnv);

impl Transport for SimTransport {
    fn call(&self, peer: &Peer, _: Lane, message: Bytes, time: Duration) -> Answer {
        let env = self.0.clone();
        let node_id = peer.node_id;
        let endpoint = peer.endpoints.first().cloned();
        Box::pin(async move {
            let Some(endpoint) = endpoint else {
                // The address of node 1 is unknown until its registration has been replayed.
                return Err(TransportError::Unreachable { node_id, reason: "no address yet".into() });
            };
            let exchange = async {
                let Connection::Memory(mut connection) = env.connect(&endpoint.host, endpoint.port).await?
                else {
                    panic!("a socket in a simulation");
                };
                connection.send(vec![message]).await?;
                let answer = connection.recv().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
                Ok::<Bytes, io::Error>(answer.concat().into())
            };
            match timeout(time, exchange).await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    Err(TransportError::ConnectionRefused { node_id, reason: error.to_string() })
                }
                Ok(Err(error)) => Err(TransportError::Unreachable { node_id, reason: error.to_string() }),
                Err(_) => Err(TransportError::Unreachable { node_id, reason: "no answer in time".into() }),
            }
        })
    }
}

async fn serve(env: SimEnv, listener: Listener, controller: Controller) {
    while let Ok((Connection::Memory(mut connection), _)) = listener.accept().await {
        let controller = controller.clone();
        env.spawn("answers", async move {
            while let Ok(Some(message)) = connection.recv().await {
                let Ok(answer) = controller.handle(message.concat().into()).await else { return };
                if connection.send(vec![answer]).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// A machine and its controller, if it is running.
struct Node {
    id: i32,
    env: SimEnv,
    controller: Option<Controller>,
}

impl Node {
    fn endpoints(&self) -> Vec<Endpoint> {
        vec![Endpoint { name: "PLAINTEXT".into(), host: self.env.ip().to_string(), port: PORT }]
    }

    /// Starts the controller and the broker.
    async fn start(&mut self) {
        self.open().await;
        let registration = self.registration();
        self.env.spawn("broker", live(self.controller().clone(), registration));
    }

    /// Starts the controller.
    async fn open(&mut self) {
        let options = ControllerOptions {
            cluster_id: Some(CLUSTER),
            transport: Arc::new(SimTransport(self.env.clone())),
            snapshot_entries: 40,
            ..ControllerOptions::new(self.id)
        };
        let env = self.env.clone();
        let starting = self.env.spawn("starts", async move {
            let controller = Controller::open(env.clone().into(), directory(), options).await.unwrap();
            let listener = env.listen(&format!("0.0.0.0:{PORT}")).await.unwrap();
            env.spawn("serves", serve(env.clone(), listener, controller.clone()));
            controller
        });
        self.controller = Some(starting.await.unwrap());
    }

    /// Returns the registration of a new process.
    fn registration(&self) -> BrokerRegistration {
        BrokerRegistration {
            node_id: self.id,
            raft_id: self.controller().raft_id(),
            incarnation: Uuid::random(|bytes| self.env.fill_random(bytes)),
            listeners: self.endpoints(),
            rack: None,
            directories: vec![Uuid::from_bytes([100 + self.id as u8; 16])],
            lost_page_cache: false,
            last_run: headwater_controller::LastRun::default(),
            accepts_data_loss: false,
            metadata_level_max: headwater_controller::METADATA_LEVEL_MAX,
        }
    }

    async fn stop(&mut self, with_power: bool) {
        self.controller = None;
        self.env = if with_power { self.env.kill().await } else { self.env.power_cut().await };
    }

    fn controller(&self) -> &Controller {
        self.controller.as_ref().expect("the node runs")
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.controller().image()
    }
}

/// Simulates a broker: registers, becomes active and sends heartbeats.
async fn live(controller: Controller, registration: BrokerRegistration) {
    let node_id = registration.node_id;
    let epoch = loop {
        match controller.register_broker(registration.clone()).await {
            Ok(epoch) => break epoch,
            Err(BrokerError::Propose(_)) => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("node {node_id} is not registered: {error}"),
        }
    };
    loop {
        if !controller.image().brokers.is_active(node_id) {
            // Retry: there is no leader at the moment.
            let _ = controller.set_broker_state(node_id, epoch, BrokerState::Active).await;
        }
        match controller.keep_session(node_id, epoch, Duration::from_secs(1)).await {
            Ok(()) | Err(BrokerError::Propose(_)) => {}
            Err(error) => panic!("node {node_id} was replaced: {error}"),
        }
        sleep(Duration::from_secs(2)).await;
    }
}

struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a cluster: node 1 creates it, the others join.
    async fn found(env: &SimEnv) -> Cluster {
        let nodes = (1..=3).map(|id| Node { id, env: env.new_machine(), controller: None }).collect();
        let mut cluster = Cluster { nodes };
        cluster.nodes[0].start().await;
        cluster.join(1).await;
        cluster.join(2).await;
        cluster.all_active().await;
        let mut voters = 0;
        while voters < 3 {
            sleep(Duration::from_secs(1)).await;
            voters = cluster.nodes[0].controller().members().iter().filter(|member| member.is_voter).count();
        }
        cluster
    }

    /// Starts a node with an empty disk, which joins the cluster.
    async fn join(&mut self, index: usize) {
        let node = &self.nodes[index];
        let directory_id = Uuid::random(|bytes| node.env.fill_random(bytes));
        let joining_node = JoiningNode {
            directory: directory_id,
            node_id: Some(node.id),
            accepts_data_loss: true,
            endpoints: node.endpoints(),
            metadata_level_max: headwater_controller::METADATA_LEVEL_MAX,
        };
        let joined = self.running().controller().join(joining_node).await.unwrap();
        Owner::join(&node.env, &directory(), directory_id, joined).unwrap();
        self.nodes[index].start().await;
    }

    /// Replaces a node with a new machine that has the same node id. Returns the old one, which is stopped.
    async fn replace(&mut self, index: usize) -> Node {
        self.nodes[index].stop(true).await;
        let id = self.nodes[index].id;
        let mut images = self.running().controller().watch();
        images.wait_for(|image| !image.brokers.is_unfenced(id)).await.unwrap();
        let new = Node { id, env: self.nodes[index].env.new_machine(), controller: None };
        let old = std::mem::replace(&mut self.nodes[index], new);
        self.join(index).await;
        old
    }

    fn running(&self) -> &Node {
        self.nodes.iter().find(|node| node.controller.is_some()).expect("a node runs")
    }

    /// Waits until all brokers are active, and every node has all current metadata.
    async fn all_active(&self) {
        let newest = self.nodes.iter().map(|node| node.image().index).max().unwrap();
        for node in &self.nodes {
            let mut images = node.controller().watch();
            let all = |image: &Arc<MetadataImage>| {
                image.index >= newest && (1..=3).all(|id| image.brokers.is_active(id))
            };
            let active = timeout(Duration::from_secs(60), images.wait_for(all)).await;
            assert!(active.is_ok(), "node {} sees {:?}", node.id, node.image().brokers);
        }
    }

    fn leader(&self) -> Option<usize> {
        let leads = |node: &Node| node.controller.as_ref().is_some_and(|one| one.leader() == Some(node.id));
        self.nodes.iter().position(leads)
    }
}

fn topic(name: String) -> NewTopic {
    NewTopic::new(name, 2, 3)
}

#[test]
fn after_the_leader_is_killed_any_node_creates_topics() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        for node in &cluster.nodes {
            let created = node.controller().create_topics(vec![topic(format!("t{}", node.id))], false).await;
            assert_eq!(created[0].as_ref().unwrap().partitions, 2);
            assert!(node.image().topics.by_name(&format!("t{}", node.id)).is_some());
        }
        let dead = cluster.leader().unwrap();
        cluster.nodes[dead].stop(true).await;
        let killed_at = env.now();
        for node in cluster.nodes.iter().filter(|node| node.controller.is_some()) {
            let mut request = topic(format!("after{}", node.id));
            request.replication_factor = 2;
            node.controller().create_topics(vec![request], false).await.remove(0).unwrap();
        }
        assert!(env.now() - killed_at < Duration::from_secs(4), "{:?}", env.now() - killed_at);
        cluster.nodes[dead].start().await;
        cluster.all_active().await;
        assert_eq!(cluster.nodes[dead].image().topics.len(), 5);
    });
}

#[test]
fn a_restarted_leader_leads_in_a_new_term() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        let term = cluster.nodes[leader].image().term;
        // Restart it before the others notice.
        cluster.nodes[leader].stop(false).await;
        cluster.nodes[leader].start().await;
        let controller = cluster.nodes[leader].controller();
        controller.create_topics(vec![topic("a".into())], false).await.remove(0).unwrap();
        assert!(controller.image().term > term);
    });
}

#[test]
fn a_replaced_machine_does_not_take_its_node_id_back() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let index = (cluster.leader().unwrap() + 1) % 3;
        let mut old = cluster.replace(index).await;
        cluster.all_active().await;
        let epoch = cluster.nodes[index].image().brokers.get(old.id).unwrap().epoch;
        old.open().await;
        let answer = old.controller().register_broker(old.registration()).await;
        assert_eq!(answer, Err(BrokerError::Replaced(old.id)));
        assert_eq!(cluster.running().image().brokers.get(old.id).unwrap().epoch, epoch);
    });
}

#[test]
fn a_new_leader_completes_the_replacement_of_a_voter() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        cluster.replace((leader + 1) % 3).await;
        let voters = |node: &Node| {
            let members = node.controller().members().into_iter();
            members.filter(|member| member.is_voter).map(|member| member.node_id).collect::<Vec<_>>()
        };
        // The old and the new voters apply together until the change is complete.
        while voters(&cluster.nodes[(leader + 2) % 3]).len() < 4 {
            sleep(Duration::from_micros(100)).await;
        }
        cluster.nodes[leader].stop(true).await;
        cluster.nodes[leader].start().await;
        sleep(Duration::from_secs(30)).await;
        cluster.all_active().await;
        let mut nodes = voters(cluster.running());
        nodes.sort_unstable();
        assert_eq!(nodes, [1, 2, 3]);
    });
}

/// A restarted process answers while it opens its logs. It may have lost records that only the other broker has.
#[test]
fn two_failed_brokers_stay_eligible_while_one_of_them_starts() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        let [first, second] = [1, 2].map(|step| (leader + step) % 3);
        let request = NewTopic::new("a", 6, 2);
        cluster.nodes[leader].controller().create_topics(vec![request], false).await.remove(0).unwrap();
        cluster.nodes[first].stop(true).await;
        sleep(Duration::from_secs(1)).await;
        cluster.nodes[second].stop(true).await;
        cluster.nodes[second].open().await;
        let failed = BTreeSet::from([first, second].map(|index| cluster.nodes[index].id));
        let mut images = cluster.nodes[leader].controller().watch();
        let are_fenced =
            |image: &Arc<MetadataImage>| failed.iter().all(|node_id| !image.brokers.is_unfenced(*node_id));
        let image = images.wait_for(are_fenced).await.unwrap().clone();
        let partitions = &image.topics.by_name("a").unwrap().partitions;
        let on_both =
            partitions.iter().filter(|partition| partition.replicas.iter().all(|id| failed.contains(id)));
        let eligible = on_both.map(|partition| [&partition.isr[..], &partition.elr].concat().len());
        assert_eq!(eligible.collect::<Vec<_>>(), [2, 2], "{partitions:?}");
    });
}

#[test]
fn a_minority_accepts_nothing() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        let alone = &cluster.nodes[leader];
        for other in cluster.nodes.iter().filter(|node| node.id != alone.id) {
            env.network().cut_both(alone.env.ip(), other.env.ip());
        }
        let rejected = alone.controller().create_topics(vec![topic("a".into())], false).await.remove(0);
        assert!(matches!(rejected, Err(TopicError::Propose(ProposeError::NoQuorum))), "{rejected:?}");
        env.network().heal_all();
        cluster.all_active().await;
    });
}

#[test]
fn a_leader_without_a_quorum_can_stop() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        for index in (0..3).filter(|index| *index != leader) {
            cluster.nodes[index].stop(true).await;
        }
        let controller = cluster.nodes[leader].controller().clone();
        let waiting = env.spawn("waits", {
            let controller = controller.clone();
            async move { controller.create_topics(vec![topic("a".into())], false).await.remove(0) }
        });
        sleep(Duration::from_secs(1)).await;
        assert!(timeout(Duration::from_secs(10), controller.shutdown()).await.is_ok());
        assert!(waiting.await.unwrap().is_err());
    });
}

#[test]
fn a_member_with_a_full_disk_catches_up_when_there_is_space() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let leader = cluster.leader().unwrap();
        let follower = &cluster.nodes[(leader + 1) % 3];
        follower.env.disk().set_capacity(0);
        // More than the preallocated space of the log, and then more than the leader keeps in its log.
        for number in 0..60 {
            let topics = (0..50).map(|index| topic(format!("t{number}-{index}"))).collect();
            let created = cluster.nodes[leader].controller().create_topics(topics, false).await;
            assert!(created.iter().all(Result::is_ok));
        }
        sleep(Duration::from_secs(60)).await;
        assert_eq!(follower.controller().defect(), None);
        assert!(follower.image().topics.len() < 3000);
        // It does not know the partitions that it should lead, so others lead them.
        let image = cluster.nodes[leader].image();
        assert!(!image.brokers.is_unfenced(follower.id));
        let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
        assert!(partitions.map(|partition| partition.leader).all(|id| id > 0 && id != follower.id));
        follower.env.disk().remove_capacity_limit();
        cluster.all_active().await;
        assert_eq!(follower.image().topics.len(), 3000);
    });
}

#[test]
fn a_leader_with_a_full_disk_hands_over() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.all_active().await;
        let leader = cluster.leader().unwrap();
        cluster.nodes[leader].env.disk().set_capacity(0);
        for number in 0..60 {
            let topics = (0..50).map(|index| topic(format!("t{number}-{index}"))).collect();
            let created = cluster.nodes[(leader + 1) % 3].controller().create_topics(topics, false).await;
            assert!(created.iter().all(Result::is_ok), "{created:?}");
        }
        assert_ne!(cluster.leader(), Some(leader));
    });
}

/// The responses that clients have received.
#[derive(Debug, Default, PartialEq)]
struct History {
    created: Vec<String>,
    producer_ids: BTreeSet<i64>,
}

/// The running controllers, by machine.
type Directory = Arc<Mutex<Vec<Option<Controller>>>>;

async fn client(env: SimEnv, number: usize, controllers: Directory, history: Arc<Mutex<History>>) {
    for attempt in 0.. {
        sleep(Duration::from_millis(env.random_below(400))).await;
        let controller = {
            let controllers = controllers.lock();
            controllers[env.random_below(3) as usize].clone()
        };
        let Some(controller) = controller else { continue };
        let name = format!("c{number}-{attempt}");
        let outcome = controller.create_topics(vec![topic(name.clone())], false).await.remove(0);
        let mut history = history.lock();
        match outcome {
            Ok(_) => history.created.push(name),
            Err(TopicError::Propose(_) | TopicError::InvalidReplicationFactor(_)) => {}
            Err(error) => panic!("{name} was carried out twice: {error}"),
        }
    }
}

async fn ids_client(env: SimEnv, controllers: Directory, history: Arc<Mutex<History>>) {
    loop {
        sleep(Duration::from_millis(env.random_below(1000))).await;
        let index = env.random_below(3) as usize;
        let Some(controller) = controllers.lock()[index].clone() else { continue };
        let node_id = index as i32 + 1;
        let Some(epoch) = controller.image().brokers.get(node_id).map(|broker| broker.epoch) else {
            continue;
        };
        if let Ok(block) = controller.allocate_producer_ids(node_id, epoch).await {
            let is_new = history.lock().producer_ids.insert(block.start);
            assert!(is_new, "producer ids from {} were assigned twice", block.start);
        }
    }
}

/// Injects random faults for one minute.
async fn chaos(env: SimEnv, faults: usize) -> History {
    let mut cluster = Cluster::found(&env).await;
    let controllers: Directory = Arc::default();
    let publish = |cluster: &Cluster| {
        *controllers.lock() = cluster.nodes.iter().map(|node| node.controller.clone()).collect();
    };
    publish(&cluster);
    let history = Arc::new(Mutex::new(History::default()));
    let mut clients: Vec<_> = (0..3)
        .map(|number| env.spawn("client", client(env.clone(), number, controllers.clone(), history.clone())))
        .collect();
    clients.push(env.spawn("client", ids_client(env.clone(), controllers.clone(), history.clone())));
    for _ in 0..faults {
        sleep(Duration::from_millis(env.random_below(6000))).await;
        let index = env.random_below(3) as usize;
        match env.random_below(6) {
            kind @ (0 | 1) => {
                controllers.lock()[index] = None;
                cluster.nodes[index].stop(kind == 0).await;
                sleep(Duration::from_millis(env.random_below(3000))).await;
                cluster.nodes[index].start().await;
            }
            2 => {
                cluster.nodes[index].env.pause();
                sleep(Duration::from_millis(env.random_below(15_000))).await;
                cluster.nodes[index].env.resume();
            }
            3 => {
                let one = &cluster.nodes[index];
                let other = &cluster.nodes[(index + 1) % 3];
                env.network().cut(one.env.ip(), other.env.ip());
            }
            4 => {
                *controllers.lock() = vec![None, None, None];
                for node in &mut cluster.nodes {
                    node.stop(false).await;
                }
                for node in &mut cluster.nodes {
                    node.start().await;
                }
            }
            _ => env.network().heal_all(),
        }
        publish(&cluster);
    }
    env.network().heal_all();
    sleep(Duration::from_secs(30)).await;
    clients.iter().for_each(headwater_env::TaskHandle::abort);
    cluster.all_active().await;
    cluster.nodes[0].controller().create_topics(vec![topic("last".into())], false).await.remove(0).unwrap();
    sleep(Duration::from_secs(5)).await;
    let history = std::mem::take(&mut *history.lock());
    let first = cluster.nodes[0].image();
    for node in &cluster.nodes {
        assert_eq!(node.controller().defect(), None);
        assert_eq!(node.image(), first, "nodes 1 and {} differ", node.id);
    }
    for name in &history.created {
        assert!(first.topics.by_name(name).is_some(), "topic {name} is lost");
    }
    history
}

mod long {
    use super::*;

    #[test]
    fn acknowledged_changes_survive_any_faults() {
        for seed in sim::seeds(3) {
            let history = sim::run(seed, |env| chaos(env, 8));
            assert!(!history.created.is_empty());
        }
    }
}
