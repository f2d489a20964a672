//! Infers a value schema from the first records of a scan.
//!
//! | values of a field | type |
//! |---|---|
//! | integers | `long`; if too large `decimal(20, 0)`, which fits every unsigned 64-bit integer, or `decimal(38, 0)` |
//! | numbers with a fraction or an exponent, also mixed with integers or `NaN` and the like (even as strings) | `double` |
//! | `true`, `false` | `boolean` |
//! | strings | `string` |
//! | arrays, objects | `array`, `struct` with inferred element and field types |
//! | only nulls, empty objects, or incompatible types | `string` |
//!
//! Integers never lose a digit: if neither a `double` nor 38 digits can represent one, the field is a `string` with the
//! numbers as they were written.
//!
//! Fields are in the order in which they first appear, so the same records always result in the same schema. Times stay
//! strings, as in Spark, because the sample cannot guarantee that all strings of a field are times.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_schema::{DataType, Field, Fields};

use super::json::{Json, Malformed, Value};
use super::numbers::{Numbers, not_finite};
use super::{ValueSchema, ValueSchemaError};
use crate::source::PartitionSource;
use crate::{
    BatchLimits, BytesLayout, Column, Projection, RawRange, Scan, ScanError, ScanPlan, decode_fetched,
};

/// The maximum number of fields, including nested ones: more indicate objects that are used as maps.
const FIELDS_MAX: usize = 4096;
/// Values nested more deeply than this stay JSON text.
const DEPTH_MAX: usize = 32;

/// An inferred schema.
#[derive(Clone, Debug)]
pub struct Inferred {
    /// The schema.
    pub schema: ValueSchema,
    /// Number of records sampled.
    pub records: usize,
    /// Number of these whose value is not a JSON object; tombstones do not count.
    pub bad: usize,
}

/// Why no schema could be inferred.
#[derive(Debug, thiserror::Error)]
pub enum InferError {
    /// The records could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// No record has an object with fields.
    #[error(
        "no schema can be inferred: none of the first {records} records has a value that is a JSON object with fields; \
         specify a value schema, as in \"carrier string, delay long\""
    )]
    Nothing {
        /// Number of records sampled.
        records: usize,
    },
    /// The objects have too many fields.
    #[error(
        "no schema can be inferred: the values have more than {FIELDS_MAX} different fields; specify a value schema, \
         with `map<string, …>` for objects with arbitrary keys"
    )]
    TooMany,
    /// The inferred schema is invalid.
    #[error(transparent)]
    Schema(#[from] ValueSchemaError),
}

/// Infers a schema from the first `sample` records that `plan` reads from `sources`, one partition after the other.
/// Blocking.
///
/// # Errors
/// [`InferError`].
pub fn infer_values(
    plan: &ScanPlan,
    sources: Vec<Box<dyn PartitionSource>>,
    sample: usize,
) -> Result<Inferred, InferError> {
    let rows = sample.clamp(1, BatchLimits::default().rows);
    let limits = BatchLimits { rows, ..plan.limits };
    let plan = ScanPlan { projection: only_values(), limits, ..plan.clone() };
    let mut scan = Scan::new(plan, sources)?;
    let mut seen = Sample::new(sample);
    while !seen.is_full() {
        let Some(batch) = scan.next_batch()? else { break };
        seen.look_at(&batch)?;
    }
    seen.finish()
}

/// Infers a schema from the first `sample` records of a consumer's poll.
///
/// # Errors
/// [`InferError`].
pub fn infer_fetched(
    fetched: impl IntoIterator<Item: Into<RawRange>>,
    sample: usize,
) -> Result<Inferred, InferError> {
    let mut seen = Sample::new(sample);
    let batches = decode_fetched(&only_values(), BatchLimits::default(), fetched).map_err(ScanError::from)?;
    batches.iter().try_for_each(|batch| seen.look_at(batch))?;
    seen.finish()
}

fn only_values() -> Projection {
    // Cannot fail for a single existing column.
    Projection::new(&[Column::Value], BytesLayout::Binary)
        .unwrap_or_else(|_| Projection::all(BytesLayout::Binary))
}

/// What is known from the records sampled so far.
struct Sample {
    records_max: usize,
    records: usize,
    bad: usize,
    seen: Objects,
}

impl Sample {
    fn new(records_max: usize) -> Sample {
        Sample { records_max, records: 0, bad: 0, seen: Objects::default() }
    }

    fn is_full(&self) -> bool {
        self.records >= self.records_max
    }

