//! The fast path for JSON objects: checks each value against its shape and appends it to its column, in one step.
//!
//! Records of a topic usually have the same keys in the same order. So each field remembers the key that followed it in
//! the record before, with its quotes and spaces, and one comparison replaces parsing and looking up that key. Other
//! keys are found by their hash. If the order keeps changing, all keys of an object are found first, and then its values
//! are read in the order of the fields.
//!
//! This path only succeeds for a record that is valid and adds nothing to the shapes. It converts the common forms of
//! values itself, and leaves the others to the general code, value by value. At anything else it gives up, undoes what
//! it has appended, and the general path reads the record. `tools/fuzz` compares the two paths.
//!
//! For inference, a record may also add digits to numbers, see [`digits`].

mod digits;
mod expected;
mod hour;
mod leaves;
mod object;
mod text;

use arrow_schema::Fields;
use digits::LongerNumbers;
use fearless_simd::Level;
use object::Object;

use super::row::Row;
use super::row_state::RowState;
use crate::formats::debezium::event_keys;
use crate::types::comparison::Comparison;
use crate::types::shape::FieldShapes;
use crate::values::json::after_space;
use crate::values::vectors::PADDING;

/// A longer record is not copied, because few of its values are near its end.
const PADDED_BYTES_MAX: usize = 2 << 10;

/// A record, and the bytes that follow it in memory. They are not part of any result, but make searches fast up to its end.
#[derive(Clone, Copy)]
pub(crate) struct Followed<'a> {
    pub(crate) bytes: &'a [u8],
    /// Begins with `bytes`.
    extended: &'a [u8],
}

impl<'a> Followed<'a> {
    /// Returns the record with which `buffer` begins.
    #[inline]
    pub(crate) fn start_of(buffer: &'a [u8], length: usize) -> Followed<'a> {
        Followed { bytes: &buffer[..length], extended: &buffer[..buffer.len().min(length + PADDING)] }
    }

    /// Returns a record that nothing follows.
    #[inline]
    pub(crate) fn alone(bytes: &'a [u8]) -> Followed<'a> {
        Followed { bytes, extended: bytes }
    }
}

/// Reads the records that match one schema.
pub(crate) struct FastPath {
    root: Object,
    /// The vector instructions of this processor.
    level: Level,
    scratch: Scratch,
    /// Has a copy of a record that too few bytes follow, and then zeros.
    padded: Vec<u8>,
    /// The numbers that have gained digits, as far as they were taken from the notes of their fields.
    digits: FieldShapes,
    /// For each set of [`event_keys`] whose keys the root all knows, the indexes of their members.
    event_members: Vec<Vec<usize>>,
    /// How many members the root had when these were looked up.
    examined_members: usize,
}

#[derive(Default)]
struct Scratch {
    comparison: Comparison,
    text: String,
    other_keys: usize,
    /// The hashes of the keys of the open maps, the innermost last.
    hashes: Vec<u64>,
    /// The positions of the commas and the closing brace of an object.
    separators: Vec<usize>,
    longer_numbers: LongerNumbers,
}

/// The record that is being read.
struct Record<'a> {
    text: &'a [u8],
    level: Level,
    state: &'a mut RowState,
    scratch: &'a mut Scratch,
}

impl FastPath {
    /// Creates the path into the columns of `fields`, for values that add nothing to `shapes`. With `ignores_others`,
    /// a record may have further fields.
    pub(crate) fn new(fields: &Fields, shapes: Option<&FieldShapes>, ignores_others: bool) -> FastPath {
        let mut root = Object::new(Some(fields), shapes, usize::MAX);
        root.ignores_others = ignores_others;
        FastPath {
            root,
            level: Level::new(),
            scratch: Scratch::default(),
            padded: Vec::new(),
            digits: FieldShapes::default(),
            event_members: Vec::new(),
            examined_members: 0,
        }
    }

    /// Sets whether a record may have numbers with more digits than the shapes, if they keep their types.
    #[inline]
    pub(crate) fn allow_longer_numbers(&mut self, are_allowed: bool) {
        self.scratch.longer_numbers.are_allowed = are_allowed;
    }

    /// Notes that the last record, which this path has accepted, is valid. Returns whether it has longer numbers. Those of
    /// later records are only found if they are longer still.
    #[inline]
    pub(crate) fn confirm(&mut self) -> bool {
        self.scratch.longer_numbers.confirm()
    }

    /// Returns the shapes of the numbers that have gained digits in confirmed records, since the last call.
    pub(crate) fn take_digits(&mut self) -> FieldShapes {
        self.collect_digits();
        std::mem::take(&mut self.digits)
    }

    #[cold]
    fn collect_digits(&mut self) {
        let longer_numbers = &mut self.scratch.longer_numbers;
        longer_numbers.is_open = false;
        if std::mem::take(&mut longer_numbers.has_notes) {
            self.digits.merge(self.root.take_digits(longer_numbers));
        }
    }

    /// Adds a record to `row`, which has the columns of the fields. Returns false, and adds nothing, if the general
    /// path is needed.
    #[inline(always)]
    pub(crate) fn read(&mut self, text: Followed<'_>, row: &mut Row, state: &mut RowState) -> bool {
        let rows = row.rows;
        let bytes = state.bytes;
        let is_accepted = self.read_root(text, Some(row), state);
        if !is_accepted {
            row.truncate(rows);
            state.problems.clear();
            state.bytes = bytes;
            state.is_rounded = false;
        }
        is_accepted
    }

    /// Returns whether a record is valid and matches the shapes, without converting its values.
    #[inline]
    pub(crate) fn check(&mut self, text: Followed<'_>, state: &mut RowState) -> bool {
        self.read_root(text, None, state)
    }

    /// Returns whether the last record, which this path has accepted, has the keys of a change event.
    #[inline]
    pub(crate) fn may_be_event(&mut self) -> bool {
        let root = &self.root;
        if self.examined_members != root.member_count() {
            let of_set = |keys: Vec<&str>| keys.iter().map(|key| root.member_named(key)).collect();
            self.event_members = event_keys().filter_map(of_set).collect();
            self.examined_members = root.member_count();
        }
        self.event_members.iter().any(|set| set.iter().all(|member| root.has_just_read(*member)))
    }

    #[inline(always)]
    fn read_root(&mut self, text: Followed<'_>, row: Option<&mut Row>, state: &mut RowState) -> bool {
        let Followed { bytes, mut extended } = text;
        if self.scratch.longer_numbers.is_open {
            self.collect_digits();
        }
        if !bytes.starts_with(b"{") {
            return false;
        }
        if extended.len() < bytes.len() + PADDING && bytes.len() <= PADDED_BYTES_MAX {
            self.padded.clear();
            self.padded.extend_from_slice(bytes);
            self.padded.extend_from_slice(&[0; PADDING]);
            extended = &self.padded;
        }
        self.scratch.hashes.clear();
        let mut record = Record { text: extended, level: self.level, state, scratch: &mut self.scratch };
        // An incomplete record can continue in the bytes that follow it. It then ends too late.
        self.root.read(&mut record, 0, row).is_some_and(|end| after_space(bytes, end) == bytes.len())
    }
}
