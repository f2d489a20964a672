//! An operator who changes the members of the cluster during the faults. In every run, with or without changes, the
//! voters must end up in as many racks as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_client::admin::{ConfigChange, ConfigResource};
use headwater_client::{Admin, AdminConfig, Bootstrap, ClientError, ErrorCode};
use headwater_controller::MetadataImage;
use headwater_env::TaskHandle;
use headwater_env::sim::SimEnv;
use headwater_record::TopicPartition;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::invariants::Violation;
use super::nodes::Nodes;
use super::{millis_below, one_in, pick, runner};

const DRAINED: &str = "cordoned.log.dirs";
const VOTERS: &str = "headwater.quorum.voters";
/// The pause between two attempts of a step.
const RETRY: Duration = Duration::from_secs(1);
/// Longer than a node tries to execute a request that the operator has given up on.
const LATE_REQUESTS: Duration = Duration::from_secs(20);

/// The changes of a run. Each one happens in one of six runs, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Join,
    /// Three or five voters are configured.
    Voters,
    /// A node is drained, and later used again.
    Drain,
    /// A node is drained, stopped and unregistered. After the faults, it joins again with an empty disk.
    Removal,
}

const CHANGES: [Change; 4] = [Change::Join, Change::Voters, Change::Drain, Change::Removal];

/// What the operator does to the machine of a node.
#[derive(Debug)]
enum Order {
    Add(i32),
    Stop(i32),
    StartEmpty(i32),
}

pub(super) struct Membership {
    orders: mpsc::UnboundedReceiver<Order>,
    operator: TaskHandle<()>,
    waits_for: watch::Receiver<String>,
    is_repaired: watch::Sender<bool>,
    image: watch::Sender<Option<Arc<MetadataImage>>>,
}

impl Membership {
    pub(super) fn start(env: &SimEnv, nodes: &Nodes) -> Membership {
        let env = env.new_machine();
        let bootstrap = Bootstrap::parse(&nodes.addresses).unwrap();
        let timeouts = [("default.api.timeout.ms", "5000"), ("request.timeout.ms", "5000")];
        let config = AdminConfig::from_pairs([&timeouts, nodes.login].concat());
        let admin = Admin::new(env.clone().into(), bootstrap, config.unwrap()).unwrap();
        let (sender, orders) = mpsc::unbounded_channel();
        let (step, waits_for) = watch::channel(String::new());
        let (is_repaired, repaired) = watch::channel(false);
        let image = watch::Sender::default();
        let ids = nodes.all.iter().map(|node| node.id).collect();
        let operator =
            Operator { env: env.clone(), admin, orders: sender, step, image: image.subscribe(), ids };
        Membership {
            orders,
            operator: env.spawn("operator", operator.run(repaired)),
            waits_for,
            is_repaired,
            image,
        }
    }

    /// Carries out the orders of the operator.
    pub(super) async fn step(&mut self, nodes: &mut Nodes) {
        self.image.send_replace(nodes.observe().map(|node| node.image).max_by_key(|image| image.index));
        while let Ok(order) = self.orders.try_recv() {
            tracing::info!(?order, "changing the members");
            match order {
                Order::Add(id) => nodes.add(id),
                Order::Stop(id) => nodes.by_id(id).remove().await,
                Order::StartEmpty(id) => nodes.by_id(id).start_empty().await,
            }
        }
    }

    /// Checks that all changes are complete, and the voters well chosen. Called once all faults are repaired.
    pub(super) fn check_finished(&self) -> Result<(), Violation> {
        self.is_repaired.send_replace(true);
        match self.operator.is_finished() {
            true => Ok(()),
            false => Err(format!("the operator waits for {}", *self.waits_for.borrow())),
        }
    }
}

struct Operator {
    env: SimEnv,
    admin: Admin,
    orders: mpsc::UnboundedSender<Order>,
    /// What the operator waits for.
    step: watch::Sender<String>,
    /// The newest metadata. A node that is cut off would describe an older state.
    image: watch::Receiver<Option<Arc<MetadataImage>>>,
    ids: Vec<i32>,
}

