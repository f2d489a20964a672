//! Encodes a column with a given Avro type. A value that the type cannot hold exactly is an error.

use std::collections::HashMap;

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal256Type, Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, StructArray};
use arrow_buffer::{OffsetBuffer, i256};
use arrow_schema::{DataType, TimeUnit};
use headwater_schema::avro::{Definition, Field, Kind, Schema, Type};
use serde_json::Value;

use crate::formats::avro::{branch_names, logical as avro_logical};
use crate::formats::avro_values::{Defaults, write_bytes, write_long};
use crate::formats::logical::Logical;
use crate::send::bytes::{BytesColumn, has_duplicates, is_bytes, is_text, without_copies};
use crate::values::encoding::{DAY, DAYS, nanos_of, uuid_bytes};

/// The maximum number of pairs of a column and a type that are compared. Nested unions multiply them.
const STEPS_MAX: usize = 1 << 20;
const OUT_OF_RANGE: &str = "the value is out of range";
const INEXACT: &str = "the value has more digits than its Avro type holds";

/// Appends the encoding of a row, or says why the type does not hold its value.
pub(super) type WriteRow = Box<dyn Fn(usize, &mut Vec<u8>) -> Result<(), String>>;
type Encoder = Result<WriteRow, String>;

/// Returns the encoder of a column, or why no value of its type fits `ty`. It gives up on a row whose lists or maps exceed
/// `bytes_max`.
pub(super) fn encoder(schema: &Schema, ty: &Type, array: &ArrayRef, bytes_max: usize) -> Encoder {
    Encoders { schema, defaults: Defaults::new(schema), steps_left: STEPS_MAX, bytes_max }.nullable(ty, array)
}

/// Converts a column to the canonical layout of its type, so that the encoders need to support only that one.
pub(super) fn plain(array: &ArrayRef) -> Result<ArrayRef, String> {
    use DataType as T;
    let to = match array.data_type() {
        T::Dictionary(_, values) => without_copies(values),
        T::RunEndEncoded(_, values) => values.data_type().clone(),
        T::LargeList(item) | T::FixedSizeList(item, _) | T::ListView(item) | T::LargeListView(item) => {
            T::List(item.clone())
        }
        &(T::Decimal32(digits, scale) | T::Decimal64(digits, scale) | T::Decimal128(digits, scale)) => {
            T::Decimal256(digits, scale)
        }
        _ => return Ok(array.clone()),
    };
    let options = arrow_cast::CastOptions { safe: false, ..Default::default() };
    plain(&arrow_cast::cast_with_options(array, &to, &options).map_err(|error| error.to_string())?)
}

/// Casts a column. Values that are out of range become null.
fn cast(array: &ArrayRef, to: DataType) -> Result<ArrayRef, String> {
    arrow_cast::cast(array, &to).map_err(|error| error.to_string())
}

fn boxed(write: impl Fn(usize, &mut Vec<u8>) -> Result<(), String> + 'static) -> Encoder {
    Ok(Box::new(write))
}

fn require(condition: bool, reason: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(reason.to_owned()) }
}

struct Encoders<'a> {
    schema: &'a Schema,
    defaults: Defaults<'a>,
    steps_left: usize,
    bytes_max: usize,
}

