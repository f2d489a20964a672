//! The values of the rows that sinks get.
//!
//! A database holds values that Arrow's types cannot: infinite dates, the time `24:00:00`, decimals of any length, and
//! arrays with more dimensions than their schema. The decoders keep these as they are stored, and this module reads them.

use arrow_cast::parse::string_to_datetime;
use arrow_schema::TimeUnit;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Datelike, Utc};
use serde::{Deserialize, Serialize};

use super::connect;
use super::logical::Logical;
use super::model::{DecodeBudget, Kind, Model, Type};
use crate::values::datum::Datum;
use crate::values::json::{Json, Value};
use crate::values::numbers::{is_number, not_finite};

/// The deepest nesting of JSON, which bounds the stack.
const NESTING_MAX: usize = 256;
/// A new list or object has room for four values.
const CONTAINER_CELLS: usize = 4;
/// The most dimensions of an array in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;
/// The longest decimal, about 4,900 digits. The work grows with the square of the length.
const DECIMAL_BYTES_MAX: usize = 2048;
/// Debezium's infinite timestamps are near the limits of 64 bits.
const FINITE_MAX: u64 = 9_220_000_000_000_000_000;
const SECOND_NANOS: i128 = 1_000_000_000;
const DAY_NANOS: i128 = 86_400 * SECOND_NANOS;

/// A value of a row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cell {
    /// Null.
    #[default]
    Null,
    /// True or false.
    Boolean(bool),
    /// A whole number.
    Integer(i64),
    /// A floating-point number.
    Double(#[serde(with = "bits")] f64),
    /// The text of a declared decimal, or of a JSON number that the other types would round.
    Decimal(String),
    /// Text, which includes dates and times.
    Text(String),
    /// Bytes.
    Bytes(Vec<u8>),
    /// An array.
    List(Vec<Cell>),
    /// A record or a map.
    Object(Vec<(String, Cell)>),
}

/// Stores a double exactly, also NaN and the infinities, which JSON lacks.
mod bits {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(value.to_bits())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
        u64::deserialize(deserializer).map(f64::from_bits)
    }
}

impl Cell {
    /// Takes a field out of an object; null if there is none.
    pub(super) fn take(&mut self, name: &str) -> Cell {
        let Cell::Object(fields) = self else { return Cell::Null };
        fields
            .iter_mut()
            .find(|(known, _)| known == name)
            .map(|(_, cell)| std::mem::take(cell))
            .unwrap_or_default()
    }

    pub(super) fn of_json(text: &[u8], budget: &mut DecodeBudget) -> Result<Cell, String> {
        let mut json = Json::new(text);
        let cell = read(&mut json, 0, budget)?;
        Ok(json.end().map(|()| cell)?)
    }

    /// Builds the cell of a value that has been through [`apply_database_types`].
    pub(super) fn of_datum(datum: &Datum<'_>, budget: &mut DecodeBudget) -> Result<Cell, String> {
        Ok(match datum {
            Datum::Null => Cell::Null,
            Datum::Boolean(value) => Cell::Boolean(*value),
            Datum::Integer(value) => Cell::Integer(*value),
            // Through its text, so that 0.1 does not become 0.10000000149.
            Datum::Float(value) => Cell::Double(value.to_string().parse().unwrap_or(f64::from(*value))),
            Datum::Double(value) => Cell::Double(*value),
            Datum::Decimal(digits) => Cell::Decimal(digits.clone()),
            Datum::Text(text) | Datum::Quoted(text) => Cell::Text(text.to_string()),
            Datum::Bytes(bytes) => Cell::Bytes(bytes.to_vec()),
            Datum::Date(days) => time_text(Logical::Date, (*days).into())?,
            &Datum::Time(count, unit) => time_text(Logical::Time(unit), count)?,
            &Datum::Timestamp { count, unit, utc, .. } => time_text(Logical::Timestamp(unit, utc), count)?,
            Datum::Json(text) => Cell::of_json(text.as_bytes(), budget)?,
            Datum::List(items) => {
                Cell::List(items.iter().map(|item| Cell::of_datum(item, budget)).collect::<Result<_, _>>()?)
            }
            Datum::Map(entries) => object(entries.iter().map(|(key, datum)| (&**key, datum)), budget)?,
            Datum::Record(names, fields) => object(names.iter().map(String::as_str).zip(fields), budget)?,
            Datum::Invalid(invalid) => return Err(invalid.reason.clone()),
        })
    }

