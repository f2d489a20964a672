//! Finds the problems of a cluster as a client sees them, and says what to do.
//!
//! ```text
//!   Admin::cluster_health ─► connection, nodes, partitions ─┬► disks
//!                                                           ├► coordinators, settings, mirrors
//!                                                           └► rebalances, commits, retention, queues, transactions
//! ```
//!
//! A check is skipped if an earlier one has found a problem that makes its result meaningless. So the report shows the
//! cause of a failure instead of all its effects. A check that fails or does not run is never reported as passed.
//!
//! Deliberately absent: repairs, and private access to Headwater's brokers. No request writes records or settings.

mod commits;
mod coordinators;
mod disks;
mod mirrors;
mod nodes;
mod partitions;
mod queues;
mod rebalances;
mod registry;
mod retention;
mod settings;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use futures_util::future::OptionFuture;
use headwater_client::admin::{ClusterHealth, NodeState, OffsetSpec};
use headwater_client::{Admin, ClientError, IsolationLevel, counted};
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use serde::Serialize;

/// The names of the checks, in the order of their findings.
const CHECKS: [&str; 13] = [
    "connection",
    "nodes",
    "partitions",
    "disks",
    "coordinators",
    "settings",
    "mirrors",
    "rebalances",
    "commits",
    "retention",
    "queues",
    "transactions",
    "schemas",
];
/// How long one call to the cluster may take, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// How many requests one check sends at a time. The queue of a connection is limited.
const CALLS_MAX: usize = 32;
/// How many items a sentence names.
const NAMED_MAX: usize = 3;

/// How an examination runs.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long groups with members are observed for rebalances and commits; zero skips these checks.
    pub observe: Duration,
    /// From which age an open transaction is reported.
    pub transaction_age: Duration,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// The result of [`examine`].
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// What is wrong, causes before their effects.
    pub findings: Vec<Finding>,
    /// The checks that have found nothing.
    pub passed: Vec<&'static str>,
    /// The checks that did not run.
    pub skipped: Vec<&'static str>,
}

/// One problem.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// A stable name for programs, such as `no_quorum`.
    pub kind: &'static str,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}

/// How serious a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Clients work, but may soon fail; or a check is incomplete.
    Warning,
    /// Clients fail, wait, or have missed records.
    Error,
}

impl Severity {
    fn finding(self, kind: &'static str, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: self, kind, problem: problem.into(), remedy: remedy.into() }
    }
}

/// The findings of one check. It adds to them, so they remain if it fails halfway.
type Findings = Vec<Finding>;

impl Report {
    /// Returns the severity of the worst finding.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }

    fn add(&mut self, check: &'static str, findings: Findings) {
        self.skipped.retain(|other| *other != check);
        if findings.is_empty() {
            self.passed.push(check);
        }
        self.findings.extend(findings);
    }

    fn add_outcome(&mut self, check: &'static str, mut findings: Findings, outcome: Result<(), ClientError>) {
        if let Err(error) = outcome {
            let remedy = if error.is_authorization() {
                "log in as a user who may `describe` the cluster, groups and transactional ids, `read` topics, \
                 and `describe-configs` topics, share groups and the cluster"
            } else {
                "solve the other problems, and check again"
            };
            let problem = format!("the check of {check} is incomplete: {error}");
            findings.push(Severity::Warning.finding("incomplete", problem, remedy));
        }
        self.add(check, findings);
    }
}

