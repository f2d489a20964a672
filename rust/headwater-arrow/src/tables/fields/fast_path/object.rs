//! Reads the objects whose keys name fields.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::ops::Range;

use arrow_schema::Fields;
use fearless_simd::{Simd, dispatch};

use super::Record;
use super::digits::LongerNumbers;
use super::expected::Expected;
use super::text::hash_of;
use crate::tables::fields::row::Row;
use crate::types::shape::{FieldShapes, Shape};
use crate::values::json::{Json, after_space, ascii_text};
use crate::values::vectors::{
    PADDING, SHORT, ShortText, Window, bytes_at, common_length, find_separators, padded, with_window,
};

/// The most keys to remember that have neither a column nor a shape.
const OTHER_KEYS_MAX: usize = 4096;
/// Longer keys, with their spaces, are not remembered.
const KEY_BYTES_MAX: usize = 128;
/// The size of the hash table, as a multiple of the number of members.
const SLOTS_PER_MEMBER: usize = 8;
/// How many slots a search looks at. The hash is easy to attack, so the general path gets the keys that need more.
const PROBES_MAX: usize = 16;
const FREE: u32 = u32::MAX;
const NO_MEMBER: usize = usize::MAX;
/// The order of the keys is checked again after this many objects.
const ORDER_WINDOW: u64 = 16;
/// If it has kept changing, this many objects are read in any order.
const ANY_ORDER_OBJECTS: u64 = 1024;

/// The fields of an object, and their order in the record before.
pub(super) struct Object {
    members: Vec<Member>,
    /// A hash table of their indexes, with linear probing. Its length is a power of two.
    slots: Vec<u32>,
    /// The member that came first in the previous object.
    first: usize,
    /// Whether keys without a column or a shape are allowed.
    pub(super) ignores_others: bool,
    keys_max: usize,
    /// The number of objects so far.
    count: u64,
    /// The keys, and the unexpected ones among them, of the objects in the current [`ORDER_WINDOW`].
    keys_in_window: usize,
    misses_in_window: usize,
    /// Objects are read in any order until `count` reaches this.
    any_order_until: u64,
    /// A bit for each member of the object that is read in any order.
    present: Vec<u64>,
}

struct Member {
    name: Box<str>,
    /// From the opening quote on.
    key: Key,
    /// From the comma or the brace on.
    spaced_key: Key,
    /// The member that followed this one.
    next: usize,
    column: Option<usize>,
    /// The [`Object::count`] of the last object that had this member.
    seen_in: u64,
    /// In an object that is read in any order, the text from its value up to the next separator.
    place: Range<usize>,
    value: Expected,
}

/// The end of a search in the hash table.
enum Search {
    Found(usize),
    /// No member has the name. It would take this slot.
    Free(usize),
    /// The probe limit was reached, so a member without a slot may have the name.
    TooManyProbes,
}

/// The text of a key up to its value.
struct Key {
    /// Its first bytes, and then zeros.
    start: [u8; SHORT],
    /// `usize::MAX` until a record has had the key.
    length: usize,
    /// Its other bytes.
    rest: Box<[u8]>,
}

impl Key {
    fn unknown() -> Key {
        Key { start: [0; SHORT], length: usize::MAX, rest: Box::default() }
    }

    fn set(&mut self, text: &[u8]) {
        if text.len() <= KEY_BYTES_MAX {
            self.start = padded(text, 0);
            self.length = text.len();
            self.rest = text.get(SHORT..).unwrap_or_default().into();
        }
    }

    /// Returns whether the key is at `at`, where `window` begins. It has no zero bytes, so it ends within the text.
    #[inline(always)]
    fn is_at<S: Simd>(&self, simd: S, window: &Window, text: &[u8], at: usize) -> bool {
        let common = common_length(simd, window, &self.start);
        common >= self.length || common == SHORT && self.has_rest_at(text, at + SHORT)
    }

    #[inline(never)]
    fn has_rest_at(&self, text: &[u8], at: usize) -> bool {
        !self.rest.is_empty() && text[at..].starts_with(&self.rest)
    }
}