    /// Returns a value for which [`Cell::of_datum`] builds this cell.
    pub(super) fn into_datum(self) -> Datum<'static> {
        match self {
            Cell::Null => Datum::Null,
            Cell::Boolean(value) => Datum::Boolean(value),
            Cell::Integer(value) => Datum::Integer(value),
            Cell::Double(value) => Datum::Double(value),
            Cell::Decimal(digits) => Datum::Decimal(digits),
            Cell::Text(text) => Datum::Text(text.into()),
            Cell::Bytes(bytes) => Datum::Bytes(bytes.into()),
            Cell::List(items) => Datum::List(items.into_iter().map(Cell::into_datum).collect()),
            Cell::Object(fields) => {
                Datum::Map(fields.into_iter().map(|(name, cell)| (name.into(), cell.into_datum())).collect())
            }
        }
    }
}

/// Replaces the values whose cells depend on their type. This comes before a conversion, which changes the structure.
pub(super) fn apply_database_types(
    model: &Model,
    ty: &Type,
    datum: &mut Datum<'_>,
    budget: &mut DecodeBudget,
) -> Result<(), String> {
    let ty = ty.required();
    let cell = match (&mut *datum, &ty.kind, ty.logical) {
        (Datum::Integer(count), _, Some(Logical::Sql("interval"))) => {
            Cell::Text(format!("{count} microseconds"))
        }
        (Datum::Text(text), _, Some(Logical::Timestamp(_, utc))) => {
            let time = string_to_datetime(&Utc, text).map_err(|error| error.to_string())?;
            time_text(Logical::Timestamp(TimeUnit::Microsecond, utc), time.timestamp_micros())?
        }
        (Datum::Invalid(invalid), ..) => {
            stored(model, ty, &invalid.json, budget).ok_or(budget.exceeded.unwrap_or(&invalid.reason))?
        }
        (Datum::List(items), Kind::List(item), _) => {
            return items.iter_mut().try_for_each(|datum| apply_database_types(model, item, datum, budget));
        }
        (Datum::Map(entries), Kind::Map(pair), _) => {
            return entries.iter_mut().try_for_each(|(key, datum)| {
                in_field(key, apply_database_types(model, &pair[1], datum, budget))
            });
        }
        (Datum::Record(names, fields), ..) if let Some(record) = model.fields(ty) => {
            return names.iter().zip(&record.types).zip(fields).try_for_each(|((name, ty), datum)| {
                in_field(name, apply_database_types(model, ty, datum, budget))
            });
        }
        _ => return Ok(()),
    };
    *datum = cell.into_datum();
    Ok(())
}

/// Gives the strings of `google.protobuf.Value` their quotes if they fill a text column. Deeper ones are inside JSON.
pub(super) fn quote_strings(model: &Model, row: &Type, datum: &mut Datum<'_>) {
    let (Some(record), Datum::Record(_, fields)) = (model.fields(row), datum) else { return };
    for (ty, field) in record.types.iter().zip(fields) {
        let values = match (&ty.kind, field) {
            (Kind::List(_), Datum::List(items)) => &mut items[..],
            (_, single) => std::slice::from_mut(single),
        };
        for value in values.iter_mut().filter(|value| matches!(value, Datum::Quoted(_))) {
            *value = Datum::Text(String::from_utf8_lossy(&value.to_json()).into_owned().into());
        }
    }
}

