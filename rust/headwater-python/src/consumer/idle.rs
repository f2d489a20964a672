//! Decides when the loop of `until_idle` ends.
//!
//! Polls also return nothing while a consumer connects, joins its group, or has lost its broker. So silence only makes
//! it ask the cluster, and the loop ends if the answers confirm that nothing is left to read.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_client::{Admin, AdminConfig, ClientError};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use pyo3::prelude::*;

use super::Consumer;
use super::record::Record;
use crate::call::now;
use crate::warnings::warn;

/// How often a waiting loop looks for changes of its membership and its positions.
const STEP: Duration = Duration::from_millis(100);

impl Consumer {
    /// Returns the next record, or `None` once the consumer has been at the end of its partitions for `timeout`.
    pub(super) async fn next_unless_idle(
        &self,
        py: Python<'_>,
        timeout: Duration,
    ) -> PyResult<Option<Py<Record>>> {
        let progress = || (self.inner.group_membership(), self.inner.positions());
        let mut last_progress = progress();
        let mut quiet_since = now();
        loop {
            if let Some(record) = self.next_record(py, now() + STEP).await? {
                return Ok(Some(record));
            }
            if progress() == last_progress {
                if now() - quiet_since < timeout {
                    continue;
                }
                let is_at_end = self.style.wait_for_records(py, is_at_end(&self.inner)).await?;
                if is_at_end && progress() == last_progress {
                    match self.style.wait(py, self.inner.held_back(&unpaused(&self.inner))).await? {
                        Some(warning) => warn(py, &warning)?,
                        None => self.warning.explain_empty_start(py, &self.style, &self.inner).await?,
                    }
                    return Ok(None);
                }
            }
            last_progress = progress();
            quiet_since = now();
        }
    }
}

/// Asks the cluster whether the consumer has all its partitions, and has read those that are not paused to their end.
async fn is_at_end(consumer: &headwater_client::Consumer) -> Result<bool, ClientError> {
    let mut unassigned = subscribed_partitions(consumer).await?;
    let own = consumer.assignment();
    let assigned = match &consumer.config().group_id {
        Some(group) if consumer.is_assigned_by_group() => settled_assignment(consumer, group, &own).await?,
        _ => Some(own.clone()),
    };
    let Some(assigned) = assigned else { return Ok(false) };
    // In a cooperative rebalance, a group is stable while a partition is on its way to another member.
    for partition in &assigned {
        unassigned.remove(partition);
    }
    if !unassigned.is_empty() {
        return Ok(false);
    }
    let ends = consumer.end_offsets(&unpaused(consumer)).await?;
    Ok(ends.iter().all(|(partition, end)| consumer.known_position(partition) >= Some(*end)))
}

fn unpaused(consumer: &headwater_client::Consumer) -> Vec<TopicPartition> {
    let paused = BTreeSet::from_iter(consumer.paused());
    consumer.assignment().into_iter().filter(|partition| !paused.contains(partition)).collect()
}

/// Returns the partitions of the subscribed topics. Fails if one of these topics does not exist.
async fn subscribed_partitions(
    consumer: &headwater_client::Consumer,
) -> Result<BTreeSet<TopicPartition>, ClientError> {
    let mut all = BTreeSet::new();
    for topic in consumer.subscription() {
        let missing = || ClientError::rejected(ErrorCode::UnknownTopicOrPartition, format!("topic {topic}"));
        let partitions = consumer.partitions_for(&topic).await?.ok_or_else(missing)?;
        all.extend(partitions.iter().map(|one| TopicPartition::new(topic.clone(), one.partition)));
    }
    Ok(all)
}

/// Returns the partitions of all members, if the group is stable and has given this consumer exactly `own`.
async fn settled_assignment(
    consumer: &headwater_client::Consumer,
    group: &str,
    own: &[TopicPartition],
) -> Result<Option<Vec<TopicPartition>>, ClientError> {
    let default_api_timeout_ms = consumer.config().default_api_timeout_ms;
    let config = AdminConfig { default_api_timeout_ms, ..AdminConfig::default() };
    let admin = Admin::with_client(consumer.client().clone(), config);
    let described = match admin.describe_groups(&[group]).await?.remove(group) {
        Some(Ok(described)) => described,
        Some(Err(error)) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error),
        _ => return Ok(None),
    };
    let Some((member_id, _)) = consumer.group_membership() else { return Ok(None) };
    let members = described.members;
    let has_own = members.iter().any(|member| member.member_id == member_id && member.assignment == own);
    if described.state != "Stable" || !has_own {
        return Ok(None);
    }
    Ok(Some(members.into_iter().flat_map(|member| member.assignment).collect()))
}
