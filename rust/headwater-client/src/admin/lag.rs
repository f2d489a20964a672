//! How far groups are behind. The console, REST, metrics, commands, Python and the doctor all use this definition.
//!
//! The lag in a partition is its end minus the committed offset. It is unknown if the leader does not answer, or if the
//! partition has records but no committed offset: only the consumer knows where it has started. A total is the sum of
//! the known lags, and is a lower bound if any is unknown.
//!
//! A share group finishes records in any order. Its lag is the number of unfinished ones, which the broker reports
//! (KIP-1226), and its start offset counts as its committed offset.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use serde::Serialize;

use super::{Admin, GroupDescription, GroupType};
use crate::offsets::Pending;
use crate::{ClientError, ClusterMetadata};

/// A group and its position in each partition.
#[derive(Debug, Clone)]
pub struct GroupLag {
    /// Its id.
    pub id: String,
    /// `None` if it does not exist, or if its members read a topic that the user may not describe.
    pub description: Option<GroupDescription>,
    /// The partitions that have a committed offset or are assigned.
    pub partitions: BTreeMap<TopicPartition, PartitionLag>,
    /// The lag in each of their topics, including its other partitions.
    pub topics: BTreeMap<Arc<str>, TotalLag>,
}

/// The position of a group in one partition.
#[derive(Debug, Clone, Default)]
pub struct PartitionLag {
    /// The committed offset.
    pub committed: Option<i64>,
    /// The offsets that the partition holds, if its leader has answered.
    pub log: Option<Range<i64>>,
    /// The member that reads the partition; `None` in a share group.
    pub member: Option<String>,
    /// Set if the group is a share group.
    pub share: Option<ShareLag>,
    /// The age of the first unread record. It is left to callers that read records.
    pub seconds: Option<f64>,
}

/// What only a share group has in a partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShareLag {
    /// The records that are neither accepted nor archived, if the broker reports them.
    pub unfinished: Option<i64>,
    /// How many members read the partition.
    pub members: usize,
    /// The records that the group has given up. Apache Kafka does not report them.
    pub given_up: Option<GivenUp>,
}

/// The records that a share group has finished without accepting them, since its offsets were last reset. It is
/// displayed as `2 in the dead-letter topic, 1 dropped`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct GivenUp {
    /// Written to the dead-letter topic, and not sent back.
    pub dead_letters: i64,
    /// Rejected or out of deliveries while the group had no dead-letter topic.
    pub dropped: i64,
    /// Removed by retention or compaction.
    pub removed: i64,
    /// When the last one was given up, in milliseconds since 1970.
    pub last_at_ms: Option<i64>,
}

impl GivenUp {
    /// Returns the number of all of them.
    pub fn total(&self) -> i64 {
        self.dead_letters.saturating_add(self.dropped).saturating_add(self.removed)
    }
}

impl fmt::Display for GivenUp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (self.dead_letters, "in the dead-letter topic"),
            (self.dropped, "dropped"),
            (self.removed, "removed by retention or compaction"),
        ];
        let parts = all.iter().filter(|(count, _)| *count > 0).map(|(count, text)| format!("{count} {text}"));
        formatter.write_str(&Vec::from_iter(parts).join(", "))
    }
}

/// The lag in several partitions. It is displayed as `12` or `at least 12`.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct TotalLag {
    /// The sum of the known lags.
    pub lag: i64,
    /// Whether the lag is known in all partitions.
    #[serde(rename = "lag_exact")]
    pub is_exact: bool,
}

impl fmt::Display for TotalLag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", if self.is_exact { "" } else { "at least " }, self.lag)
    }
}

impl PartitionLag {
    /// Returns the offset after the last record.
    pub fn end(&self) -> Option<i64> {
        self.log.as_ref().map(|log| log.end)
    }

    /// Returns the number of offsets that the group has not finished, if it is known.
    pub fn lag(&self) -> Option<i64> {
        let log = self.log.as_ref()?;
        let committed = match self.committed {
            Some(committed) => committed,
            None if log.is_empty() => log.end,
            None => return None,
        };
        // A committed offset can be beyond the end if the topic was deleted and created again.
        let distance = log.end.saturating_sub(committed).max(0);
        match self.share {
            // Apache Kafka also counts records that were deleted.
            Some(share) if distance > 0 => share.unfinished.map(|count| count.min(log.end - log.start)),
            _ => Some(distance),
        }
    }

    /// Returns how many members read the partition.
    pub fn members(&self) -> usize {
        self.share.map_or(usize::from(self.member.is_some()), |share| share.members)
    }

    /// Returns whether the partition has records and a member, but no committed offset.
    pub fn lacks_commit(&self) -> bool {
        self.member.is_some() && self.log.is_some() && self.lag().is_none()
    }
}

impl GroupLag {
    /// Returns whether the coordinator knows the group.
    pub fn exists(&self) -> bool {
        self.description.is_some() || !self.partitions.is_empty()
    }

    /// Returns the name of its state.
    pub fn state(&self) -> &str {
        self.description.as_ref().map_or("Unknown", |description| &description.state)
    }

