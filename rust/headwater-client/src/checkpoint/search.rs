//! Looks for the signs of a rollback in a log that no longer has a reader's last record.
//!
//! Usually compaction has removed that record, and then the rest of the log fits it:
//! - A later record has its key.
//! - The records before it are not newer than it, unless the timestamps of the log are out of order anyway.
//!
//! After a rollback, the key may never come again, and the records before the offset were written later. Neither is a
//! proof, because a tombstone expires and a producer can be late. So the result is only a warning.
//!
//! A rollback can also leave a log that compaction alone could have produced. Only a checkpoint with every record that
//! was read could tell these apart, so the reader continues and reports its assumption.
//!
//! Leader epochs cannot replace this, because a broker that is restored from a copy of its directory repeats them.

use headwater_record::{RecordId, batches};

use super::{Loss, LossKind};

/// How many offsets before the record a search begins, and the factor by which that grows until it finds a record.
const REACH_MIN: i64 = 64;
const REACH_FACTOR: i64 = 4;
/// How many later records may show that the timestamps are out of order anyway.
const LATER_RECORDS_MAX: usize = 10_000;
/// Timestamps can be out of order by this much in any log, because producers overtake each other.
const DISORDER_MS_MIN: i64 = 100;

/// The result of a search.
#[derive(Debug)]
pub enum Outcome {
    /// The log fits the missing record. This sentence says that the reader could not rule out a rollback.
    Assumption(String),
    /// The log shows a sign of a rollback.
    Warning(Loss),
}

/// The state of a search. The caller reads at [`next_offset`](Self::next_offset) until there is none.
#[derive(Debug, Default)]
pub struct Search {
    /// `None` if there is nothing to report, because the record is there or the log cannot be read.
    missing: Option<RecordId>,
    log_start: i64,
    reach: i64,
    next: i64,
    has_earlier: bool,
    has_successor: bool,
    later_records: usize,
    /// The highest timestamp so far.
    newest_ms: i64,
    /// By how much the missing record is older than one before it.
    lateness_ms: i64,
    /// The most by which any other record is older than one before it.
    disorder_ms: i64,
}

impl Search {
    /// Begins the search in a log that lacks `missing`, although it starts before it.
    pub fn new(missing: RecordId, log_start: i64) -> Search {
        Search::reaching_back(missing, log_start, REACH_MIN)
    }

    fn reaching_back(missing: RecordId, log_start: i64, reach: i64) -> Search {
        let next = missing.offset.saturating_sub(reach).max(log_start);
        Search { missing: Some(missing), log_start, reach, next, ..Search::default() }
    }

    /// Returns the offset to read next, if more is needed from a log that ends at `log_end`.
    pub fn next_offset(&self, log_end: i64) -> Option<i64> {
        let is_open = self.next <= self.missing?.offset
            || self.lacks_successor()
            || (self.is_late() && self.later_records < LATER_RECORDS_MAX);
        (is_open && self.next < log_end).then_some(self.next)
    }

    /// Examines the result of that read. `read_to` is the offset below which it is complete, if the source says so.
    pub fn add(&mut self, bytes: &[u8], read_to: Option<i64>) {
        let Some(missing) = self.missing else { return };
        let from = self.next;
        let mut is_intact = true;
        for batch in batches(bytes).map_while(Result::ok) {
            let unseen = self.next..i64::MAX;
            let is_marker = batch.header().is_control();
            let mut note = |record| self.note(missing, record, is_marker);
            if RecordId::for_each(&batch, unseen, &mut note).is_none() {
                is_intact = false;
            }
            self.next = self.next.max(batch.header().next_offset());
        }
        self.next = self.next.max(read_to.unwrap_or(from));
        let may_have_earlier =
            !self.has_earlier && missing.offset.saturating_sub(self.reach) > self.log_start;
        if !is_intact || self.next == from {
            // The reader itself reports a log that is damaged.
            self.missing = None;
        } else if self.missing.is_some() && self.next > missing.offset && may_have_earlier {
            *self = Search::reaching_back(missing, self.log_start, self.reach.saturating_mul(REACH_FACTOR));
        }
    }

