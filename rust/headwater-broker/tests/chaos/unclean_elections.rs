//! A topic that allows unclean elections, whose two replicas fail in turn.
//!
//! These runs are separate, because most invariants assume that committed records stay. Here, a record may only
//! disappear through an unclean election that comes after it, and each such election must be reported.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_client::admin::NewTopic;
use headwater_client::{Admin, AdminConfig, Bootstrap, ProduceRecord, Producer, ProducerConfig};
use headwater_controller::PartitionImage;
use headwater_env::sim::{self, SimEnv};
use tokio::time::sleep;

use super::invariants::{self, Invariant, Violation, check_nothing_lags, read_records};
use super::nodes::Nodes;
use super::{RECOVERY_MAX, SEEDS_DEFAULT, STEP, millis_below, one_in, runner};

const TOPIC: &str = "unclean";

#[test]
fn only_a_reported_unclean_election_loses_records() {
    runner::for_each(sim::seeds(SEEDS_DEFAULT), |seed| sim::run(seed, run));
}

async fn run(env: SimEnv) {
    let mut run = Run::start(&env).await;
    run.write().await;
    let mut expects_loss = false;
    for _ in 0..1 + env.random_below(3) {
        run.elect_uncleanly().await;
        // The old leader finds either other records at its offsets, or a shorter log.
        if !one_in(&env, 3) {
            run.write().await;
        }
        run.nodes.all.iter_mut().for_each(|node| node.is_removed = false);
        if one_in(&env, 2) {
            // Interrupts the truncation of the old leader, or the new leader while it is the only one in sync. In that
            // case, another unclean election may bring the records back.
            let until = env.now() + millis_below(&env, 3000);
            run.until(|run| expect(run.env.now() >= until, "the time does not pass")).await;
            let index = env.random_below(3) as usize;
            run.nodes.all[index].cut_power(millis_below(&env, 15_000)).await;
        } else {
            expects_loss = true;
        }
        run.until(|run| check_nothing_lags(&run.nodes)).await;
    }
    run.write().await;
    run.until(|run| check_nothing_lags(&run.nodes)).await;
    run.until(|run| run.invariants.iter().try_for_each(|invariant| invariant.at_end(&run.nodes))).await;
    run.check_records(expects_loss);
    run.nodes.stop_and_verify().await;
}

struct Run {
    env: SimEnv,
    client: SimEnv,
    nodes: Nodes,
    invariants: Vec<Box<dyn Invariant>>,
    acknowledged: Vec<Acknowledged>,
}

struct Acknowledged {
    offset: i64,
    value: String,
    /// The leader epoch of the last unclean election before the record was sent.
    unclean_epoch: Option<i32>,
    /// Whether both replicas had the record. No election can lose it then.
    is_replicated: bool,
}

