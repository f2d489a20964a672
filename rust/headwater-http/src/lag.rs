//! How far consumer groups are behind, in seconds. The client's [`GroupLag`] defines the lag in offsets.
//!
//! The lag in seconds is the age of the first record that a group has not read. It is read from that record, not
//! estimated. Transaction markers and aborted records do not count: many consumers never commit past the last ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use headwater_client::admin::{GroupLag, PartitionLag};
use headwater_client::{ClusterMetadata, FetchedPartition, IsolationLevel};
use headwater_record::{TopicPartition, Uuid};
use tokio::time::timeout;

use crate::callers::{LogRanges, Position};
use crate::error::{Result, Warnings};
use crate::login::Call;
use crate::records::decode;

/// How many groups are requested at a time. The queue of a connection is limited.
const GROUPS_AT_ONCE: usize = 16;
/// How long one answer may spend on reading groups, and again on reading records.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// The memory of a group's maps at their smallest size.
const GROUP_BYTES: usize = 3 << 10;
/// The memory of a group, a member or a partition, without its names.
const ROW_BYTES: usize = 200;
const TIMESTAMPS_MAX: usize = 100_000;
/// Only one batch of each partition is needed, but its size is unknown. The first fetch asks for few bytes.
const FETCH_BYTES: std::ops::Range<i32> = 4 << 10..1 << 20;

/// Returns the groups that `nodes` coordinate, sorted.
pub(crate) async fn read_all(call: &Call, nodes: Vec<i32>, warnings: &mut Warnings) -> Vec<GroupLag> {
    let admin = call.briefly();
    let mut ids = BTreeSet::new();
    let mut bytes = 0_usize;
    // If the groups need more memory than this, the largest ones are left out.
    let bytes_max = 2 * call.app.budgets.responses.capacity();
    let mut by_size = BTreeMap::<(usize, String), GroupLag>::new();
    for listed in join_all(nodes.into_iter().map(|node| admin.list_groups_at(node))).await {
        if let Some(groups) = warnings.known("groups", listed) {
            ids.extend(groups.into_iter().map(|group| group.group_id));
        }
    }
    let mut outcomes = stream::iter(ids).map(|id| admin.group_positions(id)).buffer_unordered(GROUPS_AT_ONCE);
    let reading = async {
        while let Some(outcome) = outcomes.next().await {
            let Some(group) = warnings.known("group", outcome) else { continue };
            let size = GROUP_BYTES + group_bytes(&group);
            bytes += size;
            by_size.insert((size, group.id.clone()), group);
            while bytes > bytes_max
                && let Some(((size, _), _)) = by_size.pop_last()
            {
                bytes -= size;
                warnings.add("the largest groups are missing, because all groups need too much memory");
            }
        }
    };
    if timeout(STEP_TIMEOUT, reading).await.is_err() {
        warnings.add("some groups are missing, because their coordinators have not answered in time");
    }
    let mut groups = Vec::from_iter(by_size.into_values());
    groups.sort_by(|one, other| one.id.cmp(&other.id));
    groups
}

/// Estimates the memory of a group and of its metrics, which repeat its name in each line.
fn group_bytes(group: &GroupLag) -> usize {
    let row = ROW_BYTES + 6 * group.id.len();
    let members = group.description.iter().flat_map(|description| &description.members);
    let members = members.map(|one| {
        (one.assignment.len() + one.target_assignment.as_ref().map_or(0, Vec::len) + 1)
            * (size_of::<TopicPartition>() + one.member_id.len())
    });
    row + members.sum::<usize>() + group.partitions.keys().map(|name| row + name.topic.len()).sum::<usize>()
}

