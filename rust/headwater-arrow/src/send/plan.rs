//! Assigns the columns to the parts of a record, according to the schema and before the first row is sent.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, StructArray, new_empty_array, new_null_array};
use arrow_buffer::NullBuffer;
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Schema};
use headwater_client::RecordHeader;

use super::avro;
use super::avro::AvroRows;
use super::bytes::{BytesColumn, is_bytes, is_text};
use super::encoded::EncodedValues;
use super::error::{PlanError, RowProblem};
use super::headers::{HeadersColumn, is_headers};
use super::input::{index_level, unknown_extension};
use super::json::{Json, JsonColumn, JsonRows};
use super::keys::{is_key, key_column};
use super::numbers::{PartitionColumn, TimestampColumn, is_partition, is_timestamp};
use crate::formats::schemas::Schemas;
use crate::pool::Pool;
use crate::tables::names::{KEY_ERROR, KEY_RAW, VALUE_ERROR, VALUE_RAW, field_of_column};
use crate::tables::projection::{ACTION, Column, KEY_BYTES, TOMBSTONE};
use crate::types::warnings::Warnings;

/// How a value is encoded.
#[derive(Clone, Debug, Default)]
pub enum ValueFormat {
    /// Bytes and strings unchanged, all other types as JSON.
    #[default]
    ByType,
    /// Always JSON, so strings are quoted.
    Json,
    /// Avro, whose schema is registered here.
    Avro(Schemas),
}

/// Which columns are used for what. `None` means that there is none, except for `topic` and `value`.
///
/// The columns `__key`, `__headers` and `__timestamp` of a scan are the defaults. The partition has no default, because
/// it belongs to the topic that was read. Without `value`, `__tombstone` marks null values, a bad row is sent as it was
/// read, no column of the record becomes a field, and a table with only the columns of records is sent as these records.
#[derive(Clone, Debug, Default)]
pub struct SendColumns {
    /// The topic; `None`: each row's topic is in the column `__topic`, or with `value` also in `topic`.
    pub topic: Option<String>,
    /// The key column: bytes, strings, or other scalars, which are sent as text.
    pub key: Option<String>,
    /// The value column; `None`: each row becomes one JSON object, which also has the columns that other arguments
    /// name. Only the row numbers of pandas, and the `__` columns of a scan, are left out.
    pub value: Option<String>,
    /// How the value is encoded.
    pub value_format: ValueFormat,
    /// The headers column: a list of structs with `key` (string) and `value` (bytes or string), or a map.
    pub headers: Option<String>,
    /// The partition column: integers; null selects the partition by key.
    pub partition: Option<String>,
    /// The timestamp column: timestamps, or 64-bit milliseconds since the epoch; null means now.
    pub timestamp: Option<String>,
    /// The size above which the sink rejects a value (default: none).
    pub value_bytes_max: Option<usize>,
    /// The threads that encode the values (default: only the calling one).
    pub pool: Pool,
    /// Receives the warnings.
    pub warnings: Warnings,
}

impl SendColumns {
    fn with_defaults(&self, schema: &Schema) -> SendColumns {
        let fields = schema.fields().iter().filter(|field| index_level(schema, field).is_none());
        let names = || fields.clone().map(|field| field.name().as_str());
        let keeps_bytes = matches!(self.value_format, ValueFormat::ByType);
        // The fields of a decoded table can have the same names, but inference never chooses `int32`.
        let partition = schema.field_with_name(Column::Partition.name());
        let has_raw_partition = partition.is_ok_and(|field| *field.data_type() == DataType::Int32);
        let is_required = |name: &&str| ![Column::Key, Column::Headers].map(Column::name).contains(name);
        let raw_names = Column::ALL.map(Column::name).into_iter().filter(is_required);
        let may_be_raw = self.value.is_none() && keeps_bytes && has_raw_partition;
        let is_raw = may_be_raw && names().filter(is_required).eq(raw_names);
        let roles = [&self.key, &self.headers, &self.partition, &self.timestamp];
        let has_role = |name: &str| roles.iter().any(|role| role.as_deref() == Some(name));
        let is_only_field = |name: &str| Column::from_prefixed_name(name).is_none() && !has_role(name);
        let has_fields = !is_raw && names().any(is_only_field);
        let or_default = |given: &Option<String>, column: Column| {
            let name = match column {
                _ if is_raw => column.name(),
                // A decoded key does not say how it was encoded.
                Column::Key if schema.fields().find(KEY_BYTES).is_some() => KEY_BYTES,
                _ => column.prefixed_name(),
            };
            given.clone().or_else(|| schema.fields().find(name).map(|_| name.to_owned()))
        };
        SendColumns {
            value: if keeps_bytes && !has_fields {
                or_default(&self.value, Column::Value)
            } else {
                self.value.clone()
            },
            key: or_default(&self.key, Column::Key),
            headers: or_default(&self.headers, Column::Headers),
            timestamp: or_default(&self.timestamp, Column::Timestamp),
            ..self.clone()
        }
    }
}

