//! Moves a group to another position, for the REST API, the console and `headwater group reset`.
//!
//! A reset is planned first, so that the user can see it. Applying it commits exactly the planned offsets.

use std::collections::{BTreeMap, BTreeSet};

use headwater_arrow::ScanBound;
use headwater_client::admin::TopicDescription;
use headwater_client::{Admin, IsolationLevel, OffsetAndMetadata};
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::records::range::{Partitions, Selection};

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
    Ok(moves.collect())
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
