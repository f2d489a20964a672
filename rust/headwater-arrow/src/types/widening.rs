//! How a column changes once a table has stored it. [`wider`] decides this for exports and SQL sinks.
//!
//! A scan can give a field any type that holds all its values. A table has published its columns, so it only accepts
//! the types that keep each stored value and its meaning. [`Published`] applies this rule during inference, record by
//! record, so one outlier does not prevent other values from widening a column.
//!
//! A value that fits no such type is a *misfit*. The decoder makes its field null, and its row a bad row.

use arrow_schema::{DataType, TimeUnit};

use super::maps::find_maps;
use super::problems::Problems;
use super::shape::{FIELDS_MAX, FieldShapes, Shape, Undeclared};
use crate::values::datum::Datum;
use crate::values::numbers::Numbers;
use crate::values::scalar::Scalar;

const DIGITS_MAX: i8 = 38;

/// Returns the type that holds the values of a column and new values, none of which have nested fields. Returns `None`
/// if the stored values would change their meaning.
///
/// Only types are compared. A `long` may still have too many digits for a `double`, which its conversion checks.
pub(crate) fn wider(column: &DataType, new: &DataType) -> Option<DataType> {
    use DataType::{Binary, Date32, Decimal128, Float32, Float64, Int32, Int64, Timestamp, Utf8};
    Some(match (stored(column), stored(new)) {
        _ if column.is_nested() || new.is_nested() => return None,
        (old, new) if old == new => old,
        (Int32 | Int64, Int32 | Int64) => Int64,
        (old, _) if let (Some(old), Some(new)) = (digits(&old), digits(new)) => {
            decimal(old.0.max(new.0), old.1.max(new.1))
        }
        (old, Float32 | Float64) if old.is_numeric() => Float64,
        (Float32 | Float64, Int32 | Int64) => Float64,
        (Float32 | Float64, decimal @ Decimal128(..)) => decimal,
        (Date32, local @ Timestamp(_, None)) | (local @ Timestamp(_, None), Date32) => local,
        (Utf8, Binary) | (Binary, Utf8) => Binary,
        (Utf8, _) => Utf8,
        _ => return None,
    })
}

/// Returns the type that holds the values of a column of PostgreSQL or SQLite and a new one, by the rule of exports.
///
/// The column stays as it is if one of the types has no counterpart in Arrow, so the database decides about the value.
pub fn wider_sql_type<'a>(column: &'a str, new: &'a str) -> Option<&'a str> {
    let data_type = |name: &str| {
        Some(match name {
            "boolean" => DataType::Boolean,
            "bigint" => DataType::Int64,
            "float8" | "double precision" | "real" => DataType::Float64,
            "numeric" | "decimal" => decimal(DIGITS_MAX, 0),
            "text" => DataType::Utf8,
            "date" => DataType::Date32,
            "timestamp" | "timestamp without time zone" => DataType::Timestamp(TimeUnit::Microsecond, None),
            "timestamptz" | "timestamp with time zone" => {
                Scalar::Timestamp { nanos: false, utc: true }.data_type()
            }
            "jsonb" => DataType::new_list(DataType::Utf8, true),
            _ => return None,
        })
    };
    let (Some(old), Some(other)) = (data_type(column).filter(|old| !old.is_nested()), data_type(new)) else {
        return Some(column);
    };
    Some(match wider(&old, &other)? {
        // Unlike Arrow's types, `numeric` holds every number.
        wider if wider == old || matches!(old, DataType::Decimal128(..)) => column,
        wider if wider.is_numeric() => "numeric",
        _ => new,
    })
}

/// Returns the type in which a table stores values without nested fields. All formats and readers have these types.
pub(crate) fn stored(data_type: &DataType) -> DataType {
    use DataType::*;
    match data_type {
        Boolean | Float32 | Float64 | Date32 => data_type.clone(),
        Int8 | Int16 | Int32 | UInt8 | UInt16 => Int32,
        Int64 | UInt32 | Duration(_) => Int64,
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => Binary,
        Timestamp(_, zone) => Timestamp(TimeUnit::Microsecond, zone.as_ref().map(|_| "UTC".into())),
        _ => match digits(data_type) {
            Some((whole, scale)) if whole + scale <= DIGITS_MAX => decimal(whole, scale),
            Some(_) => Float64,
            None => Utf8,
        },
    }
}

/// Returns the digits of an exact number before and after the point.
fn digits(data_type: &DataType) -> Option<(i8, i8)> {
    use DataType::*;
    match *data_type {
        Decimal32(all, scale) | Decimal64(all, scale) | Decimal128(all, scale) | Decimal256(all, scale) => {
            Some(((all as i8).saturating_sub(scale), scale))
        }
        UInt64 => Some((20, 0)),
        Int64 => Some((19, 0)),
        _ => data_type.is_integer().then_some((10, 0)),
    }
}