/// A column of the data: its index and name.
#[derive(Clone)]
struct SourceColumn {
    index: usize,
    name: String,
}

enum ValuePlan {
    Bytes(SourceColumn),
    Column(SourceColumn, FieldRef),
    Object(Vec<usize>, FieldRef),
    /// No column has a field, as in a poll of only tombstones. This is the index of the column that marks them.
    Tombstones(usize),
}

/// The columns used for sending.
pub(super) struct SendPlan {
    topic: Option<SourceColumn>,
    key: Option<SourceColumn>,
    value: ValuePlan,
    headers: Option<SourceColumn>,
    partition: Option<SourceColumn>,
    timestamp: Option<SourceColumn>,
    tombstone: Option<SourceColumn>,
    /// The bytes of the keys and the values that a scan could not decode. They replace the other columns of their row.
    bad_keys: Option<SourceColumn>,
    bad_values: Option<SourceColumn>,
    /// Whether the keys come from a scan, and no column distinguishes tombstones from values without fields.
    hides_tombstones: bool,
    json: Json,
    format: ValueFormat,
    /// The topic of all rows; empty if a column names it.
    pub(super) only_topic: String,
}

const BYTES: &str = "a string or binary type";
const SCALAR: &str = "a string, binary, number, boolean, date or time type";
const UNDECODED: &str = "a string or binary type, or the column `__key_bytes` beside it";
const HEADERS: &str = "list<struct<key: string, value: binary>> or map<string, binary>";
const TIMESTAMP: &str = "a timestamp or date type, or int64 (milliseconds since the epoch)";

impl SendPlan {
    pub(super) fn new(schema: &Schema, columns: &SendColumns) -> Result<Self, PlanError> {
        let find = |role, name: &Option<String>, accepts: fn(&DataType) -> bool, expected| {
            name.as_ref().map(|name| find_column(schema, role, name, accepts, expected)).transpose()
        };
        let columns = &columns.with_defaults(schema);
        let column = if columns.value.is_some() {
            Column::Topic.name_in(schema)
        } else {
            Column::Topic.prefixed_name()
        };
        let topic = match columns.topic {
            Some(_) => None,
            None if schema.index_of(column).is_err() => {
                return Err(PlanError::NoTopic { column, present: names(schema) });
            }
            None => Some(find_column(schema, "topic", column, is_text, "a string type")?),
        };
        let is_decoded_key = columns.key.as_deref() == Some(Column::Key.prefixed_name());
        let key = if is_decoded_key {
            // As text, a key that was read from Avro would become another key.
            find("key", &columns.key, is_bytes, UNDECODED)?
        } else {
            find("key", &columns.key, is_key, SCALAR)?
        };
        let headers = find("headers", &columns.headers, is_headers, HEADERS)?;
        let partition = find("partition", &columns.partition, is_partition, "an integer type")?;
        let timestamp = find("timestamp", &columns.timestamp, is_timestamp, TIMESTAMP)?;
        let scan_column = |name: &str| {
            (columns.value.is_none() && schema.fields().find(name).is_some()).then(|| name.to_owned())
        };
        let tombstone =
            find("value", &scan_column(TOMBSTONE), |found| *found == DataType::Boolean, "a boolean type")?;
        let action = find("value", &scan_column(ACTION), is_text, "a string type")?;
        let tombstone = tombstone.or(action);
        let bad_keys = find("key", &scan_column(KEY_RAW).filter(|_| is_decoded_key), is_bytes, BYTES)?;
        let bad_values = find("value", &scan_column(VALUE_RAW), is_bytes, BYTES)?;
        let json = Json::of_records(columns.value_bytes_max);
        let value = match (value_plan(schema, columns, &json), &tombstone) {
            (Err(PlanError::NoValue { .. }), Some(markers)) => ValuePlan::Tombstones(markers.index),
            (value, _) => value?,
        };
        if let (ValueFormat::Avro(_), ValuePlan::Column(_, field) | ValuePlan::Object(_, field)) =
            (&columns.value_format, &value)
        {
            avro::check(&new_empty_array(field.data_type())).map_err(PlanError::NoAvro)?;
        }
        let has_scanned_key = is_decoded_key || columns.key.as_deref() == Some(KEY_BYTES);
        let hides_tombstones = has_scanned_key && tombstone.is_none();
        let format = columns.value_format.clone();
        let only_topic = columns.topic.clone().unwrap_or_default();
        Ok(Self {
            topic,
            key,
            value,
            headers,
            partition,
            timestamp,
            tombstone,
            bad_keys,
            bad_values,
            hides_tombstones,
            json,
            format,
            only_topic,
        })
    }

