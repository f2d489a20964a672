//! Decodes `{"schema": …, "payload": …}`, which Kafka Connect's `JsonConverter` writes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::logical::Logical;
use super::model::{DecodeBudget, ENTRY_CELLS, Kind, Model, Read, Record, Type, nulls};
use crate::values::datum::Datum;
use crate::values::json::{Json, Value, float};
use crate::values::numbers::{integer, is_number};

const MALFORMED: &str = "the payload does not match the schema";

/// Returns the text of the fields of a JSON object that have these names, and the number of all its fields.
pub(super) fn members<'a, const N: usize>(
    object: &'a [u8],
    names: [&str; N],
) -> Option<([Option<&'a [u8]>; N], usize)> {
    let mut json = Json::new(object);
    let mut found = [None; N];
    let mut count = 0;
    let mut more = json.open_object()?;
    while more {
        let name = json.name().ok()?;
        let value = json.value().ok()?;
        if let Some(index) = names.iter().position(|known| name.plain() == Some(known.as_bytes())) {
            found[index] = Some(value.source());
        }
        count += 1;
        more = json.more_fields().ok()?;
    }
    json.end().ok().map(|()| (found, count))
}

/// Returns false if the first key shows that a value is no envelope. The format `auto` asks this for each record.
#[inline]
pub(crate) fn may_be_envelope(bytes: &[u8]) -> bool {
    !matches!(bytes, [b'{', b'"', initial, ..] if !b"sp".contains(initial)) && has_key_of_envelope(bytes)
}

fn has_key_of_envelope(bytes: &[u8]) -> bool {
    let mut json = Json::new(bytes);
    let first = json.open_object().map(|_| bytes[json.position()..].trim_ascii_start());
    first.is_some_and(|first| first.starts_with(b"\"schema\"") || first.starts_with(b"\"payload\""))
}

/// Returns the schema, unless it is null, and the payload of an envelope.
pub(super) fn split(bytes: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    if !may_be_envelope(bytes) {
        return None;
    }
    match members(bytes, ["schema", "payload"])? {
        ([Some(b"null"), Some(payload)], 2) => Some((None, payload)),
        ([Some(schema @ [b'{', ..]), Some(payload)], 2) => Some((Some(schema), payload)),
        _ => None,
    }
}

pub(super) fn logical(name: &str, parameters: Option<&serde_json::Value>) -> Option<Logical> {
    if name != "org.apache.kafka.connect.data.Decimal" {
        return Logical::named(name).filter(|_| name.contains('.'));
    }
    let parameter = |name| parameters?.get(name)?.as_str();
    let precision = parameter("connect.decimal.precision").and_then(|digits| digits.parse().ok());
    Some(Logical::Decimal { precision: precision.unwrap_or(38), scale: parameter("scale")?.parse().ok()? })
}

pub(super) fn model(schema: &[u8]) -> Option<Model> {
    model_of(&headwater_schema::parse_json(schema).ok()?)
}

pub(super) fn model_of(schema: &serde_json::Value) -> Option<Model> {
    let mut records = Vec::new();
    Some(Model { root: type_of(schema, &mut records)?, records, ..Model::default() })
}

fn type_of(schema: &serde_json::Value, records: &mut Vec<Record>) -> Option<Type> {
    let kind = match schema["type"].as_str()? {
        "boolean" => Kind::Boolean,
        "int8" | "int16" | "int32" => Kind::Int,
        "int64" => Kind::Long,
        "float" | "float32" => Kind::Float,
        "double" | "float64" => Kind::Double,
        "string" => Kind::Text,
        "bytes" => Kind::Bytes,
        "array" => Kind::List(Box::new(type_of(&schema["items"], records)?)),
        "map" => {
            Kind::Map(Box::new([type_of(&schema["keys"], records)?, type_of(&schema["values"], records)?]))
        }
        "struct" => {
            let fields = schema["fields"].as_array()?.iter();
            let fields =
                fields.map(|field| Some((field["field"].as_str()?.to_owned(), type_of(field, records)?)));
            let record = fields.collect::<Option<_>>()?;
            records.push(record);
            Kind::Record(records.len() - 1)
        }
        _ => return None,
    };
    Some(Type {
        kind,
        identity: None,
        logical: schema["name"].as_str().and_then(|name| logical(name, schema.get("parameters"))),
    })
}

pub(super) fn decode<'a>(model: &'a Model, payload: &'a [u8], budget: &mut DecodeBudget) -> Read<Datum<'a>> {
    decode_as(model, &model.root, payload, budget)
}

pub(super) fn decode_as<'a>(
    model: &'a Model,
    ty: &'a Type,
    payload: &'a [u8],
    budget: &mut DecodeBudget,
) -> Read<Datum<'a>> {
    let datum = Decoder { model, json: Json::new(payload), budget }.value(ty);
    datum.ok_or(budget.exceeded.unwrap_or(MALFORMED))
}

