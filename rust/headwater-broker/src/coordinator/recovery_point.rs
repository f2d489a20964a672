//! Takes recovery points that split no transaction. `docs/explanations/recovery-points.md` has the guarantee.
//!
//! ```text
//!   pause commits, and wait for those in progress ─▶ read groups ─▶ read log ends ─▶ resume ─▶ check the leaders
//! ```
//!
//! The node that has the request sends each step to all leaders, and waits for them before the next one. Nothing is
//! stored. If a pause has expired or a leader has changed, the attempt fails, so no clock needs to be right.
//!
//! A transaction has commit markers only after its coordinator has decided to commit. The last two steps confirm that
//! every decision was made before the pause or after it:
//!
//! - Before: the first step has waited until its markers were replicated, so the point has its group offsets, records
//!   and markers. It can only have read the results of earlier decisions, so the point has those too.
//! - After: no marker existed during the reads. Its group offsets were not visible, and its records in the point belong
//!   to an open transaction, which the recovery aborts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use headwater_controller::{MetadataImage, TopicImage};
use headwater_coordinator::Shard;
use headwater_coordinator::groups::{FetchRequest, GroupReply, GroupRequest, topic_ids_match};
use headwater_coordinator::transactions::{COMMIT_PAUSE_MS_MAX, TransactionReply, TransactionRequest};
use headwater_mirror::{PointGroup, PointPartition, RecoveryPoint};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Coordinator, GroupCoordinator, OFFSETS, TRANSACTIONS, TransactionCoordinator};
use crate::peers::{Kind, Purpose, decode, encode};
use crate::request::context::Order;

const PAUSE_MAX: Duration = Duration::from_millis(COMMIT_PAUSE_MS_MAX as u64);
/// After a pause, commits run at least this many times as long, however often clients ask.
const REST_FACTOR: u32 = 9;
/// How long a request waits for earlier ones.
const TURN_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const STEPS_AT_ONCE: usize = 64;
const TOO_SLOW: &str = "the commits in progress and the nodes' answers took too long";

/// The error says why the attempt has failed. A later one may succeed.
type Outcome<T> = Result<T, String>;

/// Work for the leader of a partition. Released variants never change.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Step {
    topic_id: Uuid,
    partition: i32,
    leader_epoch: i32,
    action: Action,
}

#[derive(Clone, Serialize, Deserialize)]
enum Action {
    Pause(u64),
    ReadGroup(String),
    ReadEnd,
    Resume(u64),
}

/// The result of a [`Step`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Found {
    Nothing,
    /// The offsets by topic id.
    Group(Vec<(Uuid, PointGroup)>),
    End(PointPartition),
}

/// Steps by the node that runs them.
type StepsByNode = BTreeMap<i32, Vec<Step>>;

/// Takes recovery points for clients, and runs the steps that other nodes send.
pub(crate) struct RecoveryPoints {
    groups: Arc<GroupCoordinator>,
    transactions: Arc<TransactionCoordinator>,
    /// When this node may pause commits again. Held during an attempt.
    next_pause: Mutex<Instant>,
}

impl RecoveryPoints {
    /// Creates the state of one node.
    pub(crate) fn new(groups: Arc<GroupCoordinator>, transactions: Arc<TransactionCoordinator>) -> Self {
        Self { next_pause: Mutex::new(groups.context.env.now()), groups, transactions }
    }

    /// Returns a recovery point of these topics of `image`, by topic id.
    pub(crate) async fn take(
        &self,
        image: &MetadataImage,
        topics: &[&TopicImage],
        groups: &[&str],
    ) -> Outcome<BTreeMap<Uuid, RecoveryPoint>> {
        let env = &self.groups.context.env;
        let turn = async {
            let next_pause = self.next_pause.lock().await;
            sleep_until(*next_pause).await;
            next_pause
        };
        let mut next_pause =
            timeout(TURN_WAIT_MAX, turn).await.map_err(|_| "commits were paused too recently")?;
        let coordinators = Vec::from_iter(image.topics.by_name(TRANSACTIONS.name).map(|topic| &**topic));
        let id = env.random_u64();
        let groups = self.plan_groups(image, groups);
        // Try all leaders before pausing. Otherwise commits would wait for an attempt that fails because one is missing.
        self.run(plan(&[topics, &coordinators].concat(), &Action::ReadEnd)).await?;

        let began = env.now();
        // If the request is cancelled, the pause lasts until it expires. Assume that until its real duration is known.
        *next_pause = began + PAUSE_MAX * (1 + REST_FACTOR);
        let reading = async {
            self.run(plan(&coordinators, &Action::Pause(id))).await?;
            let mut found = self.run(groups).await?;
            found.extend(self.run(plan(topics, &Action::ReadEnd)).await?);
            Outcome::Ok(found)
        };
        let found = reading.await;
        let resumed = self.run(plan(&coordinators, &Action::Resume(id))).await;
        let paused = if coordinators.is_empty() { Duration::ZERO } else { env.now() - began };
        *next_pause = began + paused.min(PAUSE_MAX) * (1 + REST_FACTOR);
        drop(next_pause);

        let found = found?;
        let _ = resumed?;
        self.check_leaders(image, topics).await?;
        Ok(assemble(image, topics, found, env.wall_ms()))
    }

