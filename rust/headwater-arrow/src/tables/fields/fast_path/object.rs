//! Reads the objects whose keys name fields.

use std::collections::HashMap;
use std::ops::Range;

use arrow_schema::Fields;

use super::Record;
use super::expected::Expected;
use super::text::hash_of;
use crate::tables::fields::row::Row;
use crate::types::shape::{FieldShapes, Shape};
use crate::values::json::{Json, after_space, ascii_text};
use crate::values::vectors::{Pattern, find_separators};

/// The most keys to remember that have neither a column nor a shape.
const OTHER_KEYS_MAX: usize = 4096;
/// Longer keys, with their spaces, are not remembered.
const KEY_BYTES_MAX: usize = 128;
/// The size of the hash table, as a multiple of the number of members.
const SLOTS_PER_MEMBER: usize = 8;
/// How many slots a search looks at. The hash is easy to attack, so the general path gets the keys that need more.
const PROBES_MAX: usize = 16;
const FREE: u32 = u32::MAX;
/// Keys up to this length, with their spaces, are compared in one step.
const PATTERN_BYTES: usize = 32;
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
    hash: u64,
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
    /// Empty until a record has had the key.
    text: Vec<u8>,
    start: Pattern<PATTERN_BYTES>,
}

impl Key {
    fn new(text: &[u8]) -> Key {
        Key { text: text.to_vec(), start: Pattern::new(text) }
    }

    fn set(&mut self, text: &[u8]) {
        if text != self.text && text.len() <= KEY_BYTES_MAX {
            text.clone_into(&mut self.text);
            self.start = Pattern::new(text);
        }
    }

    #[inline(always)]
    fn is_at(&self, text: &[u8], at: usize) -> bool {
        match self.text.len() {
            // A key has no zero bytes, so it cannot match beyond the end of the text.
            1..=PATTERN_BYTES => self.start.is_at(text, at),
            0 => false,
            _ => text[at..].starts_with(&self.text),
        }
    }
}

