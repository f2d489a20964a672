//! Decodes Avro's binary encoding.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_schema::avro;
use serde_json::Value;

use super::avro_values::Defaults;
use super::connect;
use super::logical::Logical;
use super::model::{
    ENTRY_CELLS, Identity, Input, Kind, Model, Progress, Read, Record, Type, nulls, simple_name, text,
};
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
    let (records, root) = (records.collect(), types.of(&schema.root));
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
    let (names, mut counts) = (branches.iter().map(|branch| schema.type_name(branch)), HashMap::new());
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

/// Decodes a value. If it is a record, the fields that are marked in `skipped` stay null.
pub(super) fn decode<'a>(
    model: &'a Model,
    ty: &'a Type,
    bytes: &'a [u8],
    skipped: &[bool],
    progress: &mut Progress,
) -> Read<Datum<'a>> {
    let mut decoder = Decoder { model, input: Input(bytes), progress };
    let datum = match ty {
        Type { kind: Kind::Record(index), logical: None, .. } => decoder.record(*index, skipped, 1)?,
        _ => decoder.value(ty, 0)?,
    };
    if decoder.input.0.is_empty() { Ok(datum) } else { Err("bytes are left after its end") }
}

const NO_BRANCH: &str = "a union has no branch with that index";

struct Decoder<'a, 'p> {
    model: &'a Model,
    input: Input<'a>,
    progress: &'p mut Progress,
}

impl<'a> Decoder<'a, '_> {
    fn value(&mut self, ty: &'a Type, depth: usize) -> Read<Datum<'a>> {
        let mut datum = Datum::Null;
        self.fill(&mut datum, ty, depth).map(|()| datum)
    }

    /// Reads a value into `slot`, which is null.
    #[inline(always)]
    fn fill(&mut self, slot: &mut Datum<'a>, mut ty: &'a Type, depth: usize) -> Read<()> {
        if let Kind::Optional(null, inner) = &ty.kind {
            match self.branch(*null)? {
                None => return Ok(()),
                Some(0) => ty = inner,
                Some(_) => return Err(NO_BRANCH),
            }
        }
        match &ty.kind {
            Kind::Int => {
                let number =
                    i32::try_from(self.input.zigzag()?).map_err(|_| "an int has more than 32 bits")?;
                slot.fill(Datum::Integer(number.into()));
            }
            Kind::Long => slot.fill(Datum::Integer(self.input.zigzag()?)),
            Kind::Float => slot.fill(Datum::Float(f32::from_le_bytes(self.input.array()?))),
            Kind::Double => slot.fill(Datum::Double(f64::from_le_bytes(self.input.array()?))),
            Kind::Text => slot.fill(text(self.bytes()?)?),
            other => slot.fill(self.other(other, depth + 1)?),
        }
        self.progress.interpret(ty, slot)
    }

    fn other(&mut self, kind: &'a Kind, depth: usize) -> Read<Datum<'a>> {
        Ok(match kind {
            Kind::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => Datum::Boolean(byte == 1),
                _ => return Err("a boolean is neither 0 nor 1"),
            },
            Kind::Bytes => Datum::Bytes(self.bytes()?.into()),
            Kind::Fixed(size) => Datum::Bytes(self.input.take(*size)?.into()),
            Kind::Enum(symbols) => self
                .progress
                .symbol(symbols.get(&self.input.zigzag()?).ok_or("an enum has no symbol with that index")?)?,
            Kind::List(item) => Datum::List(self.blocks(depth, |this| this.value(item, depth))?),
            Kind::Map(pair) => Datum::map(self.blocks(depth, |this| {
                this.progress.spend(ENTRY_CELLS, depth)?;
                Ok((text(this.bytes()?)?, this.value(&pair[1], depth)?))
            })?),
            Kind::Union(null, branches) => {
                let Some(index) = self.branch(*null)? else { return Ok(Datum::Null) };
                self.progress.spend(branches.cells, depth)?;
                let mut fields = nulls(branches.types.len());
                fields[index] = self.value(branches.types.get(index).ok_or(NO_BRANCH)?, depth)?;
                Datum::Record(&branches.names, fields)
            }
            Kind::Record(index) => self.record(*index, &[], depth)?,
            _ => Datum::Null,
        })
    }

    fn record(&mut self, index: usize, skipped: &[bool], depth: usize) -> Read<Datum<'a>> {
        let record = &self.model.records[index];
        self.progress.spend(record.cells, depth)?;
        let mut fields = nulls(record.types.len());
        for (at, (slot, ty)) in fields.iter_mut().zip(&record.types).enumerate() {
            if skipped.get(at) == Some(&true) { self.skip(ty, depth)? } else { self.fill(slot, ty, depth)? }
        }
        Ok(Datum::Record(&record.names, fields))
    }

    /// Passes over a value, and only checks what is needed to find its end.
    #[inline(always)]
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
            Kind::List(item) => self.blocks(inner, |this| this.skip(item, inner)).map(drop),
            Kind::Map(pair) => {
                self.blocks(inner, |this| this.bytes().and_then(|_| this.skip(&pair[1], inner))).map(drop)
            }
            Kind::Record(index) => {
                let record = &self.model.records[*index];
                self.progress.spend(record.cells, inner)?;
                record.types.iter().try_for_each(|ty| self.skip(ty, inner))
            }
            _ => Ok(()),
        }
    }

    /// Reads the index of a union's branch among those that are not null; `None` for null.
    #[inline(always)]
    fn branch(&mut self, null: Option<i64>) -> Read<Option<usize>> {
        let index = self.input.zigzag()?;
        Ok((null != Some(index)).then(|| (index - i64::from(null.is_some_and(|null| null < index))) as usize))
    }

    #[inline]
    fn bytes(&mut self) -> Read<&'a [u8]> {
        let length = self.input.zigzag()?;
        self.input.take(length)
    }

    fn blocks<T>(&mut self, depth: usize, item: impl Fn(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return Ok(items);
            }
            if count < 0 {
                // The size of the block, for readers that skip it.
                self.input.zigzag()?;
            }
            self.progress.spend(count.unsigned_abs() as usize, depth)?;
            if items.is_empty() {
                items.reserve_exact(count.unsigned_abs() as usize);
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }
}
