//! Starting and stopping a broker. There is no global state: one process can run several brokers.
//!
//! ```text
//!   start   bind ─▶ find the cluster ─▶ lock the data directory ─▶ open the metadata ─▶ register ─▶ open the logs
//!           ─▶ become active ─▶ serve clients
//!   stop    hand over leadership ─▶ close listeners and connections ─▶ wait for tasks ─▶ close the metadata
//!           ─▶ flush, write checkpoints and the marker of a clean stop, unlock
//! ```
//!
//! | task | started by | ends when | channels |
//! |---|---|---|---|
//! | `accept-tcp`, one per listener | [`Broker::start`] | the broker stops | starts connections |
//! | `accept-local` | [`Broker::start`], with a TCP listener | the broker stops | starts connections |
//! | `accept-memory` | [`Broker::start`] | the broker stops, or another one takes the node id | starts connections |
//! | `connection`, one each | the accepting tasks | the connection closes, is idle or fails; the broker stops | none |
//! | `watch-certificates`, one per listener with TLS | [`Broker::start`] | the broker stops | none |
//! | `audit` | [`Broker::start`] | the broker stops | none |
//! | `follow-users` | [`Broker::start`], with TLS or SASL | the broker stops | metadata images in |
//! | `reconcile-partitions` | [`Broker::start`] | the broker stops | metadata images in, the applied index out |
//! | `repair-replicas` | [`Broker::start`] | the broker stops | damage in, replacements of logs out |
//! | `change-roles` | [`Broker::start`] | the broker stops | metadata images in |
//! | `change-role` | a new leader epoch, while the log is truncated | the replica has its new role | none |
//! | `log-elections` | [`Broker::start`] | the broker stops | metadata images in |
//! | `keep-session` | [`Broker::start`] | the broker stops | metadata images in |
//! | `watch-recovery` | [`Broker::start`] | the broker stops | metadata images in |
//! | `disconnect-clients` | [`Broker::start`] | the broker stops | closes connections of an isolated broker |
//! | `note-departures` | [`Broker::start`] | the broker stops | metadata images in |
//! | coordinators | see [`coordinator`](crate::coordinator) | | |
//! | replication | see [`replication`](crate::replication) | | |
//!
//! A stop cancels all of them and waits until they have ended. The data directory and the controller
//! run their own tasks.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_access::{CLUSTER_NAME, Operation, ResourceKind};
use headwater_client::{Admin, AdminConfig, Bootstrap};
use headwater_controller::{
    AccessError, BrokerError, BrokerRegistration, Endpoint, METADATA_LEVEL_MAX, MetadataImage, ProposeError,
    is_newly_recovered, only_copies,
};
use headwater_env::net::{self, LocalListener, MemoryNetwork, PortOpener, ReservedPort, listen_local};
use headwater_env::{Env, LONG_PATIENCE};
use headwater_log::{Log, LogDir, LogDirOptions, OpenDirError, StorageError, compaction_keys_in};
use headwater_macros::boxed;
use headwater_protocol::local_response::LOCAL_NAME_PREFIX;
use headwater_record::Uuid;
use headwater_registry::Service;
use headwater_security::Certificates;
use headwater_security::memory::Part;

use crate::cluster::Cluster;
use crate::cluster::addresses::{self, Bound};
use crate::cluster::losses::Cause;
use crate::cluster::pauses::watch_for_pauses;
use crate::config::{BrokerConfig, Listener, PLAINTEXT, broker_keys, without_effect};
use crate::coordinator::Leadership;
use crate::lifecycle::membership::{self, NodeIdentity};
use crate::lifecycle::node::Node;
use crate::lifecycle::recovery::{self, RecoveryWatch};
use crate::lifecycle::{certificates, copies, initial_topics, last_run, slow_start};
use crate::metrics::Metrics;
use crate::network::{StartupGate, accept_local, accept_memory, accept_tcp, disconnect_clients};
use crate::partition::LocalReplica;
use crate::reconcile::{CreatedPartitions, Reconciler, open_partitions};
use crate::repair::Repairs;
use crate::replication;
use crate::retention::HeldRetention;
use crate::security::identity::Authorizer;
use crate::security::{Security, users};
use crate::server::Server;
use crate::server::fault_hook::FaultSource;
use crate::start_error::StartError;
use crate::tasks::BrokerFailure;