impl Member {
    /// Reads its value at `at`, where `window` begins, and returns the end. Adds one to `filled` if the value goes into a
    /// column.
    #[inline(always)]
    fn read<S: Simd>(
        &mut self,
        simd: S,
        record: &mut Record<'_>,
        at: usize,
        window: &Window,
        row: Option<&mut Row>,
        filled: &mut usize,
    ) -> Option<usize> {
        let Some((column, row)) = self.column.zip(row) else {
            return self.value.read_window(simd, record, at, window, None);
        };
        let end = self.value.read_window(simd, record, at, window, Some(row.column(column)))?;
        record.state.end_field(&self.name);
        *filled += 1;
        Some(end)
    }
}

impl Object {
    pub(super) fn new(fields: Option<&Fields>, shapes: Option<&FieldShapes>, keys_max: usize) -> Object {
        let members = Vec::new();
        let slots = vec![FREE];
        let mut object = Object {
            members,
            slots,
            first: 0,
            ignores_others: shapes.is_none(),
            keys_max,
            count: 0,
            keys_in_window: 0,
            misses_in_window: 0,
            any_order_until: 0,
            present: Vec::new(),
        };
        let columns = fields.into_iter().flat_map(|fields| fields.iter().enumerate());
        let mut columns: HashMap<_, _> = columns.map(|column| (column.1.name(), column)).collect();
        for (name, shape) in shapes.into_iter().flat_map(|shapes| &shapes.0) {
            let (column, field) = columns.remove(name).unzip();
            object.add(name, column, Expected::new(field.map(AsRef::as_ref), Some(shape)));
        }
        for (column, field) in fields.into_iter().flatten().filter_map(|field| columns.remove(field.name())) {
            // Where shapes are checked, a field without one is new.
            object.add(
                field.name(),
                Some(column),
                Expected::new(Some(field), shapes.and(Some(&Shape::Null))),
            );
        }
        object
    }

    fn add(&mut self, name: &str, column: Option<usize>, value: Expected) -> usize {
        let index = self.members.len();
        self.members.push(Member {
            name: name.into(),
            key: Key::unknown(),
            spaced_key: Key::unknown(),
            next: index + 1,
            column,
            seen_in: 0,
            place: 0..0,
            value,
        });
        let mut unplaced = index..=index;
        if self.slots.len() < SLOTS_PER_MEMBER * self.members.len() {
            self.slots = vec![FREE; (SLOTS_PER_MEMBER * self.members.len()).next_power_of_two()];
            unplaced = 0..=index;
        }
        for member in unplaced {
            if let Search::Free(slot) = self.search_name(&self.members[member].name) {
                self.slots[slot] = member as u32;
            }
        }
        index
    }

    /// Returns the slots in which a member with this hash can be, in order.
    #[inline(always)]
    fn slots_of(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let mask = self.slots.len() - 1;
        (0..PROBES_MAX).map(move |probe| (hash as usize).wrapping_add(probe) & mask)
    }

    fn search_name(&self, name: &str) -> Search {
        for slot in self.slots_of(hash_of(name.as_bytes(), 0..name.len())) {
            let index = self.slots[slot] as usize;
            match self.members.get(index) {
                None => return Search::Free(slot),
                Some(member) if *member.name == *name => return Search::Found(index),
                Some(_) => {}
            }
        }
        Search::TooManyProbes
    }

    #[inline]
    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn member_named(&self, name: &str) -> Option<usize> {
        match self.search_name(name) {
            Search::Found(index) => Some(index),
            Search::Free(_) => None,
            Search::TooManyProbes => self.members.iter().position(|member| *member.name == *name),
        }
    }

    /// Returns whether the last object had this member.
    #[inline]
    pub(super) fn has_just_read(&self, member: usize) -> bool {
        self.members[member].seen_in == self.count
    }

    /// See [`Expected::take_digits`].
    pub(super) fn take_digits(&mut self, longer_numbers: &LongerNumbers) -> FieldShapes {
        let of_member = |member: &mut Member| {
            member.value.take_digits(longer_numbers).map(|shape| (member.name.to_string(), shape))
        };
        FieldShapes(self.members.iter_mut().filter_map(of_member).collect())
    }

