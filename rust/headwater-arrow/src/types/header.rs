//! The header in which a record of plain JSON names the types that its text does not show.
//!
//! Jobs write it, in the syntax of a `value_schema`. Inference merges these types with those of the values, so it finds
//! decimals, bytes, and fields that are always null. Decoding does not need the header.
//!
//! Deliberately absent: a registered schema. That would need a registry, and permissions for it, in every cluster.

use arrow_schema::{DataType, Field, Fields};

use super::ddl;
use super::shape::{DEPTH_MAX, FieldShapes, LIST_DEPTH, Shape};
use crate::values::encoding::is_json;
use crate::values::iso_times::Times;
use crate::values::numbers::Numbers;
use crate::values::scalar::{PRECISION_MAX, Scalar};

/// The name of the header.
pub(crate) const TYPES_HEADER: &str = "headwater.types";
/// A longer header is ignored.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// Returns the fields that a header names; `None` if it is invalid.
pub(crate) fn shapes(header: &[u8]) -> Option<FieldShapes> {
    let is_usable = header.len() <= HEADER_BYTES_MAX && !header.contains(&0);
    let text = str::from_utf8(header).ok().filter(|_| is_usable)?;
    Some(objects(&ddl::schema(text).ok()?, 1))
}

fn objects(fields: &Fields, depth: usize) -> FieldShapes {
    let named = fields.iter().filter(|field| !ddl::is_rest(field));
    FieldShapes(named.map(|field| (field.name().clone(), shape(field, depth))).collect())
}

/// Returns the shape of a field. Types that JSON can express get the shape of an example value, so that records without
/// the header lead to the same shape.
fn shape(field: &Field, depth: usize) -> Shape {
    let number = |example: &[u8]| Numbers::of(example).map_or(Shape::Null, Shape::Number);
    let time = |example: &[u8]| Times::of(example).map_or(Shape::Null, Shape::Time);
    let inside = |item: &Field| Box::new(shape(item, depth + LIST_DEPTH));
    match field.data_type() {
        _ if depth > DEPTH_MAX => Shape::Null,
        _ if is_json(field) => Shape::Json,
        &DataType::Decimal128(digits @ 1..=PRECISION_MAX, scale @ 0..) if scale as u8 <= digits => {
            Shape::Declared(Scalar::Decimal(digits, scale as u8))
        }
        DataType::Binary => Shape::Declared(Scalar::Base64),
        DataType::Boolean => Shape::Boolean,
        DataType::Int64 => number(b"0"),
        DataType::Float64 => number(b"0.5"),
        DataType::Date32 => time(b"2000-01-01"),
        DataType::Timestamp(_, None) => time(b"2000-01-01T00:00:00"),
        DataType::Timestamp(_, Some(_)) => time(b"2000-01-01T00:00:00Z"),
        DataType::List(item) => Shape::List(inside(item)),
        DataType::Struct(fields) => Shape::Object(objects(fields, depth + 1)),
        DataType::Map(entries, _)
            if let DataType::Struct(pair) = entries.data_type()
                && let [_, value] = &pair[..] =>
        {
            Shape::Map(inside(value))
        }
        _ => Shape::Null,
    }
}
