//! Moves a group to another position, for the REST API, the console and `headwater group reset`.
//!
//! A reset is planned first, so that the user can see it. Applying it commits exactly the planned offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_arrow::ScanBound;
use headwater_client::admin::TopicDescription;
use headwater_client::{Admin, ErrorCode, FetchedPartition, IsolationLevel, OffsetAndMetadata};
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use serde::Serialize;

use crate::callers::CALL_TIMEOUT;
use crate::error::{Error, Result};
use crate::records::range::{Partitions, Selection};

/// What the search for a time fetches from a partition at once. The first record usually ends it.
const FETCH_BYTES: i32 = 64 << 10;
/// The pause after a fetch that has returned nothing, as it does while a new leader catches up.
const EMPTY_PAUSE: Duration = Duration::from_millis(50);

/// The change of one committed offset.
#[derive(Debug, Serialize)]
pub struct Move {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset that is committed now.
    pub previous: Option<i64>,
    /// The new offset.
    pub offset: i64,
    /// The offset after the last record.
    pub end_offset: i64,
}

/// Returns the moves to the position `to`. Offsets by partition only move the partitions that they name.
///
/// # Errors
/// A partition or an offset does not exist, or a leader does not answer.
#[boxed]
pub async fn plan(
    admin: &Admin,
    group: &str,
    topic: &TopicDescription,
    mut partitions: Option<BTreeSet<i32>>,
    to: &ScanBound,
) -> Result<Vec<Move>> {
    if let Some(named) = to.by_partition() {
        let is_chosen = |index: &i32| partitions.as_ref().is_none_or(|chosen| chosen.contains(index));
        partitions = Some(named.keys().copied().filter(is_chosen).collect());
    }
    if partitions.as_ref().is_some_and(BTreeSet::is_empty) {
        return Err(Error::unprocessable("the position has no offset for the chosen partitions"));
    }
    let partitions = partitions.map(Partitions);
    let places = (to, &ScanBound::LATEST);
    let selection =
        Selection::in_topic(admin, topic, partitions.as_ref(), places, IsolationLevel::ReadUncommitted)
            .await?;
    let selection = selection.complete()?;
    let mut previous = admin.list_group_offsets(group, None).await?;
    let moves = selection.ranges.iter().map(|(partition, range)| Move {
        topic: topic.name.clone(),
        partition: *partition,
        previous: previous.remove(&selection.name(*partition)).flatten().map(|committed| committed.offset),
        offset: range.start,
        end_offset: range.end,
    });
    let mut moves = Vec::from_iter(moves);
    if let (None, Some(time_ms)) = (&to.offsets, to.time_ms) {
        skip_older(admin, &mut moves, time_ms).await?;
    }
    Ok(moves)
}

/// Advances each move to the first record that is at least as new as `time_ms`, or else to the end.
///
/// The time index can name an earlier offset, because it also counts transaction markers and aborted records.
async fn skip_older(admin: &Admin, moves: &mut [Move], time_ms: i64) -> Result<()> {
    let env = admin.client().env();
    let mut open = BTreeMap::new();
    for one in moves.iter_mut().filter(|one| one.offset < one.end_offset) {
        open.insert(TopicPartition::new(&*one.topic, one.partition), one);
    }
    // The second pass reads the records that an open transaction holds back.
    for isolation in [IsolationLevel::ReadCommitted, IsolationLevel::ReadUncommitted] {
        let mut held_back = BTreeMap::new();
        let mut advanced_at = env.now();
        while !open.is_empty() {
            let offsets = BTreeMap::from_iter(open.iter().map(|(name, one)| (name.clone(), one.offset)));
            let began_at = env.now();
            let mut is_stuck = true;
            for (name, outcome) in admin.fetch(&offsets, FETCH_BYTES, isolation).await? {
                let Some(one) = open.remove(&name) else { continue };
                let fetched = outcome?;
                let end = fetched.end_offset;
                let is_held_back =
                    isolation == IsolationLevel::ReadCommitted && end >= fetched.last_stable_offset;
                is_stuck &= end == one.offset && !is_held_back;
                let found = env.blocking(move || first_at(&fetched, time_ms)).await?;
                one.offset = found.unwrap_or(end).min(one.end_offset);
                if found.is_none() && one.offset < one.end_offset {
                    let next = if is_held_back { &mut held_back } else { &mut open };
                    next.insert(name, one);
                }
            }
            if !is_stuck {
                advanced_at = env.now();
            } else if began_at < advanced_at + CALL_TIMEOUT {
                tokio::time::sleep(EMPTY_PAUSE).await;
            } else {
                return Err(Error::kafka(
                    ErrorCode::LeaderNotAvailable,
                    "a leader does not return its records",
                ));
            }
        }
        open = held_back;
    }
    Ok(())
}

/// Returns the offset of the first record that is at least as new as `time_ms`. Blocking.
fn first_at(fetched: &FetchedPartition, time_ms: i64) -> Result<Option<i64>> {
    let mut records = fetched.records();
    while let Some(record) = records.next_record()? {
        if record.timestamp >= time_ms {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

/// Commits the new offsets.
///
/// # Errors
/// The group has members, or the coordinator rejects an offset. The message says if others were committed.
#[boxed]
pub async fn apply(admin: &Admin, group: &str, moves: &[Move]) -> Result<()> {
    let offsets = moves
        .iter()
        .map(|one| (TopicPartition::new(&*one.topic, one.partition), one.offset.into()))
        .collect();
    commit(admin, group, &offsets).await
}

pub(crate) async fn commit(
    admin: &Admin,
    group: &str,
    offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
) -> Result<()> {
    let outcomes = admin.alter_group_offsets(group, offsets).await?;
    let stored = outcomes.values().filter(|outcome| outcome.is_ok()).count();
    let Some(mut error) = outcomes.into_values().find_map(Result::err).map(Error::from) else {
        return Ok(());
    };
    if stored > 0 {
        error.message += &format!(" ({stored} of the {} offsets were committed)", offsets.len());
    }
    Err(error)
}
