//! Looks for the coordinators of groups and transactions, as consumers and transactional producers do first.
//!
//! The first such request creates the internal topic, which fixes its number of replicas. A check should not do that to
//! a cluster that is still being set up. So the request is left out if the topic is missing and the settings allow it.

use std::time::Duration;

use headwater_client::admin::ClusterHealth;
use headwater_client::{Admin, ClientError, Destination};
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;

use crate::settings::Defaults;
use crate::{CALL_TIMEOUT, Finding, Findings, Severity, counted, is_headwater, serving};

/// The group and the transactional id that are looked up. The lookup does not create them.
const KEY: &str = "headwater-doctor";
/// The newest version with a single key.
const VERSION_MAX: i16 = 3;
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(250);

struct Coordinator {
    kind: &'static str,
    key_type: i8,
    topic: &'static str,
    factor: &'static str,
    min_isr: Option<&'static str>,
    clients: &'static str,
    /// The severity if no client has ever used it.
    if_unused: Severity,
}

const OF_GROUPS: Coordinator = Coordinator {
    kind: "no_group_coordinator",
    key_type: 0,
    topic: "__consumer_offsets",
    factor: "offsets.topic.replication.factor",
    min_isr: None,
    clients: "consumer groups",
    if_unused: Severity::Error,
};
const OF_TRANSACTIONS: Coordinator = Coordinator {
    kind: "no_transaction_coordinator",
    key_type: 1,
    topic: "__transaction_state",
    factor: "transaction.state.log.replication.factor",
    min_isr: Some("transaction.state.log.min.isr"),
    clients: "transactional producers",
    if_unused: Severity::Warning,
};

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    defaults: Option<&Defaults>,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let (groups, transactions) = tokio::join!(
        OF_GROUPS.check(admin, health, defaults),
        OF_TRANSACTIONS.check(admin, health, defaults)
    );
    let mut outcome = Ok(());
    for checked in [groups, transactions] {
        match checked {
            Ok(Some(finding)) => findings.push(finding),
            Err(error) if outcome.is_ok() => outcome = Err(error),
            _ => {}
        }
    }
    outcome
}

impl Coordinator {
    async fn check(
        &self,
        admin: &Admin,
        health: &ClusterHealth,
        defaults: Option<&Defaults>,
    ) -> Result<Option<Finding>, ClientError> {
        let Self { kind, topic, factor: setting, clients, .. } = self;
        let existing = health.topics.iter().find(|one| one.name == *topic);
        if let Some(existing) = existing.filter(|one| one.leaderless + one.below_min_isr > 0) {
            let failing = existing.leaderless + existing.below_min_isr;
            let all = existing.partitions;
            let share = if failing < all { "some" } else { "all" };
            return Ok(Some(Severity::Error.finding(
                kind,
                format!("{share} {clients} fail, because {failing} of the {all} partitions of {topic} cannot be written"),
                format!("repair these partitions as described above. A change of `{setting}` does not affect the existing topic"),
            )));
        }
        let nodes = serving(health).count();
        let factor = defaults.and_then(|defaults| defaults.count(setting));
        // Headwater limits the factor to the number of nodes.
        if existing.is_none() && (is_headwater(health) || factor.is_some_and(|factor| factor <= nodes)) {
            return Ok(None);
        }
        let error = match self.find(admin).await {
            Ok(()) => return Ok(None),
            Err(error) if error.is_authorization() => return Err(error),
            Err(error) => error,
        };
        let problem = format!("{clients} wait forever, because they find no coordinator");
        if existing.is_some() {
            let remedy =
                format!("check again in a minute, and then search the logs of the nodes for {topic}");
            return Ok(Some(Severity::Error.finding(kind, format!("{problem}: {error}"), remedy)));
        }
        let factor = factor.map_or("probably too high".to_owned(), |factor| factor.to_string());
        let min_isr = self
            .min_isr
            .filter(|name| defaults.and_then(|all| all.count(name)).is_none_or(|count| count > nodes));
        Ok(Some(self.if_unused.finding(
            kind,
            format!("{problem}: {topic} cannot be created with {}, since `{setting}` is {factor}", counted(nodes, "active node")),
            format!(
                "set `{setting}={nodes}`{} in the settings file of each node and restart it, or start more nodes. Docker \
                 images take settings in the form `KAFKA_{}={nodes}`",
                min_isr.map(|name| format!(" and `{name}={nodes}`")).unwrap_or_default(),
                setting.to_uppercase().replace('.', "_"),
            ),
        )))
    }

    async fn find(&self, admin: &Admin) -> Result<(), ClientError> {
        let mut outcome = Ok(());
        for _ in 0..ATTEMPTS {
            let request =
                |_| FindCoordinatorRequest { key: KEY.into(), key_type: self.key_type, ..Default::default() };
            let (_, answer) =
                admin.client().send_versioned(&Destination::Any, VERSION_MAX, CALL_TIMEOUT, request).await?;
            outcome = ClientError::check(answer.error_code, || format!("the coordinator of {KEY}"));
            if !outcome.as_ref().is_err_and(ClientError::retriable) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        outcome
    }
}