/// The pause before another attempt to start, if another program holds a file.
const HELD_START_RETRY: Duration = Duration::from_secs(1);
/// Logs opened concurrently per configured recovery thread. Opening a log mostly waits for the disk.
const LOGS_PER_RECOVERY_THREAD: usize = 8;
/// The subject of the problem that this node cannot vote.
const VOTE: &str = "vote in the metadata quorum";

/// Starts brokers.
pub struct Broker;

impl Broker {
    /// Starts a broker and returns once it serves clients. With a `memory` network, clients in the same process can
    /// connect by node id; without listeners, only they can.
    ///
    /// If `controller.quorum.bootstrap.servers` names other nodes, the broker forms a cluster with them or joins their
    /// cluster. It serves clients once a majority of the metadata quorum is reachable.
    ///
    /// # Errors
    /// Returns a [`StartError`] after stopping everything that was already running.
    #[boxed]
    pub async fn start(
        env: Env,
        config: BrokerConfig,
        memory: Option<MemoryNetwork>,
    ) -> Result<BrokerHandle, StartError> {
        let mut held_since = None;
        loop {
            let node_env = env.with_checked_clock().with_awake_clock().with_anchored_disk();
            match Box::pin(Broker::start_once(node_env, config.clone(), memory.clone())).await {
                Err(StartError::Recovered(membership)) => {
                    recovery::replace_metadata(&env, config.data_dir(), membership).await?;
                }
                Err(error)
                    if error.is_held()
                        && env.now() < *held_since.get_or_insert(env.now()) + LONG_PATIENCE =>
                {
                    tracing::warn!(%error, "starting again, because another program holds a file");
                    tokio::time::sleep(HELD_START_RETRY).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn start_once(
        env: Env,
        mut config: BrokerConfig,
        memory: Option<MemoryNetwork>,
    ) -> Result<BrokerHandle, StartError> {
        config.memory = config.memory_in(&env);
        for problem in config.replaced.iter() {
            tracing::warn!("using the default of a tuning setting: {problem}");
        }
        let idle = without_effect(broker_keys(), config.values().keys().map(String::as_str));
        if !idle.is_empty() {
            tracing::info!(
                settings = idle.join(", "),
                "accepted settings that have no effect on this broker"
            );
        }
        initial_topics::declared(&config)?;
        let security = Security::load(&env, &config).await?;
        certificates::check_at_start(&security, &config)?;
        let gate = Arc::new(StartupGate::new(env.clone(), &config, security));
        // Closes the listeners if the caller gives up.
        let stop_on_drop = gate.tasks.stop.clone().drop_guard();
        let started = tokio::select! { biased;
            started = start_behind(&gate, config, memory) => started,
            never = gate.startup.log_waits(&env) => match never {},
        };
        let stop = stop_on_drop.disarm();
        if started.is_err() {
            stop.cancel();
            gate.tasks.join().await;
        }
        started
    }
}

async fn start_behind(
    gate: &Arc<StartupGate>,
    config: BrokerConfig,
    memory: Option<MemoryNetwork>,
) -> Result<BrokerHandle, StartError> {
    let env = gate.tasks.env();
    let (sockets, port_opener) = match reserve(&config)? {
        Some((socket, opener)) => (vec![socket], Some(opener)),
        None => (bind(env, config.listeners()).await?, None),
    };
    let audit = gate.security.audit.clone();
    gate.tasks.spawn_until_stop("audit", async move { audit.run().await });
    // Simulated machines have no local sockets.
    let has_tcp = sockets
        .iter()
        .any(|(_, socket, _)| matches!(socket, net::Listener::Tcp(_) | net::Listener::Reserved(_)));
    let local = if has_tcp { bind_local(env, &config) } else { None };
    let mut addresses = Vec::new();
    for ((listener, socket, address), secured) in sockets.into_iter().zip(&gate.security.listeners) {
        if port_opener.is_none() {
            tracing::info!(listener = listener.name, %address, "listening");
        }
        gate.tasks.spawn("accept-tcp", accept_tcp(gate.clone(), secured.clone(), socket));
        if let Some(tls) = secured.tls.clone() {
            let watch = certificates::Watch {
                gate: gate.clone(),
                config: config.clone(),
                listener: secured.clone(),
                tls,
            };
            gate.tasks.spawn_until_stop("watch-certificates", Arc::new(watch).run());
        }
        addresses.push((listener, address));
    }
    if let Some(between_nodes) = gate.security.listeners.iter().find(|listener| listener.is_between_nodes) {
        for (_, socket, address) in bind(env, config.controller_ports()).await? {
            tracing::info!(listener = &*between_nodes.name, %address, "listening");
            gate.tasks.spawn("accept-tcp", accept_tcp(gate.clone(), between_nodes.clone(), socket));
        }
    }
    let mut local_name = None;
    if let Some((name, listener)) = local {
        gate.tasks.spawn("accept-local", accept_local(gate.clone(), PLAINTEXT.into(), listener));
        local_name = Some(name);
    }
    let opening = format!("the data directory {} to open", config.data_dir().display());
    gate.startup.wait_for(&opening);
    let identity = membership::find(gate, config, &addresses).await?;
    gate.startup.wait_for(opening);
    let log_dir = open_log_dir(env, &identity).await?;
    let started = start_in(gate, identity, memory, log_dir.clone(), addresses, port_opener, local_name).await;
    if started.is_err()
        && let Err(error) = log_dir.close().await
    {
        tracing::warn!(%error, "cannot close the data directory");
    }
    started
}

/// Creates the schema registry, with a private connection to this node.
fn open_registry(gate: &Arc<StartupGate>, node_id: i32) -> Service {
    let network = MemoryNetwork::default();
    let mut config = AdminConfig::default();
    config.client.client_id = "headwater-registry".into();
    gate.tasks.spawn("accept-memory", accept_memory(gate.clone(), PLAINTEXT.into(), network.listen(node_id)));
    let admin = Admin::new(gate.tasks.env().clone(), Bootstrap::Memory(network), config);
    Service::new(admin.expect("the default settings are valid"))
}

async fn open_log_dir(env: &Env, identity: &NodeIdentity) -> Result<LogDir, OpenDirError> {
    let config = &identity.config;
    let env = env.clone();
    let path = config.data_dir().to_owned();
    let millis = |name| config.duration(name).max(Duration::from_millis(1));
    let options = LogDirOptions {
        cluster_id: identity.cluster_id,
        // A node that already belongs to a cluster has the rule of that cluster.
        unlimited_retention_if_new: identity.cluster_id.is_none()
            && config.flag(membership::UNLIMITED_RETENTION),
        retention_check_interval: millis("log.retention.check.interval.ms"),
        compaction_check_interval: config
            .flag("log.cleaner.enable")
            .then(|| millis("log.cleaner.backoff.ms")),
        compaction_keys_max: compaction_keys_in(config.memory.of(Part::Compaction)),
        scrub_bytes_per_second: config.count("headwater.log.scrub.bytes.per.second") as u64,
        checkpoint_interval: millis("log.flush.offset.checkpoint.interval.ms"),
        parallel_opens_max: config.count("num.recovery.threads.per.data.dir").max(1)
            * LOGS_PER_RECOVERY_THREAD,
        ..LogDirOptions::new(config.node_id())
    };
    env.clone().blocking(move || LogDir::open(env, &path, options)).await
}

async fn start_in(
    gate: &Arc<StartupGate>,
    identity: NodeIdentity,
    memory: Option<MemoryNetwork>,
    log_dir: LogDir,
    addresses: Vec<(Listener, SocketAddr)>,
    port_opener: Option<PortOpener>,
    local_name: Option<Arc<str>>,
) -> Result<BrokerHandle, StartError> {
    let NodeIdentity { mut config, incarnation, is_new, .. } = identity;
    if log_dir.has_unlimited_retention() {
        config.remove_default_retention();
    }
    let node_id = config.node_id();
    let node = Arc::new(Node::open(gate, config, incarnation, log_dir).await?);
    let registry = node.config.has_authorizer().then(|| open_registry(gate, node_id));
    let server = Arc::new(node.server(local_name, registry));
    let inner = Inner {
        node: node.clone(),
        memory: memory.clone(),
        addresses,
        port_opener,
        stopped: tokio::sync::Mutex::new(false),
    };
    let handle = BrokerHandle { inner: Arc::new(inner) };
    // Before registering: other nodes must reach this one first.
    gate.open_to_nodes(server.clone());
    if let Some(opener) = &handle.inner.port_opener
        && !addresses::of_others(&node.config, &node.cluster).is_empty()
        && let Err(error) = opener.open()
    {
        tracing::warn!(%error, "cannot open the port for the other nodes");
    }
    node.startup.wait_for("other nodes to accept a connection, which reveals the address of this one");
    let endpoints =
        addresses::to_register(&node.env, &node.config, &node.cluster, &handle.inner.addresses).await;
    let brought_up = tokio::select! { biased;
        // The phases of a start are boxed, or its future is nested too deeply for the compiler.
        outcome = Box::pin(bring_up(&node, &server, &gate.security, endpoints, is_new)) => outcome,
        never = slow_start::assist(&node.cluster, gate, is_new) => match never {},
    };
    if let Err(error) = brought_up {
        node.tasks.stop.cancel();
        node.tasks.join().await;
        node.cluster.controller.shutdown().await;
        return Err(error);
    }
    Box::pin(create_initial_users(&node, &gate.security)).await;
    Box::pin(initial_topics::create(&node, is_new)).await;
    gate.security.warn_of_mismatch(&node.config, &node.cluster.controller.image().access);
    node.startup.finish();
    gate.open_to_clients();
    if let Some(memory) = memory {
        let listener = memory.listen(node_id);
        node.tasks.spawn("accept-memory", accept_memory(gate.clone(), PLAINTEXT.into(), listener));
    }
    Ok(handle)
}

/// Creates the users of `headwater.initial.users`. The node starts even if that fails. A rolling upgrade can then
/// continue with the next node, which tries again.
async fn create_initial_users(node: &Node, security: &Security) {
    node.startup.wait_for("the cluster to create the users of `headwater.initial.users`");
    loop {
        match users::create_initial(&node.cluster.controller, &security.initial_users).await {
            Ok(()) => return,
            Err(AccessError::Propose(ProposeError::NoQuorum)) => {}
            Err(error) => {
                return tracing::error!(%error, "cannot create the users of `headwater.initial.users`");
            }
        }
    }
}

/// Registers the broker, opens the logs and sets the broker active. Until then it is fenced, because it must not lead
/// partitions whose logs it has not opened.
async fn bring_up(
    node: &Node,
    server: &Arc<Server>,
    security: &Security,
    endpoints: Vec<Endpoint>,
    is_new: bool,
) -> Result<(), StartError> {
    let Node { env, config, cluster, partitions, .. } = node;
    let recovery = RecoveryWatch::new(env, config.clone(), cluster.clone());
    let created = {
        let disk = env.disk().clone();
        let path = config.data_dir().to_owned();
        let loaded = env.blocking(move || CreatedPartitions::load(&disk, &path)).await;
        loaded.map_err(|source| StartError::File { path: config.data_dir().to_owned(), source })?
    };
    let is_recovered = is_newly_recovered(&cluster.controller.image(), cluster.controller.raft_id());
    let BrokerRegistration { lost_page_cache, accepts_data_loss, .. } =
        Box::pin(register(node, &recovery, endpoints, &created)).await?;
    if is_recovered {
        report_recovery(cluster);
    }
    if accepts_data_loss {
        report_accepted_loss(cluster);
    }
    // Start to log elections here: the metadata is current now, and the activation of this broker may cause one.
    node.tasks.spawn_until_stop("log-elections", node.elections.clone().watch(&cluster.controller));
    let reconciler = Box::pin(open_logs(node, created, lost_page_cache)).await?;
    node.startup.wait_for("the other replicas of leaderless partitions to report their logs");
    if accepts_data_loss {
        Box::pin(replication::hand_over_to_longest_logs(cluster, partitions)).await;
    }
    let behind = replication::find_shorter_logs(cluster, partitions).await;
    node.startup.wait_for("the cluster to unfence this node");
    let epoch = cluster.broker_epoch();
    with_quorum(|| cluster.controller.activate_broker(cluster.node_id, epoch, behind.clone())).await?;
    start_tasks(node, server, security, reconciler, recovery);
    node.startup.wait_for("the replicas to catch up with the latest metadata");
    partitions.caught_up().await;
    if is_new {
        node.startup.wait_for("the other nodes of the `--join` list to become voters of the metadata quorum");
        membership::wait_for_voters(config, cluster).await;
    }
    Leadership::start(server.groups.clone(), server.transactions.clone());
    Ok(())
}

/// Registers this process with the cluster, which gives the broker its epoch.
async fn register(
    node: &Node,
    recovery: &RecoveryWatch,
    endpoints: Vec<Endpoint>,
    created: &CreatedPartitions,
) -> Result<BrokerRegistration, StartError> {
    let Node { env, config, cluster, partitions, .. } = node;
    node.startup.wait_for(
        "the process at the last address of this node to answer, because it may still be this node",
    );
    copies::check_not_running(env, cluster, &endpoints).await?;
    node.startup.wait_for("the cluster to register this node and send it the latest metadata");
    let registration = BrokerRegistration {
        node_id: cluster.node_id,
        raft_id: cluster.controller.raft_id(),
        incarnation: cluster.incarnation,
        listeners: endpoints,
        rack: config.text("broker.rack").filter(|rack| !rack.is_empty()),
        directories: directories(node, created),
        lost_page_cache: membership::has_lost_page_cache(env, config, &partitions.log_dir).await?,
        metadata_level_max: METADATA_LEVEL_MAX,
        last_run: last_run::begin(env, config, cluster.incarnation).await?,
        accepts_data_loss: config.flag("headwater.accept.data.loss"),
    };
    if registration.accepts_data_loss {
        tracing::warn!(
            "starting with `headwater.accept.data.loss=true`: records that only an earlier directory of this node had \
             are lost; remove the setting before the next start"
        );
    }
    recovery.check_at_start(&registration.listeners).await?;
    let report_vote = |message| cluster.problems.report(VOTE.to_owned(), message);
    let epoch = tokio::select! { biased;
        error = recovery.while_starting(&registration.listeners) => return Err(error),
        epoch = with_quorum(|| cluster.controller.register_broker(registration.clone())) => epoch?,
        error = membership::send_hellos(config, cluster, &registration) => return Err(error.into()),
        error = cluster.controller.guard_vote(&registration, report_vote) => return Err(error.into()),
    };
    cluster.problems.clear(VOTE);
    cluster.set_broker_epoch(epoch);
    last_run::update(env, config, cluster).await?;
    Ok(registration)
}

/// Reports the first start after `headwater cluster recover`. The lost quorum may have changed any partition.
fn report_recovery(cluster: &Cluster) {
    let image = cluster.controller.image();
    let mut partitions = Vec::new();
    for topic in image.topics.iter() {
        partitions.extend((0..topic.partitions.len()).map(|index| format!("{}-{index}", topic.name)));
    }
    let description = format!(
        "the metadata quorum was recovered from node {}, which may have missed changes",
        cluster.node_id
    );
    cluster.losses.report(Cause::QuorumRecovery, description, &partitions);
}

/// Reports the partitions that continue with whatever the data directory has.
fn report_accepted_loss(cluster: &Cluster) {
    let partitions = Vec::from_iter(only_copies(&cluster.controller.image(), cluster.node_id));
    let description = format!(
        "node {} had the only complete copy, and was started with `headwater.accept.data.loss=true`",
        cluster.node_id
    );
    cluster.losses.report(Cause::Accepted, description, &partitions);
}

/// Returns the directory id to register.
///
/// A new id would make all replicas count as lost. So if only `meta.properties` was lost or changed, the registered id
/// is kept. Folders that are really lost are still detected through the list of created partitions.
fn directories(node: &Node, created: &CreatedPartitions) -> Vec<Uuid> {
    let controller = &node.cluster.controller;
    let own = vec![node.partitions.log_dir.directory_id()];
    match controller.image().brokers.get(node.cluster.node_id) {
        Some(known)
            if known.raft_id == controller.raft_id() && known.directories != own && !created.is_empty() =>
        {
            tracing::warn!("`meta.properties` was lost or changed; using the directory id from the metadata");
            known.directories.clone()
        }
        _ => own,
    }
}

async fn open_logs(
    node: &Node,
    created: CreatedPartitions,
    lost_page_cache: bool,
) -> Result<Reconciler, StartError> {
    let Node { env, config, partitions, .. } = node;
    node.startup.wait_for(format!("the logs in {} to be opened and recovered", config.data_dir().display()));
    // Store the boot id only after the registration. If the registration fails, the next start must detect the lost
    // page cache again.
    membership::remember_boot(env, config).await?;
    if !lost_page_cache {
        partitions.log_dir.assume_page_cache_survived();
    }
    Ok(open_partitions(node.reconcile_context(), created).await?)
}

fn start_tasks(
    node: &Node,
    server: &Arc<Server>,
    security: &Security,
    reconciler: Reconciler,
    recovery: RecoveryWatch,
) {
    let Node { env, tasks, cluster, partitions, .. } = node;
    let (reconciling, replacements) = reconciler.start();
    tasks.spawn("reconcile-partitions", reconciling);
    let repairs = Repairs::new(env.clone(), cluster.clone(), partitions.clone(), replacements);
    tasks.spawn_until_stop("repair-replicas", repairs.run());
    tasks.spawn("change-roles", node.roles.clone().run());
    tasks.spawn_until_stop(
        "follow-mirrors",
        crate::reconcile::follow_mirrors(env.clone(), cluster.clone(), partitions.clone()),
    );
    let retention = HeldRetention {
        env: env.clone(),
        cluster: cluster.clone(),
        partitions: partitions.clone(),
        groups: server.groups.clone(),
    };
    tasks.spawn_until_stop("held-retention", retention.run());
    replication::start(node.replication_context(), &node.replication);
    tasks.spawn_until_stop("monitor-health", node.health.clone().monitor());
    tasks.spawn_until_stop("watch-for-pauses", watch_for_pauses(env.clone(), cluster.controller.clone()));
    tasks.spawn_until_stop("keep-session", node.heartbeats().run());
    tasks.spawn_until_stop(
        "watch-recovery",
        recovery.while_running(tasks.clone(), server.session_expiry.clone()),
    );
    tasks.spawn("measure-topics", server.clone().measure_topics());
    tasks.spawn("disconnect-clients", disconnect_clients(server.clone()));
    tasks.spawn_until_stop("note-departures", server.departures.clone().run());
    if node.config.has_secured_listener() {
        tasks.spawn_until_stop(
            "follow-users",
            server.groups.clone().follow_users(server.transactions.clone(), security.authorizer.clone()),
        );
    }
}

/// Retries `operation` while the metadata quorum has no leader, since the nodes of a cluster start at different times.
async fn with_quorum<T, F: Future<Output = Result<T, BrokerError>>>(
    operation: impl Fn() -> F,
) -> Result<T, BrokerError> {
    loop {
        match operation().await {
            Err(BrokerError::Propose(ProposeError::NoQuorum | ProposeError::NotLeader { .. })) => {}
            outcome => return outcome,
        }
    }
}

/// Binds the listener without opening it, if the broker [listens on demand](BrokerConfig::listen_on_demand).
fn reserve(config: &BrokerConfig) -> Result<Option<(Bound, PortOpener)>, StartError> {
    if let [listener] = config.listeners()
        && config.listens_on_demand
        && let Ok(ip) = listener.host.parse()
        && addresses::configured(config)?.is_empty()
    {
        let failed = |source| StartError::Listen { address: listener.bind_address(), source };
        let (port, opener) = ReservedPort::bind(SocketAddr::new(ip, listener.port)).map_err(failed)?;
        let socket = net::Listener::Reserved(port);
        let address = socket.local_addr().map_err(failed)?;
        return Ok(Some(((listener.clone(), socket, address), opener)));
    }
    Ok(None)
}

async fn bind(env: &Env, listeners: &[Listener]) -> Result<Vec<Bound>, StartError> {
    let mut bound = Vec::with_capacity(listeners.len());
    for listener in listeners {
        let failed = |source| StartError::Listen { address: listener.bind_address(), source };
        let socket = match env.listen(&listener.bind_address()).await {
            // The machine may not have IPv6.
            Err(error) if listener.host.is_empty() && error.kind() != io::ErrorKind::AddrInUse => {
                env.listen(&format!("0.0.0.0:{}", listener.port)).await
            }
            listening => listening,
        };
        let socket = socket.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        bound.push((listener.clone(), socket, address));
    }
    Ok(bound)
}

/// Binds a local socket with a random name, over which clients on this machine can read segment files directly. Without
/// it they read over TCP. The socket does not authenticate clients, and a file descriptor cannot be taken back, so a
/// broker with TLS, SASL or ACLs has none.
fn bind_local(env: &Env, config: &BrokerConfig) -> Option<(Arc<str>, LocalListener)> {
    if !config.flag("headwater.local.reads.enable")
        || config.has_secured_listener()
        || config.has_authorizer()
    {
        return None;
    }
    let mut unique = [0; 16];
    env.fill_random(&mut unique);
    let name = format!("{LOCAL_NAME_PREFIX}{}", Uuid::from_bytes(unique));
    match listen_local(&name) {
        Ok(listener) => Some((name.into(), listener)),
        Err(error) => {
            tracing::debug!(%error, "cannot bind the local socket");
            None
        }
    }
}

/// A handle to a running broker. Clones refer to the same broker. If the last one is dropped without
/// [`stop`](Self::stop), the tasks are cancelled, and the next start recovers as after a crash.
#[derive(Clone)]
pub struct BrokerHandle {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<Node>,
    memory: Option<MemoryNetwork>,
    addresses: Vec<(Listener, SocketAddr)>,
    port_opener: Option<PortOpener>,
    stopped: tokio::sync::Mutex<bool>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.node.tasks.stop.cancel();
    }
}

impl BrokerHandle {
    pub(super) fn node(&self) -> &Node {
        &self.inner.node
    }

    /// Returns whether the broker has begun to stop.
    pub(super) fn is_stopping(&self) -> bool {
        let tasks = &self.inner.node.tasks;
        tasks.is_stopping.load(Ordering::Relaxed) || tasks.stop.is_cancelled()
    }

    /// Returns the address of the first TCP listener, with the actual port; `None` without listeners.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.inner.addresses.first().map(|(_, address)| *address)
    }

    /// Returns what opens the port, if the broker [listens on demand](BrokerConfig::listen_on_demand).
    pub fn port_opener(&self) -> Option<PortOpener> {
        self.inner.port_opener.clone()
    }

    /// Returns the names and addresses of all TCP listeners.
    pub fn local_addresses(&self) -> Vec<(String, SocketAddr)> {
        self.inner.addresses.iter().map(|(listener, address)| (listener.name.clone(), *address)).collect()
    }

    /// Returns the network over which clients in the same process can connect.
    pub fn memory_network(&self) -> Option<MemoryNetwork> {
        self.inner.memory.clone()
    }

    /// Returns the node id.
    pub fn node_id(&self) -> i32 {
        self.inner.node.cluster.node_id
    }

    /// Returns the cluster id.
    pub fn cluster_id(&self) -> Uuid {
        self.metadata().cluster_id
    }

    /// Returns the names of all topics, including internal ones, in sorted order.
    pub fn topics(&self) -> Vec<String> {
        self.metadata().topics.iter().map(|topic| topic.name.to_string()).collect()
    }

    /// Returns the number of partitions of a topic, or `None` if there is no such topic.
    pub fn partition_count(&self, topic: &str) -> Option<usize> {
        self.metadata().topics.by_name(topic).map(|topic| topic.partitions.len())
    }

    /// Returns why the log of a new partition could not be created, while that is the case. Clients only see a
    /// partition without a leader, because the protocol has no place for the reason.
    pub fn creation_failure(&self) -> Option<Arc<str>> {
        self.inner.node.partitions.table().creation_failure()
    }

    /// Returns the log of a partition that this broker leads, to read it directly.
    pub fn local_log(&self, topic: &str, partition: i32) -> Option<Log> {
        self.inner.node.partitions.led(topic, partition).ok().map(|partition| partition.log().clone())
    }

    /// Returns the metadata of the cluster, as far as this node has applied it.
    pub fn metadata(&self) -> Arc<MetadataImage> {
        self.inner.node.cluster.controller.image()
    }

    /// Lets the process at `source` cause faults in the requests of clients, for tests. `None` ends that.
    pub fn set_fault_source(&self, source: Option<FaultSource>) {
        self.inner.node.faults.set_source(source);
    }

    /// Returns the settings with which the broker has started.
    pub fn config(&self) -> &BrokerConfig {
        &self.inner.node.config
    }

    /// Returns whether an authenticated user, or the anonymous one, may `describe` the cluster from `address`.
    pub fn may_describe_cluster(&self, user: Option<&str>, address: IpAddr) -> bool {
        let Ok(authorizer) = Authorizer::new(self.config()) else { return false };
        let identity = authorizer.identify(user);
        let Some(requester) = identity.requester(Some(address)) else { return true };
        self.metadata().access.acls.allows(
            requester,
            Operation::Describe,
            ResourceKind::Cluster,
            CLUSTER_NAME,
        )
    }

    /// Returns the certificates of a listener with TLS.
    pub fn certificates(&self, listener: &str) -> Option<Arc<Certificates>> {
        self.inner.node.listeners.iter().find(|one| &*one.name == listener)?.tls.clone()
    }

    /// Returns the working replicas of this broker, ordered by topic and partition.
    pub fn replicas(&self) -> Vec<LocalReplica> {
        let table = self.inner.node.partitions.table();
        let working = table.topics().flat_map(|topic| topic.online()).filter(|replica| !replica.is_gone());
        working.map(|replica| replica.describe()).collect()
    }

    /// Returns the lasting conditions on this node that an operator should know about, such as damaged records.
    pub fn problems(&self) -> Vec<String> {
        self.inner.node.health.problems().into_iter().map(|problem| problem.message).collect()
    }

    /// Returns the metrics, with up-to-date fsync counters.
    pub fn metrics(&self) -> Metrics {
        let counters = self.inner.node.partitions.log_dir.flush_counters();
        self.inner.node.metrics.set_flushes(counters.fsyncs, counters.rounds);
        self.inner.node.metrics.clone()
    }

    /// Returns the failure that stopped the broker, if any. Call [`stop`](Self::stop) to close its data directory.
    pub fn failure(&self) -> Option<BrokerFailure> {
        self.inner.node.tasks.failure()
    }

    /// Waits until the broker stops by itself, and returns the reason. Never returns if [`stop`](Self::stop) stops it.
    pub async fn failed(&self) -> BrokerFailure {
        self.inner.node.tasks.stop.cancelled().await;
        match self.failure() {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Stops the broker: closes listeners and connections, waits for all tasks, flushes, writes the checkpoints and
    /// the marker of a clean stop, and unlocks the data directory. A second call does nothing.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the data directory cannot be closed cleanly. The next start then recovers.
    #[boxed]
    pub async fn stop(&self) -> Result<(), StorageError> {
        self.inner.node.tasks.is_stopping.store(true, Ordering::Relaxed);
        let mut stopped = self.inner.stopped.lock().await;
        if *stopped {
            return Ok(());
        }
        let node = &self.inner.node;
        let has_failed = node.tasks.stop.is_cancelled();
        if !has_failed && node.config.flag("controlled.shutdown.enable") {
            replication::learn_high_watermarks(&node.config, &node.partitions).await;
            membership::hand_over(&node.cluster, &node.partitions).await;
            node.cluster.controller.hand_over_leadership().await;
        }
        node.tasks.stop.cancel();
        for partition in node.partitions.table().topics().flat_map(|topic| topic.online()) {
            partition.leave();
        }
        node.tasks.join().await;
        node.cluster.controller.shutdown().await;
        node.audit.end_interval();
        node.replication.stop();
        if let Err(error) = last_run::update(&node.env, &node.config, &node.cluster).await {
            tracing::warn!(%error, "cannot record the stop");
        }
        *stopped = true;
        node.partitions.log_dir.close().await
    }
}