impl Encoders<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        require(self.steps_left > 0, "the schema is too complex")
    }

    fn nullable(&mut self, ty: &Type, array: &ArrayRef) -> Encoder {
        let array = &plain(array)?;
        let write = match self.values(ty, array) {
            // A column of nulls fits every optional field.
            Err(reason) if array.data_type().is_null() => boxed(move |_, _| Err(reason.clone())),
            other => other,
        }?;
        let Some(nulls) = array.logical_nulls() else { return Ok(write) };
        let null = self.defaults.encode(&Value::Null, ty);
        boxed(move |row, out| {
            if nulls.is_valid(row) {
                return write(row, out);
            }
            out.extend_from_slice(null.as_ref().ok_or("the value is null")?);
            Ok(())
        })
    }

    /// Returns the encoder of the values that are not null.
    fn values(&mut self, ty: &Type, array: &ArrayRef) -> Encoder {
        use DataType as T;
        self.spend(1)?;
        let schema = self.schema;
        let named =
            if let Kind::Named(index) = ty.kind { Some(&schema.named[index].definition) } else { None };
        let size = if let Some(Definition::Fixed(size)) = named { Some(*size) } else { None };
        let is_binary = ty.kind == Kind::Bytes || size.is_some();
        let logical = avro_logical(schema, ty).filter(|logical| !matches!(logical, Logical::Sql(_)));
        match (&ty.kind, logical, array.data_type()) {
            (Kind::Union(branches), ..) => self.union(branches, array),
            (Kind::Boolean, None, T::Boolean) => {
                let values = array.as_boolean().clone();
                boxed(move |row, out| {
                    out.push(values.value(row).into());
                    Ok(())
                })
            }
            (Kind::Int | Kind::Long, None, data_type) if data_type.is_integer() => {
                integers(array, &ty.kind, Ok)
            }
            (Kind::Int | Kind::Long, Some(logical), _) => times(array, &ty.kind, logical),
            (Kind::Float | Kind::Double, None, data_type)
                if data_type.is_integer() || data_type.is_floating() =>
            {
                floats(array, ty.kind == Kind::Double)
            }
            (_, Some(Logical::Decimal { precision, scale }), data_type)
                if is_binary && (data_type.is_integer() || data_type.is_decimal()) =>
            {
                decimals(array, precision, scale, size)
            }
            (Kind::String, None, data_type) if is_text(data_type) => bytes(array, None),
            (_, Some(Logical::Uuid), data_type)
                if is_text(data_type) && (ty.kind == Kind::String || size == Some(16)) =>
            {
                uuids(array, is_binary)
            }
            (_, None | Some(Logical::Uuid), data_type)
                if is_binary && is_bytes(data_type) && !is_text(data_type) =>
            {
                bytes(array, size)
            }
            (_, None, data_type)
                if is_text(data_type)
                    && let Some(Definition::Enum { symbols, .. }) = named =>
            {
                self.spend(symbols.len()).and_then(|()| enums(array, symbols))
            }
            (Kind::Array(item), _, T::List(_)) => {
                let lists = array.as_list::<i32>();
                blocks(lists.offsets().clone(), None, self.nullable(item, lists.values())?, self.bytes_max)
            }
            (Kind::Map(item), _, T::Map(..)) if is_text(array.as_map().key_type()) => {
                let maps = array.as_map();
                blocks(
                    maps.offsets().clone(),
                    Some(bytes_of(maps.keys())?),
                    self.nullable(item, maps.values())?,
                    self.bytes_max,
                )
            }
            (_, None, T::Struct(_)) if let Some(Definition::Record(fields)) = named => {
                self.record(fields, array.as_struct())
            }
            _ => Err(format!("the column does not fit the type `{}`", schema.type_name(ty))),
        }
    }

    /// Writes each value as the first branch that holds it, or a struct of branches as the one that is set.
    fn union(&mut self, branches: &[Type], array: &ArrayRef) -> Encoder {
        self.spend(branches.len())?;
        let fitting =
            branches.iter().zip(0..).filter_map(|(ty, index)| Some((index, self.values(ty, array).ok()?)));
        let mut writes: Vec<_> = fitting.collect();
        let Some((last, write_last)) = writes.pop() else {
            return self
                .named_branches(branches, array.as_struct_opt().ok_or("no branch of the union fits")?);
        };
        boxed(move |row, out| {
            let start = out.len();
            for (index, write) in &writes {
                write_long(*index, out);
                if write(row, out).is_ok() {
                    return Ok(());
                }
                out.truncate(start);
            }
            write_long(last, out);
            write_last(row, out)
        })
    }

    /// Encodes a struct with one field per branch, which is how a scan returns a union.
    fn named_branches(&mut self, branches: &[Type], array: &StructArray) -> Encoder {
        require(
            branches.iter().filter(|branch| branch.kind != Kind::Null).count() > 1,
            "the struct does not fit",
        )?;
        let names = branch_names(self.schema, branches);
        let mut writes = Vec::new();
        for (field, column) in array.fields().iter().zip(array.columns()) {
            let index =
                names.iter().position(|name| name == field.name()).ok_or("the union lacks a branch")?;
            writes.push((index as i64, column.logical_nulls(), self.nullable(&branches[index], column)?));
        }
        boxed(move |row, out| {
            let mut set =
                writes.iter().filter(|(_, nulls, _)| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)));
            let (Some((index, _, write)), None) = (set.next(), set.next()) else {
                return Err("exactly one branch of a union must be set".to_owned());
            };
            write_long(*index, out);
            write(row, out)
        })
    }

    /// Matches columns and fields by name or alias. A field without a column gets its default, or else null.
    fn record(&mut self, fields: &[Field], array: &StructArray) -> Encoder {
        self.spend(fields.len() + array.num_columns())?;
        let mut columns: HashMap<_, _> =
            array.fields().iter().map(|field| field.name().as_str()).zip(array.columns()).collect();
        let by_name: Vec<_> = fields.iter().map(|field| columns.remove(field.name.as_str())).collect();
        let mut writes = Vec::new();
        for (field, column) in fields.iter().zip(by_name) {
            let write = match column
                .or_else(|| field.aliases.iter().find_map(|name| columns.remove(name.as_str())))
            {
                Some(column) => self.nullable(&field.ty, column)?,
                None => {
                    let default =
                        self.defaults.encode(field.default.as_ref().unwrap_or(&Value::Null), &field.ty);
                    let default = default.ok_or("a required field has no column")?;
                    boxed(move |_, out| {
                        out.extend_from_slice(&default);
                        Ok(())
                    })?
                }
            };
            writes.push((field.name.clone(), write));
        }
        require(columns.is_empty(), "a column has no field")?;
        boxed(move |row, out| {
            writes
                .iter()
                .try_for_each(|(name, write)| write(row, out).map_err(|reason| format!("`{name}`: {reason}")))
        })
    }
}