    fn plan_groups(&self, image: &MetadataImage, groups: &[&str]) -> StepsByNode {
        let mut plan = StepsByNode::new();
        for &name in groups {
            if let Some(topic) = image.topics.by_name(OFFSETS.name)
                && let Some(index) = self.groups.partition_of(image, name)
            {
                add_step(&mut plan, topic, index, Action::ReadGroup(name.to_owned()));
            }
        }
        plan
    }

    /// Checks that the leaders in `image` have been the only ones. A node can be replaced without knowing it.
    async fn check_leaders(&self, image: &MetadataImage, topics: &[&TopicImage]) -> Outcome<()> {
        let context = &self.groups.context;
        if !context.session_expiry.confirm_metadata().await {
            return Err("the metadata quorum does not answer".into());
        }
        let latest = context.cluster.controller.image();
        for name in topics.iter().map(|topic| &*topic.name).chain([OFFSETS.name, TRANSACTIONS.name]) {
            let epochs = |image: &MetadataImage| {
                let topic = image.topics.by_name(name)?;
                Some((topic.id, Vec::from_iter(topic.partitions.iter().map(|one| one.leader_epoch))))
            };
            if epochs(image) != epochs(&latest) {
                return Err(format!("the leaders of `{name}` have changed"));
            }
        }
        Ok(())
    }

    async fn run(&self, plan: StepsByNode) -> Outcome<Vec<(Step, Found)>> {
        let answers = Vec::from_iter(plan.iter().map(|(node_id, steps)| self.send(*node_id, steps)));
        let answers = join_all(answers).await;
        let mut all = Vec::new();
        for (steps, found) in plan.into_values().zip(answers) {
            all.extend(steps.into_iter().zip(found?));
        }
        Ok(all)
    }

    async fn send(&self, node_id: i32, steps: &[Step]) -> Outcome<Vec<Found>> {
        let cluster = &self.groups.context.cluster;
        if node_id == cluster.node_id {
            return self.answer(steps.to_vec()).await;
        }
        let peer = cluster.peer(node_id).ok_or("a partition has no leader")?;
        let message = (Kind::RecoveryPoint, encode(&steps));
        let answer = cluster.peers.send_to_peer(&peer, Purpose::RecoveryPoint, message, 2 * PAUSE_MAX);
        let answer = Box::pin(answer).await.map_err(|error| error.to_string())?;
        decode(&answer).ok_or_else(|| format!("malformed answer from node {node_id}"))?
    }

    /// Runs steps for partitions that this node leads.
    pub(crate) async fn answer(&self, steps: Vec<Step>) -> Outcome<Vec<Found>> {
        // A step that fails must not keep the other coordinators from resuming.
        let found = stream::iter(steps).map(|step| self.run_step(step)).buffered(STEPS_AT_ONCE);
        let found: Vec<_> = timeout(PAUSE_MAX, found.collect()).await.map_err(|_| TOO_SLOW)?;
        found.into_iter().collect()
    }

    async fn run_step(&self, step: Step) -> Outcome<Found> {
        match &step.action {
            Action::Pause(id) => {
                let mut request = TransactionRequest::PauseCommits(*id);
                while ask(&self.transactions, &step, request).await? != TransactionReply::Paused(true) {
                    sleep(POLL_INTERVAL).await;
                    request = TransactionRequest::CheckCommits(*id);
                }
                Ok(Found::Nothing)
            }
            Action::ReadGroup(name) => self.read_group(&step, name).await,
            Action::ReadEnd => self.read_end(&step),
            Action::Resume(id) => {
                let reply = ask(&self.transactions, &step, TransactionRequest::ResumeCommits(*id)).await?;
                if reply == TransactionReply::Paused(true) {
                    Ok(Found::Nothing)
                } else {
                    Err(TOO_SLOW.into())
                }
            }
        }
    }