    /// Reads the object whose brace is at `at`, and returns its end. After `None`, `row` may have a part of it.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        row: Option<&mut Row>,
    ) -> Option<usize> {
        self.count += 1;
        if self.count < self.any_order_until {
            return self.read_in_any_order(record, at, row);
        }
        self.read_key_by_key(record, at, row)
    }

    #[inline(never)]
    fn read_in_any_order(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        row: Option<&mut Row>,
    ) -> Option<usize> {
        let Some(end) = dispatch!(record.level, simd => self.locate_members(simd, record, at)) else {
            return self.read_key_by_key(record, at, row);
        };
        dispatch!(record.level, simd => self.read_located(simd, record, row)).map(|()| end)
    }

    #[inline(always)]
    fn read_key_by_key(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        row: Option<&mut Row>,
    ) -> Option<usize> {
        dispatch!(record.level, simd => self.read_members(simd, record, at, row))
    }

    #[inline(always)]
    fn read_members<S: Simd>(
        &mut self,
        simd: S,
        record: &mut Record<'_>,
        at: usize,
        mut row: Option<&mut Row>,
    ) -> Option<usize> {
        let text = record.text;
        let mut at = at + 1;
        let count = self.count;
        let mut previous = NO_MEMBER;
        let mut index = self.first;
        let mut keys = 0;
        let mut filled = 0;
        let end = loop {
            let mut spare = MaybeUninit::uninit();
            let mut bytes: &[u8; PADDING] = bytes_at(text, at, &mut spare);
            let (member, key_length) = match self.members.get_mut(index) {
                Some(member)
                    if common_length(simd, bytes, &member.spaced_key.start) >= member.spaced_key.length =>
                {
                    let length = member.spaced_key.length;
                    (member, length)
                }
                _ if keys == 0 && text.get(after_space(text, at)) == Some(&b'}') => {
                    break after_space(text, at);
                }
                _ => {
                    (index, at) = self.find(record, at, previous, index)?;
                    bytes = bytes_at(text, at, &mut spare);
                    (&mut self.members[index], 0)
                }
            };
            if std::mem::replace(&mut member.seen_in, count) == count {
                return None;
            }
            let window = bytes[key_length..].first_chunk()?;
            let mut end =
                member.read(simd, record, at + key_length, window, row.as_deref_mut(), &mut filled)?;
            previous = index;
            index = member.next;
            keys += 1;
            if text.get(end) != Some(&b',') {
                end = after_space(text, end);
                match text.get(end)? {
                    b',' => {}
                    b'}' => break end,
                    _ => return None,
                }
            }
            at = end + 1;
        };
        if keys > self.keys_max {
            return None;
        }
        if let Some(row) = row {
            row.end_row(filled);
        }
        self.keys_in_window += keys;
        if self.count.is_multiple_of(ORDER_WINDOW) {
            self.end_window();
        }
        Some(end + 1)
    }

    fn end_window(&mut self) {
        if 2 * self.misses_in_window > self.keys_in_window {
            self.any_order_until = self.count + ANY_ORDER_OBJECTS + 1;
        }
        self.keys_in_window = 0;
        self.misses_in_window = 0;
    }

    /// Finds the place of each member of the object at `at`, and returns its end. Returns `None` if the object needs
    /// to be read key by key, for example because one is new.
    ///
    /// No step waits for the one before, and no branch depends on the order of the keys.
    #[inline(always)]
    fn locate_members<S: Simd>(&mut self, simd: S, record: &mut Record<'_>, mut at: usize) -> Option<usize> {
        let text = record.text;
        let separators = &mut record.scratch.separators;
        separators.clear();
        find_separators(simd, text, at, separators).filter(|()| separators.len() <= self.keys_max)?;
        self.present.clear();
        self.present.resize(self.members.len().div_ceil(64), 0);
        for &separator in separators.iter() {
            let quote = after_space(text, at + 1);
            let index = self.member_at(simd, text, quote)?;
            let member = &mut self.members[index];
            let bit = 1 << (index % 64);
            if self.present[index / 64] & bit != 0 {
                return None;
            }
            self.present[index / 64] |= bit;
            member.place = quote + member.key.length..separator;
            at = separator;
        }
        (text[at] == b'}').then_some(at + 1)
    }

    /// Reads the values that [`Object::locate_members`] has found. Their order is that of the members, so the processor
    /// can predict their types.
    #[inline(always)]
    fn read_located<S: Simd>(
        &mut self,
        simd: S,
        record: &mut Record<'_>,
        mut row: Option<&mut Row>,
    ) -> Option<()> {
        let mut filled = 0;
        for (word, mut bits) in self.present.iter().copied().enumerate() {
            while bits != 0 {
                let member = &mut self.members[64 * word + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                member.seen_in = self.count;
                let start = member.place.start;
                let end = with_window!(record.text, start, window => {
                    member.read(simd, record, start, window, row.as_deref_mut(), &mut filled)
                })?;
                if end != member.place.end && after_space(record.text, end) != member.place.end {
                    return None;
                }
            }
        }
        if let Some(row) = row {
            row.end_row(filled);
        }
        Some(())
    }

    /// Returns the member whose key begins at `quote`, if that is written as before.
    #[inline(always)]
    fn member_at<S: Simd>(&self, simd: S, text: &[u8], quote: usize) -> Option<usize> {
        with_window!(text, quote, window => {
            let hash = match ShortText::find(simd, window) {
                Some(name) => hash_of(window, 1..1 + name.len()),
                None => hash_of_long(text, quote)?,
            };
            for slot in self.slots_of(hash) {
                let index = self.slots[slot] as usize;
                if self.members.get(index)?.key.is_at(simd, window, text, quote) {
                    return Some(index);
                }
            }
            None
        })
    }

    /// Reads a key that is long, or not the `expected` one. It is expected after `previous` from now on. Returns its member
    /// and where its value is.
    #[inline(never)]
    fn find(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        previous: usize,
        expected: usize,
    ) -> Option<(usize, usize)> {
        let text = record.text;
        if let Some(Member { spaced_key: key, .. }) = self.members.get(expected)
            && text[at..].starts_with(&key.start)
            && key.has_rest_at(text, at + SHORT)
        {
            return Some((expected, at + key.length));
        }
        let quote = after_space(text, at);
        let (index, start) = dispatch!(record.level, simd => {
            let (index, start) = match self.member_at(simd, text, quote) {
                Some(index) => (index, quote + self.members[index].key.length),
                None => self.learn_key(record, quote)?,
            };
            let spaced_key = &mut self.members[index].spaced_key;
            if !with_window!(text, at, window => spaced_key.is_at(simd, window, text, at)) {
                spaced_key.set(&text[at..start]);
            }
            Some((index, start))
        })?;
        self.misses_in_window += 1;
        match self.members.get_mut(previous) {
            Some(previous) => previous.next = index,
            None => self.first = index,
        }
        Some((index, start))
    }

    /// Like [`Object::find`], for a key that is written differently than before, or is not ASCII.
    #[inline(never)]
    fn learn_key(&mut self, record: &mut Record<'_>, at: usize) -> Option<(usize, usize)> {
        let mut json = Json::at(record.text, at);
        let name = json.name().ok()?.resolve().ok()?;
        let index = match self.search_name(&name) {
            Search::Found(index) => index,
            Search::Free(_)
                if self.ignores_others
                    && record.scratch.other_keys < OTHER_KEYS_MAX
                    && name.len() <= KEY_BYTES_MAX =>
            {
                record.scratch.other_keys += 1;
                self.add(&name, None, Expected::new(None, None))
            }
            _ => return None,
        };
        let start = after_space(record.text, json.position());
        self.members[index].key.set(&record.text[at..start]);
        Some((index, start))
    }
}

