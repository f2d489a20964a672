//! Decodes Avro's binary encoding.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_schema::avro;
use serde_json::Value;

use super::avro_values::Defaults;
use super::connect;
use super::logical::{Logical, is_timestamp};
use super::model::{
    DecodeBudget, ENTRY_CELLS, Identity, Input, Kind, Model, Read, Record, Type, simple_name, text,
};
use super::slot::{Entries, Fields, Items, Slot, Unused};
use crate::values::datum::Datum;

pub(super) fn model(schema: &avro::Schema) -> Model {
    let named = schema.named.iter().enumerate().map(|(index, named)| match &named.definition {
        avro::Definition::Record(_) => Kind::Record(index),
        avro::Definition::Enum { symbols, .. } => Kind::Enum(Arc::new((0..).zip(symbols.clone()).collect())),
        avro::Definition::Fixed(size) => Kind::Fixed(*size),
    });
    let identities = schema.named.iter().map(|named| {
        Arc::new(Identity { key: named.name.clone(), aliases: named.aliases.clone(), default: None })
    });
    let mut types = Types { schema, named: named.zip(identities).collect(), has_database_times: false };
    let mut defaults = Defaults::new(schema);
    let records = schema.named.iter().map(|named| {
        let avro::Definition::Record(fields) = &named.definition else { return Record::default() };
        let identities = fields.iter().map(|field| {
            let default = field.default.as_ref().and_then(|default| defaults.encode(default, &field.ty));
            Arc::new(Identity { key: field.name.clone(), aliases: field.aliases.clone(), default })
        });
        let record = fields.iter().map(|field| (field.name.clone(), types.of(&field.ty))).collect();
        Record { identities: identities.collect(), ..record }
    });
    let records = records.collect();
    let root = types.of(&schema.root);
    let roots = match &root.kind {
        Kind::Union(_, branches) => &branches.identities[..],
        Kind::Optional(_, inner) => inner.identity.as_slice(),
        _ => root.identity.as_slice(),
    };
    let type_names =
        roots.iter().flat_map(|root| [&root.key].into_iter().chain(&root.aliases)).cloned().collect();
    Model { root, records, type_names, has_database_times: types.has_database_times }
}

struct Types<'a> {
    schema: &'a avro::Schema,
    named: Vec<(Kind, Arc<Identity>)>,
    has_database_times: bool,
}

impl Types<'_> {
    fn of(&mut self, ty: &avro::Type) -> Type {
        let kind = match &ty.kind {
            avro::Kind::Null => Kind::Null,
            avro::Kind::Boolean => Kind::Boolean,
            avro::Kind::Int => Kind::Int,
            avro::Kind::Long => Kind::Long,
            avro::Kind::Float => Kind::Float,
            avro::Kind::Double => Kind::Double,
            avro::Kind::Bytes => Kind::Bytes,
            avro::Kind::String => Kind::Text,
            avro::Kind::Array(item) => Kind::List(Box::new(self.of(item))),
            avro::Kind::Map(value) => Kind::Map(Box::new([Kind::Text.into(), self.of(value)])),
            avro::Kind::Named(index) => self.named[*index].0.clone(),
            avro::Kind::Union(branches) => self.union(branches),
        };
        let name = self.schema.properties(ty).get("connect.name").and_then(Value::as_str);
        self.has_database_times |= name.is_some_and(|name| name.starts_with("io.debezium.time."));
        Type { logical: logical(self.schema, ty), kind, identity: self.identity(ty) }
    }

    fn identity(&self, ty: &avro::Type) -> Option<Arc<Identity>> {
        let promoted: &[&str] = match ty.kind {
            avro::Kind::Union(_) => return None,
            avro::Kind::Named(index) => return Some(self.named[index].1.clone()),
            avro::Kind::Long => &["int"],
            avro::Kind::Float => &["int", "long"],
            avro::Kind::Double => &["int", "long", "float"],
            avro::Kind::Bytes => &["string"],
            avro::Kind::String => &["bytes"],
            _ => &[],
        };
        let aliases = promoted.iter().map(|name| (*name).to_owned()).collect();
        Some(Arc::new(Identity { key: self.schema.type_name(ty).to_owned(), aliases, default: None }))
    }

    fn union(&mut self, branches: &[avro::Type]) -> Kind {
        let is_null = |branch: &avro::Type| matches!(branch.kind, avro::Kind::Null);
        let null = branches.iter().position(is_null).map(|index| index as i64);
        let others: Vec<_> = branches.iter().filter(|branch| !is_null(branch)).collect();
        if let [only] = others[..] {
            return Kind::Optional(null, Box::new(self.of(only)));
        }
        let names = branch_names(self.schema, branches).into_iter().zip(branches);
        let fields = names.filter(|(_, branch)| !is_null(branch));
        let record: Record = fields.map(|(name, branch)| (name.to_owned(), self.of(branch))).collect();
        let identities = record.types.iter().filter_map(|branch| branch.identity.clone()).collect();
        Kind::Union(null, Box::new(Record { identities, ..record }))
    }
}

