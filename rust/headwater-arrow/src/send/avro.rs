//! Encodes rows as Avro behind the id of their schema, which is registered under the subject `TOPIC-value`.
//!
//! A nullable field has the default null, so that adding or removing it is a compatible change.

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal256Type, Float32Type, Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, StructArray};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{DataType, Field, TimeUnit};
use serde_json::{Value, json};

use super::bytes::{BytesColumn, is_bytes, is_text};
use super::error::RowProblem;
use crate::Schemas;

/// Appends the encoding of a row.
type Write = Box<dyn Fn(usize, &mut Vec<u8>)>;
/// The Avro type of a column and its encoder, or why there is none.
type Encoder = Result<(Value, Write), String>;

/// The values of one batch.
pub(super) struct AvroRows<'a> {
    registry: &'a Schemas,
    array: ArrayRef,
    schema: String,
    write: Write,
    /// The topic of the last row, and the schema id there.
    last: Option<(Vec<u8>, i32)>,
    buffer: Vec<u8>,
}

impl<'a> AvroRows<'a> {
    pub(super) fn new(registry: &'a Schemas, array: &ArrayRef) -> Result<Self, String> {
        let (schema, write) = encoder(array, "headwater")?;
        Ok(Self {
            registry,
            array: array.clone(),
            schema: schema.to_string(),
            write,
            last: None,
            buffer: Vec::new(),
        })
    }

    pub(super) fn of(&mut self, row: usize, topic: &[u8]) -> Result<Option<&[u8]>, RowProblem> {
        if self.array.is_null(row) || self.array.data_type().is_null() {
            return Ok(None);
        }
        let id = match &self.last {
            Some((last, id)) if last == topic => *id,
            _ => {
                let subject = format!("{}-value", String::from_utf8_lossy(topic));
                let id = self.registry.register(&subject, &self.schema)?;
                self.last.insert((topic.to_vec(), id)).1
            }
        };
        self.buffer.clear();
        self.buffer.push(0);
        self.buffer.extend(id.to_be_bytes());
        (self.write)(row, &mut self.buffer);
        Ok(Some(&self.buffer))
    }
}