/// Fills in the lag of `groups`, and drops their partitions that are not in `metadata`.
pub(crate) async fn measure(
    call: &Call,
    metadata: &ClusterMetadata,
    groups: &mut [GroupLag],
    warnings: &mut Warnings,
) -> Result<()> {
    for error in call.briefly().measure_lag(metadata, groups).await? {
        warnings.add(format_args!("offsets unknown: {error}"));
    }
    let mut behind = BTreeMap::<Position, Vec<&mut PartitionLag>>::new();
    let mut ranges = LogRanges::new();
    for group in groups {
        for (name, lag) in &mut group.partitions {
            let Some((range, count)) = lag.log.clone().zip(lag.lag()) else { continue };
            let next = match lag.committed {
                Some(committed) if count > 0 => committed,
                _ => range.end,
            };
            ranges.insert(name.clone(), range.clone());
            match next.max(range.start) {
                next if next >= range.end => lag.seconds = Some(0.0),
                next => behind.entry((name.clone(), next)).or_default().push(lag),
            }
        }
    }
    let key = |position: Position| {
        (metadata.topic(&position.0.topic).map_or(Uuid::ZERO, |topic| topic.id), position)
    };
    let mut search = Search::default();
    let now_ms = call.app.env.wall_ms();
    for position in behind.keys().cloned() {
        match call.timestamps.lock().get(&key(position.clone())) {
            Some(timestamp) => search.found.push((position, Some(*timestamp))),
            None => search.open.entry(position.0).or_default().push(position.1..position.1),
        }
    }
    match timeout(STEP_TIMEOUT, search.run(call, &ranges, warnings)).await {
        Ok(outcome) => outcome?,
        Err(_) => warnings.add("the lag in seconds is not known yet for all partitions"),
    }
    let mut cache = call.timestamps.lock();
    if cache.len() > TIMESTAMPS_MAX {
        cache.clear();
    }
    for (position, timestamp) in search.found {
        let written_ms = Some(timestamp.unwrap_or(now_ms)).filter(|written_ms| *written_ms >= 0);
        for lag in behind.remove(&position).into_iter().flatten() {
            lag.seconds = written_ms.map(|written_ms| (now_ms - written_ms).max(0) as f64 / 1000.0);
        }
        if let Some(timestamp) = timestamp {
            cache.insert(key(position), timestamp);
        }
    }
    Ok(())
}

/// Looks for the first record at or after each of several positions.
#[derive(Default)]
struct Search {
    /// For each position, the offsets from it that are known to have no record.
    open: BTreeMap<TopicPartition, Vec<std::ops::Range<i64>>>,
    /// The timestamps; `None` if no record follows.
    found: Vec<(Position, Option<i64>)>,
}

impl Search {
    async fn run(&mut self, call: &Call, ranges: &LogRanges, warnings: &mut Warnings) -> Result<()> {
        // The second pass reads the records that an open transaction holds back.
        for isolation in [IsolationLevel::ReadCommitted, IsolationLevel::ReadUncommitted] {
            let mut open = std::mem::take(&mut self.open);
            let mut bytes = FETCH_BYTES.start;
            while !open.is_empty() {
                let offsets =
                    open.iter().filter_map(|(name, gaps)| Some((name.clone(), gaps.last()?.end))).collect();
                let mut needs_more_bytes = false;
                for (name, outcome) in call.briefly().fetch(&offsets, bytes, isolation).await? {
                    let end = ranges[&name].end;
                    let Some(mut gaps) = open.remove(&name) else { continue };
                    let outcome = decode(&call.app, &call.user, move || with_timestamp(outcome?)).await;
                    let Some((fetched, timestamp)) = warnings.known("lag in seconds", outcome) else {
                        continue;
                    };
                    let Some(gap) = gaps.pop() else { continue };
                    let gap = gap.start..fetched.end_offset;
                    if timestamp.is_some() || gap.end >= end {
                        self.found.push(((name.clone(), gap.start), timestamp));
                    } else if isolation == IsolationLevel::ReadCommitted
                        && gap.end >= fetched.last_stable_offset
                    {
                        self.open.entry(name.clone()).or_default().push(gap);
                    } else {
                        needs_more_bytes = true;
                        gaps.push(gap);
                    }
                    if !gaps.is_empty() {
                        open.insert(name, gaps);
                    }
                }
                if needs_more_bytes {
                    bytes = (bytes * 4).min(FETCH_BYTES.end);
                }
            }
        }
        Ok(())
    }
}

/// Adds the timestamp of the first record. Blocking.
fn with_timestamp(fetched: FetchedPartition) -> Result<(FetchedPartition, Option<i64>)> {
    let timestamp = fetched.records().next_record()?.map(|record| record.timestamp);
    Ok((fetched, timestamp))
}
