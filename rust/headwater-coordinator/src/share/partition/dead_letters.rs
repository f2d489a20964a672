//! Records on their way to the dead-letter topic (KIP-1191), and back.
//!
//! A redrive makes the original record unfinished again. The same write stores how far the letters were handled, so a
//! repeated or interrupted redrive sends each letter back once.

use super::{Run, SharePartition, State};
use crate::shard::Partition;
use crate::share::progress::{Cause, REDRIVE_SOURCES_MAX, UNFINISHED_MAX};

/// A record that waits for its dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetter {
    /// Its offset.
    pub offset: i64,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Why it is not delivered again.
    pub cause: Cause,
}

/// A letter that was read from the dead-letter topic.
#[derive(Debug, Clone, Copy)]
pub struct Letter {
    /// Its offset there.
    pub offset: i64,
    /// The offset of its record, if that still exists.
    pub record: Option<i64>,
}

/// What a redrive did with the letters that no earlier one had handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Redriven {
    /// Records that are available again.
    pub records: i64,
    /// Letters without a record.
    pub missing: i64,
    /// Letters that must wait until fewer records are unfinished.
    pub remaining: i64,
}

impl SharePartition {
    /// Returns the records that wait for their dead letters, in ascending order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let letters = |&Run { start, end, failures, state, .. }: &Run| {
            let State::Archiving(cause) = state else { return None };
            Some((start..end).map(move |offset| DeadLetter { offset, delivery_count: failures, cause }))
        };
        self.runs.values().filter_map(letters).flatten()
    }

    /// Finishes the records of dead letters that are committed, or that the group no longer wants.
    pub fn finish_dead_letters(&mut self, now_ms: i64, letters: &[DeadLetter], are_written: bool) {
        for letter in letters {
            self.take(letter.offset..letter.offset + 1, &|run| matches!(run.state, State::Archiving(_)));
        }
        let count = if are_written { &mut self.given_up.dead_letters } else { &mut self.given_up.dropped };
        *count += letters.len() as u64;
        self.given_up.last_at_ms = now_ms;
        self.version += 1;
    }

    /// Makes the records of `letters` available again, with their delivery counts reset. The letters come from the
    /// partition `source`, in ascending order. Returns `None`, and changes nothing, if one of the records is still
    /// being archived.
    pub fn redrive(&mut self, source: Partition, letters: &[Letter]) -> Option<Redriven> {
        let mut last = self.redriven.iter().find(|known| known.0 == source).map_or(-1, |known| known.1);
        let letters = &letters[letters.partition_point(|letter| letter.offset <= last)..];
        let mut runs = letters.iter().filter_map(|letter| self.run_at(letter.record?));
        if runs.any(|run| matches!(run.state, State::Archiving(_))) {
            return None;
        }
        let mut outcome = Redriven { remaining: letters.len() as i64, ..Redriven::default() };
        for letter in letters {
            match letter.record {
                None => outcome.missing += 1,
                // The letter is a duplicate, or the group was reset.
                Some(offset) if offset >= self.next_offset || self.run_at(offset).is_some() => {}
                Some(_) if self.unfinished >= UNFINISHED_MAX => break,
                Some(start) => {
                    self.put(Run {
                        start,
                        end: start + 1,
                        failures: 0,
                        has_crashed: false,
                        full_count: 0,
                        state: State::Available,
                    });
                    outcome.records += 1;
                }
            }
            last = letter.offset;
            outcome.remaining -= 1;
        }
        self.given_up.dead_letters = self.given_up.dead_letters.saturating_sub(outcome.records as u64);
        self.redriven.retain(|known| known.0 != source);
        self.redriven.insert(0, (source, last));
        self.redriven.truncate(REDRIVE_SOURCES_MAX);
        self.version += 1;
        Some(outcome)
    }
}
