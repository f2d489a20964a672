//! The start offset of each leader epoch (KIP-101, KIP-279), stored in `leader-epoch-checkpoint`.
//!
//! A follower requests the end offset of an epoch from its leader and truncates to it. Epochs and start offsets both
//! increase; a new entry removes older entries that contradict this.

use headwater_record::crc32c;

use crate::checkpoint::{self, CHECKSUM, CheckpointError};
use crate::types::{EpochEnd, EpochStart};

/// Name of the file.
pub(crate) const FILE_NAME: &str = "leader-epoch-checkpoint";

/// Epochs with their start offsets, sorted by both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochCache {
    entries: Vec<EpochStart>,
}

impl EpochCache {
    /// Returns the newest epoch.
    pub(crate) fn latest(&self) -> Option<i32> {
        self.entries.last().map(|entry| entry.epoch)
    }

    pub(crate) fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// Returns the epoch of the record at `offset`; `None` below the first entry.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let above = self.entries.partition_point(|entry| entry.start_offset <= offset);
        above.checked_sub(1).map(|index| self.entries[index].epoch)
    }

    /// Records that `epoch` begins at `start`. Returns whether this changed anything.
    pub(crate) fn assign(&mut self, epoch: i32, start: i64) -> bool {
        if epoch < 0 || start < 0 {
            return false;
        }
        if let Some(latest) = self.entries.last()
            && latest.epoch == epoch
            && start >= latest.start_offset
        {
            return false;
        }
        while self.entries.last().is_some_and(|last| last.epoch >= epoch || last.start_offset >= start) {
            self.entries.pop();
        }
        self.entries.push(EpochStart { epoch, start_offset: start });
        true
    }

    /// Removes epochs that begin at or above `end`. Returns whether there were any.
    pub(crate) fn truncate_from_end(&mut self, end: i64) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start_offset < end);
        self.entries.len() != before
    }

    /// Removes epochs that end at or below `start`; the epoch that spans `start` now begins there. Returns whether
    /// anything changed.
    pub(crate) fn truncate_from_start(&mut self, start: i64) -> bool {
        let below = self.entries.partition_point(|entry| entry.start_offset <= start);
        let Some(spanning) = below.checked_sub(1) else { return false };
        let changed = spanning > 0 || self.entries[spanning].start_offset != start;
        self.entries[spanning].start_offset = start;
        self.entries.drain(..spanning);
        changed
    }

    /// Returns the end offset of the largest epoch that is not above `epoch`.
    pub(crate) fn end_offset_for(&self, epoch: i32, log_end: i64) -> EpochEnd {
        const UNKNOWN: EpochEnd = EpochEnd { epoch: -1, end_offset: -1 };
        if epoch < 0 {
            return UNKNOWN;
        }
        if self.latest() == Some(epoch) {
            return EpochEnd { epoch, end_offset: log_end };
        }
        let above = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let Some(next) = self.entries.get(above) else { return UNKNOWN };
        let known = above.checked_sub(1).map_or(epoch, |floor| self.entries[floor].epoch);
        EpochEnd { epoch: known, end_offset: next.start_offset }
    }

    /// Returns the text of the file. Unlike in Kafka, a last entry has a checksum: with wrong epochs, replicas would not
    /// find where their logs diverge.
    pub(crate) fn encode(&self) -> String {
        debug_assert!(
            self.entries
                .is_sorted_by(|one, next| one.epoch < next.epoch && one.start_offset < next.start_offset),
            "epochs and offsets must increase: {self:?}"
        );
        let mut lines = self.lines();
        lines.push(checksum_line(&lines));
        checkpoint::encode(lines.into_iter())
    }

    fn lines(&self) -> Vec<String> {
        self.entries
            .iter()
            .map(|EpochStart { epoch, start_offset }| format!("{epoch} {start_offset}"))
            .collect()
    }

    /// Returns the entries of a file, verified if it has a checksum.
    pub(crate) fn decode(text: &str) -> Result<EpochCache, CheckpointError> {
        let mut cache = EpochCache::default();
        for (number, line) in checkpoint::decode(text)? {
            if line.starts_with(CHECKSUM) {
                if line == checksum_line(&cache.lines()) {
                    continue;
                }
                return Err(CheckpointError {
                    line: number,
                    reason: "the checksum does not match the entries",
                });
            }
            let malformed = || CheckpointError { line: number, reason: "expected an epoch and an offset" };
            let (epoch, start) = line.split_once(' ').ok_or_else(malformed)?;
            let epoch = epoch.parse().map_err(|_| malformed())?;
            let start = start.parse().map_err(|_| malformed())?;
            let count = cache.entries.len();
            // A valid entry makes the list exactly one longer; a repeated or contradicting one does not.
            if !cache.assign(epoch, start) || cache.entries.len() != count + 1 {
                return Err(CheckpointError { line: number, reason: "epochs and offsets must increase" });
            }
        }
        Ok(cache)
    }
}

fn checksum_line(lines: &[String]) -> String {
    format!("{CHECKSUM} {}", crc32c(lines.join("\n").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(i32, i64)]) -> EpochCache {
        EpochCache {
            entries: entries
                .iter()
                .map(|&(epoch, start_offset)| EpochStart { epoch, start_offset })
                .collect(),
        }
    }

    #[test]
    fn assigning_keeps_epochs_and_offsets_sorted() {
        let mut epochs = cache(&[(1, 0), (3, 10), (5, 20)]);
        assert!(!epochs.assign(5, 25));
        assert!(epochs.assign(6, 10));
        assert_eq!(epochs, cache(&[(1, 0), (6, 10)]));
        assert!(epochs.assign(4, 30));
        assert_eq!(epochs, cache(&[(1, 0), (4, 30)]));
        assert!(!epochs.assign(-1, 40));
    }

    #[test]
    fn end_offsets_follow_kip_279() {
        let epochs = cache(&[(2, 5), (4, 10), (6, 20)]);
        let end = |epoch| {
            let end = epochs.end_offset_for(epoch, 30);
            (end.epoch, end.end_offset)
        };
        assert_eq!(end(6), (6, 30));
        assert_eq!(end(5), (4, 20));
        assert_eq!(end(4), (4, 20));
        assert_eq!(end(3), (2, 10));
        assert_eq!(end(1), (1, 5));
        assert_eq!(end(7), (-1, -1));
        assert_eq!(end(-1), (-1, -1));
        assert_eq!(EpochCache::default().end_offset_for(3, 30), EpochEnd { epoch: -1, end_offset: -1 });
    }

    #[test]
    fn truncation() {
        let mut epochs = cache(&[(2, 5), (4, 10), (6, 20)]);
        assert!(epochs.truncate_from_end(20));
        assert!(!epochs.truncate_from_end(20));
        assert!(epochs.truncate_from_start(12));
        assert_eq!(epochs, cache(&[(4, 12)]));
        assert!(!epochs.truncate_from_start(12));
        assert!(!epochs.truncate_from_start(3));
    }

    #[test]
    fn text_round_trip() {
        let epochs = cache(&[(0, 0), (7, 123)]);
        assert_eq!(EpochCache::decode("0\n2\n0 0\n7 123\n").unwrap(), epochs);
        assert!(EpochCache::decode(&epochs.encode().replace("7 123", "7 122")).is_err());
        assert_eq!(EpochCache::decode(&epochs.encode()).unwrap(), epochs);
        for text in ["", "1\n0\n", "0\n1\n", "0\n1\n3\n", "0\n2\n3 5\n2 7\n", "0\n1\nx y\n"] {
            assert!(EpochCache::decode(text).is_err(), "{text:?}");
        }
    }
}