    /// Returns the column readers for one batch.
    pub(super) fn readers<'a>(&'a self, batch: &RecordBatch) -> Result<Readers<'a>, ArrowError> {
        fn reader<T>(
            column: &Option<SourceColumn>,
            batch: &RecordBatch,
            new: fn(&ArrayRef) -> Result<T, ArrowError>,
        ) -> Result<Option<(T, String)>, ArrowError> {
            column
                .as_ref()
                .map(|source| Ok((new(batch.column(source.index))?, source.name.clone())))
                .transpose()
        }
        let headers = reader(&self.headers, batch, HeadersColumn::new)?;
        Ok(Readers {
            topic: reader(&self.topic, batch, BytesColumn::new)?.map(|(column, _)| column),
            key: reader(&self.key, batch, key_column)?.map(|(column, _)| column),
            value: self.value_column(batch, &self.json)?,
            bad_keys: reader(&self.bad_keys, batch, BytesColumn::new)?.map(|(column, _)| column),
            bad_values: reader(&self.bad_values, batch, BytesColumn::new)?.map(|(column, _)| column),
            headers: headers.and_then(|(column, name)| Some((column?, name))),
            partition: reader(&self.partition, batch, PartitionColumn::new)?,
            timestamp: reader(&self.timestamp, batch, TimestampColumn::new)?,
        })
    }

    /// Fails if a row needs a value, and no column has one.
    pub(super) fn check_has_values(&self, batch: &RecordBatch) -> Result<(), PlanError> {
        let ValuePlan::Tombstones(markers) = self.value else { return Ok(()) };
        match rows_with_values(batch.column(markers)) {
            Ok(rows) if rows.null_count() == rows.len() => Ok(()),
            _ => Err(PlanError::NoValue { present: names(batch.schema_ref()) }),
        }
    }

    /// Warns if the records of a batch will differ from its fields, or from the records that it was read from.
    pub(super) fn check_rows(&self, batch: &RecordBatch, warnings: &Warnings) {
        let ValuePlan::Object(fields, _) = &self.value else { return };
        let has_values =
            |source: &SourceColumn| batch.column(source.index).logical_null_count() < batch.num_rows();
        if self.bad_values.as_ref().is_some_and(has_values) {
            warnings.add(format!(
                "bad rows are sent as the bytes in `{VALUE_RAW}`, without any changes to their fields; to send the \
                 fields, drop that column"
            ));
        }
        if !self.hides_tombstones {
            return;
        }
        let parts = fields.iter().copied().chain(self.bad_values.as_ref().map(|source| source.index));
        let nulls: Option<Vec<_>> = parts.map(|index| batch.column(index).logical_nulls()).collect();
        let Some(nulls) = nulls else { return };
        if (0..batch.num_rows()).any(|row| nulls.iter().all(|column| column.is_null(row))) {
            warnings.add(format!(
                "rows whose fields are all null are sent as a value with null fields, which does not delete their key; if \
                 they were tombstones, read them with `{TOMBSTONE}` in `columns`, and keep that column"
            ));
        }
    }

    /// Returns whether the values must be encoded, and are not just bytes.
    pub(super) fn encodes(&self) -> bool {
        !matches!(self.value, ValuePlan::Bytes(_) | ValuePlan::Tombstones(_))
    }

    /// Returns false if all values can certainly be written. In Avro, that depends on the registered schemas.
    pub(super) fn value_may_fail(&self, batch: &RecordBatch) -> Result<bool, ArrowError> {
        Ok(match self.value_column(batch, &self.json)? {
            ValueColumn::Bytes(_) => false,
            ValueColumn::Json(column) => column.may_fail(),
            ValueColumn::Avro(..) => true,
        })
    }

    /// Encodes the values of a batch on any thread. `None` if one of them fails, or needs a request to the registry.
    pub(super) fn encode(&self, batch: &RecordBatch) -> Option<EncodedValues> {
        // Each thread has its own errors.
        let json = Json::of_records(Some(self.json.bytes_max));
        let mut encoded = EncodedValues::default();
        let topics = self
            .topic
            .as_ref()
            .map(|source| BytesColumn::new(batch.column(source.index)))
            .transpose()
            .ok()?;
        let column = self.value_column(batch, &json).ok()?;
        let mut values = column.rows(false).ok()?;
        for row in 0..batch.num_rows() {
            let topic =
                topics.as_ref().and_then(|topics| topics.get(row)).unwrap_or(self.only_topic.as_bytes());
            encoded.push(values.of(row, topic).ok()?, batch.num_rows())?;
        }
        Some(encoded)
    }

    fn value_column<'a>(
        &'a self,
        batch: &RecordBatch,
        json: &'a Json,
    ) -> Result<ValueColumn<'a>, ArrowError> {
        let encoded = |field, array| match &self.format {
            ValueFormat::Avro(registry) => ValueColumn::Avro(registry, array, json.bytes_max),
            _ => ValueColumn::Json(json.column(field, array)),
        };
        Ok(match &self.value {
            ValuePlan::Bytes(source) => ValueColumn::Bytes(BytesColumn::new(batch.column(source.index))?),
            ValuePlan::Tombstones(_) => {
                ValueColumn::Bytes(BytesColumn::new(&new_null_array(&DataType::Binary, batch.num_rows()))?)
            }
            ValuePlan::Column(source, field) => encoded(field, Arc::clone(batch.column(source.index))),
            ValuePlan::Object(indices, field) => {
                let DataType::Struct(fields) = field.data_type() else {
                    return Err(ArrowError::SchemaError("the value is not a struct".into()));
                };
                let columns = indices.iter().map(|index| Arc::clone(batch.column(*index))).collect();
                let markers = self.tombstone.as_ref().map(|source| batch.column(source.index));
                let nulls = markers.map(rows_with_values).transpose()?;
                let rows =
                    StructArray::try_new_with_length(fields.clone(), columns, nulls, batch.num_rows())?;
                encoded(field, Arc::new(rows))
            }
        })
    }
}