fn in_field<T>(name: &str, result: Result<T, String>) -> Result<T, String> {
    result.map_err(|reason| format!("field `{name:.100}`: {reason}"))
}

fn object<'a>(
    fields: impl Iterator<Item = (&'a str, &'a Datum<'a>)>,
    budget: &mut DecodeBudget,
) -> Result<Cell, String> {
    let fields =
        fields.map(|(name, datum)| Ok((name.to_owned(), in_field(name, Cell::of_datum(datum, budget))?)));
    fields.collect::<Result<_, _>>().map(Cell::Object)
}

fn read(json: &mut Json<'_>, depth: usize, budget: &mut DecodeBudget) -> Result<Cell, String> {
    budget.spend(1, 0)?;
    if depth > NESTING_MAX {
        return Err("it is nested too deeply".to_owned());
    }
    if let Some(mut more) = json.open_object() {
        budget.spend(CONTAINER_CELLS, 0)?;
        let mut fields = Vec::new();
        while more {
            budget.spend(2, 0)?;
            fields.push((json.name()?.resolve()?.into_owned(), read(json, depth + 1, budget)?));
            more = json.more_fields()?;
        }
        return Ok(Cell::Object(fields));
    }
    if let Some(mut more) = json.open_array() {
        budget.spend(CONTAINER_CELLS, 0)?;
        let mut items = Vec::new();
        while more {
            items.push(read(json, depth + 1, budget)?);
            more = json.more_elements()?;
        }
        return Ok(Cell::List(items));
    }
    Ok(match json.value()? {
        Value::Text(quoted) => Cell::Text(quoted.resolve()?.into_owned()),
        Value::Word(b"null") => Cell::Null,
        Value::Word(word @ (b"true" | b"false")) => Cell::Boolean(word == b"true"),
        Value::Word(word) if is_number(word) => number(&String::from_utf8_lossy(word)),
        other => Cell::Double(not_finite(other.source()).ok_or_else(|| json.malformed("expected a value"))?),
    })
}

fn number(text: &str) -> Cell {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let exact = if text.contains(['.', 'e', 'E']) {
        let is_short = text.len() <= f64::DIGITS as usize;
        let is_exact =
            |double: &f64| is_short && double.is_normal() || digits(text) == digits(&format!("{double:e}"));
        text.parse().ok().filter(is_exact).map(Cell::Double)
    } else {
        text.parse().ok().map(Cell::Integer)
    };
    exact.unwrap_or_else(|| Cell::Decimal(text.to_owned()))
}

/// Reads the JSON of a value that its Arrow type cannot hold.
fn stored(model: &Model, ty: &Type, json: &[u8], budget: &mut DecodeBudget) -> Option<Cell> {
    match (ty.logical, Cell::of_json(json, budget).ok()?) {
        (_, Cell::List(_)) => dimensions(model, ty, &mut Json::new(json), 1, budget),
        (Some(Logical::Decimal { scale, .. }), digits) => decimal(&digits, scale),
        (Some(Logical::VariableDecimal), mut parts) => {
            let Cell::Integer(scale) = parts.take("scale") else { return None };
            decimal(&parts.take("value"), scale)
        }
        (Some(Logical::Timestamp(..)), text @ Cell::Text(_)) => Some(text),
        (Some(logical), Cell::Integer(count)) => time_text(logical, count).ok(),
        _ => None,
    }
}

fn dimensions(
    model: &Model,
    item: &Type,
    json: &mut Json<'_>,
    depth: usize,
    budget: &mut DecodeBudget,
) -> Option<Cell> {
    let Some(mut more) = json.open_array() else {
        let source = json.value().ok()?.source();
        let mut datum = connect::decode_as(model, item, source, budget).ok()?;
        apply_database_types(model, item, &mut datum, budget).ok()?;
        return Cell::of_datum(&datum, budget).ok();
    };
    let mut items = Vec::new();
    while more && depth < DIMENSIONS_MAX {
        items.push(dimensions(model, item, json, depth + 1, budget)?);
        more = json.more_elements().ok()?;
    }
    (!more).then_some(Cell::List(items))
}

