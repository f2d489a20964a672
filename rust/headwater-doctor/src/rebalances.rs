//! Observes groups for a while, and finds those that keep rebalancing.
//!
//! Kafka's protocol does not report the generation of a classic group, and a rebalance can be over between two samples.
//! So a change of the members also counts as one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::{Admin, ClientError, ErrorCode};

use crate::Severity::Warning;
use crate::{CALLS_MAX, Findings};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The states of classic groups, and those of KIP-848, during a rebalance.
const REBALANCING: [&str; 4] = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// With KIP-848, a normal rebalance takes up to two heartbeat intervals, of 5 seconds by default.
const RECONCILE_MAX: Duration = Duration::from_secs(15);
/// A member that is restarted causes two rebalances.
const REBALANCES_MIN: usize = 3;

/// A group at one moment: its members, or `None` during a rebalance.
type Sample = Option<BTreeSet<String>>;

/// What the samples of one group have shown.
struct History {
    last: Sample,
    rebalances: usize,
    was_ever_stable: bool,
}

impl History {
    fn new(first: Sample) -> Self {
        Self { rebalances: usize::from(first.is_none()), was_ever_stable: first.is_some(), last: first }
    }

    fn add(&mut self, sample: Sample) {
        if self.last.is_some() && self.last != sample {
            self.rebalances += 1;
        }
        if sample.is_some() {
            self.was_ever_stable = true;
        }
        self.last = sample;
    }
}

pub(crate) async fn check(
    admin: &Admin,
    observe: Duration,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let first = sample(admin).await?;
    let mut histories: BTreeMap<_, _> =
        first.into_iter().map(|(group, first)| (group, History::new(first))).collect();
    if histories.is_empty() {
        return Ok(());
    }
    let end = tokio::time::sleep(observe);
    tokio::pin!(end);
    while tokio::time::timeout(SAMPLE_INTERVAL, &mut end).await.is_err() {
        let mut samples = sample(admin).await?;
        for (group, history) in &mut histories {
            history.add(samples.remove(group).unwrap_or(Some(BTreeSet::new())));
        }
        histories.extend(samples.into_iter().map(|(group, first)| (group, History::new(first))));
    }
    let reconciling = await_reconciling(admin, &mut histories);
    if let Ok(outcome) = tokio::time::timeout(RECONCILE_MAX.saturating_sub(observe), reconciling).await {
        outcome?;
    }
    for (group, History { rebalances, was_ever_stable, .. }) in histories {
        if rebalances >= REBALANCES_MIN {
            findings.push(Warning.finding(
                "rebalancing",
                format!("group {group} keeps rebalancing: at least {rebalances} times in {observe:?}"),
                "its members keep leaving. Look for a consumer that crashes or is created for each record, or that \
                 needs longer than `max.poll.interval.ms` between polls; a lower `max.poll.records` helps against that",
            ));
        } else if !was_ever_stable {
            findings.push(Warning.finding(
                "long_rebalance",
                format!("group {group} has not finished its rebalance in {observe:?}"),
                "it waits until every member polls again or times out. Look for a consumer that is stuck in its \
                 processing, or that was killed without leaving the group",
            ));
        }
    }
    Ok(())
}

/// Waits until each group that rebalances with heartbeats has been stable once.
async fn await_reconciling(
    admin: &Admin,
    histories: &mut BTreeMap<String, History>,
) -> Result<(), ClientError> {
    loop {
        let mut is_waiting = false;
        for group in admin.list_groups().await? {
            let Some(history) = histories.get_mut(&group.group_id) else { continue };
            let state = group.state.as_str();
            if !REBALANCING.contains(&state) {
                history.was_ever_stable = true;
            }
            if !history.was_ever_stable && matches!(state, "Assigning" | "Reconciling") {
                is_waiting = true;
            }
        }
        if !is_waiting {
            return Ok(());
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Returns the groups that have members. Share groups are left out: their members can come and go at no cost.
async fn sample(admin: &Admin) -> Result<BTreeMap<String, Sample>, ClientError> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| !group.is_share() && !["Empty", "Dead"].contains(&group.state.as_str()));
    let of_state = |state: &str, members| (!REBALANCING.contains(&state)).then_some(members);
    let mut samples: BTreeMap<_, _> = groups
        .iter()
        .map(|group| (group.group_id.clone(), of_state(&group.state, BTreeSet::new())))
        .collect();
    let ids: Vec<&str> = groups.iter().map(|group| group.group_id.as_str()).collect();
    for some in ids.chunks(CALLS_MAX) {
        for (group, outcome) in admin.describe_groups(some).await? {
            let described = match outcome {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                    continue;
                }
                outcome => outcome?,
            };
            let members = described.members.into_iter().map(|member| member.member_id).collect();
            samples.insert(group, of_state(&described.state, members));
        }
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a sample: the names of the members, or `-` during a rebalance.
    fn rebalances(samples: &str) -> usize {
        let mut samples =
            samples.split(' ').map(|word| (word != "-").then(|| word.chars().map(String::from).collect()));
        let mut history = History::new(samples.next().unwrap());
        samples.for_each(|sample| history.add(sample));
        history.rebalances
    }

    #[test]
    fn a_rebalance_counts_once_whether_it_is_seen_or_not() {
        for (samples, expected) in [
            ("ab ab ab", 0),
            ("a - - ab ab", 1),
            ("a ab ab", 1),
            ("- - a", 1),
            ("a - a - a", 2),
            ("a b c - d", 3),
        ] {
            assert_eq!(rebalances(samples), expected, "{samples}");
        }
    }
}