impl Run {
    async fn start(env: &SimEnv) -> Run {
        let mut run = Run {
            env: env.clone(),
            client: env.new_machine(),
            invariants: invariants::despite_unclean_elections(),
            nodes: Nodes::start(env, 3).await,
            acknowledged: Vec::new(),
        };
        run.until(|run| check_nothing_lags(&run.nodes)).await;
        let configs = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(1),
            replication_factor: Some(2),
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into_iter().collect(),
            ..NewTopic::default()
        };
        for (_, created) in run.admin().create_topics(&[topic], false).await.unwrap() {
            created.unwrap();
        }
        run.until(|run| check_nothing_lags(&run.nodes)).await;
        run
    }

    /// Lets the leader acknowledge records alone, and then replaces it by its outdated follower.
    async fn elect_uncleanly(&mut self) {
        let before = self.partition();
        let leader = before.leader;
        let follower = *before.replicas.iter().find(|id| **id != leader).unwrap();
        for record in &mut self.acknowledged {
            record.is_replicated |= record.unclean_epoch == before.unclean_epoch;
        }
        self.fail(follower).await;
        self.until(|run| expect(run.partition().isr == [leader], "the follower stays in sync")).await;
        self.write().await;
        let failed_at = self.env.now();
        self.fail(leader).await;
        if one_in(&self.env, 2) {
            // The election may then happen before any node has finished its start.
            let third =
                self.nodes.all.iter().map(|node| node.id).find(|id| !before.replicas.contains(id)).unwrap();
            self.fail(third).await;
            self.nodes.by_id(third).is_removed = false;
        }
        self.nodes.by_id(follower).is_removed = false;
        self.until(|run| expect(run.nodes.observe().count() == 2, "the nodes do not start")).await;
        self.until(|run| expect(run.partition().leader == follower, "the follower is not elected")).await;
        assert!(self.partition().unclean_epoch > before.unclean_epoch);

        let health = self.admin().cluster_health().await;
        let age_seconds_max = (self.env.now() - failed_at).as_secs();
        let expected = format!("the leader, in place of node {leader} ({TOPIC}-0)");
        let mut losses = health.nodes.iter().flat_map(|node| &node.losses);
        let is_reported =
            losses.any(|loss| loss.description.ends_with(&expected) && loss.age_seconds <= age_seconds_max);
        assert!(is_reported, "{:?}", health.nodes);
    }

    /// Ends a node, which stays down until `is_removed` is cleared.
    async fn fail(&mut self, id: i32) {
        let node = self.nodes.by_id(id);
        node.is_removed = true;
        match one_in(&self.env, 2) {
            true => node.kill(Duration::ZERO).await,
            false => node.cut_power(Duration::ZERO).await,
        }
    }

    async fn write(&mut self) {
        let config = ProducerConfig::from_pairs(self.nodes.login.iter().copied()).unwrap();
        let producer = Producer::new(self.client.clone().into(), self.bootstrap(), config).unwrap();
        let topic = producer.topic(TOPIC).unwrap();
        for _ in 0..1 + self.env.random_below(20) {
            let value = self.acknowledged.len().to_string();
            let unclean_epoch = self.partition().unclean_epoch;
            let record = ProduceRecord { value: Some(value.as_bytes()), ..ProduceRecord::default() };
            let offset = producer.send(&topic, &record).await.unwrap().wait().await.unwrap().offset;
            self.acknowledged.push(Acknowledged { offset, value, unclean_epoch, is_replicated: false });
        }
    }

    fn check_records(&self, expects_loss: bool) {
        let mut replicas = self.nodes.observe().flat_map(|node| node.replicas);
        let replica = replicas.find(|replica| &*replica.log.identity().topic == TOPIC).unwrap();
        let mut stored = BTreeMap::new();
        read_records(&replica.log, 0, |offset, value| drop(stored.insert(offset, value.to_vec())));
        let is_lost = |record: &&Acknowledged| {
            stored.get(&record.offset).is_none_or(|value| value != record.value.as_bytes())
        };
        let lost = Vec::from_iter(self.acknowledged.iter().filter(is_lost));
        assert!(!expects_loss || !lost.is_empty(), "the run has not tested a loss");
        for record in lost {
            let may_be_lost = !record.is_replicated && record.unclean_epoch < self.partition().unclean_epoch;
            assert!(may_be_lost, "record {} at offset {} is lost", record.value, record.offset);
        }
    }

    /// Returns the partition in the newest metadata.
    fn partition(&self) -> PartitionImage {
        let image = self.nodes.observe().map(|node| node.image).max_by_key(|image| image.index).unwrap();
        image.topics.partition(TOPIC, 0).unwrap().clone()
    }

    fn bootstrap(&self) -> Bootstrap {
        Bootstrap::parse(&self.nodes.addresses).unwrap()
    }

    fn admin(&self) -> Admin {
        let config = AdminConfig::from_pairs(self.nodes.login.iter().copied()).unwrap();
        Admin::new(self.client.clone().into(), self.bootstrap(), config).unwrap()
    }

    /// Checks the invariants until `check` passes. Panics with its error after [`RECOVERY_MAX`].
    async fn until(&mut self, check: impl Fn(&Run) -> Result<(), Violation>) {
        let deadline = self.env.now() + RECOVERY_MAX;
        while let Err(violation) = check(self) {
            assert!(self.env.now() < deadline, "{violation}");
            sleep(STEP).await;
            self.nodes.supervise().await;
            for node in self.nodes.observe() {
                self.invariants.iter_mut().for_each(|invariant| invariant.on_node(&node));
            }
        }
    }
}

fn expect(holds: bool, violation: &str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation.to_owned()) }
}
