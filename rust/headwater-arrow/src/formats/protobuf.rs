//! Decodes Protobuf's wire format. Unlike prost-reflect's dynamic messages, it borrows strings and counts what it
//! allocates.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_schema::prost_reflect::{FieldDescriptor, Kind as Declared, MessageDescriptor};
use indexmap::IndexMap;

use super::logical::Logical;
use super::model::{Identity, Input, Kind, Model, Progress, Read, Record, Type, nulls, text};
use crate::values::datum::Datum;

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

#[derive(Default)]
struct Types {
    messages: IndexMap<String, MessageDescriptor>,
    enums: HashMap<String, Kind>,
}

impl Types {
    fn message(&mut self, message: &MessageDescriptor) -> Type {
        let name = message.full_name();
        let logical = match message.parent_file().name() {
            "google/protobuf/wrappers.proto" => Some(Logical::Wrapper),
            _ => Logical::named(name).filter(|_| name.contains('.')),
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
            oneof: proto.oneof_index.filter(|_| !proto.proto3_optional()),
        }
    }
}

/// Decodes a message. The fields that are marked in `skipped` count as absent.
pub(super) fn decode<'a>(
    model: &'a Model,
    layout: &Layout,
    bytes: &'a [u8],
    skipped: &[bool],
    progress: &mut Progress,
) -> Read<Datum<'a>> {
    let mut decoder = Decoder { model, layout, skipped, progress };
    let mut datum = Datum::Null;
    decoder.merge(&mut datum, 0, Input(bytes), 0)?;
    decoder.complete(&mut datum, &model.root, 0).map(|()| datum)
}

struct Decoder<'a, 'p> {
    model: &'a Model,
    layout: &'p Layout,
    /// The fields of the outermost message to pass over.
    skipped: &'p [bool],
    progress: &'p mut Progress,
}

impl<'a> Decoder<'a, '_> {
    /// Adds the fields in `input` to the message in `slot`: a message may come in several pieces.
    fn merge(&mut self, slot: &mut Datum<'a>, index: usize, mut input: Input<'a>, depth: usize) -> Read<()> {
        let (record, fields) = (&self.model.records[index], &self.layout.0[index]);
        if slot.is_null() {
            self.progress.spend(record.cells, depth)?;
            slot.fill(Datum::Record(&record.names, nulls(fields.len())));
        }
        let Datum::Record(_, values) = slot else { return Ok(()) };
        while !input.0.is_empty() {
            let tag = input.varint()?;
            let (number, wire_type) = (tag >> 3, tag & 7);
            let guess = number.checked_sub(1).ok_or("a field has the number 0")? as usize;
            let found = match fields.get(guess) {
                Some(field) if field.number == number => Ok(guess),
                _ => fields.binary_search_by_key(&number, |field| field.number),
            };
            // A member of a `oneof` also clears the other members.
            let is_skipped = |at: &usize| {
                depth == 0 && self.skipped.get(*at) == Some(&true) && fields[*at].oneof.is_none()
            };
            let Some(at) = found.ok().filter(|at| !is_skipped(at)) else {
                body(&mut input, wire_type)?;
                continue;
            };
            let field = &fields[at];
            if field.oneof.is_some() && values[at].is_null() {
                self.progress.spend(fields.len() / 16, depth)?;
                let rivals = values.iter_mut().zip(fields).filter(|(_, other)| other.oneof == field.oneof);
                rivals.for_each(|(value, _)| value.fill(Datum::Null));
            }
            match &record.types[at].kind {
                Kind::List(item) if wire_type == field.wire_type => {
                    self.append(&mut values[at], field, item, &mut input, depth)?
                }
                Kind::List(item) if wire_type == LENGTH => {
                    let mut packed = Input(body(&mut input, LENGTH)?);
                    while !packed.0.is_empty() {
                        self.append(&mut values[at], field, item, &mut packed, depth)?;
                    }
                }
                kind if wire_type == field.wire_type => {
                    self.single(&mut values[at], field, kind, &mut input, depth)?
                }
                _ => return Err("a field has another wire type than its schema says"),
            }
        }
        Ok(())
    }

    fn append(
        &mut self,
        list: &mut Datum<'a>,
        field: &Field,
        item: &'a Type,
        input: &mut Input<'a>,
        depth: usize,
    ) -> Read<()> {
        self.progress.spend(1, depth)?;
        let mut value = Datum::Null;
        self.single(&mut value, field, &item.kind, input, depth)?;
        self.complete(&mut value, item, depth)?;
        match list {
            Datum::List(items) => items.push(value),
            _ => *list = Datum::List(vec![value]),
        }
        Ok(())
    }

    #[inline(always)]
    fn single(
        &mut self,
        slot: &mut Datum<'a>,
        field: &Field,
        kind: &'a Kind,
        input: &mut Input<'a>,
        depth: usize,
    ) -> Read<()> {
        match kind {
            Kind::Int | Kind::Long => slot.fill(Datum::Integer(integer(field, input)?)),
            Kind::UnsignedLong => slot.fill(Datum::Decimal((integer(field, input)? as u64).to_string())),
            Kind::Boolean => slot.fill(Datum::Boolean(input.varint()? != 0)),
            Kind::Float => slot.fill(Datum::Float(f32::from_le_bytes(input.array()?))),
            Kind::Double => slot.fill(Datum::Double(f64::from_le_bytes(input.array()?))),
            Kind::Text => slot.fill(text(body(input, LENGTH)?)?),
            Kind::Enum(symbols) => {
                let number = integer(field, input)?;
                slot.fill(match symbols.get(&number) {
                    Some(symbol) => self.progress.symbol(symbol)?,
                    None => Datum::Text(number.to_string().into()),
                });
            }
            Kind::Record(index) => {
                self.merge(slot, *index, Input(body(input, field.wire_type)?), depth + 1)?
            }
            _ => slot.fill(Datum::Bytes(body(input, LENGTH)?.into())),
        }
        Ok(())
    }

    /// Gives absent fields their defaults and applies logical types, once no more pieces can follow.
    fn complete(&mut self, datum: &mut Datum<'a>, ty: &'a Type, depth: usize) -> Read<()> {
        if let (Datum::Record(_, values), Kind::Record(index)) = (&mut *datum, &ty.kind) {
            let fields = self.layout.0[*index].iter().zip(&self.model.records[*index].types);
            for (value, (field, ty)) in values.iter_mut().zip(fields) {
                if value.is_null() && !field.has_presence {
                    match &ty.kind {
                        Kind::List(_) => *value = Datum::List(Vec::new()),
                        // Every default is encoded as zeros.
                        kind => self.single(value, field, kind, &mut Input(&[0; 8]), depth)?,
                    }
                }
                if matches!(value, Datum::Record(..) | Datum::List(_)) {
                    self.complete(value, ty, depth + 1)?;
                }
            }
        }
        self.progress.interpret(ty, datum)
    }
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

/// Passes over a field's value and returns its contents, or nothing for a varint.
#[inline]
fn body<'a>(input: &mut Input<'a>, wire_type: u64) -> Read<&'a [u8]> {
    let length = match wire_type {
        VARINT => input.varint().map(|_| 0)?,
        FIXED_32 => 4,
        FIXED_64 => 8,
        LENGTH => input.varint()?,
        GROUP => return group(input),
        _ => return Err("a wire type is invalid"),
    };
    input.take(length)
}

fn group<'a>(input: &mut Input<'a>) -> Read<&'a [u8]> {
    let (start, mut open) = (input.0, 0usize);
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