/// Returns the hash of the key at `quote`, if it is ASCII without escapes.
#[inline(never)]
fn hash_of_long(text: &[u8], quote: usize) -> Option<u64> {
    Some(hash_of(text, quote + 1..quote + 1 + ascii_text(text, quote)?.len()))
}

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field};

    use super::*;
    use crate::tables::fields::fast_path::{FastPath, Followed};
    use crate::tables::fields::row_state::RowState;

    #[test]
    fn a_field_without_a_slot_is_not_taken_for_another_key() {
        let collides = |name: &String| hash_of(name.as_bytes(), 0..name.len()).is_multiple_of(256);
        let names = Vec::from_iter((0..).map(|at| format!("f{at}")).filter(collides).take(PROBES_MAX + 1));
        let fields = Fields::from_iter(names.iter().map(|name| Field::new(name, DataType::Int64, true)));
        let mut path = FastPath::new(&fields, None, true);
        let mut row = Row::new(&fields).unwrap();
        let mut read = |name: &str| {
            path.read(
                Followed::alone(format!("{{{name:?}:1}}").as_bytes()),
                &mut row,
                &mut RowState::unlimited(),
            )
        };
        assert!(read(&names[PROBES_MAX - 1]) && !read(&names[PROBES_MAX]));
    }
}