impl Operator {
    async fn run(mut self, mut repaired: watch::Receiver<bool>) {
        let env = self.env.clone();
        let changes = runner::selected("HEADWATER_CHANGES", &CHANGES)
            .unwrap_or_else(|| CHANGES.into_iter().filter(|_| one_in(&env, 6)).collect());
        // The same node in all changes. A late request to drain another one could leave too few.
        let id = pick(&env, &self.ids);
        for change in &changes {
            sleep(millis_below(&env, 8000)).await;
            match change {
                Change::Join => self.add(),
                Change::Voters => self.set(None, VOTERS, pick(&env, &["3", "5"])).await,
                Change::Drain => {
                    self.set(Some(id), DRAINED, "*").await;
                    sleep(millis_below(&env, 5000)).await;
                    self.set(Some(id), DRAINED, "").await;
                }
                Change::Removal => self.remove(id).await,
            }
        }
        // Fails when the run is over.
        drop(repaired.wait_for(|is_repaired| *is_repaired).await);
        if changes.contains(&Change::Removal) {
            sleep(LATE_REQUESTS).await;
            drop(self.orders.send(Order::StartEmpty(id)));
        } else if changes.contains(&Change::Drain) {
            sleep(LATE_REQUESTS).await;
            self.set(Some(id), DRAINED, "").await;
        }
        self.until("voters in all racks", || self.are_voters_spread()).await;
    }

    fn add(&mut self) {
        let id = self.ids.len() as i32 + 1;
        self.ids.push(id);
        drop(self.orders.send(Order::Add(id)));
    }

    async fn remove(&mut self, id: i32) {
        if self.ids.len() == 3 {
            self.add();
        }
        let is_empty = || async {
            self.try_to_set(Some(id), DRAINED, "*").await?;
            self.move_replicas(id).await
        };
        self.until("the replicas of a drained node to move", is_empty).await;
        let can_stop = || async {
            let voters = self.admin.quorum_members().await?.voters;
            // If all nodes vote, none can take another vote.
            Ok(!voters.contains(&id) || voters.len() == self.ids.len())
        };
        self.until("the vote of a drained node to move", can_stop).await;
        drop(self.orders.send(Order::Stop(id)));
        let is_removed = || async {
            match self.admin.unregister_broker(id).await {
                Err(error) if error.code() != Some(ErrorCode::BrokerIdNotRegistered) => Err(error),
                _ => Ok(!self.admin.quorum_members().await?.voters.contains(&id)),
            }
        };
        self.until("a node to be removed", is_removed).await;
    }

    /// Repeats `attempt` until it returns true.
    async fn until<F: Future<Output = Result<bool, ClientError>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) {
        self.step.send_replace(what.to_owned());
        loop {
            match attempt().await {
                Ok(true) => return,
                outcome => drop(self.step.send_replace(format!("{what}: {outcome:?}"))),
            }
            sleep(RETRY).await;
        }
    }

    async fn set(&self, id: Option<i32>, name: &str, value: &str) {
        tracing::info!(?id, name, value, "setting");
        self.until(name, || self.try_to_set(id, name, value)).await;
    }

    async fn try_to_set(&self, id: Option<i32>, name: &str, value: &str) -> Result<bool, ClientError> {
        let change = ConfigChange::Set(name.to_owned(), value.to_owned());
        let changes = BTreeMap::from([(ConfigResource::Broker(id), vec![change])]);
        self.admin.alter_configs(&changes, false).await?.pop_first().unwrap().1.map(|()| true)
    }

    /// Starts to move the replicas of a node to others. Returns whether it has none.
    async fn move_replicas(&self, id: i32) -> Result<bool, ClientError> {
        let Some(image) = self.image.borrow().clone() else { return Ok(false) };
        let mut targets = BTreeMap::new();
        let mut is_empty = image.is_drained(id);
        for topic in image.topics.iter() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                is_empty &= !partition.replicas.contains(&id);
                let mut target = partition.target();
                let free: Vec<i32> = self.ids.iter().copied().filter(|id| !target.contains(id)).collect();
                if let Some(position) = target.iter().position(|replica| *replica == id) {
                    match free.is_empty() {
                        true => drop(target.remove(position)),
                        false => target[position] = pick(&self.env, &free),
                    }
                    targets.insert(TopicPartition::new(topic.name.clone(), index), target);
                }
            }
        }
        self.admin.alter_partition_reassignments(&targets).await?;
        Ok(is_empty)
    }

    async fn are_voters_spread(&self) -> Result<bool, ClientError> {
        let nodes = self.admin.describe_cluster().await?.nodes;
        let voters = self.admin.quorum_members().await?.voters;
        let racks = |ids: &[i32]| {
            let nodes = nodes.iter().filter(|node| ids.contains(&node.id));
            nodes.map(|node| &node.rack).collect::<BTreeSet<_>>().len()
        };
        Ok(nodes.len() == self.ids.len()
            && [3, 5].contains(&voters.len())
            && racks(&voters) == racks(&self.ids).min(voters.len()))
    }
}
