//! The order of changes in several partitions, for the current state, its export, jobs and sinks.
//!
//! Offsets order the changes of one partition. Between partitions, the database's time decides, and then the timestamp
//! of the record. That matters for a key that has moved, as after adding partitions, and for a truncation.
//!
//! The functions have no state. A reader passes what it has stored of earlier changes together with the new ones.
//! Deliberately absent: which keys are equal. That differs between readers, so each numbers its own keys.

mod columns;
#[cfg(test)]
mod tests;

pub use columns::{read_changes, read_keyed_changes};
use headwater_client::partitioner::murmur2;
use headwater_record::crc32;

/// The times of a change, in ms. The later of two compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Times {
    /// The database's time if the change has it, or else `timestamp`.
    pub time: i64,
    /// The timestamp of the record.
    pub timestamp: i64,
}

/// A change that replaces or deletes one row.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The partition of its record.
    pub partition: i32,
    /// `None` if the reader has already stored the change. It then precedes all new changes of its partition, whatever
    /// their offsets, because the topic may have been replaced.
    pub offset: Option<i64>,
    /// What orders it among the changes of other partitions.
    pub times: Times,
    /// Whether it deletes its row.
    pub is_deletion: bool,
}

impl Change {
    fn is_stored(&self) -> bool {
        self.offset.is_none()
    }
}

/// A change, and the row that it applies to.
#[derive(Clone, Copy, Debug)]
pub struct KeyedChange<'a> {
    /// A number that is equal for the changes of one row, and less than the number of all changes.
    pub key: usize,
    /// The key as the producer has sent it, if the reader still has these bytes.
    pub sent_key: Option<&'a [u8]>,
    /// The change.
    pub change: Change,
}

/// An event that deletes the rows before its offset, and in other partitions those with earlier times.
#[derive(Clone, Copy, Debug)]
pub struct Truncation {
    /// The partition of its record.
    pub partition: i32,
    /// The offset of its record.
    pub offset: i64,
    /// What orders it among the changes of other partitions.
    pub times: Times,
}

impl Truncation {
    fn undoes(&self, change: &Change) -> bool {
        if change.partition == self.partition {
            change.offset <= Some(self.offset)
        } else {
            change.times < self.times
        }
    }

    fn ties_with(&self, change: &Change) -> bool {
        change.partition != self.partition && change.times == self.times
    }
}

/// The result of [`survivors`].
#[derive(Debug, PartialEq, Eq)]
pub struct Survivors {
    /// For each change, whether it comes after all truncations.
    pub survives: Vec<bool>,
    /// The index of a truncation with the same times as a surviving row of another partition. Their order is unknown.
    pub tie: Option<usize>,
}

/// Returns which changes no truncation undoes.
pub fn survivors(changes: &[Change], truncations: &[Truncation]) -> Survivors {
    let mut survives = vec![true; changes.len()];
    for truncation in truncations {
        for (change, survives) in changes.iter().zip(&mut survives) {
            *survives &= !truncation.undoes(change);
        }
    }
    // A deletion has the same effect before and after a truncation.
    let rows =
        || changes.iter().zip(&survives).filter(|(change, survives)| **survives && !change.is_deletion);
    let tie =
        truncations.iter().position(|truncation| rows().any(|(change, _)| truncation.ties_with(change)));
    Survivors { survives, tie }
}

/// What the times say about a key in two partitions. A greater verdict leaves more doubt about the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// They give the order.
    Ordered,
    /// They say that the key has moved in one direction, but adding partitions only moves it in the other.
    Backward,
    /// They are equal.
    Tie,
}

/// A key whose two latest partitions do not both end with its deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The index of a change of this key; a new one if possible.
    pub index: usize,
    /// The partition of the earlier change.
    pub from: i32,
    /// The partition of the later change.
    pub to: i32,
    /// Whether this order is certain.
    pub verdict: Verdict,
}

/// The result of [`sequence`].
#[derive(Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The indexes of the new changes to apply, in their order.
    pub indexes: Vec<usize>,
    /// The move with the greatest verdict, if any key has moved.
    pub most_doubtful: Option<Move>,
}