impl Member {
    /// Reads its value at `at`, and returns the end. Adds one to `filled` if the value goes into a column.
    #[inline(always)]
    fn read(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        row: Option<&mut Row>,
        filled: &mut usize,
    ) -> Option<usize> {
        let Some((column, row)) = self.column.zip(row) else { return self.value.read(record, at, None) };
        let end = self.value.read(record, at, Some(row.column(column)))?;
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
            hash: hash_of(name.as_bytes(), 0..name.len()),
            key: Key::new(b""),
            spaced_key: Key::new(b""),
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
            if let Search::Free(slot) = self.search(self.members[member].hash, |_| false) {
                self.slots[slot] = member as u32;
            }
        }
        index
    }

    /// Looks for the member with this hash that `is_wanted`.
    #[inline(always)]
    fn search(&self, hash: u64, is_wanted: impl Fn(&Member) -> bool) -> Search {
        for probe in 0..PROBES_MAX {
            let slot = (hash as usize).wrapping_add(probe) & (self.slots.len() - 1);
            let index = self.slots[slot] as usize;
            match self.members.get(index) {
                None => return Search::Free(slot),
                Some(member) if member.hash == hash && is_wanted(member) => return Search::Found(index),
                Some(_) => {}
            }
        }
        Search::TooManyProbes
    }

    fn search_name(&self, name: &str) -> Search {
        self.search(hash_of(name.as_bytes(), 0..name.len()), |member| *member.name == *name)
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

    /// Reads the object at `at`, and returns its end. After `None`, `row` may have a part of it.
    pub(super) fn read(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        mut row: Option<&mut Row>,
    ) -> Option<usize> {
        let text = record.text;
        if text.get(at) != Some(&b'{') {
            return None;
        }
        self.count += 1;
        if self.count < self.any_order_until
            && let Some(end) = self.locate_members(record, at)
        {
            return self.read_located(record, row).map(|()| end);
        }
        let mut at = at + 1;
        let mut previous = None;
        let mut expected = self.first;
        let mut keys = 0;
        let mut filled = 0;
        let end = loop {
            let (index, start) = match self.members.get(expected) {
                Some(member) if member.spaced_key.is_at(text, at) => {
                    (expected, at + member.spaced_key.text.len())
                }
                _ if keys == 0 && text.get(after_space(text, at)) == Some(&b'}') => {
                    break after_space(text, at);
                }
                _ => self.find(record, at, previous)?,
            };
            let member = &mut self.members[index];
            if std::mem::replace(&mut member.seen_in, self.count) == self.count {
                return None;
            }
            let mut end = member.read(record, start, row.as_deref_mut(), &mut filled)?;
            previous = Some(index);
            expected = member.next;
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
    #[inline(never)]
    fn locate_members(&mut self, record: &mut Record<'_>, mut at: usize) -> Option<usize> {
        let text = record.text;
        let separators = &mut record.scratch.separators;
        separators.clear();
        find_separators(text, at, separators).filter(|()| separators.len() <= self.keys_max)?;
        self.present.clear();
        self.present.resize(self.members.len().div_ceil(64), 0);
        for &separator in separators.iter() {
            let quote = after_space(text, at + 1);
            let index = self.member_at(text, quote)?;
            let member = &mut self.members[index];
            let bit = 1 << (index % 64);
            if self.present[index / 64] & bit != 0 {
                return None;
            }
            self.present[index / 64] |= bit;
            member.place = quote + member.key.text.len()..separator;
            at = separator;
        }
        (text[at] == b'}').then_some(at + 1)
    }

    /// Reads the values that [`Object::locate_members`] has found. Their order is that of the members, so the processor
    /// can predict their types.
    #[inline(never)]
    fn read_located(&mut self, record: &mut Record<'_>, mut row: Option<&mut Row>) -> Option<()> {
        let mut filled = 0;
        for (word, mut bits) in self.present.iter().copied().enumerate() {
            while bits != 0 {
                let member = &mut self.members[64 * word + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                member.seen_in = self.count;
                let end = member.read(record, member.place.start, row.as_deref_mut(), &mut filled)?;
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
    fn member_at(&self, text: &[u8], quote: usize) -> Option<usize> {
        let name = ascii_text(text, quote)?;
        let hash = hash_of(text, quote + 1..quote + 1 + name.len());
        let is_wanted = |member: &Member| member.key.is_at(text, quote);
        if let Search::Found(index) = self.search(hash, is_wanted) { Some(index) } else { None }
    }

    /// Reads an unexpected key, and expects it after `previous` from now on. Returns its member and where its value is.
    #[inline(never)]
    fn find(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        previous: Option<usize>,
    ) -> Option<(usize, usize)> {
        let quote = after_space(record.text, at);
        let (index, start) = match self.member_at(record.text, quote) {
            Some(index) => (index, quote + self.members[index].key.text.len()),
            None => self.learn_key(record, quote)?,
        };
        let spaced_key = &mut self.members[index].spaced_key;
        if !spaced_key.is_at(record.text, at) {
            spaced_key.set(&record.text[at..start]);
        }
        self.misses_in_window += 1;
        match previous {
            Some(previous) => self.members[previous].next = index,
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

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field};

    use super::*;
    use crate::tables::fields::fast_path::FastPath;
    use crate::tables::fields::row_state::RowState;

    #[test]
    fn a_field_without_a_slot_is_not_taken_for_another_key() {
        let collides = |name: &String| hash_of(name.as_bytes(), 0..name.len()).is_multiple_of(256);
        let names = Vec::from_iter((0..).map(|at| format!("f{at}")).filter(collides).take(PROBES_MAX + 1));
        let fields = Fields::from_iter(names.iter().map(|name| Field::new(name, DataType::Int64, true)));
        let mut path = FastPath::new(&fields, None, true);
        let mut row = Row::new(&fields).unwrap();
        let mut read = |name: &str| {
            path.read(format!("{{{name:?}:1}}").as_bytes(), &mut row, &mut RowState::unlimited())
        };
        assert!(read(&names[PROBES_MAX - 1]) && !read(&names[PROBES_MAX]));
    }
}
