//! Reads the objects whose keys name fields.

use std::collections::HashMap;

use arrow_schema::Fields;

use super::Record;
use super::expected::Expected;
use super::text::hash_of;
use crate::tables::fields::row::Row;
use crate::types::shape::{FieldShapes, Shape};
use crate::values::json::{Json, after_space, ascii_text};
use crate::values::search::eight_bytes;

/// The most keys to remember that have neither a column nor a shape.
const OTHER_KEYS_MAX: usize = 4096;
/// Longer keys, with their spaces, are not remembered.
const KEY_BYTES_MAX: usize = 128;
/// The size of the hash table, as a multiple of the number of members.
const SLOTS_PER_MEMBER: usize = 4;
/// How many slots a search looks at. The hash is easy to attack, so the general path gets the keys that need more.
const PROBES_MAX: usize = 16;
const FREE: u32 = u32::MAX;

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
}

struct Member {
    name: Box<str>,
    hash: u64,
    key: Key,
    /// The member that followed this one.
    next: usize,
    column: Option<usize>,
    /// The [`Object::count`] of the last object that had this member.
    seen_in: u64,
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

/// The text from the comma or the brace before a key up to its value.
#[derive(Default)]
struct Key {
    text: Vec<u8>,
    /// The first sixteen bytes, and the bits that they use.
    words: [u64; 2],
    masks: [u64; 2],
}

impl Key {
    fn set(&mut self, text: &[u8]) {
        if text != self.text && text.len() <= KEY_BYTES_MAX {
            text.clone_into(&mut self.text);
            self.words = [0, 8].map(|at| eight_bytes(text, at));
            self.masks = [0, 8].map(|at| eight_bytes(&[u8::MAX; 16][..text.len().min(16)], at));
        }
    }

    #[inline(always)]
    fn is_at(&self, text: &[u8], at: usize) -> bool {
        let difference =
            |index: usize| eight_bytes(text, at + 8 * index) & self.masks[index] ^ self.words[index];
        match self.text.len() {
            // A key has no zero bytes, so it cannot match beyond the end of the text.
            1..=16 => difference(0) | difference(1) == 0,
            0 => false,
            _ => text[at..].starts_with(&self.text),
        }
    }
}

impl Object {
    pub(super) fn new(fields: Option<&Fields>, shapes: Option<&FieldShapes>, keys_max: usize) -> Object {
        let members = Vec::new();
        let slots = vec![FREE];
        let mut object =
            Object { members, slots, first: 0, ignores_others: shapes.is_none(), keys_max, count: 0 };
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
            key: Key::default(),
            next: index + 1,
            column,
            seen_in: 0,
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
        let mut at = at + 1;
        let mut previous = None;
        let mut expected = self.first;
        let mut keys = 0;
        let mut filled = 0;
        let end = loop {
            let (index, start) = match self.members.get(expected) {
                Some(member) if member.key.is_at(text, at) => (expected, at + member.key.text.len()),
                _ if keys == 0 && text.get(after_space(text, at)) == Some(&b'}') => {
                    break after_space(text, at);
                }
                _ => self.find(record, at, previous)?,
            };
            let member = &mut self.members[index];
            if std::mem::replace(&mut member.seen_in, self.count) == self.count {
                return None;
            }
            let mut end = match member.column.zip(row.as_deref_mut()) {
                Some((column, row)) => {
                    let end = member.value.read(record, start, Some(row.column(column)))?;
                    record.state.end_field(&member.name);
                    filled += 1;
                    end
                }
                None => member.value.read(record, start, None)?,
            };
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
        Some(end + 1)
    }

    /// Reads an unexpected key, and expects it after `previous` from now on. Returns its member and where its value is.
    #[inline(never)]
    fn find(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        previous: Option<usize>,
    ) -> Option<(usize, usize)> {
        let text = record.text;
        let quote = after_space(record.text, at);
        let hash = ascii_text(text, quote).map(|name| hash_of(text, quote + 1..quote + 1 + name.len()));
        let (index, start) = match hash.map(|hash| self.search(hash, |member| member.key.is_at(text, at))) {
            Some(Search::Found(index)) => (index, at + self.members[index].key.text.len()),
            _ => self.learn_key(record, at)?,
        };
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
        let collides = |name: &String| hash_of(name.as_bytes(), 0..name.len()).is_multiple_of(128);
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
