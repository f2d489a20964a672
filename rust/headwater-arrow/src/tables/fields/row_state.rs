//! The problems and the size of a row under construction.

use std::collections::BTreeSet;

use arrow_schema::{DataType, FieldRef};

use crate::types::problems::Problems;
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// A row may always take this many bytes for each byte of its record. A list of single digits needs that much.
const GROWTH_USUAL: usize = 8;
/// The further growth per byte, and its limit per row. A null needs one byte in a record, but space in every field of
/// a struct column.
const GROWTH_MAX: usize = 8 << 10;
const EXTRA_BYTES_MAX: usize = 64 << 20;
/// Longer field names count towards the size of each row, because JSON output repeats them.
const NAME_BYTES_USUAL: usize = 32;

/// Returns the bytes that each value of a field takes, even a null.
pub(crate) fn width(field: &FieldRef) -> usize {
    let own = match field.data_type() {
        DataType::Struct(fields) => size_of::<i32>() + fields.iter().map(width).sum::<usize>(),
        other => other.primitive_width().unwrap_or(size_of::<i32>()),
    };
    own + field.name().len().saturating_sub(NAME_BYTES_USUAL)
}

/// The problems and the size of the row that is being added.
#[derive(Default)]
pub(crate) struct RowState {
    pub(crate) problems: Problems,
    /// The size of its elements and decoded strings. Strings of JSON are no larger than the record, and do not count.
    pub(crate) bytes: usize,
    bytes_max: usize,
    /// Whether `bytes_max` comes from the user's limit, and not from the size of the record.
    is_limited: bool,
    /// The size of the names and defaults that it has got from other versions of its schema.
    pub(super) added_bytes: usize,
    /// Whether the value of the current field has lost digits.
    pub(crate) is_rounded: bool,
    /// The names of all fields of the batch that have lost digits.
    pub(crate) rounded: BTreeSet<String>,
    /// Whether the batch has a change event in plain JSON, which does not say how its values are encoded.
    pub(crate) has_plain_events: bool,
}

impl RowState {
    /// Creates the state for values that were already within the limits when they were decoded.
    pub(crate) fn unlimited() -> RowState {
        RowState { bytes_max: usize::MAX, ..RowState::default() }
    }

    /// Begins the row for a record of this length.
    #[inline]
    pub(crate) fn begin(&mut self, length: usize, limit: DecodeLimit) {
        self.problems.clear();
        self.bytes = 0;
        let by_length = GROWTH_USUAL * length + (GROWTH_MAX * (length + 8)).min(EXTRA_BYTES_MAX);
        self.bytes_max = by_length.min(limit.values());
        self.is_limited = by_length > limit.values();
    }

    /// Records the name of the current field if it has lost digits.
    #[inline]
    pub(super) fn end_field(&mut self, name: &str) {
        if self.is_rounded {
            self.add_rounded(name);
        }
    }

    #[cold]
    fn add_rounded(&mut self, name: &str) {
        self.is_rounded = false;
        if !self.rounded.contains(name) {
            self.rounded.insert(name.to_owned());
        }
    }

    /// Accounts for memory before it is allocated.
    #[inline(always)]
    pub(crate) fn add_bytes(&mut self, bytes: usize) -> Result<(), String> {
        if bytes > self.bytes_max - self.bytes {
            return Err(self.excess());
        }
        self.bytes += bytes;
        Ok(())
    }

    #[cold]
    fn excess(&self) -> String {
        let too_wide = "the row would be far larger than the record; select fewer fields";
        if self.is_limited { TOO_LARGE } else { too_wide }.to_owned()
    }
}