fn decimal(whole: i8, scale: i8) -> DataType {
    DataType::Decimal128(whole.saturating_add(scale).min(DIGITS_MAX) as u8, scale.min(DIGITS_MAX))
}

/// The fields of the keys or the values that an exported table already has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) fields: FieldShapes,
    /// The fields with stored numbers that a wider type would round.
    fixed: Vec<String>,
    /// Whether the number of fields has reached its limit, so that further ones are misfits.
    is_full: bool,
}

impl Published {
    /// Selects the `known` fields that fill one of the `columns`. `column_of` names the column of a field.
    pub(crate) fn new(
        known: &FieldShapes,
        column_of: &dyn Fn(&str) -> String,
        columns: &[String],
        fixed: &[String],
    ) -> Published {
        let fixed = selected(known, column_of, fixed).0.into_keys().collect();
        Published { fields: selected(known, column_of, columns), fixed, is_full: false }
    }

    /// Adds new shapes to the `known` ones, as far as the table allows it. Returns the paths of the misfits.
    pub(crate) fn merge(&mut self, known: &mut FieldShapes, new: FieldShapes) -> Vec<String> {
        let may_overflow = !self.is_full && known.count() + new.count() > FIELDS_MAX;
        let before = may_overflow.then(|| (known.clone(), new.clone()));
        let mut merger = Merger { table: self, path: Vec::new(), misfits: Vec::new() };
        merger.fields(known, &self.fields, new);
        let misfits = merger.misfits;
        if let Some((before, new)) = before.filter(|_| known.count() > FIELDS_MAX) {
            find_maps(known, &self.fields);
            if known.count() > FIELDS_MAX {
                *known = before;
                self.is_full = true;
                return self.merge(known, new);
            }
        }
        misfits
    }
}

/// Returns the fields that are columns, or that contain a selected nested field such as `address.city`.
fn selected(fields: &FieldShapes, column_of: &dyn Fn(&str) -> String, columns: &[String]) -> FieldShapes {
    let selected = fields.0.iter().filter_map(|(name, shape)| {
        let column = column_of(name);
        if columns.contains(&column) {
            return Some((name.clone(), shape.clone()));
        }
        let inner = selected(shape.as_object()?, &|inner| format!("{column}.{inner}"), columns);
        (!inner.0.is_empty()).then(|| (name.clone(), Shape::Object(inner)))
    });
    FieldShapes(selected.collect())
}

/// Returns whether merging these shapes can add fields. Objects beside plain values become JSON, which has none.
fn may_add_fields(known: &Shape, new: &Shape) -> bool {
    (known.is_nested() || known.is_empty()) && new.inner().is_some_and(|fields| !fields.0.is_empty())
}

/// The state of [`Published::merge`].
struct Merger<'a> {
    table: &'a Published,
    /// The names that lead to the current field.
    path: Vec<String>,
    misfits: Vec<String>,
}