fn integers(
    array: &ArrayRef,
    kind: &Kind,
    convert: impl Fn(i64) -> Result<i64, String> + 'static,
) -> Encoder {
    let values = cast(array, DataType::Int64)?.as_primitive::<Int64Type>().clone();
    let is_long = *kind == Kind::Long;
    boxed(move |row, out| {
        let number = convert(values.value(row))?;
        require(values.is_valid(row) && (is_long || i32::try_from(number).is_ok()), OUT_OF_RANGE)?;
        write_long(number, out);
        Ok(())
    })
}

/// Encodes dates and times in the range that a scan reads back.
fn times(array: &ArrayRef, kind: &Kind, logical: Logical) -> Encoder {
    let nanos = |unit| i128::from(nanos_of(unit));
    let (from, to, days) = match (array.data_type(), logical) {
        (DataType::Date32, Logical::Date) => (DAY, DAY, DAYS),
        (DataType::Date64, Logical::Date) => (nanos(TimeUnit::Millisecond), DAY, DAYS),
        (DataType::Time32(from) | DataType::Time64(from), Logical::Time(to)) => {
            (nanos(*from), nanos(to), 0..=0)
        }
        (DataType::Timestamp(from, zone), Logical::Timestamp(to, utc)) if zone.is_some() == utc => {
            (nanos(*from), nanos(to), DAYS)
        }
        _ => return Err("the column is not of this time type".to_owned()),
    };
    let range = days.start() * DAY..(days.end() + 1) * DAY;
    integers(array, kind, move |count| {
        let nanos = i128::from(count) * from;
        require(range.contains(&nanos), OUT_OF_RANGE)?;
        require(nanos % to == 0, INEXACT)?;
        (nanos / to).try_into().map_err(|_| OUT_OF_RANGE.to_owned())
    })
}

fn floats(array: &ArrayRef, is_double: bool) -> Encoder {
    let values = cast(array, DataType::Float64)?.as_primitive::<Float64Type>().clone();
    let is_integer = array.data_type().is_integer();
    boxed(move |row, out| {
        let number = values.value(row);
        require(!is_integer || number.abs() < (1u64 << f64::MANTISSA_DIGITS) as f64, INEXACT)?;
        if is_double {
            out.extend(number.to_le_bytes());
            return Ok(());
        }
        out.extend((number as f32).to_le_bytes());
        require(f64::from(number as f32) == number || number.is_nan(), INEXACT)
    })
}