    fn look_at(&mut self, batch: &RecordBatch) -> Result<(), InferError> {
        let Some(values) = batch.column_by_name(Column::Value.name()) else { return Ok(()) };
        for value in values.as_binary::<i32>() {
            if self.is_full() {
                break;
            }
            self.records += 1;
            let Some(value) = value else { continue };
            match Objects::of_value(value) {
                Ok(fields) => self.seen.merge(fields),
                Err(_) => self.bad += 1,
            }
            if self.seen.count() > FIELDS_MAX {
                return Err(InferError::TooMany);
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<Inferred, InferError> {
        let Sample { records, bad, seen, .. } = self;
        if seen.order.is_empty() {
            return Err(InferError::Nothing { records });
        }
        Ok(Inferred { schema: ValueSchema::new(&seen.fields(0))?, records, bad })
    }
}

/// The type of the values seen for a field.
enum Shape {
    Null,
    Boolean,
    Number(Numbers),
    Text,
    /// `"NaN"` or the like: either a non-finite number in standard JSON, or just a string.
    NotFinite(Numbers),
    /// Incompatible types.
    Mixed,
    List(Box<Shape>),
    Object(Objects),
}

/// The fields of objects, in the order in which they first appear.
#[derive(Default)]
struct Objects {
    order: Vec<(String, Shape)>,
    index: HashMap<String, usize>,
}

impl Objects {
    /// Returns the fields of a value that is a JSON object.
    fn of_value(value: &[u8]) -> Result<Objects, Malformed> {
        let mut json = Json::new(value);
        let fields = Objects::read(&mut json, 0)?;
        json.end()?;
        Ok(fields)
    }

    fn read(json: &mut Json<'_>, depth: usize) -> Result<Objects, Malformed> {
        let mut fields = Objects::default();
        let mut more = json.open_object().ok_or_else(|| json.malformed("expected a JSON object"))?;
        while more {
            let name = json.name()?.resolve().ok();
            let start = json.position();
            let shape = match Shape::read(json, depth + 1) {
                Ok(shape) => shape,
                // An invalid value only affects its own field.
                Err(_) => {
                    json.rewind(start);
                    json.value().map(|_| Shape::Null)?
                }
            };
            if let Some(name) = name {
                fields.add(name.into_owned(), shape);
            }
            more = json.more_fields()?;
        }
        Ok(fields)
    }

    fn add(&mut self, name: String, shape: Shape) {
        if let Some(&at) = self.index.get(&name) {
            let known = std::mem::replace(&mut self.order[at].1, Shape::Null);
            self.order[at].1 = known.merge(shape);
        } else {
            self.index.insert(name.clone(), self.order.len());
            self.order.push((name, shape));
        }
    }

    fn merge(&mut self, other: Objects) {
        other.order.into_iter().for_each(|(name, shape)| self.add(name, shape));
    }

    fn count(&self) -> usize {
        self.order.iter().map(|(_, shape)| 1 + shape.count()).sum()
    }

    fn fields(&self, depth: usize) -> Fields {
        let field = |(name, shape): &(String, Shape)| Field::new(name, shape.data_type(depth), true);
        self.order.iter().map(field).collect()
    }
}

impl Shape {
    /// Reads the shape of the next value. Values nested deeper than [`DEPTH_MAX`] are treated as text.
    fn read(json: &mut Json<'_>, depth: usize) -> Result<Shape, Malformed> {
        if depth > DEPTH_MAX {
            return json.value().map(|_| Shape::Text);
        }
        if json.at_object() {
            return Objects::read(json, depth).map(Shape::Object);
        }
        if let Some(mut more) = json.open_array() {
            let mut item = Shape::Null;
            while more {
                item = item.merge(Shape::read(json, depth + 1)?);
                more = json.more_elements()?;
            }
            return Ok(Shape::List(Box::new(item)));
        }
        Ok(match json.value()? {
            Value::Word(b"true" | b"false") => Shape::Boolean,
            Value::Word(word) => Numbers::of(word).map_or(Shape::Null, Shape::Number),
            Value::Text(text) => {
                match text.plain().filter(|text| not_finite(text).is_some()).and_then(Numbers::of) {
                    Some(numbers) => Shape::NotFinite(numbers),
                    None => Shape::Text,
                }
            }
            _ => Shape::Text,
        })
    }

    fn merge(self, other: Shape) -> Shape {
        match (self, other) {
            (Shape::Null, shape) | (shape, Shape::Null) => shape,
            (Shape::Boolean, Shape::Boolean) => Shape::Boolean,
            (Shape::NotFinite(one), Shape::NotFinite(_)) => Shape::NotFinite(one),
            (Shape::Number(one), Shape::Number(other) | Shape::NotFinite(other))
            | (Shape::NotFinite(one), Shape::Number(other)) => Shape::Number(one.and(other)),
            (Shape::Text | Shape::NotFinite(_), Shape::Text | Shape::NotFinite(_)) => Shape::Text,
            (Shape::List(one), Shape::List(other)) => Shape::List(Box::new(one.merge(*other))),
            (Shape::Object(mut one), Shape::Object(other)) => {
                one.merge(other);
                Shape::Object(one)
            }
            _ => Shape::Mixed,
        }
    }

    fn count(&self) -> usize {
        match self {
            Shape::List(item) => item.count(),
            Shape::Object(fields) => fields.count(),
            _ => 0,
        }
    }

    fn data_type(&self, depth: usize) -> DataType {
        match self {
            Shape::Boolean => DataType::Boolean,
            Shape::Number(numbers) => numbers.data_type(),
            Shape::List(item) if depth < DEPTH_MAX => {
                DataType::List(Arc::new(Field::new("element", item.data_type(depth + 1), true)))
            }
            Shape::Object(fields) if depth < DEPTH_MAX && !fields.order.is_empty() => {
                DataType::Struct(fields.fields(depth + 1))
            }
            _ => DataType::Utf8,
        }
    }
}
