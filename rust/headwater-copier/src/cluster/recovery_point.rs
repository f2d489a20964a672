//! Takes recovery points of a cluster. `docs/explanations/recovery-points.md` explains why they are safe.
//!
//! Headwater takes an exact point itself. Any other cluster is read in an order that keeps groups behind their results:
//!
//! ```text
//!   group offsets ─▶ log ends ─▶ wait until the transactions below them have ended ─▶ log ends again
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::admin::OffsetSpec;
use headwater_client::mirror::{PointGroup, PointPartition, PointTopics, RecoveryPoint};
use headwater_client::{ClientError, ErrorCode, IsolationLevel};
use headwater_env::time::Backoff;
use headwater_error::Explain;
use headwater_record::TopicPartition;

use super::{ClusterSource, METADATA_WAIT};
use crate::error::{Error, Result};
use crate::selection::Selection;
use crate::source::{Source, SourceGroup};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// How long a job that follows its source waits for a point. It tries again later.
const FOLLOWING_WAIT: Duration = Duration::from_secs(1);
/// How long any other job waits, before it accepts a weaker point with a warning.
const SINGLE_WAIT: Duration = Duration::from_secs(5);
/// How long points wait for a partition without a leader. In an election or a disaster, the last point that all topics
/// share is worth more than a newer one.
const OFFLINE_WAIT: Duration = Duration::from_secs(10);

type Ends = BTreeMap<TopicPartition, i64>;

/// Group offsets whose results may be in transactions that still lack a commit marker.
pub(super) struct EarlyGroups {
    time_ms: i64,
    groups: BTreeMap<String, SourceGroup>,
    /// The log ends, read after the group offsets. All results that the groups had written are below them.
    ends: Ends,
}

impl ClusterSource {
    pub(super) async fn take_point(
        &self,
        topics: &Selection,
        groups: &Selection,
    ) -> Result<Option<PointTopics>> {
        let topics = &self.without_offline(topics).await?;
        let began = self.job.env().now();
        let mut backoff = BACKOFF;
        while self.is_headwater().await? {
            let error = match Box::pin(self.take_exact(topics, groups)).await {
                Err(Error::Source(error)) => error,
                outcome => return outcome.map(Some),
            };
            if error.retriable() && self.job.env().now() - began < self.point_wait() {
                backoff.sleep().await;
            } else if error.is_authorization() {
                // No topic can be read, which the reader reports.
                break;
            } else if self.job.follows() || !error.is(ErrorCode::OffsetNotAvailable) {
                // An older exact point is worth more than a newer one that splits transactions.
                return Err(Error::Source(error));
            } else {
                self.job.warn(error.context("the copy may split transactions"));
                break;
            }
        }
        Box::pin(self.take_in_order(topics, groups)).await
    }

    /// Leaves out the topics that have been offline for a while, so that they do not hold back the others. Fails while
    /// it waits for them.
    async fn without_offline(&self, topics: &Selection) -> Result<Selection> {
        if !self.skips_offline {
            return Ok(topics.clone());
        }
        let names = self.topic_names(topics).await?;
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let image =
            self.admin.client().refresh_metadata(&names, METADATA_WAIT).await.map_err(Error::Source)?;
        let is_offline = |name: &&str| match image.topics.get(*name) {
            Some(Ok(topic)) => {
                (0..topic.partitions.len() as i32).any(|index| image.leader(name, index).is_none())
            }
            _ => false,
        };
        let found = BTreeSet::from_iter(names.iter().copied().filter(is_offline));
        let now = self.job.env().now();
        {
            let mut offline = self.offline.lock();
            offline.retain(|name, _| found.contains(name.as_str()));
            for &name in &found {
                offline.entry(name.to_owned()).or_insert(now);
            }
        }
        let left_out = self.offline_topics();
        if let Some(name) = found.iter().find(|name| !left_out.contains(**name)) {
            let code = ErrorCode::LeaderNotAvailable;
            let subject = format!("topic `{name}`");
            return Err(Error::Source(ClientError::Rejected { code, subject, message: None }));
        }
        let exclude = topics.exclude.iter().cloned().chain(left_out).collect();
        Ok(Selection { include: topics.include.clone(), exclude })
    }

    pub(super) fn offline_wait(&self) -> Duration {
        if self.job.follows() { OFFLINE_WAIT } else { SINGLE_WAIT }
    }

    fn point_wait(&self) -> Duration {
        if self.job.follows() { FOLLOWING_WAIT } else { SINGLE_WAIT }
    }