/// Recurses no deeper than the schema, which `serde_json` has limited.
struct Decoder<'a, 'p> {
    model: &'a Model,
    json: Json<'a>,
    budget: &'p mut DecodeBudget,
}

impl<'a> Decoder<'a, '_> {
    fn value(&mut self, ty: &'a Type) -> Option<Datum<'a>> {
        self.budget.spend(1, 0).ok()?;
        let mut datum = match &ty.kind {
            _ if self.json.null() => Datum::Null,
            Kind::Record(index) if ty.logical.is_none() || self.json.at_object() => {
                self.record(&self.model.records[*index])?
            }
            Kind::List(item) => Datum::List(self.elements(|this| this.value(item))?),
            Kind::Map(pair) => Datum::map(self.entries(pair)?),
            _ => {
                let value = self.json.value().ok()?;
                leaf(ty, value).or_else(|| {
                    self.budget.invalid("the type of its schema", value.source().into(), None).ok()
                })?
            }
        };
        self.budget.interpret(ty, &mut datum).ok()?;
        Some(datum)
    }

    fn record(&mut self, record: &'a Record) -> Option<Datum<'a>> {
        self.budget.spend(record.cells, 0).ok()?;
        let mut fields = nulls(record.types.len());
        let mut more = self.json.open_object()?;
        let mut index = 0;
        while more {
            let name = self.json.name().ok()?.resolve().ok()?;
            if record.names.get(index).is_none_or(|next| *next != name) {
                index = record.names.iter().position(|known| *known == name)?;
                self.budget.spend(index / 16, 0).ok()?;
            }
            fields[index] = self.value(&record.types[index])?;
            index += 1;
            more = self.json.more_fields().ok()?;
        }
        Some(Datum::Record(&record.names, fields))
    }

    /// Reads a map: an object if its keys are strings, otherwise an array of pairs.
    fn entries(&mut self, [key, value]: &'a [Type; 2]) -> Option<Vec<(Datum<'a>, Datum<'a>)>> {
        let Some(mut more) = self.json.open_object() else {
            return self.elements(|this| {
                this.json.open_array()?;
                let key = this.value(key).filter(|key| key.invalid().is_none())?;
                // A key becomes JSON text, whose escapes double with each key around it.
                this.budget.spend(ENTRY_CELLS + key.to_json().len(), 0).ok()?;
                this.json.more_elements().ok().filter(|more| *more)?;
                let value = this.value(value)?;
                (!this.json.more_elements().ok()?).then_some((key, value))
            });
        };
        let mut entries = Vec::new();
        while more {
            self.budget.spend(ENTRY_CELLS, 0).ok()?;
            entries.push((Datum::Text(self.json.name().ok()?.resolve().ok()?), self.value(value)?));
            more = self.json.more_fields().ok()?;
        }
        Some(entries)
    }

    fn elements<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        let mut more = self.json.open_array()?;
        // A new list has room for four items.
        self.budget.spend(3, 0).ok()?;
        while more {
            items.push(item(self)?);
            more = self.json.more_elements().ok()?;
        }
        Some(items)
    }
}

fn leaf<'a>(ty: &Type, value: Value<'a>) -> Option<Datum<'a>> {
    Some(match (&ty.kind, value) {
        (Kind::Boolean, Value::Word(word @ (b"true" | b"false"))) => Datum::Boolean(word == b"true"),
        (Kind::Int, Value::Word(word)) => Datum::Integer(integer::<i32>(word)?.into()),
        (Kind::Long, Value::Word(word)) => Datum::Integer(integer(word)?),
        (Kind::Float, _) => Datum::Float(float(&value, |double| double as f32)?),
        (Kind::Double, _) => Datum::Double(float(&value, |double| double)?),
        (Kind::Text, Value::Text(text)) => Datum::Text(text.resolve().ok()?),
        (Kind::Bytes, Value::Text(text)) => {
            Datum::Bytes(STANDARD.decode(&*text.resolve().ok()?).ok()?.into())
        }
        // With `decimal.format=NUMERIC`.
        (Kind::Bytes, Value::Word(word)) if ty.logical.is_some() && is_number(word) => {
            Datum::Decimal(str::from_utf8(word).ok()?.to_owned())
        }
        _ => return None,
    })
}
