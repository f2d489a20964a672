//! Decides when the loops of `until_idle` and `until_end` end.
//!
//! Polls also return nothing while a consumer connects, joins its group, or has lost its broker. So silence only makes
//! it ask the cluster, and a loop ends if the answers confirm that nothing is left to read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::{Admin, AdminConfig, ClientError, EndOffsets};
use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use pyo3::prelude::*;

use super::Consumer;
use super::record::Record;
use crate::call::now;
use crate::tables::own_records;
use crate::warnings::warn;

/// How often a waiting loop looks for changes of its membership and its positions.
const STEP: Duration = Duration::from_millis(100);
/// How long `until_end` waits for a missing topic, because a new one reaches the brokers at different times. It is
/// also how long it waits for records before it checks that they still exist.
const PATIENCE: Duration = Duration::from_secs(1);

/// The offsets at which one loop of `until_end` ends, known since its first step.
#[derive(Default)]
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct LoopEnds(Mutex<Option<Arc<EndOffsets>>>);

impl LoopEnds {
    pub(super) fn are_known(&self) -> bool {
        self.0.lock().is_some()
    }

    fn get(&self) -> Option<Arc<EndOffsets>> {
        self.0.lock().clone()
    }

    /// Adds the ends of new partitions, and lowers those of logs that have become shorter.
    fn limit_to(&self, current: EndOffsets) -> Arc<EndOffsets> {
        let mut known = self.0.lock();
        let known = known.get_or_insert_default();
        let ends = Arc::make_mut(known);
        for (partition, end) in current {
            ends.entry(partition).and_modify(|first| *first = end.min(*first)).or_insert(end);
        }
        Arc::clone(known)
    }
}

/// Returns an iterator that calls `next` until it returns `None`. Unlike a generator, it can continue after an exception.
pub(super) fn iterator<'py>(next: &Bound<'py, PyAny>, argument: Py<PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let py = next.py();
    let next = py.import("functools")?.call_method1("partial", (next, argument))?;
    py.import("builtins")?.call_method1("iter", (next, py.None()))
}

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
            if let Some(record) = self.next_record(py, now() + STEP, None).await? {
                return Ok(Some(record));
            }
            if progress() == last_progress {
                if now() - quiet_since < timeout {
                    continue;
                }
                let is_at_end = self.style.wait_for_records(py, is_at_end(&self.inner)).await?;
                if is_at_end && progress() == last_progress {
                    self.explain_end(py).await?;
                    return Ok(None);
                }
            }
            last_progress = progress();
            quiet_since = now();
        }
    }

    /// Returns the next record before the ends, or `None` once all partitions of the consumer are read up to them.
    pub(super) async fn next_before_end(
        &self,
        py: Python<'_>,
        known: &LoopEnds,
    ) -> PyResult<Option<Py<Record>>> {
        let mut ends = match known.get() {
            Some(ends) => ends,
            None => known.limit_to(self.first_ends(py).await?),
        };
        let mut quiet_since = now();
        loop {
            if let Some(record) = self.next_record(py, now() + STEP, Some(&*ends)).await? {
                return Ok(Some(record));
            }
            if self.inner.has_reached(&ends) {
                let membership = self.inner.group_membership();
                let has_all = self.style.wait_for_records(py, has_all_partitions(&self.inner)).await?;
                if has_all && self.inner.group_membership() == membership && self.inner.has_reached(&ends) {
                    self.explain_end(py).await?;
                    return Ok(None);
                }
                // Without ends, this waits for the next step of the rebalance.
                if let Some(record) = self.next_record(py, now() + STEP, Some(&EndOffsets::new())).await? {
                    return Ok(Some(record));
                }
            } else if now() - quiet_since >= PATIENCE
                || self.inner.assignment().iter().any(|partition| !ends.contains_key(partition))
            {
                ends = known.limit_to(self.style.wait_for_records(py, current_ends(&self.inner)).await?);
                quiet_since = now();
            }
        }
    }

    /// Returns the current ends, after the records that this process has produced.
    async fn first_ends(&self, py: Python<'_>) -> PyResult<EndOffsets> {
        own_records::wait_for_consumer(py, &self.style, &self.inner).await?;
        let began = now();
        let found = async {
            loop {
                match current_ends(&self.inner).await {
                    Err(error)
                        if error.is(ErrorCode::UnknownTopicOrPartition) && now() - began < PATIENCE =>
                    {
                        tokio::time::sleep(STEP).await;
                    }
                    ends => return ends,
                }
            }
        };
        self.style.wait(py, found).await
    }

    /// Warns of an open transaction, or notes why the loop had no records.
    async fn explain_end(&self, py: Python<'_>) -> PyResult<()> {
        match self.style.wait(py, self.inner.held_back(&unpaused(&self.inner))).await? {
            Some(warning) => warn(py, &warning),
            None => self.warning.explain_empty_start(py, &self.style, &self.inner).await,
        }
    }
}

/// Returns the ends of all partitions that the consumer has, or that a rebalance can give it.
async fn current_ends(consumer: &headwater_client::Consumer) -> Result<EndOffsets, ClientError> {
    let mut partitions = subscribed_partitions(consumer).await?;
    partitions.extend(consumer.assignment());
    consumer.end_offsets(&Vec::from_iter(partitions)).await
}

/// Asks the cluster whether the consumer has all its partitions, and has read those that are not paused to their end.
async fn is_at_end(consumer: &headwater_client::Consumer) -> Result<bool, ClientError> {
    if !has_all_partitions(consumer).await? {
        return Ok(false);
    }
    let ends = consumer.end_offsets(&unpaused(consumer)).await?;
    Ok(ends.iter().all(|(partition, end)| consumer.known_position(partition) >= Some(*end)))
}

/// Asks the cluster whether each subscribed partition belongs to this consumer, or to another member of its group.
async fn has_all_partitions(consumer: &headwater_client::Consumer) -> Result<bool, ClientError> {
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
    Ok(unassigned.is_empty())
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