fn long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn sized(bytes: &[u8], out: &mut Vec<u8>) {
    long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn cast(array: &ArrayRef, to: DataType) -> Result<ArrayRef, String> {
    cast_with_options(array, &to, &CastOptions { safe: false, ..CastOptions::default() })
        .map_err(|error| error.to_string())
}

fn with(schema: impl Into<Value>, write: impl Fn(usize, &mut Vec<u8>) + 'static) -> Encoder {
    Ok((schema.into(), Box::new(write)))
}

/// Returns the encoder of values that are not null. `path` is the namespace of a record, which makes its name unique.
fn encoder(array: &ArrayRef, path: &str) -> Encoder {
    use DataType as T;
    let via = |to| encoder(&cast(array, to)?, path);
    match array.data_type() {
        T::Null => with("null", |_, _| {}),
        T::Boolean => {
            let values = array.as_boolean().clone();
            with("boolean", move |row, out| out.push(values.value(row).into()))
        }
        T::Int8 | T::Int16 | T::Int32 | T::UInt8 | T::UInt16 => integers(array, "int".into()),
        T::Int64 | T::UInt32 | T::UInt64 => integers(array, "long".into()),
        T::Float16 | T::Float32 => {
            let values = cast(array, T::Float32)?.as_primitive::<Float32Type>().clone();
            with("float", move |row, out| out.extend(values.value(row).to_le_bytes()))
        }
        T::Float64 => {
            let values = array.as_primitive::<Float64Type>().clone();
            with("double", move |row, out| out.extend(values.value(row).to_le_bytes()))
        }
        &(T::Decimal32(digits, scale @ 0..)
        | T::Decimal64(digits, scale @ 0..)
        | T::Decimal128(digits, scale @ 0..)
        | T::Decimal256(digits, scale @ 0..)) => decimals(array, digits, scale),
        T::Date32 | T::Date64 => {
            integers(&cast(array, T::Date32)?, json!({"type": "int", "logicalType": "date"}))
        }
        T::Time32(_) | T::Time64(_) => integers(
            &cast(array, T::Time64(TimeUnit::Microsecond))?,
            json!({"type": "long", "logicalType": "time-micros"}),
        ),
        T::Timestamp(unit, zone) => {
            let unit = match unit {
                TimeUnit::Second => return via(T::Timestamp(TimeUnit::Millisecond, zone.clone())),
                TimeUnit::Millisecond => "millis",
                TimeUnit::Microsecond => "micros",
                TimeUnit::Nanosecond => "nanos",
            };
            let local = if zone.is_none() { "local-" } else { "" };
            integers(array, json!({"type": "long", "logicalType": format!("{local}timestamp-{unit}")}))
        }
        T::Dictionary(_, values) => via(T::clone(values)),
        T::RunEndEncoded(_, values) => via(values.data_type().clone()),
        T::LargeList(item) | T::FixedSizeList(item, _) | T::ListView(item) | T::LargeListView(item) => {
            via(T::List(item.clone()))
        }
        T::List(item) => {
            let lists = array.as_list::<i32>();
            let (items, write) = nullable(item, lists.values(), path)?;
            blocks(json!({"type": "array", "items": items}), lists.offsets().to_vec(), write)
        }
        T::Map(..) if is_text(array.as_map().key_type()) => maps(array.as_map(), path),
        T::Struct(_) => records(array.as_struct(), path),
        bytes if is_bytes(bytes) => {
            let values = BytesColumn::new(array).map_err(|error| error.to_string())?;
            let schema = if is_text(bytes) { "string" } else { "bytes" };
            with(schema, move |row, out| sized(values.get(row).unwrap_or_default(), out))
        }
        other => Err(format!("Avro has no type for {other}; cast the column")),
    }
}

fn nullable(field: &Field, array: &ArrayRef, path: &str) -> Encoder {
    let (schema, write) = encoder(array, path)?;
    if !field.is_nullable() || schema == "null" {
        return Ok((schema, write));
    }
    let nulls = array.logical_nulls();
    with(json!(["null", schema]), move |row, out| {
        let is_valid = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        long(is_valid.into(), out);
        if is_valid {
            write(row, out);
        }
    })
}

fn integers(array: &ArrayRef, schema: Value) -> Encoder {
    let values = cast(array, DataType::Int64)?.as_primitive::<Int64Type>().clone();
    with(schema, move |row, out| long(values.value(row), out))
}

fn decimals(array: &ArrayRef, precision: u8, scale: i8) -> Encoder {
    let values =
        cast(array, DataType::Decimal256(precision, scale))?.as_primitive::<Decimal256Type>().clone();
    with(
        json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}),
        move |row, out| {
            let bytes = values.value(row).to_be_bytes();
            let sign_bytes =
                bytes.windows(2).take_while(|pair| matches!(pair, [0, ..0x80] | [0xff, 0x80..=0xff])).count();
            sized(&bytes[sign_bytes..], out);
        },
    )
}

fn blocks(schema: Value, offsets: Vec<i32>, write: impl Fn(usize, &mut Vec<u8>) + 'static) -> Encoder {
    with(schema, move |row, out| {
        let items = offsets[row] as usize..offsets[row + 1] as usize;
        if !items.is_empty() {
            long(items.len() as i64, out);
            items.for_each(|item| write(item, out));
        }
        long(0, out);
    })
}

fn maps(maps: &arrow_array::MapArray, path: &str) -> Encoder {
    let (_, write_key) = encoder(maps.keys(), path)?;
    let (values, write_value) = nullable(&maps.entries().fields()[1], maps.values(), path)?;
    blocks(json!({"type": "map", "values": values}), maps.offsets().to_vec(), move |entry, out| {
        write_key(entry, out);
        write_value(entry, out);
    })
}

fn records(array: &StructArray, path: &str) -> Encoder {
    let (mut fields, mut writes) = (Vec::new(), Vec::new());
    for (field, column) in array.fields().iter().zip(array.columns()) {
        let name = field.name();
        if !name.starts_with(|first: char| !first.is_ascii_digit())
            || name.contains(|char: char| !char.is_ascii_alphanumeric() && char != '_')
        {
            return Err(format!(
                "rename `{name}`: an Avro name has only letters, digits and `_`, and no digit first"
            ));
        }
        let (schema, write) = nullable(field, column, &format!("{path}.{name}"))
            .map_err(|reason| format!("`{name}`: {reason}"))?;
        fields.push(match field.is_nullable() {
            true => json!({"name": name, "type": schema, "default": null}),
            false => json!({"name": name, "type": schema}),
        });
        writes.push(write);
    }
    let schema = json!({"type": "record", "namespace": path, "name": "Row", "fields": fields});
    with(schema, move |row, out| writes.iter().for_each(|write| write(row, out)))
}
