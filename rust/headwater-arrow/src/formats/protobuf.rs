//! Decodes Protobuf's wire format. Unlike prost-reflect's dynamic messages, it borrows strings and counts what it
//! allocates.
//!
//! The fields of a message can come in any order, and a field can occur several times, but a [`Slot`] takes each value
//! once. So the decoder first finds the spans of bytes of each field, and then decodes the fields in the order of their
//! numbers.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_schema::TimeUnit::Microsecond;
use headwater_schema::prost_reflect::{FieldDescriptor, Kind as Declared, MessageDescriptor};
use indexmap::IndexMap;

use super::logical::{Logical, is_timestamp};
use super::model::{DecodeBudget, Identity, Input, Kind, Model, Read, Record, Type, nulls, text};
use super::slot::{Entries, Fields, Items, Slot, Unused};
use crate::values::datum::Datum;
use crate::values::limit::TOO_LARGE;

// The wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH: u64 = 2;
const GROUP: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED_32: u64 = 5;

/// The encodings of the fields of each record of a [`Model`], sorted by number.
#[derive(Debug)]
pub(super) struct Layout(Vec<Vec<Field>>);

#[derive(Debug)]
struct Field {
    number: u64,
    wire_type: u64,
    declared: Declared,
    /// Whether an absent field is null, and not the default of its type.
    has_presence: bool,
    is_repeated: bool,
    oneof: Option<i32>,
}

/// Returns a warning if the index of a nested message stands for another one in serializers that do not count maps.
pub(super) fn ambiguous_index(message: &MessageDescriptor) -> Option<String> {
    let parent = message.parent_message()?;
    let index = parent.child_messages().position(|child| child == *message)?;
    let other = parent.child_messages().filter(|child| !child.is_map_entry()).nth(index);
    let Some(other) = other.filter(|other| other != message) else { return ambiguous_index(&parent) };
    Some(format!(
        "records are read as `{:.200}`, but Java's serializer gives `{:.200}` the same index; declare these messages \
         before any `map` field, or at the top level",
        message.full_name(),
        other.full_name()
    ))
}

pub(super) fn model(root: &MessageDescriptor) -> (Model, Layout) {
    let mut types = Types::default();
    let mut model = Model {
        root: types.message(root),
        type_names: vec![root.full_name().to_owned()],
        ..Model::default()
    };
    let mut layout = Vec::new();
    while let Some((_, message)) = types.messages.get_index(layout.len()) {
        let mut fields: Vec<_> = message.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        let record = fields.iter().map(|field| (field.name().to_owned(), types.field(field))).collect();
        model.records.push(Record { identities: fields.iter().map(identity).collect(), ..record });
        layout.push(fields.iter().map(Field::new).collect());
    }
    (model, Layout(layout))
}

/// Identifies a field by its number. With another wire type or in another message, the number is an unrelated field.
fn identity(field: &FieldDescriptor) -> Arc<Identity> {
    Identity::of(&format!(
        "{}#{}/{}",
        field.parent_message().name(),
        field.number(),
        field.kind().wire_type() as u8
    ))
}

/// Returns whether a message is one of Google's wrappers of a single value. A schema can import its own version of
/// their file, so the name alone is no proof.
pub(super) fn is_wrapper(message: &MessageDescriptor) -> bool {
    let is_value = |field: FieldDescriptor| {
        field.name() == "value" && !field.is_list() && field.kind().as_message().is_none()
    };
    message.parent_file().name() == "google/protobuf/wrappers.proto"
        && message.fields().len() == 1
        && message.fields().all(is_value)
}

#[derive(Default)]
struct Types {
    messages: IndexMap<String, MessageDescriptor>,
    enums: HashMap<String, Kind>,
}

impl Types {
    fn message(&mut self, message: &MessageDescriptor) -> Type {
        let name = message.full_name();
        let logical = match is_wrapper(message) {
            true => Some(Logical::Wrapper),
            false => Logical::named(name).filter(|_| name.contains('.')),
        };
        Type {
            kind: Kind::Record(self.messages.insert_full(name.to_owned(), message.clone()).0),
            logical,
            identity: None,
        }
    }