/// Orders changes so that the latest of each key is its last. Those of one partition must be in the order of their
/// offsets.
///
/// The last change of a key in each partition competes with its times, and the higher partition wins a tie. Changes
/// that precede a stored one are outdated, and left out. Other earlier changes stay, because they may have a value that
/// the latest one leaves out. They move to the front, so the latest changes keep their order.
///
/// # Panics
/// A key is not less than the number of changes.
pub fn sequence(changes: &[KeyedChange<'_>], partition_count: u32) -> Sequence {
    let mut indexes = Vec::with_capacity(changes.len());
    let mut is_overtaken = vec![false; changes.len()];
    let mut most_doubtful: Option<Move> = None;

    let moved = changes_of_moved_keys(changes);
    for of_key in moved.chunk_by(|&one, &next| changes[one].key == changes[next].key) {
        let timeline = merge_partitions(changes, of_key);
        let Some((&latest, earlier)) = timeline.split_last() else { continue };
        for &index in earlier {
            is_overtaken[index] = true;
        }
        let last_stored = timeline.iter().rposition(|&index| changes[index].change.is_stored());
        indexes.extend_from_slice(&earlier[last_stored.unwrap_or(0)..]);

        let is_elsewhere =
            |index: &&usize| changes[**index].change.partition != changes[latest].change.partition;
        if let Some(&rival) = earlier.iter().rfind(is_elsewhere)
            && let Some(found) = judge(changes, rival, latest, partition_count)
            && most_doubtful.is_none_or(|known| found.verdict > known.verdict)
        {
            most_doubtful = Some(found);
        }
    }
    indexes.extend((0..changes.len()).filter(|&index| !is_overtaken[index]));
    indexes.retain(|&index| !changes[index].change.is_stored());
    Sequence { indexes, most_doubtful }
}

/// Returns the indexes of the changes whose key is in several partitions, sorted by key and partition. A stored change
/// is the first of its partition.
fn changes_of_moved_keys(changes: &[KeyedChange<'_>]) -> Vec<usize> {
    let mut first_partitions = vec![None; changes.len()];
    let mut has_moved = vec![false; changes.len()];
    for KeyedChange { key, change, .. } in changes {
        has_moved[*key] |= *first_partitions[*key].get_or_insert(change.partition) != change.partition;
    }
    let mut moved = Vec::from_iter((0..changes.len()).filter(|&index| has_moved[changes[index].key]));
    moved.sort_by_cached_key(|&index| {
        let KeyedChange { key, change, .. } = &changes[index];
        (*key, change.partition, !change.is_stored())
    });
    moved
}

/// Takes the changes of one key, sorted by partition, and returns them in the order of their times.
///
/// The times of a partition can go back, but its offsets still decide. So a change never counts as later than those
/// that follow it in its partition.
fn merge_partitions(changes: &[KeyedChange<'_>], of_key: &[usize]) -> Vec<usize> {
    let change_at = |position: usize| &changes[of_key[position]].change;
    let mut timeline =
        Vec::from_iter((0..of_key.len()).map(|position| (change_at(position).times, position)));
    for position in (1..of_key.len()).rev() {
        if change_at(position - 1).partition == change_at(position).partition {
            timeline[position - 1].0 = timeline[position - 1].0.min(timeline[position].0);
        }
    }
    // Among equal times, the position sorts by partition and then by offset.
    timeline.sort_unstable();
    timeline.into_iter().map(|(_, position)| of_key[position]).collect()
}

/// Examines the last changes of a key in two partitions. Returns `None` if their order does not matter.
fn judge(changes: &[KeyedChange<'_>], earlier: usize, later: usize, partition_count: u32) -> Option<Move> {
    let old = &changes[earlier].change;
    let new = &changes[later].change;
    if old.is_deletion && new.is_deletion {
        return None;
    }
    let index = if new.is_stored() { earlier } else { later };
    let is_backward = |key| {
        !can_move(key, old.partition, new.partition, partition_count)
            && can_move(key, new.partition, old.partition, partition_count)
    };
    let verdict = if old.times == new.times {
        Verdict::Tie
    } else if changes[index].sent_key.is_some_and(is_backward) {
        Verdict::Backward
    } else {
        Verdict::Ordered
    };
    Some(Move { index, from: old.partition, to: new.partition, verdict })
}

/// Returns whether adding partitions can move a key in this direction, with the hash of Java's client or of librdkafka.
fn can_move(key: &[u8], from: i32, to: i32, partition_count: u32) -> bool {
    let moves = |hash: u32| {
        let partitions = (1..=partition_count).map(|count| (hash % count).cast_signed());
        partitions.skip_while(|&partition| partition != from).any(|partition| partition == to)
    };
    moves(murmur2(key) & 0x7fff_ffff) || moves(crc32(key))
}