    fn note(&mut self, missing: RecordId, record: RecordId, is_marker: bool) {
        if let Some(time_ms) = record.trace.timestamp() {
            self.newest_ms = self.newest_ms.max(time_ms);
            self.disorder_ms = self.disorder_ms.max(self.newest_ms - time_ms);
        }
        if record.offset < missing.offset {
            self.has_earlier = true;
            self.lateness_ms = missing.trace.timestamp().map_or(0, |time_ms| self.newest_ms - time_ms);
        } else if record.offset > missing.offset {
            self.later_records += 1;
            self.has_successor |= !is_marker && record.trace.has_key_of(missing.trace);
        } else {
            self.missing = None;
        }
    }

    fn lacks_successor(&self) -> bool {
        !self.has_successor && self.missing.is_some_and(|missing| missing.trace.needs_successor())
    }

    fn is_late(&self) -> bool {
        self.lateness_ms > DISORDER_MS_MIN + 2 * self.disorder_ms
    }

    /// Returns what to report, unless the record has turned up or the log could not be read.
    pub fn outcome(&self, topic: &str, partition: i32) -> Option<Outcome> {
        let offset = self.missing?.offset;
        let sign = if self.is_late() {
            "records before it are newer than it was"
        } else if self.lacks_successor() {
            "no later record has its key, which a tombstone that has expired would also explain"
        } else {
            // Without the partition, so that it is reported once for a topic.
            return Some(Outcome::Assumption(format!(
                "`{topic}` lacks the last record that was read; assuming that compaction has removed it, and not a \
                 rollback"
            )));
        };
        let what = format!(
            "the log may have been rolled back: it lacks offset {offset}, the last record that was read, and {sign}"
        );
        Some(Outcome::Warning(Loss::in_partition(LossKind::Compacted, topic, partition, &what)))
    }
}

#[cfg(test)]
mod tests {
    use headwater_record::{BatchBuilder, Compression, patch};

    use super::*;

    /// An offset, a timestamp, and `key=value`, or only the key of a tombstone.
    type Record = (i64, i64, &'static str);

    fn batch((offset, time_ms, text): Record) -> Vec<u8> {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(time_ms, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
        let mut bytes = builder.finish().unwrap().to_vec();
        patch::set_base_offset(&mut bytes, offset);
        bytes
    }

    /// Returns the warning or an empty text, and the last offset that was read. Each read returns one record.
    fn search(missing: Record, log: &[Record]) -> (String, i64) {
        let mut search = Search::new(RecordId::last_before(&batch(missing), i64::MAX).unwrap(), 0);
        let mut last = -1;
        while let Some(offset) = search.next_offset(log[log.len() - 1].0 + 1) {
            let record = *log.iter().find(|record| record.0 >= offset).unwrap();
            search.add(&batch(record), None);
            last = record.0;
        }
        match search.outcome("t", 0) {
            Some(Outcome::Warning(loss)) => (loss.message, last),
            Some(Outcome::Assumption(_)) | None => (String::new(), last),
        }
    }

    const READ: Record = (5000, 9000, "a=1");

    #[test]
    fn ordinary_compaction_causes_no_warning_and_the_search_ends_at_the_key() {
        for (missing, log, last) in [
            (
                READ,
                &[(7, 1000, "b=1"), (5001, 9001, "c=1"), (5002, 9002, "a=2"), (5003, 9003, "d=1")][..],
                5002,
            ),
            (READ, &[(5001, 9001, "a"), (5002, 9002, "b=1")], 5001),
            (READ, &[(4999, 9050, "b=1"), (5001, 9051, "a=2")], 5001),
            (READ, &[(4999, 60_000, "b=1"), (5001, 61_000, "a=2"), (5002, 20_000, "c=1")], 5002),
            (READ, &[(4999, 60_000, "b=1"), READ, (5001, 61_000, "c=1")], 5000),
            ((5000, 9000, "a"), &[(7, 1000, "b=1"), (5001, 9001, "c=1"), (5002, 9002, "d=1")], 5001),
        ] {
            assert_eq!(search(missing, log), (String::new(), last), "{log:?}");
        }
    }

    #[test]
    fn a_log_that_does_not_fit_the_record_is_reported() {
        for (log, sign) in [
            (&[(7, 1000, "b=1"), (5001, 60_000, "c=1")][..], "no later record has its key"),
            (&[(4999, 1000, "a=0"), (5001, 60_000, "c=1")], "no later record has its key"),
            (&[(4999, 60_000, "b=1"), (5001, 60_001, "a=2")], "are newer"),
            (&[(0, 1000, "c=1"), (7, 60_000, "b=1"), (5001, 60_001, "a=2")], "are newer"),
        ] {
            assert!(search(READ, log).0.contains(sign), "{log:?}");
        }
    }
}
