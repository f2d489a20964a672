//! Lets the fast path accept a number that has more digits than the earlier ones of its field, but the same type.
//!
//! Each field has a few such numbers, so in a table with hundreds of columns most of the first records have one. The
//! caller passes these records on to inference. Only then may a field expect the longer numbers, because inference
//! ignores a record that turns out to be bad. Visiting all fields after each record would be slow, so a field notes its
//! longer number, and finds out at its next one what has become of that record.

use crate::values::numbers::Numbers;

/// The records with longer numbers, counted from 0.
#[derive(Default)]
pub(super) struct LongerNumbers {
    pub(super) are_allowed: bool,
    current: u64,
    /// The caller has passed on all records from this one up to `current`.
    passed_from: u64,
    /// Whether the record that is being read has such a number.
    is_found: bool,
}

/// The numbers of a field, including those of a record that may not reach inference.
#[derive(Clone, Copy)]
pub(super) struct Noted {
    numbers: Numbers,
    record: u64,
}

impl LongerNumbers {
    #[inline]
    pub(super) fn begin_record(&mut self) {
        if self.pass_on() {
            self.passed_from = self.current;
        }
    }

    /// Ends a record, and returns whether it has a longer number.
    #[inline]
    pub(super) fn pass_on(&mut self) -> bool {
        self.current += u64::from(self.is_found);
        std::mem::take(&mut self.is_found)
    }

    /// Returns whether `number` changes at most the digits of `known`, which first gains those that were passed on.
    pub(super) fn accept(&mut self, number: Numbers, known: &mut Numbers, noted: &mut Option<Noted>) -> bool {
        let mut before = *known;
        if let Some(earlier) = noted.filter(|earlier| earlier.record >= self.passed_from) {
            before = earlier.numbers;
            if earlier.record < self.current {
                *known = before;
            }
        }
        let numbers = before.and(number);
        if numbers == before {
            return true;
        }
        let is_accepted = before.differ_only_in_digits(numbers);
        if is_accepted {
            self.is_found = true;
            *noted = Some(Noted { numbers, record: self.current });
        }
        is_accepted
    }
}