/// Reads `__tombstone`, or the column `__action` of an exported table.
fn rows_with_values(markers: &ArrayRef) -> Result<NullBuffer, ArrowError> {
    if let Some(tombstones) = markers.as_boolean_opt() {
        return Ok(tombstones.iter().map(|is_tombstone| is_tombstone != Some(true)).collect());
    }
    let actions = BytesColumn::new(markers)?;
    Ok((0..markers.len()).map(|row| actions.get(row) != Some(&b"tombstone"[..])).collect())
}

fn value_plan(schema: &Schema, columns: &SendColumns, json: &Json) -> Result<ValuePlan, PlanError> {
    let check = |field: &FieldRef| {
        if matches!(columns.value_format, ValueFormat::Avro(_)) {
            return Ok(());
        }
        json.check(field).map_err(|reason| PlanError::NoJson { column: field.name().clone(), reason })
    };
    if let Some(name) = &columns.value {
        let source = find_column(schema, "value", name, |_| true, "")?;
        let field = &schema.fields()[source.index];
        if matches!(columns.value_format, ValueFormat::ByType) && is_bytes(field.data_type()) {
            return Ok(ValuePlan::Bytes(source));
        }
        check(field)?;
        return Ok(ValuePlan::Column(source, Arc::clone(field)));
    }
    let is_sent = |index: &usize| {
        let field = schema.field(*index);
        Column::from_prefixed_name(field.name()).is_none()
            && ![ACTION, KEY_BYTES, KEY_ERROR, KEY_RAW, TOMBSTONE, VALUE_ERROR, VALUE_RAW]
                .contains(&field.name().as_str())
            && index_level(schema, field).is_none()
    };
    let indices: Vec<usize> = (0..schema.fields().len()).filter(is_sent).collect();
    if indices.is_empty() {
        return Err(PlanError::NoValue { present: names(schema) });
    }
    let fields: Vec<FieldRef> = indices.iter().map(|index| Arc::clone(&schema.fields()[*index])).collect();
    for field in &fields {
        find_column(schema, "value", field.name(), |_| true, "")?;
        check(field)?;
    }
    let unescaped = fields.iter().map(|field| {
        let name = field_of_column(field.name());
        // Optional columns such as `__type` are written too.
        let is_free = name != field.name()
            && fields.iter().all(|other| field_of_column(other.name()) != name || other == field);
        if is_free { Arc::new(Field::clone(field).with_name(name)) } else { field.clone() }
    });
    Ok(ValuePlan::Object(indices, Arc::new(Field::new_struct("", Vec::from_iter(unescaped), false))))
}