/// Returns the field name of each branch of a union: the name of its type, with the namespace only if it is ambiguous.
pub(crate) fn branch_names<'a>(schema: &'a avro::Schema, branches: &[avro::Type]) -> Vec<&'a str> {
    let names = branches.iter().map(|branch| schema.type_name(branch));
    let mut counts = HashMap::new();
    names.clone().for_each(|name| *counts.entry(simple_name(name)).or_insert(0) += 1);
    names.map(|name| if counts[simple_name(name)] == 1 { simple_name(name) } else { name }).collect()
}

/// Returns the logical type. One that is unknown or does not fit the type is ignored, as the specification requires.
pub(crate) fn logical(schema: &avro::Schema, ty: &avro::Type) -> Option<Logical> {
    let properties = schema.properties(ty);
    let name = |key| properties.get(key).and_then(Value::as_str);
    let of_connect =
        name("connect.name").and_then(|name| connect::logical(name, properties.get("connect.parameters")));
    if of_connect.is_some() {
        return of_connect;
    }
    let logical = match name("logicalType")? {
        "decimal" => Logical::Decimal {
            precision: properties.get("precision")?.as_u64().filter(|digits| *digits > 0)?,
            scale: properties.get("scale").map_or(Some(0), Value::as_i64)?,
        },
        other => Logical::named(other)?,
    };
    let fits = match &ty.kind {
        avro::Kind::Int => matches!(logical, Logical::Date | Logical::Time(_)),
        avro::Kind::Long => matches!(logical, Logical::Time(_) | Logical::Timestamp(..)),
        avro::Kind::Bytes => matches!(logical, Logical::Decimal { .. }),
        avro::Kind::Named(index) => matches!(
            (logical, &schema.named[*index].definition),
            (Logical::Decimal { .. }, avro::Definition::Fixed(_))
                | (Logical::Uuid, avro::Definition::Fixed(16))
        ),
        _ => false,
    };
    fits.then_some(logical)
}

/// Decodes a value into `slot`. If it is a record, the fields that are marked in `skipped` are left out.
pub(super) fn decode<'a>(
    model: &'a Model,
    ty: &'a Type,
    bytes: &'a [u8],
    skipped: &[bool],
    budget: &mut DecodeBudget,
    slot: impl Slot<'a>,
) -> Read<()> {
    let mut decoder = Decoder { model, input: Input(bytes), budget };
    match ty {
        Type { kind: Kind::Record(index), logical: None, .. } if slot.takes_parts() => {
            decoder.record(slot, *index, skipped, 1)?;
        }
        _ => decoder.value(slot, ty, 0)?,
    }
    if decoder.input.0.is_empty() { Ok(()) } else { Err("bytes are left after its end") }
}

const NO_BRANCH: &str = "a union has no branch with that index";

struct Decoder<'a, 'p> {
    model: &'a Model,
    input: Input<'a>,
    budget: &'p mut DecodeBudget,
}