    async fn take_exact(&self, topics: &Selection, groups: &Selection) -> Result<PointTopics> {
        let time_ms = self.job.env().wall_ms();
        let topic_names = self.topic_names(topics).await?;
        let group_names = self.group_names(groups).await?;
        // Share groups take no part in transactions, so it is enough to read them first.
        let (shared, others): (BTreeMap<_, _>, _) =
            group_names.clone().into_iter().partition(|(_, is_share)| *is_share);
        let shared = self.read_groups(shared).await?;
        let names = Vec::from_iter(topic_names.iter().map(String::as_str));
        let others = Vec::from_iter(others.keys().map(String::as_str));
        let (mut point, denied) =
            self.admin.take_recovery_point(&names, &others).await.map_err(Error::Source)?;
        for name in &denied {
            self.warn_of_denied(name);
        }
        // A new topic or group may have a part of a transaction in the point.
        if !self.topic_names(topics).await?.is_subset(&topic_names)
            || self.group_names(groups).await?.keys().any(|name| !group_names.contains_key(name))
        {
            return Err(Error::Source(ClientError::Rejected {
                code: ErrorCode::OffsetNotAvailable,
                subject: "recovery point".into(),
                message: Some("a topic or a group was created meanwhile".into()),
            }));
        }
        // Use the copier's clock. The age of a point is later computed at the target's site, where the copier runs.
        for (_, part) in point.values_mut() {
            part.time_ms = time_ms;
        }
        add_groups(&mut point, shared);
        Ok(point)
    }

    async fn take_in_order(&self, topics: &Selection, groups: &Selection) -> Result<Option<PointTopics>> {
        let began = self.job.env().now();
        let mut backoff = BACKOFF;
        let earlier = self.early.lock().take();
        let early = match earlier {
            Some(early) => early,
            None => {
                let time_ms = self.job.env().wall_ms();
                let names = self.group_names(groups).await?;
                let groups = self.read_groups(names).await?;
                let point = self.blank_point(topics).await?;
                let ends = self.ends(&point, IsolationLevel::ReadUncommitted).await?;
                EarlyGroups { time_ms, groups, ends }
            }
        };
        let mut point = self.blank_point(topics).await?;
        let has_offsets = early.groups.values().any(|group| !group.offsets.is_empty());
        let (stable, ends) = loop {
            let stable = self.ends(&point, IsolationLevel::ReadCommitted).await?;
            let ends = self.ends(&point, IsolationLevel::ReadUncommitted).await?;
            if !has_offsets {
                break (stable, ends);
            }
            // The current end is below the earlier one if the log was truncated or recreated since.
            let open = stable.iter().find(|(name, at)| Some(*at) < early.ends.get(name).min(ends.get(name)));
            let Some((name, offset)) = open else { break (stable, ends) };
            if self.job.env().now() - began < self.point_wait() {
                backoff.sleep().await;
            } else if self.job.follows() {
                *self.early.lock() = Some(early);
                return Ok(None);
            } else {
                self.job.warn(format!(
                    "{name} has an open transaction at offset {offset}: if the source is just committing it, its \
                     group is ahead of its results in the copy"
                ));
                break (stable, ends);
            }
        };
        for (name, end) in ends {
            if let Some((_, part)) = point.get_mut(&*name.topic) {
                let stable = stable.get(&name).map_or(0, |stable| end.min(*stable));
                part.time_ms = early.time_ms;
                part.partitions[name.partition as usize] = PointPartition { end, stable };
            }
        }
        add_groups(&mut point, early.groups);
        Ok(Some(point))
    }

    /// Returns a point with the current topics and partitions, and no offsets.
    async fn blank_point(&self, topics: &Selection) -> Result<PointTopics> {
        let names = self.topic_names(topics).await?;
        let mut point = PointTopics::new();
        let names = Vec::from_iter(names.iter().map(String::as_str));
        for (name, topic) in self.admin.describe_topics(&names).await.map_err(Error::Source)? {
            let topic = match topic {
                Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) => continue,
                topic => topic.map_err(Error::Source)?,
            };
            let partitions = vec![PointPartition::default(); topic.partitions.len()];
            point.insert(name, (topic.topic_id, RecoveryPoint { partitions, ..RecoveryPoint::default() }));
        }
        Ok(point)
    }

    async fn ends(&self, point: &PointTopics, isolation: IsolationLevel) -> Result<Ends> {
        let mut specs = BTreeMap::new();
        let mut ends = Ends::new();
        for (name, (_, part)) in point {
            for index in 0..part.partitions.len() as i32 {
                specs.insert(TopicPartition::new(name.as_str(), index), OffsetSpec::Latest);
            }
        }
        for (name, found) in self.admin.list_offsets(&specs, isolation).await.map_err(Error::Source)? {
            ends.insert(name, found.map_err(Error::Source)?.map_or(0, |found| found.offset));
        }
        Ok(ends)
    }
}

/// Adds the offsets that groups have in the topics of a point.
fn add_groups(point: &mut PointTopics, groups: BTreeMap<String, SourceGroup>) {
    for (name, SourceGroup { is_share, offsets }) in groups {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for (TopicPartition { topic, partition }, at) in offsets {
            by_topic.entry(topic).or_default().push((partition, at.offset, at.metadata));
        }
        for (topic, offsets) in by_topic {
            if let Some((_, part)) = point.get_mut(&*topic) {
                part.groups.push(PointGroup {
                    name: Some(name.clone()),
                    is_share,
                    is_stopped: false,
                    offsets,
                });
            }
        }
    }
}