    fn field(&mut self, field: &FieldDescriptor) -> Type {
        let single = match field.kind() {
            Declared::Message(message) => self.message(&message),
            Declared::Enum(symbols) => {
                let kind = self.enums.entry(symbols.full_name().to_owned()).or_insert_with(|| {
                    // Of several names for one number, the first counts.
                    let symbols = symbols.enum_descriptor_proto().value.iter().rev();
                    Kind::Enum(Arc::new(
                        symbols.map(|symbol| (symbol.number().into(), symbol.name().to_owned())).collect(),
                    ))
                });
                kind.clone().into()
            }
            Declared::Bool => Kind::Boolean.into(),
            Declared::Int32 | Declared::Sint32 | Declared::Sfixed32 => Kind::Int.into(),
            Declared::Int64
            | Declared::Sint64
            | Declared::Sfixed64
            | Declared::Uint32
            | Declared::Fixed32 => Kind::Long.into(),
            Declared::Uint64 | Declared::Fixed64 => Kind::UnsignedLong.into(),
            Declared::Float => Kind::Float.into(),
            Declared::Double => Kind::Double.into(),
            Declared::String => Kind::Text.into(),
            Declared::Bytes => Kind::Bytes.into(),
        };
        if !field.is_list() && !field.is_map() {
            return single;
        }
        Type {
            kind: Kind::List(Box::new(single)),
            logical: field.is_map().then_some(Logical::Entries),
            identity: None,
        }
    }
}

impl Field {
    fn new(field: &FieldDescriptor) -> Field {
        let proto = field.field_descriptor_proto();
        Field {
            number: field.number().into(),
            wire_type: if field.is_group() { GROUP } else { field.kind().wire_type() as u64 },
            declared: field.kind(),
            has_presence: field.supports_presence() && !field.parent_message().is_map_entry(),
            is_repeated: field.is_list() || field.is_map(),
            oneof: proto.oneof_index.filter(|_| !proto.proto3_optional()),
        }
    }

    /// Returns whether it is a list of numbers, several of which can share one tag.
    fn is_packable(&self) -> bool {
        self.is_repeated && matches!(self.wire_type, VARINT | FIXED_32 | FIXED_64)
    }
}

/// Where a value lies in the bytes of a record. Without an `end`, the field is absent.
#[derive(Clone, Copy, Default)]
struct Span {
    start: u32,
    end: u32,
    /// The index of the next span of the same field; 0 if there is none.
    next: u32,
    /// In the first span of a field, the index of its last one.
    last: u32,
}

impl Span {
    fn is_absent(self) -> bool {
        self.end == 0
    }
}

/// The memory of a decoder, which a caller can keep from one record to the next.
///
/// It is a stack. Each open message has one span for each of its fields, followed by their further spans.
#[derive(Default)]
pub(crate) struct Scratch(Vec<Span>);

/// Decodes a message into `slot`. The fields that are marked in `skipped` count as absent.
pub(super) fn decode<'a>(
    (model, layout): (&'a Model, &Layout),
    bytes: &'a [u8],
    skipped: &[bool],
    budget: &mut DecodeBudget,
    Scratch(spans): &mut Scratch,
    slot: impl Slot<'a>,
) -> Read<()> {
    let whole = Span { end: u32::try_from(bytes.len()).map_err(|_| TOO_LARGE)?, ..Span::default() };
    spans.clear();
    let mut decoder = Decoder { model, layout, bytes, skipped, spans, budget };
    decoder.message(slot, &model.root, 0, whole, 0)
}

struct Decoder<'a, 'p> {
    model: &'a Model,
    layout: &'p Layout,
    bytes: &'a [u8],
    /// The fields of the outermost message to skip.
    skipped: &'p [bool],
    spans: &'p mut Vec<Span>,
    budget: &'p mut DecodeBudget,
}