impl<'a> Decoder<'a, '_> {
    // Without optimizations, each inlined copy would enlarge the frames of the recursion.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn value(&mut self, slot: impl Slot<'a>, mut ty: &'a Type, depth: usize) -> Read<()> {
        if let Kind::Optional(null, inner) = &ty.kind {
            match self.branch(*null)? {
                None => return slot.null(),
                Some(0) => ty = inner,
                Some(_) => return Err(NO_BRANCH),
            }
        }
        if let Some(logical) = ty.logical {
            if let (Logical::Timestamp(unit, utc), Kind::Long) = (logical, &ty.kind) {
                let mut rest = Input(self.input.0);
                if let Some(count) = Some(rest.zigzag()?).filter(|count| is_timestamp(*count, unit)) {
                    self.input = rest;
                    return slot.timestamp(count, unit, utc);
                }
            }
            return self.logical(slot, ty, logical, depth);
        }
        match &ty.kind {
            Kind::Int => slot.integer(self.int()?),
            Kind::Long => slot.integer(self.input.zigzag()?),
            Kind::Double => slot.double(f64::from_le_bytes(self.input.array()?)),
            Kind::Text => slot.text(text(self.bytes()?)?),
            Kind::Boolean => slot.boolean(self.boolean()?),
            other => self.other(slot, other, depth + 1),
        }
    }

    #[inline(never)]
    fn other(&mut self, slot: impl Slot<'a>, kind: &'a Kind, depth: usize) -> Read<()> {
        match kind {
            Kind::Float => slot.put(Datum::Float(f32::from_le_bytes(self.input.array()?))),
            Kind::Bytes => slot.put(Datum::Bytes(self.bytes()?.into())),
            Kind::Fixed(size) => slot.put(Datum::Bytes(self.input.take(*size)?.into())),
            Kind::Enum(symbols) => {
                let symbol =
                    symbols.get(&self.input.zigzag()?).ok_or("an enum has no symbol with that index")?;
                slot.text(self.budget.symbol(symbol)?)
            }
            Kind::List(_) | Kind::Map(_) | Kind::Union(..) | Kind::Record(_) if !slot.takes_parts() => {
                let mut whole = Datum::Null;
                self.other(&mut whole, kind, depth)?;
                slot.put(whole)
            }
            Kind::List(item) => self.list(slot, item, depth),
            Kind::Map(pair) => self.map(slot, &pair[1], depth),
            Kind::Union(null, branches) => self.union(slot, *null, branches, depth),
            Kind::Record(index) => self.record(slot, *index, &[], depth),
            _ => slot.null(),
        }
    }

    /// Reads a value that has a logical type.
    #[inline(never)]
    fn logical(&mut self, slot: impl Slot<'a>, ty: &'a Type, logical: Logical, depth: usize) -> Read<()> {
        let mut stored = match ty.kind {
            Kind::Int | Kind::Long => {
                let count = if matches!(ty.kind, Kind::Int) { self.int()? } else { self.input.zigzag()? };
                if let Some(time) = logical.of_integer(count) {
                    return slot.put(time);
                }
                Datum::Integer(count)
            }
            Kind::Bytes | Kind::Fixed(_) => {
                let bytes =
                    if let Kind::Fixed(size) = ty.kind { self.input.take(size)? } else { self.bytes()? };
                if let Some((unscaled, scale)) = logical.usual_decimal(bytes) {
                    return slot.decimal(unscaled, scale);
                }
                Datum::Bytes(bytes.into())
            }
            Kind::Double => Datum::Double(f64::from_le_bytes(self.input.array()?)),
            Kind::Text => Datum::Text(text(self.bytes()?)?.into()),
            Kind::Boolean => Datum::Boolean(self.boolean()?),
            _ => {
                let mut whole = Datum::Null;
                self.other(&mut whole, &ty.kind, depth + 1)?;
                whole
            }
        };
        self.budget.interpret(ty, &mut stored)?;
        slot.put(stored)
    }

    fn record(&mut self, slot: impl Slot<'a>, index: usize, skipped: &[bool], depth: usize) -> Read<()> {
        let record = &self.model.records[index];
        self.budget.spend(record.cells, depth)?;
        let mut fields = slot.record(&record.names)?;
        for (at, ty) in record.types.iter().enumerate() {
            if skipped.get(at) == Some(&true) {
                self.skip(ty, depth)?;
            } else if let Some(slot) = fields.field(at) {
                self.value(slot, ty, depth)?;
            } else {
                self.value(Unused, ty, depth)?;
            }
        }
        fields.end()
    }

    /// Reads a union as a record, in which all fields but one are null.
    fn union(
        &mut self,
        slot: impl Slot<'a>,
        null: Option<i64>,
        branches: &'a Record,
        depth: usize,
    ) -> Read<()> {
        let Some(index) = self.branch(null)? else { return slot.null() };
        self.budget.spend(branches.cells, depth)?;
        let ty = branches.types.get(index).ok_or(NO_BRANCH)?;
        let mut fields = slot.record(&branches.names)?;
        for at in 0..branches.types.len() {
            match fields.field(at) {
                Some(slot) if at == index => self.value(slot, ty, depth)?,
                Some(slot) => slot.null()?,
                None if at == index => self.value(Unused, ty, depth)?,
                None => {}
            }
        }
        fields.end()
    }

    fn list(&mut self, slot: impl Slot<'a>, item: &'a Type, depth: usize) -> Read<()> {
        let mut items = slot.list()?;
        while let count @ 1.. = self.block(depth)? {
            items.expect(count);
            for _ in 0..count {
                self.value(items.item()?, item, depth)?;
            }
        }
        items.end()
    }

    fn map(&mut self, slot: impl Slot<'a>, value: &'a Type, depth: usize) -> Read<()> {
        let mut entries = slot.map()?;
        while let count @ 1.. = self.block(depth)? {
            for _ in 0..count {
                self.budget.spend(ENTRY_CELLS, depth)?;
                let key = Datum::Text(text(self.bytes()?)?.into());
                self.value(entries.entry(key)?, value, depth)?;
            }
        }
        entries.end()
    }

    /// Skips a value, and only checks what is needed to find its end.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn skip(&mut self, mut ty: &'a Type, depth: usize) -> Read<()> {
        while let Kind::Optional(null, only) = &ty.kind {
            match self.branch(*null)? {
                None => return Ok(()),
                Some(0) => ty = only,
                Some(_) => return Err(NO_BRANCH),
            }
        }
        match &ty.kind {
            Kind::Int | Kind::Long | Kind::Enum(_) => self.input.varint().map(drop),
            Kind::Text | Kind::Bytes => self.bytes().map(drop),
            Kind::Boolean => self.input.take(1).map(drop),
            Kind::Float => self.input.take(4).map(drop),
            Kind::Double => self.input.take(8).map(drop),
            other => self.skip_other(other, depth),
        }
    }

    fn skip_other(&mut self, kind: &'a Kind, depth: usize) -> Read<()> {
        let inner = depth + 1;
        match kind {
            Kind::Fixed(size) => self.input.take(*size).map(drop),
            Kind::Union(null, branches) => match self.branch(*null)? {
                None => Ok(()),
                Some(index) => self.skip(branches.types.get(index).ok_or(NO_BRANCH)?, inner),
            },
            Kind::List(item) => self.skip_blocks(inner, |this| this.skip(item, inner)),
            Kind::Map(pair) => {
                self.skip_blocks(inner, |this| this.bytes().and_then(|_| this.skip(&pair[1], inner)))
            }
            Kind::Record(index) => {
                let record = &self.model.records[*index];
                self.budget.spend(record.cells, inner)?;
                record.types.iter().try_for_each(|ty| self.skip(ty, inner))
            }
            _ => Ok(()),
        }
    }

    fn skip_blocks(&mut self, depth: usize, item: impl Fn(&mut Self) -> Read<()>) -> Read<()> {
        while let count @ 1.. = self.block(depth)? {
            (0..count).try_for_each(|_| item(self))?;
        }
        Ok(())
    }

    /// Begins the next block of an array or a map, and returns the number of its items; 0 at the end.
    #[inline]
    fn block(&mut self, depth: usize) -> Read<usize> {
        let signed = self.input.zigzag()?;
        if signed < 0 {
            // The size of the block, for readers that skip it.
            self.input.zigzag()?;
        }
        let count = usize::try_from(signed.unsigned_abs()).unwrap_or(usize::MAX);
        if count > 0 {
            self.budget.spend(count, depth)?;
        }
        Ok(count)
    }

    /// Reads the index of a union's branch among those that are not null; `None` for null.
    #[inline(always)]
    fn branch(&mut self, null: Option<i64>) -> Read<Option<usize>> {
        let index = self.input.zigzag()?;
        if null == Some(index) {
            return Ok(None);
        }
        let is_after_null = null.is_some_and(|null| null < index);
        Ok(Some((index - i64::from(is_after_null)) as usize))
    }

    #[inline(always)]
    fn int(&mut self) -> Read<i64> {
        i32::try_from(self.input.zigzag()?).map(i64::from).map_err(|_| "an int has more than 32 bits")
    }

    #[inline(always)]
    fn boolean(&mut self) -> Read<bool> {
        match self.input.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            _ => Err("a boolean is neither 0 nor 1"),
        }
    }

    #[inline(always)]
    fn bytes(&mut self) -> Read<&'a [u8]> {
        let length = self.input.zigzag()?;
        self.input.take(length)
    }
}