    async fn read_group(&self, step: &Step, name: &str) -> Outcome<Found> {
        let request =
            FetchRequest { group_id: name.into(), topics: None, require_stable: false, member: None };
        let GroupReply::FetchOffsets(fetched) =
            ask(&self.groups, step, GroupRequest::FetchOffsets(request)).await?
        else {
            return Err(format!("the offsets of the group `{name}` cannot be read"));
        };
        let image = self.groups.context.cluster.controller.image();
        let mut found = Vec::new();
        for of_topic in fetched {
            let Some(topic) = image.topics.by_name(&of_topic.topic) else { continue };
            let offsets = (of_topic.partitions.iter())
                .filter(|one| one.offset >= 0 && topic_ids_match(one.topic_id, topic.id))
                .map(|one| (one.partition, one.offset, one.metadata.to_string()))
                .collect();
            found.push((topic.id, PointGroup { name: Some(name.into()), offsets, ..PointGroup::default() }));
        }
        Ok(Found::Group(found))
    }

    fn read_end(&self, step: &Step) -> Outcome<Found> {
        let table = self.groups.context.partitions.table();
        let replica = table.replica(step.topic_id, step.partition).ok_or("a partition is not available")?;
        let is_leader = replica.leader_epoch() == step.leader_epoch;
        let progress = replica.log().progress();
        // A new leader first has to learn what its predecessor has committed (KIP-207).
        if !is_leader || progress.high_watermark < replica.epoch_start() {
            return Err(format!("the leader of {} is changing", replica.id()));
        }
        Ok(Found::End(PointPartition { end: progress.high_watermark, stable: progress.last_stable }))
    }
}

/// Sends a request to the coordinator of the step's partition, if it was loaded in the step's epoch.
async fn ask<S: Shard>(coordinator: &Coordinator<S>, step: &Step, request: S::Request) -> Outcome<S::Reply> {
    let unavailable =
        || format!("the coordinator of {}-{} is not available", coordinator.topic.name, step.partition);
    if coordinator.runtime.term(step.partition).is_none_or(|term| term.leader_epoch != step.leader_epoch) {
        return Err(unavailable());
    }
    coordinator.request_partition(step.partition, request, &Order::default()).await.map_err(|_| unavailable())
}

/// Returns one step for each partition of the topics.
fn plan(topics: &[&TopicImage], action: &Action) -> StepsByNode {
    let mut plan = StepsByNode::new();
    for topic in topics {
        for index in 0..topic.partitions.len() as i32 {
            add_step(&mut plan, topic, index, action.clone());
        }
    }
    plan
}

fn add_step(plan: &mut StepsByNode, topic: &TopicImage, partition: i32, action: Action) {
    if let Some(found) = topic.partition(partition) {
        let step = Step { topic_id: topic.id, partition, leader_epoch: found.leader_epoch, action };
        plan.entry(found.leader).or_default().push(step);
    }
}

fn assemble(
    image: &MetadataImage,
    topics: &[&TopicImage],
    found: Vec<(Step, Found)>,
    time_ms: i64,
) -> BTreeMap<Uuid, RecoveryPoint> {
    let mut points = BTreeMap::new();
    for topic in topics {
        // The transactions of a mirror are committed in another cluster, which was not paused.
        let is_exact = !image.mirrors.is_copy(topic.id);
        let partitions = vec![PointPartition::default(); topic.partitions.len()];
        points.insert(topic.id, RecoveryPoint { time_ms, is_exact, partitions, groups: Vec::new() });
    }
    for (step, found) in found {
        match found {
            Found::End(end) => {
                if let Some(point) = points.get_mut(&step.topic_id) {
                    point.partitions[step.partition as usize] = end;
                }
            }
            Found::Group(offsets) => {
                for (topic_id, group) in offsets {
                    if let Some(point) = points.get_mut(&topic_id) {
                        point.groups.push(group);
                    }
                }
            }
            Found::Nothing => {}
        }
    }
    points
}