/// Encodes decimals or integers as `bytes`, or as a `fixed` of `size` bytes.
fn decimals(array: &ArrayRef, precision: u64, scale: i64, size: Option<usize>) -> Encoder {
    let array =
        if array.data_type().is_integer() { &cast(array, DataType::Decimal256(20, 0))? } else { array };
    let values = array.as_primitive::<Decimal256Type>().clone();
    let power = |exponent: u64| i256::from(10).checked_pow(exponent.try_into().ok()?);
    let column_scale = i64::from(values.scale());
    let factor = power(scale.abs_diff(column_scale)).ok_or(INEXACT)?;
    let limit = power(precision);
    boxed(move |row, out| {
        let value = values.value(row);
        let number = if scale >= column_scale {
            value.checked_mul(factor)
        } else {
            (value % factor == i256::ZERO).then(|| value / factor)
        };
        let number = number.filter(|number| limit.is_none_or(|limit| number.wrapping_abs() < limit));
        let bytes = number.ok_or(INEXACT)?.to_be_bytes();
        let sign_bytes =
            bytes.windows(2).take_while(|pair| matches!(pair, [0, ..0x80] | [0xff, 0x80..=0xff])).count();
        match size.map(|size| bytes.len().checked_sub(size).filter(|start| *start <= sign_bytes)) {
            Some(start) => out.extend_from_slice(&bytes[start.ok_or(OUT_OF_RANGE)?..]),
            None => write_bytes(&bytes[sign_bytes..], out),
        }
        Ok(())
    })
}

fn bytes_of(array: &ArrayRef) -> Result<BytesColumn, String> {
    BytesColumn::new(array).map_err(|error| error.to_string())
}

/// Encodes strings or bytes with their length, or as a `fixed` of `size` bytes.
fn bytes(array: &ArrayRef, size: Option<usize>) -> Encoder {
    let values = bytes_of(array)?;
    boxed(move |row, out| {
        let value = values.get(row).unwrap_or_default();
        match size {
            Some(_) => out.extend_from_slice(value),
            None => write_bytes(value, out),
        }
        require(
            size.is_none_or(|size| size == value.len()),
            "the value has another length than its `fixed` type",
        )
    })
}

/// Encodes the text of UUIDs as a string, or as a `fixed` of 16 bytes.
fn uuids(array: &ArrayRef, is_fixed: bool) -> Encoder {
    let values = bytes_of(array)?;
    boxed(move |row, out| {
        let text = values.get(row).unwrap_or_default();
        let bytes = uuid_bytes(text).ok_or("the value is not a UUID")?;
        if is_fixed {
            out.extend(bytes)
        } else {
            write_bytes(text, out)
        }
        Ok(())
    })
}

fn enums(array: &ArrayRef, symbols: &[String]) -> Encoder {
    let values = bytes_of(array)?;
    let indexes: HashMap<_, _> = symbols.iter().map(|symbol| symbol.clone().into_bytes()).zip(0..).collect();
    boxed(move |row, out| {
        write_long(
            *indexes.get(values.get(row).unwrap_or_default()).ok_or("the enum has no such symbol")?,
            out,
        );
        Ok(())
    })
}

/// Encodes lists, or maps with these `keys`.
fn blocks(
    offsets: OffsetBuffer<i32>,
    keys: Option<BytesColumn>,
    write: WriteRow,
    bytes_max: usize,
) -> Encoder {
    boxed(move |row, out| {
        let items = offsets[row] as usize..offsets[row + 1] as usize;
        if let Some(keys) = &keys {
            require(
                !has_duplicates(items.clone().filter_map(|item| keys.get(item))),
                "a map has the same key twice",
            )?;
        }
        if !items.is_empty() {
            write_long(items.len() as i64, out);
        }
        for item in items {
            if let Some(keys) = &keys {
                write_bytes(keys.get(item).ok_or("a map has a null key")?, out);
            }
            write(item, out)?;
            if out.len() > bytes_max {
                return Err(format!("it has over {bytes_max} bytes, too many for a record"));
            }
        }
        write_long(0, out);
        Ok(())
    })
}
