//! Tracks which bytes of a segment have passed a CRC check in this process.
//!
//! Data that this process appended is trusted. Data from earlier processes is checked on the first read. Recovery does
//! not check data below the recovery point, so this is where bit rot there is found. Later damage is found by the
//! background check, and by reads that check again (see `log_dir::damage`).

use std::ops::Range;

/// Maximum number of ranges stored per segment. Beyond this the smallest range is dropped, which costs another check.
const RANGES_MAX: usize = 64;

/// The checked ranges, sorted and disjoint. Each begins and ends at a batch boundary.
#[derive(Debug, Default)]
pub(crate) struct CheckedRanges {
    /// Bytes from here on were appended by this process.
    own_from: u64,
    checked: Vec<Range<u64>>,
}

impl CheckedRanges {
    /// Creates the state of a segment in which nothing below `own_from` was checked yet.
    pub(crate) fn new(own_from: u64) -> CheckedRanges {
        CheckedRanges { own_from, checked: Vec::new() }
    }

    /// Returns the end of the checked range that contains `position`; `None` if it must be checked.
    pub(crate) fn checked_until(&self, position: u64) -> Option<u64> {
        if position >= self.own_from {
            return Some(u64::MAX);
        }
        let above = self.checked.partition_point(|range| range.start <= position);
        let to = self.checked.get(above.checked_sub(1)?)?.end;
        (to > position).then_some(to)
    }

    /// Marks the bytes `from..to` as checked.
    pub(crate) fn add(&mut self, mut from: u64, mut to: u64) {
        if from >= to {
            return;
        }
        // The new range absorbs all ranges that it overlaps or touches.
        let at = self.checked.partition_point(|range| range.end < from);
        let after = self.checked.partition_point(|range| range.start <= to);
        for touched in self.checked.drain(at..after) {
            from = from.min(touched.start);
            to = to.max(touched.end);
        }
        self.checked.insert(at, from..to);
        if self.checked.len() > RANGES_MAX {
            let length_at = |index: &usize| self.checked[*index].end - self.checked[*index].start;
            if let Some(smallest) = (0..self.checked.len()).min_by_key(length_at) {
                self.checked.remove(smallest);
            }
        }
        debug_assert!(self.checked.is_sorted_by(|one, next| one.end < next.start), "{self:?}");
    }

    /// Notes that the file was truncated to `size`. Bytes after it will be written by this process.
    pub(crate) fn truncate(&mut self, size: u64) {
        self.own_from = self.own_from.min(size);
        self.checked.retain(|range| range.start < size);
        if let Some(last) = self.checked.last_mut() {
            last.end = last.end.min(size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_and_are_cut() {
        let mut checked_ranges = CheckedRanges::new(1000);
        assert_eq!(checked_ranges.checked_until(0), None);
        checked_ranges.add(100, 200);
        checked_ranges.add(300, 400);
        assert_eq!(checked_ranges.checked_until(150), Some(200));
        assert_eq!(checked_ranges.checked_until(200), None);
        checked_ranges.add(200, 300);
        assert_eq!(checked_ranges.checked_until(100), Some(400));
        assert_eq!(checked_ranges.checked_until(1000), Some(u64::MAX));
        checked_ranges.truncate(350);
        assert_eq!(checked_ranges.checked_until(349), Some(350));
        assert_eq!(checked_ranges.checked_until(350), Some(u64::MAX));
    }

    #[test]
    fn the_number_of_ranges_is_bounded() {
        let mut checked_ranges = CheckedRanges::new(u64::MAX);
        for index in 0..1000 {
            checked_ranges.add(index * 10, index * 10 + 5);
        }
        assert_eq!(checked_ranges.checked.len(), RANGES_MAX);
    }
}
