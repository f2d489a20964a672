//! Lets the fast path accept a number that has more digits than the earlier ones of its field, but the same type.
//!
//! Each field has a few such numbers, so in a table with hundreds of columns most of the first records have one. Each field
//! therefore notes its own digits, and inference gets them once for many records. It must not get those of a record that
//! turns out to be bad. Visiting all fields after each record would be slow, so a note names its record, and the fields are
//! only visited after a failed one.

use crate::values::numbers::Numbers;

/// The records with longer numbers.
#[derive(Default)]
pub(super) struct LongerNumbers {
    pub(super) are_allowed: bool,
    /// How many of them were valid. This is also the number of the record that is being read.
    valid: u64,
    /// Whether the last record has such a number, and is not known to be valid.
    pub(super) is_open: bool,
    /// Whether a field has a note.
    pub(super) has_notes: bool,
}

/// The numbers of a field, including those of a record that may not be valid.
#[derive(Clone, Copy)]
pub(super) struct Noted {
    numbers: Numbers,
    record: u64,
}

impl LongerNumbers {
    /// Ends a valid record, and returns whether it has a longer number.
    #[inline]
    pub(super) fn confirm(&mut self) -> bool {
        self.valid += u64::from(self.is_open);
        std::mem::take(&mut self.is_open)
    }

    /// Adds the noted numbers to `known`, if their record was valid.
    pub(super) fn settle(&self, noted: Noted, known: &mut Numbers) {
        if noted.record < self.valid {
            *known = noted.numbers;
        }
    }

    /// Returns whether `number` changes at most the digits of `known`, which first gains those of valid records.
    pub(super) fn accept(&mut self, number: Numbers, known: &mut Numbers, noted: &mut Option<Noted>) -> bool {
        noted.inspect(|earlier| self.settle(*earlier, known));
        let before = noted.map_or(*known, |earlier| earlier.numbers);
        let numbers = before.and(number);
        if numbers == before {
            return true;
        }
        let is_accepted = before.differ_only_in_digits(numbers);
        if is_accepted {
            self.is_open = true;
            self.has_notes = true;
            *noted = Some(Noted { numbers, record: self.valid });
        }
        is_accepted
    }
}