fn find_column(
    schema: &Schema,
    role: &'static str,
    name: &str,
    accepts: fn(&DataType) -> bool,
    expected: &'static str,
) -> Result<SourceColumn, PlanError> {
    let mut found = schema.fields().iter().enumerate().filter(|(_, field)| field.name() == name);
    let Some((index, field)) = found.next() else {
        return Err(PlanError::NoColumn { role, column: name.into(), present: names(schema) });
    };
    if found.next().is_some() {
        return Err(PlanError::Ambiguous { role, column: name.into() });
    }
    if let Some(extension) = unknown_extension(field) {
        return Err(PlanError::Extension { column: name.into(), extension: extension.into() });
    }
    if !accepts(field.data_type()) {
        let found = field.data_type().clone();
        return Err(PlanError::WrongType { role, column: name.into(), found, expected });
    }
    Ok(SourceColumn { index, name: name.into() })
}

fn names(schema: &Schema) -> Vec<String> {
    schema.fields().iter().map(|field| field.name().clone()).collect()
}

enum ValueColumn<'a> {
    Bytes(BytesColumn),
    Json(JsonColumn<'a>),
    /// With the size at which it gives up on a row.
    Avro(&'a Schemas, ArrayRef, usize),
}

impl ValueColumn<'_> {
    fn rows(&self, may_register: bool) -> Result<ValueRows<'_>, ArrowError> {
        Ok(match self {
            ValueColumn::Bytes(column) => ValueRows::Bytes(column),
            ValueColumn::Json(column) => ValueRows::Json(column.rows()?),
            ValueColumn::Avro(registry, array, bytes_max) => {
                ValueRows::Avro(AvroRows::new(registry, array, *bytes_max, may_register))
            }
        })
    }
}

/// The columns of one batch, read row by row.
pub(super) struct Readers<'a> {
    topic: Option<BytesColumn>,
    key: Option<BytesColumn>,
    value: ValueColumn<'a>,
    bad_keys: Option<BytesColumn>,
    bad_values: Option<BytesColumn>,
    headers: Option<(HeadersColumn, String)>,
    partition: Option<(PartitionColumn, String)>,
    timestamp: Option<(TimestampColumn, String)>,
}

impl Readers<'_> {
    #[inline]
    pub(super) fn topic(&self, row: usize) -> Option<&[u8]> {
        self.topic.as_ref()?.get(row)
    }

    #[inline]
    pub(super) fn key(&self, row: usize) -> Option<&[u8]> {
        self.bad_keys.as_ref().and_then(|keys| keys.get(row)).or_else(|| self.key.as_ref()?.get(row))
    }

    /// Returns the original value of a bad row.
    #[inline]
    pub(super) fn bad_value(&self, row: usize) -> Option<&[u8]> {
        self.bad_values.as_ref()?.get(row)
    }

    #[inline]
    pub(super) fn partition(&self, row: usize) -> Result<Option<i32>, RowProblem> {
        self.partition.as_ref().map_or(Ok(None), |(column, name)| column.get(row, name))
    }

    #[inline]
    pub(super) fn timestamp(&self, row: usize) -> Result<Option<i64>, RowProblem> {
        self.timestamp.as_ref().map_or(Ok(None), |(column, name)| column.get(row, name))
    }

    #[inline]
    pub(super) fn headers<'a>(
        &'a self,
        row: usize,
        into: &mut Vec<RecordHeader<'a>>,
    ) -> Result<(), RowProblem> {
        self.headers.as_ref().map_or(Ok(()), |(column, name)| column.fill(row, name, into))
    }

    /// Returns the reader of the values. It is separate from the others because it needs a mutable buffer for JSON.
    pub(super) fn value(&self) -> Result<ValueRows<'_>, ArrowError> {
        self.value.rows(true)
    }
}

/// The values of a batch, read row by row.
pub(super) enum ValueRows<'a> {
    Bytes(&'a BytesColumn),
    Json(JsonRows<'a>),
    Avro(AvroRows<'a>),
    /// Another thread has encoded them.
    Encoded(EncodedValues),
}

impl ValueRows<'_> {
    /// Returns the value of a row; null is a tombstone.
    #[inline]
    pub(super) fn of(&mut self, row: usize, topic: &[u8]) -> Result<Option<&[u8]>, RowProblem> {
        match self {
            Self::Bytes(column) => Ok(column.get(row)),
            Self::Json(rows) => rows.of(row),
            Self::Avro(rows) => rows.of(row, topic),
            Self::Encoded(values) => Ok(values.get(row)),
        }
    }
}