impl<'a> Decoder<'a, '_> {
    /// Decodes the message with this index, which has the type `ty` and begins with the span `first`.
    #[inline(never)]
    fn message(
        &mut self,
        slot: impl Slot<'a>,
        ty: &'a Type,
        index: usize,
        first: Span,
        depth: usize,
    ) -> Read<()> {
        let record = &self.model.records[index];
        self.budget.spend(record.cells, depth)?;
        if ty.logical.is_none() && slot.takes_parts() {
            return self.fields(slot.record(&record.names)?, index, first, depth);
        }
        if ty.logical == Some(Logical::Timestamp(Microsecond, true))
            && first.next == 0
            && let Some(count) = plain_timestamp(&self.layout.0[index], self.contents(first))
        {
            return slot.timestamp(count, Microsecond, true);
        }
        // The usual well-known types have so few fields that they need no allocation.
        let mut few = [const { Datum::Null }; 4];
        let values = match (ty.logical, few.get_mut(..record.types.len())) {
            (Some(logical), Some(values)) => {
                self.fields(&mut *values, index, first, depth)?;
                if let Some(datum) = logical.of_usual_message(&record.names, values) {
                    return slot.put(datum);
                }
                values.iter_mut().map(std::mem::take).collect()
            }
            _ => {
                let mut values = nulls(record.types.len());
                self.fields(&mut values[..], index, first, depth)?;
                values
            }
        };
        let mut whole = Datum::Record(&record.names, values);
        self.budget.interpret(ty, &mut whole)?;
        slot.put(whole)
    }

    fn fields(&mut self, mut fields: impl Fields<'a>, index: usize, first: Span, depth: usize) -> Read<()> {
        let record = &self.model.records[index];
        let layout = &self.layout.0[index];
        let base = self.locate(index, first, depth)?;
        for (at, (ty, field)) in record.types.iter().zip(layout).enumerate() {
            let span = self.spans[base + at];
            match fields.field(at) {
                Some(slot) => self.field(slot, ty, field, span, depth)?,
                None if span.is_absent() => {}
                None => self.field(Unused, ty, field, span, depth)?,
            }
        }
        self.spans.truncate(base);
        fields.end()
    }

    /// Finds the fields of a message in all its spans. Returns the index of the span of its first field.
    fn locate(&mut self, index: usize, first: Span, depth: usize) -> Read<usize> {
        let layout = &self.layout.0[index];
        let base = self.spans.len();
        let skipped = if depth == 0 { self.skipped } else { &[] };
        self.spans.resize(base + layout.len(), Span::default());
        let mut next = Some(first);
        while let Some(span) = next {
            let mut input = Input(self.contents(span));
            while !input.0.is_empty() {
                let tag = input.varint()?;
                let number = tag >> 3;
                let wire_type = tag & 7;
                let guess = number.checked_sub(1).ok_or("a field has the number 0")? as usize;
                let found = match layout.get(guess) {
                    Some(field) if field.number == number => Ok(guess),
                    _ => layout.binary_search_by_key(&number, |field| field.number),
                };
                // A member of a `oneof` also clears the other members.
                let is_skipped = |at: &usize| skipped.get(*at) == Some(&true) && layout[*at].oneof.is_none();
                let Some(at) = found.ok().filter(|at| !is_skipped(at)) else {
                    body(&mut input, wire_type)?;
                    continue;
                };
                let field = &layout[at];
                if wire_type != field.wire_type && !(wire_type == LENGTH && field.is_packable()) {
                    return Err("a field has another wire type than its schema says");
                }
                let value = body(&mut input, wire_type)?;
                let start = (value.as_ptr().addr() - self.bytes.as_ptr().addr()) as u32;
                let span = Span { start, end: start + value.len() as u32, next: 0, last: (base + at) as u32 };
                if self.spans[base + at].is_absent() && !field.is_repeated && field.oneof.is_none() {
                    self.spans[base + at] = span;
                } else {
                    self.add(index, base, at, span, depth)?;
                }
            }
            next = self.after(span);
        }
        Ok(base)
    }

    /// Adds a span to a field. Those of a list or a message add up, and any other value replaces the one before.
    fn add(&mut self, index: usize, base: usize, at: usize, span: Span, depth: usize) -> Read<()> {
        let layout = &self.layout.0[index];
        let first = self.spans[base + at];
        let field = &layout[at];
        let is_continued =
            !first.is_absent() && (field.is_repeated || matches!(field.declared, Declared::Message(_)));
        if field.is_repeated || is_continued {
            self.budget.spend(1, depth)?;
        }
        if is_continued {
            let last = self.spans.len() as u32;
            self.spans.push(span);
            self.spans[first.last as usize].next = last;
            self.spans[base + at].last = last;
            return Ok(());
        }
        if !first.is_absent() {
            self.discard(index, base, at, depth)?;
        } else if field.oneof.is_some() {
            self.budget.spend(layout.len() / 16, depth)?;
            for (other_index, other) in layout.iter().enumerate() {
                if other.oneof == field.oneof && !self.spans[base + other_index].is_absent() {
                    self.discard(index, base, other_index, depth)?;
                }
            }
        }
        self.spans[base + at] = span;
        Ok(())
    }

    /// Removes a value that a later one replaces. It must still be valid.
    #[cold]
    fn discard(&mut self, index: usize, base: usize, at: usize, depth: usize) -> Read<()> {
        let span = std::mem::take(&mut self.spans[base + at]);
        self.field(Unused, &self.model.records[index].types[at], &self.layout.0[index][at], span, depth)
    }

    // Without optimizations, each inlined copy would enlarge the frames of the recursion.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn field(
        &mut self,
        slot: impl Slot<'a>,
        ty: &'a Type,
        field: &Field,
        first: Span,
        depth: usize,
    ) -> Read<()> {
        match &ty.kind {
            Kind::List(item) => self.repeated(slot, [ty, item], field, first, depth),
            _ if first.is_absent() && field.has_presence => slot.null(),
            _ => self.single(slot, ty, field, first, depth),
        }
    }

    /// Decodes one value. An absent one gets the default of its type, which is encoded as zeros.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn single(
        &mut self,
        slot: impl Slot<'a>,
        ty: &'a Type,
        field: &Field,
        first: Span,
        depth: usize,
    ) -> Read<()> {
        match &ty.kind {
            Kind::Text => slot.text(text(self.contents(first))?),
            Kind::Bytes => slot.put(Datum::Bytes(self.contents(first).into())),
            Kind::Record(index) => self.message(slot, ty, *index, first, depth + 1),
            kind => {
                let bytes = if first.is_absent() { &[0; 8] } else { &self.bytes[first.start as usize..] };
                self.number(slot, kind, field, &mut Input(bytes))
            }
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn number(
        &mut self,
        slot: impl Slot<'a>,
        kind: &'a Kind,
        field: &Field,
        input: &mut Input<'a>,
    ) -> Read<()> {
        match kind {
            Kind::Boolean => slot.boolean(input.varint()? != 0),
            Kind::Float => slot.put(Datum::Float(f32::from_le_bytes(input.array()?))),
            Kind::Double => slot.double(f64::from_le_bytes(input.array()?)),
            _ => match (kind, integer(field, input)?) {
                (Kind::UnsignedLong, number) => slot.decimal((number as u64).into(), 0),
                (Kind::Enum(symbols), number) => match symbols.get(&number) {
                    Some(symbol) => slot.text(self.budget.symbol(symbol)?),
                    None => slot.put(Datum::Text(number.to_string().into())),
                },
                (_, number) => slot.integer(number),
            },
        }
    }

    /// Decodes a repeated field or a map. `ty` is its type, and `item` that of its elements.
    #[inline(never)]
    fn repeated(
        &mut self,
        slot: impl Slot<'a>,
        [ty, item]: [&'a Type; 2],
        field: &Field,
        first: Span,
        depth: usize,
    ) -> Read<()> {
        match item.kind {
            _ if slot.takes_parts() && ty.logical.is_none() => self.list(slot, item, field, first, depth),
            Kind::Record(entry) if slot.takes_parts() && self.model.pair(ty).is_some() => {
                self.map(slot, entry, first, depth + 1)
            }
            _ => {
                let mut whole = Datum::Null;
                self.list(&mut whole, item, field, first, depth)?;
                self.budget.interpret(ty, &mut whole)?;
                slot.put(whole)
            }
        }
    }

    fn list(
        &mut self,
        slot: impl Slot<'a>,
        item: &'a Type,
        field: &Field,
        first: Span,
        depth: usize,
    ) -> Read<()> {
        let mut items = slot.list()?;
        let mut next = Some(first).filter(|first| !first.is_absent());
        while let Some(span) = next {
            items.expect(1);
            if field.is_packable() {
                // An unpacked number is read like a packed list with one element. The first number of each span was
                // already charged to the budget.
                let mut pack = Input(self.contents(span));
                let mut cells = 0;
                while !pack.0.is_empty() {
                    self.budget.spend(std::mem::replace(&mut cells, 1), depth)?;
                    self.number(items.item()?, &item.kind, field, &mut pack)?;
                }
            } else {
                self.single(items.item()?, item, field, Span { next: 0, ..span }, depth)?;
            }
            next = self.after(span);
        }
        items.end()
    }

    /// Decodes a map, whose entries are messages with this index.
    fn map(&mut self, slot: impl Slot<'a>, index: usize, first: Span, depth: usize) -> Read<()> {
        let record = &self.model.records[index];
        let layout = &self.layout.0[index];
        let mut entries = slot.map()?;
        let mut next = Some(first).filter(|first| !first.is_absent());
        while let Some(span) = next {
            self.budget.spend(record.cells, depth)?;
            let base = self.locate(index, Span { next: 0, ..span }, depth)?;
            let mut key = Datum::Null;
            self.field(&mut key, &record.types[0], &layout[0], self.spans[base], depth)?;
            self.field(entries.entry(key)?, &record.types[1], &layout[1], self.spans[base + 1], depth)?;
            self.spans.truncate(base);
            next = self.after(span);
        }
        entries.end()
    }

    #[inline(always)]
    fn contents(&self, span: Span) -> &'a [u8] {
        &self.bytes[span.start as usize..span.end as usize]
    }

    #[inline(always)]
    fn after(&self, span: Span) -> Option<Span> {
        (span.next != 0).then(|| self.spans[span.next as usize])
    }
}

/// Returns the microseconds of a valid `Timestamp` that is written as serializers do, and has no further digits.
#[inline]
fn plain_timestamp(layout: &[Field], bytes: &[u8]) -> Option<i64> {
    let is_plain =
        |field: &Field, number| field.number == number && !field.has_presence && !field.is_repeated;
    let [seconds @ Field { declared: Declared::Int64, .. }, nanos @ Field { declared: Declared::Int32, .. }] =
        layout
    else {
        return None;
    };
    if !is_plain(seconds, 1) || !is_plain(nanos, 2) {
        return None;
    }
    let mut input = Input(bytes);
    let mut field = |tag: u8| match input.0.strip_prefix(&[tag]) {
        Some(rest) => {
            input.0 = rest;
            input.varint().ok()
        }
        None => Some(0),
    };
    let seconds = field(1 << 3)? as i64;
    let nanos = i64::from(field(2 << 3)? as i32);
    let count = seconds.checked_mul(1_000_000)?.checked_add(nanos / 1000)?;
    (input.0.is_empty() && nanos % 1000 == 0 && is_timestamp(count, Microsecond)).then_some(count)
}

#[inline(always)]
fn integer(field: &Field, input: &mut Input<'_>) -> Read<i64> {
    Ok(match field.declared {
        Declared::Int32 | Declared::Enum(_) => (input.varint()? as i32).into(),
        Declared::Uint32 => (input.varint()? as u32).into(),
        Declared::Sint32 => (input.zigzag()? as i32).into(),
        Declared::Sint64 => input.zigzag()?,
        Declared::Fixed32 => u32::from_le_bytes(input.array()?).into(),
        Declared::Sfixed32 => i32::from_le_bytes(input.array()?).into(),
        Declared::Fixed64 | Declared::Sfixed64 => i64::from_le_bytes(input.array()?),
        _ => input.varint()? as i64,
    })
}

/// Skips a field's value and returns its contents.
#[inline(always)]
fn body<'a>(input: &mut Input<'a>, wire_type: u64) -> Read<&'a [u8]> {
    let length = match wire_type {
        VARINT => {
            let start = input.0;
            return input.varint().map(|_| &start[..start.len() - input.0.len()]);
        }
        FIXED_32 => 4,
        FIXED_64 => 8,
        LENGTH => input.varint()?,
        GROUP => return group(input),
        _ => return Err("a wire type is invalid"),
    };
    input.take(length)
}

#[inline(never)]
fn group<'a>(input: &mut Input<'a>) -> Read<&'a [u8]> {
    let start = input.0;
    let mut open = 0usize;
    loop {
        let inside = &start[..start.len() - input.0.len()];
        match input.varint()? & 7 {
            GROUP => open += 1,
            GROUP_END if open == 0 => return Ok(inside),
            GROUP_END => open -= 1,
            other => _ = body(input, other)?,
        }
    }
}