/// Reads the base64 of a number in two's complement.
fn decimal(encoded: &Cell, scale: i64) -> Option<Cell> {
    const GROUP: u64 = 10u64.pow(16);
    let Cell::Text(encoded) = encoded else { return None };
    let bytes = STANDARD.decode(encoded).ok().filter(|bytes| bytes.len() <= DECIMAL_BYTES_MAX)?;
    let is_negative = *bytes.first()? >= 0x80;
    // Groups of 16 digits, the lowest first. A negative number is inverted and then incremented.
    let mut groups = vec![0];
    let steps = bytes.iter().map(|byte| (256, u64::from(if is_negative { !byte } else { *byte })));
    for (factor, mut carry) in steps.chain([(1, u64::from(is_negative))]) {
        for group in &mut groups {
            let sum = *group * factor + carry;
            *group = sum % GROUP;
            carry = sum / GROUP;
        }
        if carry > 0 {
            groups.push(carry);
        }
    }
    let digits: Vec<String> = groups.iter().rev().map(|group| format!("{group:016}")).collect();
    Some(Cell::Decimal(format!(
        "{}{}e{}",
        if is_negative { "-" } else { "" },
        digits.concat(),
        scale.checked_neg()?
    )))
}

/// Writes a date or a time as Python's `isoformat` does, and as PostgreSQL does beyond Python's range.
fn time_text(logical: Logical, count: i64) -> Result<Cell, String> {
    let out_of_range = || format!("the date or time {count} is out of range");
    let (unit_nanos, finite_max) = match logical {
        Logical::Date => (DAY_NANOS, i32::MAX as u64 - 1),
        Logical::Time(unit) | Logical::Timestamp(unit, _) => match unit {
            TimeUnit::Second => (SECOND_NANOS, FINITE_MAX),
            TimeUnit::Millisecond => (1_000_000, FINITE_MAX),
            TimeUnit::Microsecond => (1000, FINITE_MAX),
            TimeUnit::Nanosecond => (1, u64::MAX),
        },
        _ => return Err(out_of_range()),
    };
    let nanos = i128::from(count) * unit_nanos;
    let time = match logical {
        Logical::Time(_) => {
            return (0..=DAY_NANOS)
                .contains(&nanos)
                .then(|| Cell::Text(time_of_day_text(nanos)))
                .ok_or_else(out_of_range);
        }
        _ if count.unsigned_abs() > finite_max => {
            return Ok(Cell::Text(if count > 0 { "infinity" } else { "-infinity" }.to_owned()));
        }
        Logical::Timestamp(_, utc) => {
            format!("T{}{}", time_of_day_text(nanos.rem_euclid(DAY_NANOS)), if utc { "+00:00" } else { "" })
        }
        _ => String::new(),
    };
    let date = DateTime::from_timestamp(nanos.div_euclid(SECOND_NANOS) as i64, 0).ok_or_else(out_of_range)?;
    let (is_common_era, year) = date.year_ce();
    Ok(Cell::Text(format!(
        "{year:04}-{:02}-{:02}{time}{}",
        date.month(),
        date.day(),
        if is_common_era { "" } else { " BC" }
    )))
}

fn time_of_day_text(nanos: i128) -> String {
    let seconds = (nanos / SECOND_NANOS) as u32;
    let fraction = (nanos % SECOND_NANOS) as u32;
    let whole = format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    match fraction {
        0 => whole,
        _ if fraction.is_multiple_of(1000) => format!("{whole}.{:06}", fraction / 1000),
        _ => format!("{whole}.{fraction:09}"),
    }
}