    /// Returns the name of its type.
    pub fn type_name(&self) -> &'static str {
        self.description.as_ref().map_or("unknown", |description| description.group_type.name())
    }

    /// Returns what a share group has given up in all its partitions, if the cluster reports that.
    pub fn given_up(&self) -> Option<GivenUp> {
        self.partitions.values().filter_map(|one| one.share?.given_up).reduce(|a, b| GivenUp {
            dead_letters: a.dead_letters.saturating_add(b.dead_letters),
            dropped: a.dropped.saturating_add(b.dropped),
            removed: a.removed.saturating_add(b.removed),
            last_at_ms: a.last_at_ms.max(b.last_at_ms),
        })
    }

    /// Returns the lag in all its topics.
    pub fn total(&self) -> TotalLag {
        // During a rebalance, a group that has never committed does not reveal its topics.
        let knows_topics = !self.topics.is_empty() || matches!(self.state(), "Stable" | "Empty");
        TotalLag {
            lag: self.topics.values().map(|topic| topic.lag).fold(0, i64::saturating_add),
            is_exact: knows_topics && self.topics.values().all(|topic| topic.is_exact),
        }
    }
}

impl Admin {
    /// Returns the lag of a group, and why offsets are unknown. Fails if there is no such group.
    #[boxed]
    pub async fn group_lag(&self, id: &str) -> Result<(GroupLag, Vec<ClientError>), ClientError> {
        let mut group = self.group_positions(id.to_owned()).await?;
        if !group.exists() {
            return Err(ClientError::rejected(ErrorCode::GroupIdNotFound, format!("group {id}")));
        }
        let metadata = self.client.refresh_all_metadata(self.limit()).await?;
        let errors = self.measure_lag(&metadata, std::slice::from_mut(&mut group)).await?;
        Ok((group, errors))
    }

    /// Returns the members and the committed offsets of a group, for [`Admin::measure_lag`].
    #[boxed]
    pub async fn group_positions(&self, id: String) -> Result<GroupLag, ClientError> {
        let ids = [id.as_str()];
        let (described, committed) =
            tokio::try_join!(self.describe_groups(&ids), self.committed(&id, None, Pending::Ignore))?;
        let description = match described.into_values().next().transpose() {
            Err(error) if error.is(ErrorCode::GroupIdNotFound) => None,
            Err(error) if error.is(ErrorCode::TopicAuthorizationFailed) && !committed.is_empty() => None,
            // Servers before KIP-1043 report an unknown group as dead.
            outcome => outcome?.filter(|group| group.state != "Dead"),
        };
        let mut partitions = BTreeMap::<_, PartitionLag>::new();
        for (partition, committed) in committed {
            partitions.entry(partition).or_default().committed = Some(committed.offset);
        }
        let is_share = description.as_ref().is_some_and(|group| group.group_type == GroupType::Share);
        if is_share {
            for (name, offset) in self.share_offsets(&id).await? {
                let share = Some(ShareLag { unfinished: offset.lag, members: 0, given_up: offset.given_up });
                partitions
                    .insert(name, PartitionLag { committed: offset.start, share, ..PartitionLag::default() });
            }
        }
        for member in description.iter().flat_map(|group| &group.members) {
            for partition in &member.assignment {
                let lag = partitions.entry(partition.clone()).or_default();
                if is_share {
                    lag.share.get_or_insert_default().members += 1;
                } else {
                    lag.member = Some(member.member_id.clone());
                }
            }
        }
        Ok(GroupLag { id, description, partitions, topics: BTreeMap::new() })
    }

    /// Fills in the lag of `groups`, and drops their partitions that are not in `metadata`. Returns why offsets are
    /// unknown.
    #[boxed]
    pub async fn measure_lag(
        &self,
        metadata: &ClusterMetadata,
        groups: &mut [GroupLag],
    ) -> Result<Vec<ClientError>, ClientError> {
        let mut topics = BTreeSet::new();
        let mut led = Vec::new();
        let mut errors = Vec::new();
        for group in &mut *groups {
            group.partitions.retain(|name, _| metadata.partition(&name.topic, name.partition).is_some());
            topics.extend(group.partitions.keys().map(|name| Arc::clone(&name.topic)));
        }
        // For each topic, the number of partitions that may have records.
        let mut filled = BTreeMap::new();
        for topic in topics.iter().filter_map(|name| metadata.topic(name)) {
            filled.insert(Arc::clone(&topic.name), topic.partitions.len());
            for partition in &topic.partitions {
                let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
                match partition.leader {
                    Some(_) => led.push(name),
                    None => {
                        errors.push(ClientError::rejected(ErrorCode::LeaderNotAvailable, name.to_string()))
                    }
                }
            }
        }
        let logs = self.log_ranges(&led).await?;
        for (name, _) in logs.iter().filter(|(_, log)| log.as_ref().is_ok_and(Range::is_empty)) {
            filled.entry(Arc::clone(&name.topic)).and_modify(|count| *count -= 1);
        }
        for group in groups {
            let mut measured = BTreeMap::<_, usize>::new();
            for (name, one) in &mut group.partitions {
                one.log = logs.get(name).and_then(|log| log.as_ref().ok()).cloned();
                let count = measured.entry(&name.topic).or_default();
                if one.lag().is_some() && one.log.as_ref().is_some_and(|log| !log.is_empty()) {
                    *count += 1;
                }
                let total = group.topics.entry(Arc::clone(&name.topic)).or_default();
                total.lag = total.lag.saturating_add(one.lag().unwrap_or(0));
                total.is_exact = filled.get(&name.topic) == Some(count);
            }
        }
        errors.extend(logs.into_values().filter_map(Result::err));
        Ok(errors)
    }
}