impl Merger<'_> {
    fn fields(&mut self, known: &mut FieldShapes, published: &FieldShapes, new: FieldShapes) {
        for (name, new) in new.0 {
            let published = published.0.get(&name).unwrap_or(&Shape::Null);
            if !self.table.is_full && !known.0.contains_key(&name) {
                known.0.insert(name, new);
                continue;
            }
            let shape = known.0.get_mut(&name);
            self.path.push(name);
            let fits = match shape {
                Some(shape) => self.value(shape, published, new),
                None => new == Shape::Null,
            };
            if !fits {
                self.misfits.push(format!("{:.100}", self.path.join(".")));
            }
            self.path.pop();
        }
    }

    /// Widens a shape, and returns whether it holds the new values. Misfits in nested fields are reported separately.
    fn value(&mut self, shape: &mut Shape, published: &Shape, new: Shape) -> bool {
        let item = if let Shape::List(item) | Shape::Map(item) = published { item } else { published };
        match (&mut *shape, new) {
            // No value changes a chosen type. The decoder reports those that do not fit it.
            (known, new) if matches!(known, Shape::Chosen(_)) || known.rejects(&new) => {
                *known = std::mem::replace(known, Shape::Null).merge(new);
            }
            (known, new) if known.is_json() || new == Shape::Null => {}
            // Every type that these values can lead to also holds the stored nulls, `{}` and `""`.
            (known, new)
                if (published.is_empty() || *published == Shape::EmptyText)
                    && !(self.table.is_full && may_add_fields(known, &new)) =>
            {
                *known = std::mem::replace(known, Shape::Null).merge(new);
            }
            (Shape::List(known), Shape::List(new)) | (Shape::Map(known), Shape::Map(new)) => {
                return self.value(known, item, *new);
            }
            (Shape::Map(known), Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. })) => {
                // No early exit, because the later values may still widen the shape.
                let mut all_fit = true;
                for new in fields.0.into_values() {
                    all_fit &= self.value(known, item, new);
                }
                return all_fit;
            }
            (Shape::Undeclared(known), Shape::Undeclared(mut new)) => {
                // If the table has only selected fields of the object, its other keys take no columns.
                if matches!(published, Shape::Undeclared(_)) && known.has_too_many_keys(&new) {
                    new.fields.0.retain(|key, _| known.fields.0.contains_key(key));
                    self.misfits.push(format!("{:.100}", self.path.join(".")));
                }
                known.keys_max = known.keys_max.max(new.keys_max);
                self.fields(
                    &mut known.fields,
                    published.inner().unwrap_or(&FieldShapes::default()),
                    new.fields,
                );
            }
            (
                Shape::Object(known) | Shape::Undeclared(Undeclared { fields: known, .. }),
                Shape::Object(new) | Shape::Undeclared(Undeclared { fields: new, .. }),
            ) => self.fields(known, published.inner().unwrap_or(&FieldShapes::default()), new),
            (known, new) => return !known.is_nested() && !new.is_nested() && self.leaf(known, new),
        }
        true
    }

    fn leaf(&self, shape: &mut Shape, new: Shape) -> bool {
        let merged = shape.clone().merge(new);
        if merged.is_wide() && !shape.is_wide() {
            return false;
        }
        // Stored text stays text, and holds the base64 of later bytes.
        if merged == Shape::Declared(Scalar::Base64) {
            return true;
        }
        let [old, new] = [&*shape, &merged].map(|shape| shape.data_type(&DataType::Null));
        let is_fixed = old.is_numeric() && self.table.fixed.contains(&self.path[0]);
        match wider(&old, &new).filter(|wider| !is_fixed || *wider == old) {
            Some(wider) if wider == stored(&new) => *shape = merged,
            Some(DataType::Utf8) => *shape = Shape::Mixed,
            // No table holds all values of the new type, so take the decimal that holds the most.
            Some(DataType::Decimal128(digits, scale)) => {
                *shape = Shape::Declared(Scalar::Decimal(digits, scale as u8));
                return false;
            }
            _ => return false,
        }
        true
    }
}

/// Replaces the misfits in a decoded field with null, and adds them to `problems`.
pub(crate) fn clear_misfits(shape: &Shape, name: &str, datum: &mut Datum<'_>, problems: &mut Problems) {
    let known = problems.len();
    let fits = holds(shape, datum, problems);
    problems.add_parent(known, name);
    if !fits {
        let value = std::mem::take(datum).to_json();
        problems.add(
            name,
            format!(": expected {}, got {:.200}", shape.expected(), String::from_utf8_lossy(&value)),
        );
    }
}

/// Returns whether a value keeps its meaning in its column. A column itself is more lenient, because the types of a
/// `value_schema` are meant to convert values, such as a number to a time.
fn holds(shape: &Shape, datum: &mut Datum<'_>, problems: &mut Problems) -> bool {
    match (shape, datum) {
        _ if shape.is_json() => true,
        (Shape::Chosen(_), _) | (_, Datum::Null | Datum::Json(_) | Datum::Invalid(_)) => true,
        (Shape::List(item), Datum::List(items)) => items.iter_mut().all(|value| holds(item, value, problems)),
        (Shape::Map(item), Datum::Map(entries)) => {
            entries.iter_mut().all(|(_, value)| holds(item, value, problems))
        }
        (Shape::Map(item), Datum::Record(_, values)) => {
            values.iter_mut().all(|value| holds(item, value, problems))
        }
        (_, Datum::Record(names, values)) if let Some(fields) = shape.as_object() => {
            for (name, value) in names.iter().zip(values).filter(|(_, value)| !value.is_null()) {
                clear_misfits(fields.0.get(name).unwrap_or(&Shape::Null), name, value, problems);
            }
            true
        }
        (_, Datum::List(_) | Datum::Map(_) | Datum::Record(..)) => false,
        (_, datum) => !shape.is_nested() && holds_leaf(&shape.data_type(&DataType::Null), datum),
    }
}

fn holds_leaf(column: &DataType, datum: &Datum<'_>) -> bool {
    match (column, datum) {
        (DataType::Utf8, _)
        | (DataType::Boolean, Datum::Boolean(_))
        | (DataType::Binary, Datum::Bytes(_) | Datum::Text(_))
        | (DataType::Date32, Datum::Date(_))
        | (DataType::Time64(_), Datum::Time(..))
        | (DataType::Float32 | DataType::Float64, Datum::Float(_))
        | (DataType::Float64, Datum::Double(_)) => true,
        (DataType::Timestamp(_, zone), Datum::Timestamp { utc, .. }) => *utc == zone.is_some(),
        (_, Datum::Integer(_) | Datum::Float(_) | Datum::Double(_) | Datum::Decimal(_)) => {
            Numbers::of(&datum.to_json()).is_some_and(|number| number.keep_digits_in(column))
        }
        _ => false,
    }
}
