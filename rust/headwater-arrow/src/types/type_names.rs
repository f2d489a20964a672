//! Formats types with the names that [`super::ddl`] parses: Spark SQL's names where they exist.

use std::fmt::Write;

use arrow_schema::{DataType, Field, Fields, TimeUnit};

use crate::values::encoding;
use crate::values::encoding::unit_name;

/// Returns a list of fields, such as `a long, b array<string>`.
pub(crate) fn fields(fields: &Fields) -> String {
    joined(fields, " ")
}

fn joined(fields: &Fields, between: &str) -> String {
    let mut out = String::new();
    for field in fields {
        if !out.is_empty() {
            out.push_str(", ");
        }
        let _ = write!(out, "{}{between}{}", name(field.name()), of_field(field));
    }
    out
}

/// Returns a field name, quoted if necessary.
fn name(name: &str) -> String {
    let plain = !name.is_empty()
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    if plain { name.to_owned() } else { format!("`{}`", name.replace('`', "``")) }
}

/// Returns the name of a field's type, with its encoding.
pub(crate) fn of_field(field: &Field) -> String {
    match (field.data_type(), encoding::of(field)) {
        _ if encoding::is_json(field) => "variant".to_owned(),
        (DataType::Timestamp(unit, zone), Some(_)) => timestamp(*unit, zone.as_deref()),
        (other, Some(encoding)) => format!("{}[{encoding}]", data_type(other)),
        (other, None) => data_type(other),
    }
}

/// Returns the name of a type.
pub(crate) fn data_type(data_type: &DataType) -> String {
    match data_type {
        DataType::Null => "void".to_owned(),
        DataType::Boolean => "boolean".to_owned(),
        DataType::Int8 => "byte".to_owned(),
        DataType::Int16 => "short".to_owned(),
        DataType::Int32 => "int".to_owned(),
        DataType::Int64 => "long".to_owned(),
        DataType::UInt8 => "uint8".to_owned(),
        DataType::UInt16 => "uint16".to_owned(),
        DataType::UInt32 => "uint32".to_owned(),
        DataType::UInt64 => "uint64".to_owned(),
        DataType::Float32 => "float".to_owned(),
        DataType::Float64 => "double".to_owned(),
        DataType::Utf8 => "string".to_owned(),
        DataType::LargeUtf8 => "large_string".to_owned(),
        DataType::Utf8View => "string_view".to_owned(),
        DataType::Binary => "binary".to_owned(),
        DataType::LargeBinary => "large_binary".to_owned(),
        DataType::BinaryView => "binary_view".to_owned(),
        DataType::Time64(TimeUnit::Microsecond) => "time".to_owned(),
        DataType::Time32(unit) | DataType::Time64(unit) => format!("time[{}]", unit_name(*unit)),
        DataType::Duration(unit) => format!("duration[{}]", unit_name(*unit)),
        DataType::Date32 => "date".to_owned(),
        DataType::Timestamp(TimeUnit::Microsecond, Some(zone)) if &**zone == "UTC" => "timestamp".to_owned(),
        DataType::Timestamp(TimeUnit::Microsecond, None) => "timestamp_ntz".to_owned(),
        DataType::Timestamp(unit, zone) => timestamp(*unit, zone.as_deref()),
        DataType::Decimal32(precision, scale) => format!("decimal32({precision}, {scale})"),
        DataType::Decimal64(precision, scale) => format!("decimal64({precision}, {scale})"),
        DataType::Decimal128(precision, scale) => format!("decimal({precision}, {scale})"),
        DataType::Decimal256(precision, scale) => format!("decimal256({precision}, {scale})"),
        DataType::List(item) => format!("array<{}>", of_field(item)),
        DataType::LargeList(item) => format!("large_list<{}>", of_field(item)),
        DataType::Struct(fields) => format!("struct<{}>", joined(fields, ": ")),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(pair) if pair.len() == 2 => {
                let [key, value] = [&pair[0], &pair[1]].map(|field| of_field(field));
                format!("map<{key}, {value}>")
            }
            other => other.to_string(),
        },
        other => other.to_string(),
    }
}

fn timestamp(unit: TimeUnit, zone: Option<&str>) -> String {
    let zone = zone.map(|zone| format!(", tz={zone}")).unwrap_or_default();
    format!("timestamp[{}{zone}]", unit_name(unit))
}