/// Checks the cluster of `admin`. Takes a few seconds if nodes do not answer, plus [`Options::observe`] if a group has
/// members.
#[boxed]
pub async fn examine(admin: &Admin, options: &Options) -> Report {
    let admin = &admin.within(CALL_TIMEOUT);
    let mut report = Report { skipped: CHECKS.into(), ..Report::default() };
    let health = admin.cluster_health().await;
    report.add("connection", nodes::connection(admin, &health).await);
    if !report.findings.is_empty() {
        return report;
    }
    report.add("nodes", nodes::states(&health));
    let mut partitions = partitions::check(&health);
    if report.findings.is_empty() && partitions.is_empty() {
        partitions.extend(nodes::other_reasons(&health));
    }
    partitions.extend(partitions::losses(&health));
    // Skip this check if nodes have failed and no topics are known: perhaps no node could list them.
    if report.findings.is_empty() || !health.topics.is_empty() {
        report.add("partitions", partitions);
    }
    let mut of_disks = Findings::new();
    let disks = disks::check(admin, &health, &mut of_disks).await;
    // The check of disks needs `describe` on the cluster. Without it, brokers also leave groups out of their lists.
    let may_hide_groups = disks.as_ref().is_err_and(ClientError::is_authorization);
    report.add_outcome("disks", of_disks, disks);
    if health.controller.is_none() {
        return report;
    }
    let mut of_coordinators = Findings::new();
    let mut of_settings = Findings::new();
    let defaults = settings::Defaults::read(admin, &health).await;
    let (coordinators, settings) = tokio::join!(
        coordinators::check(admin, &health, defaults.as_ref().ok(), &mut of_coordinators),
        settings::check(admin, &health, &defaults, &mut of_settings),
    );
    report.add_outcome("coordinators", of_coordinators, coordinators);
    report.add_outcome("settings", of_settings, settings);
    let copies = mirrors::check(admin, options.now_ms, &mut report).await;
    let skips_groups = may_hide_groups && admin.list_groups().await.is_ok_and(|groups| groups.is_empty());
    let observes = !skips_groups && !options.observe.is_zero();
    let mut of_commits = Findings::new();
    let mut of_rebalances = Findings::new();
    let mut of_retention = Findings::new();
    let mut of_queues = Findings::new();
    let mut of_transactions = Findings::new();
    let commits = observes.then(|| commits::check(admin, options.observe, &mut of_commits));
    let rebalances = observes.then(|| rebalances::check(admin, options.observe, &mut of_rebalances));
    let (rebalances, commits, retention, queues, transactions) = tokio::join!(
        OptionFuture::from(rebalances),
        OptionFuture::from(commits),
        retention::check(admin, &health, options.now_ms, &mut of_retention),
        queues::check(admin, &health, defaults.as_ref().ok(), options.now_ms, &mut of_queues),
        transactions::check(admin, &health, options, &copies, &mut of_transactions),
    );
    if let Some(rebalances) = rebalances {
        report.add_outcome("rebalances", of_rebalances, rebalances);
    }
    if let Some(commits) = commits {
        report.add_outcome("commits", of_commits, commits);
    }
    if !skips_groups {
        report.add_outcome("retention", of_retention, retention);
        report.add_outcome("queues", of_queues, queues);
    }
    report.add_outcome("transactions", of_transactions, transactions);
    if health.leaderless.iter().all(|partition| partition.topic != headwater_registry::TOPIC) {
        report.add("schemas", registry::check(admin, &health).await);
    }
    report
}

/// Returns the ids of the nodes that serve clients.
fn serving(health: &ClusterHealth) -> impl Iterator<Item = i32> {
    let serves = |state| matches!(state, NodeState::Active | NodeState::Isolated);
    health.nodes.iter().filter(move |node| serves(node.state)).filter_map(|node| node.id)
}

/// Returns whether the nodes are known to run Headwater. Other servers report neither traffic nor these states.
fn is_headwater(health: &ClusterHealth) -> bool {
    health
        .nodes
        .iter()
        .any(|node| node.traffic.is_some() || matches!(node.state, NodeState::Starting | NodeState::Isolated))
}

/// Returns the partitions that have a leader.
fn led_partitions(health: &ClusterHealth) -> BTreeSet<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for topic in &health.topics {
        partitions.extend((0..).take(topic.partitions).map(|index| TopicPartition::new(&*topic.name, index)));
    }
    for leaderless in &health.leaderless {
        partitions.remove(&TopicPartition::new(&*leaderless.topic, leaderless.partition));
    }
    partitions
}

/// Looks up offsets. The result lacks the partitions without such a record.
async fn offsets(
    admin: &Admin,
    specs: impl Iterator<Item = (TopicPartition, OffsetSpec)>,
    isolation: IsolationLevel,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let mut offsets = BTreeMap::new();
    for (partition, outcome) in admin.list_offsets(&specs.collect(), isolation).await? {
        if let Some(found) = outcome? {
            offsets.insert(partition, found.offset);
        }
    }
    Ok(offsets)
}

/// Formats a list: `a, b, c and 4 more`.
fn named(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let first: Vec<String> = items.by_ref().take(NAMED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
