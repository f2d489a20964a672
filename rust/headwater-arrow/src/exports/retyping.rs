//! Gives the rows of a table other types, when the user asks for that. The topic may no longer have their records.
//!
//! A bad row still has its bytes. So inference continues with these, no longer limited by the stored types, and they
//! are decoded again. Any other value only exists in its column, and gets its new type through its JSON text: the
//! decoder's own columns read that, so a retyped value follows the rules of a scan.
//!
//! Deliberately absent: making a good row bad. It has no bytes to keep, so a value that does not fit is an error.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    Array, ArrayRef, ListArray, MapArray, RecordBatch, StructArray, make_array, new_null_array,
};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, TimeUnit};
use arrow_select::concat::concat_batches;
use arrow_select::interleave::interleave;
use headwater_record::{BatchBuilder, Compression, RecordHeader};

use super::ExportError;
use super::columns::{TableColumns, name_of};
use super::convert::microseconds;
use super::split::{bytes, headers};
use crate::formats::changes::{Action, unchanged};
use crate::formats::options::{Format, Part};
use crate::send::json::Json as JsonFormat;
use crate::sources::RawBatches;
use crate::tables::decoder::BatchLimits;
use crate::tables::fields::row::Row;
use crate::tables::fields::row_state::RowState;
use crate::tables::inferred::Inferred;
use crate::tables::inferrer::Inferrer;
use crate::tables::names::{KEY_ERROR, KEY_RAW, VALUE_ERROR, VALUE_RAW};
use crate::tables::options::TableOptions;
use crate::tables::poll::{RawRange, decode_fetched};
use crate::tables::projection::{ACTION, Column, ColumnSource, Projection};
use crate::types::ddl::map_of;
use crate::types::retype::{fields_inside, map_fields, with_type};
use crate::types::shape::DEPTH_MAX;
use crate::types::widening::stored;
use crate::values::encoding::{is_json, is_stored_duration};
use crate::values::json::{Json, Malformed};

/// Adds the records of the bad rows in `batches` to an inference.
///
/// # Errors
/// [`ExportError::Decode`], and those of `batches`.
pub fn infer_bad_rows(
    inferred: &mut Inferred,
    table: &TableOptions,
    topic: &Arc<str>,
    batches: &mut dyn Iterator<Item = Result<RecordBatch, ExportError>>,
) -> Result<(), ExportError> {
    let mut inferrer = Inferrer::begin(inferred, table, topic, true)?;
    let projection = Projection::viewing(&inferrer.columns(), []);
    for rows in batches {
        let rows = rows?;
        let records = decode(&projection, topic, &rows, &bad_rows(&rows))?;
        inferrer.add_rows(&records, 0..records.num_rows())?;
    }
    inferrer.end();
    Ok(())
}

/// Converts the rows of a table to the types of a scan.
pub struct Retyping {
    topic: Arc<str>,
    projection: Projection,
    columns: TableColumns,
    is_current: bool,
}

impl Retyping {
    /// Compares the `stored` columns of a table with a `projection` that keeps bad rows, and of which the table leaves
    /// out the `hidden` columns. With `is_current`, its rows have the earlier values that a change event leaves out.
    ///
    /// # Errors
    /// [`ExportError::LeftOut`].
    pub fn new(
        topic: Arc<str>,
        projection: Projection,
        stored: &TableColumns,
        hidden: &[String],
        is_current: bool,
    ) -> Result<Retyping, ExportError> {
        let old = stored.0.fields();
        let new = TableColumns::new(Fields::empty()).widen(projection.schema())?;
        let is_wanted = |field: &&FieldRef| {
            old.find(field.name()).is_some()
                || !(is_error_column(field.name()) || hidden.contains(field.name()))
        };
        let error_columns = old.iter().filter(|field| is_error_column(field.name()));
        let error_columns = error_columns.filter(|field| new.0.fields().find(field.name()).is_none());
        let new = new.0.fields().iter().filter(is_wanted).chain(error_columns).cloned().collect();
        let columns = TableColumns::new(in_stored_order(old, &new, "")?);
        Ok(Retyping { topic, projection, columns, is_current })
    }

    /// Returns the new columns. The stored ones keep their order, and come first.
    pub fn columns(&self) -> &TableColumns {
        &self.columns
    }

    /// Converts rows that have all their stored columns, and adds to `warnings`.
    ///
    /// # Errors
    /// [`ExportError::Unconvertible`].
    pub fn rows(&self, rows: &RecordBatch, warnings: &mut Vec<String>) -> Result<RecordBatch, ExportError> {
        let format = self.projection.typed(Part::Value).map(|typed| typed.decoding.value.format);
        let has_base64 = matches!(format, Some(Format::Json | Format::JsonSchema | Format::Csv));
        let conversion = Conversion { has_base64 };
        let stored = with_durations(rows)?;
        let converted = conversion.fields(stored.as_struct(), self.projection.schema().fields(), "")?;
        let converted = self.with_columns(&converted.into(), warnings)?;
        self.repair(converted, warnings)
    }

    fn with_columns(
        &self,
        rows: &RecordBatch,
        warnings: &mut Vec<String>,
    ) -> Result<RecordBatch, ExportError> {
        self.columns.convert(rows, warnings).map_err(|error| match error {
            ExportError::Incompatible { column, to, .. } => {
                ExportError::Unconvertible { column, to, value: "a stored value".to_owned() }
            }
            other => other,
        })
    }

    /// Decodes the bytes of the bad rows again. A field that gets no value from them keeps its stored one.
    fn repair(&self, rows: RecordBatch, warnings: &mut Vec<String>) -> Result<RecordBatch, ExportError> {
        let mut bad = bad_rows(&rows);
        // A record without a valid key is not a row of the current state, whatever its types are.
        if let Some(keys) = rows.column_by_name(Column::Key.prefixed_name()).filter(|_| self.is_current) {
            bad.retain(|row| keys.is_valid(*row));
        }
        if bad.is_empty() {
            return Ok(rows);
        }
        let decoded = decode(&self.projection, &self.topic, &rows, &bad)?;
        // A deletion that could not be decoded at the time of the export is not a row either.
        let actions = decoded.column_by_name(ACTION).filter(|_| self.is_current).cloned();
        let is_row = |at| {
            let action = actions.as_ref().map(|actions| actions.as_string::<i32>());
            action.is_none_or(|action| action.is_null(at) || Some(action.value(at)) == Action::Upsert.name())
        };
        let decoded = self.with_columns(&decoded, warnings)?;
        let mut columns = rows.columns().to_vec();
        for (source, name) in self.projection.sources().iter().zip(self.projection.names()) {
            let (part, is_field) = match source {
                ColumnSource::Field(part, ..) => (*part, true),
                ColumnSource::Type | ColumnSource::SchemaId | ColumnSource::Action => (Part::Value, true),
                ColumnSource::Error(part) | ColumnSource::Raw(part) => (*part, false),
                _ => continue,
            };
            let (Some((index, _)), Some(raw)) = (rows.schema_ref().fields().find(name), raw(&rows, part))
            else {
                continue;
            };
            let new = decoded.column(index);
            let placeholders = if self.is_current { unchanged(new)? } else { None };
            let has_value =
                |at| new.is_valid(at) && placeholders.as_ref().is_none_or(|marks| !marks.value(at));
            let mut sources = Vec::from_iter((0..rows.num_rows()).map(|row| (0, row)));
            for (at, row) in bad.iter().enumerate() {
                if raw.is_valid(*row) && (part == Part::Key || is_row(at)) && (!is_field || has_value(at)) {
                    sources[*row] = (1, at);
                }
            }
            columns[index] = interleave(&[rows.column(index), new], &sources)?;
        }
        Ok(RecordBatch::try_new(rows.schema(), columns)?)
    }
}

/// Returns rows whose stored durations have that type again. As numbers, they would be read in the unit of a new type.
fn with_durations(rows: &RecordBatch) -> Result<ArrayRef, ArrowError> {
    fn restored(field: &FieldRef) -> FieldRef {
        Arc::new(match is_stored_duration(field) {
            true => Field::new(field.name(), DataType::Duration(TimeUnit::Microsecond), true),
            false => Field::clone(field).with_data_type(map_fields(field.data_type(), &restored)),
        })
    }

    let rows = StructArray::from(rows.clone());
    let data_type = map_fields(rows.data_type(), &restored);
    with_type(Arc::new(rows), &data_type)
}

/// Returns whether a column has the reasons or the bytes of bad rows.
fn is_error_column(name: &str) -> bool {
    [VALUE_ERROR, VALUE_RAW, KEY_ERROR, KEY_RAW].contains(&name)
}

fn raw(rows: &RecordBatch, part: Part) -> Option<&ArrayRef> {
    rows.column_by_name(if part == Part::Key { KEY_RAW } else { VALUE_RAW })
}

/// Returns the numbers of the rows that have the bytes of their key or value.
fn bad_rows(rows: &RecordBatch) -> Vec<usize> {
    let parts = Vec::from_iter([Part::Key, Part::Value].into_iter().filter_map(|part| raw(rows, part)));
    (0..rows.num_rows()).filter(|row| parts.iter().any(|raw| raw.is_valid(*row))).collect()
}

/// Makes records of the bytes in some rows, and decodes them. The part of a record that was not bad is null.
fn decode(
    projection: &Projection,
    topic: &Arc<str>,
    rows: &RecordBatch,
    selected: &[usize],
) -> Result<RecordBatch, ExportError> {
    let unbuildable = |error| ArrowError::ExternalError(Box::new(error));
    let mut builder = BatchBuilder::new(Compression::None);
    for row in selected {
        let [key, value] = [Part::Key, Part::Value].map(|part| bytes(raw(rows, part)?, *row));
        // A header can have the id of the schema.
        let pairs = rows.column_by_name(Column::Headers.prefixed_name()).map(|lists| headers(lists, *row));
        let pairs =
            pairs.into_iter().flatten().map(|(key, value)| RecordHeader { key: key.as_bytes(), value });
        builder.append(0, key, value, &Vec::from_iter(pairs)).map_err(unbuildable)?;
    }
    let mut batches = Vec::new();
    if !selected.is_empty() {
        let raw = RawBatches::new(builder.finish().map_err(unbuildable)?);
        let mut next = Some(0);
        while let Some(start) = next {
            let range = start..selected.len() as i64;
            let records = RawRange { topic: topic.clone(), partition: 0, raw: raw.clone(), range };
            let (decoded, unread) = decode_fetched(projection, BatchLimits::default(), [records])?;
            batches.extend(decoded);
            next = unread.map(|unread| unread.offset);
        }
    }
    Ok(concat_batches(projection.schema(), &batches)?)
}

/// Returns the `new` fields of all levels in the order of the `old` ones, by which a table finds their names.
fn in_stored_order(old: &Fields, new: &Fields, parent: &str) -> Result<Fields, ExportError> {
    let mut fields = Vec::new();
    for field in old {
        let path = format!("{parent}{}", field.name());
        let (_, own) = new.find(field.name()).ok_or_else(|| ExportError::LeftOut { column: path.clone() })?;
        fields.push(field_in_stored_order(field, own, &path)?.into());
    }
    fields.extend(new.iter().filter(|field| old.find(field.name()).is_none()).cloned());
    Ok(fields.into())
}

fn field_in_stored_order(old: &Field, new: &Field, path: &str) -> Result<Field, ExportError> {
    use DataType::{List, Map, Struct, Utf8};
    let data_type = match (old.data_type(), new.data_type()) {
        (Struct(old), Struct(new)) => Struct(in_stored_order(old, new, &format!("{path}."))?),
        (List(old), List(new)) => List(field_in_stored_order(old, new, path)?.into()),
        (Map(..), Map(..)) => map_of(Utf8, field_in_stored_order(item(old), item(new), path)?),
        (_, other) => other.clone(),
    };
    Ok(new.clone().with_data_type(data_type))
}

/// Returns the field of a list's elements or a map's values, and any other field unchanged.
fn item(field: &Field) -> &Field {
    match field.data_type() {
        DataType::List(item) | DataType::LargeList(item) => item,
        DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => &pair[1],
        _ => field,
    }
}

/// Converts the values that [`TableColumns::convert`] rejects, and leaves the others to it.
struct Conversion {
    /// Whether bytes are base64 in the records. Otherwise text is converted to its UTF-8 bytes.
    has_base64: bool,
}

impl Conversion {
    fn fields(&self, array: &StructArray, new: &Fields, parent: &str) -> Result<StructArray, ExportError> {
        let mut fields = Vec::new();
        let mut columns = Vec::new();
        for (from, column) in array.fields().iter().zip(array.columns()) {
            let to = new.find(from.name()).map_or(from, |(_, to)| to);
            let (field, column) = self.values(column, from, to, &format!("{parent}{}", from.name()))?;
            fields.push(field);
            columns.push(column);
        }
        Ok(StructArray::try_new_with_length(fields.into(), columns, array.nulls().cloned(), array.len())?)
    }

    fn values(
        &self,
        array: &ArrayRef,
        from: &Field,
        to: &Field,
        path: &str,
    ) -> Result<(FieldRef, ArrayRef), ExportError> {
        use DataType::{LargeList, List, Map, Struct};
        let nulls = array.nulls().cloned();
        let converted: ArrayRef = match (from.data_type(), to.data_type()) {
            _ if array.null_count() == array.len() => new_null_array(to.data_type(), array.len()),
            (Struct(_), Struct(fields)) => {
                Arc::new(self.fields(array.as_struct(), fields, &format!("{path}."))?)
            }
            (List(_), List(_) | LargeList(_)) => {
                let lists = array.as_list::<i32>();
                let (field, values) = self.values(lists.values(), item(from), item(to), path)?;
                Arc::new(ListArray::try_new(field, lists.offsets().clone(), values, nulls)?)
            }
            (Map(field, _), Map(..)) => {
                let maps = array.as_map();
                let (value, values) = self.values(maps.values(), item(from), item(to), path)?;
                let pair = vec![maps.entries().fields()[0].clone(), value];
                let entries = StructArray::try_new(pair.into(), vec![maps.keys().clone(), values], None)?;
                let field = Field::clone(field).with_data_type(entries.data_type().clone());
                Arc::new(MapArray::try_new(field.into(), maps.offsets().clone(), entries, nulls, false)?)
            }
            _ if self.only_widens(from, to) => array.clone(),
            _ => self.through_json(array, from, to, path)?,
        };
        let field = to.clone().with_data_type(converted.data_type().clone()).with_nullable(true);
        Ok((field.into(), converted))
    }

    fn only_widens(&self, from: &Field, to: &Field) -> bool {
        match (from.data_type(), to.data_type()) {
            (old, new) if old.is_nested() || new.is_nested() || is_json(from) != is_json(to) => false,
            (DataType::Utf8, DataType::Binary) => !self.has_base64,
            (old, DataType::Duration(_)) => matches!(old, DataType::Duration(_)),
            (old, new) => *old == stored(new) || old.is_numeric() && new.is_numeric(),
        }
    }

    fn through_json(
        &self,
        array: &ArrayRef,
        from: &Field,
        to: &Field,
        path: &str,
    ) -> Result<ArrayRef, ExportError> {
        let unwritable = |problem: String| ArrowError::JsonError(problem);
        let format = JsonFormat::without_null_fields();
        let field = Arc::new(from.clone());
        let column = format.column(&field, array.clone());
        let mut texts = column.rows()?;
        let mut target = Target::new(to)?;
        for row in 0..array.len() {
            let Some(text) = texts.of(row).map_err(|problem| unwritable(problem.to_string()))? else {
                target.column.null();
                continue;
            };
            if !target.add(text) {
                let value = format!("the stored value {:.100}", String::from_utf8_lossy(text));
                return Err(ExportError::Unconvertible { column: path.to_owned(), to: name_of(to), value });
            }
        }
        let converted = target.column.finish()?.remove(0);
        if !fits_microseconds(&converted)? {
            let value = "all stored values in the microseconds of a table".to_owned();
            return Err(ExportError::Unconvertible { column: path.to_owned(), to: name_of(to), value });
        }
        Ok(converted)
    }
}

/// Returns whether a table can store the timestamps and durations of all levels exactly.
fn fits_microseconds(array: &ArrayRef) -> Result<bool, ArrowError> {
    if let DataType::Timestamp(unit, _) | DataType::Duration(unit) = array.data_type() {
        let (_, loss) = microseconds(cast(array, &DataType::Int64)?.as_primitive(), *unit);
        return Ok(loss.is_none());
    }
    for child in array.to_data().child_data() {
        if !fits_microseconds(&make_array(child.clone()))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn contains(field: &Field, is_wanted: &dyn Fn(&DataType) -> bool) -> bool {
    let data_type = field.data_type();
    is_wanted(data_type) || fields_inside(data_type).into_iter().any(|field| contains(field, is_wanted))
}

/// A column that only takes the JSON values that it holds without a loss.
struct Target {
    column: Row,
    field: FieldRef,
    /// A struct ignores the fields that it does not name.
    may_skip_fields: bool,
    object: Vec<u8>,
}

impl Target {
    fn new(field: &Field) -> Result<Target, ArrowError> {
        let may_skip_fields = contains(item(field), &|kind| matches!(kind, DataType::Struct(_)));
        let field = Arc::new(field.clone().with_name("value"));
        Ok(Target {
            column: Row::new(&vec![field.clone()].into())?,
            field,
            may_skip_fields,
            object: Vec::new(),
        })
    }

    /// Appends a value, or returns false.
    fn add(&mut self, text: &[u8]) -> bool {
        // A text column has an array or an object as its JSON.
        let nested = Json::new(text).nested_in_text();
        let values = nested.as_ref().map_or(text, |nested| nested.as_bytes());
        let Some(count) = count_values(values).filter(|_| text.trim_ascii() != b"null") else { return false };
        self.object.clear();
        self.object.extend([br#"{"value":"#, text, b"}"].into_iter().flatten());
        let rows = self.column.rows();
        let mut state = RowState::unlimited();
        let is_read = self.column.read(&mut Json::new(&self.object), &mut state).is_ok();
        let is_exact = is_read && state.problems.is_empty() && state.rounded.is_empty();
        let fits = is_exact && (!self.may_skip_fields || count == 0 || self.count_kept() >= Some(count));
        if !fits {
            self.column.truncate(rows);
        }
        fits
    }

    /// Returns how many of the values in `object` the column keeps.
    fn count_kept(&self) -> Option<usize> {
        let mut alone = Row::new(&vec![self.field.clone()].into()).ok()?;
        alone.read(&mut Json::new(&self.object), &mut RowState::unlimited()).ok()?;
        let format = JsonFormat::without_null_fields();
        let column = format.column(&self.field, alone.finish().ok()?.pop()?);
        count_values(column.rows().ok()?.of(0).ok()??)
    }
}

/// Returns the number of values in a JSON text that are not null, `""` or nested; `None` if it is invalid.
fn count_values(text: &[u8]) -> Option<usize> {
    fn count(json: &mut Json<'_>, depth: usize) -> Result<usize, Malformed> {
        let mut found = 0;
        if depth > DEPTH_MAX {
            return json.value().map(|_| 1);
        }
        if let Some(mut more) = json.open_object() {
            while more {
                json.name()?;
                found += count(json, depth + 1)?;
                more = json.more_fields()?;
            }
        } else if let Some(mut more) = json.open_array() {
            while more {
                found += count(json, depth + 1)?;
                more = json.more_elements()?;
            }
        } else if !json.null() {
            found = usize::from(json.value()?.source() != b"\"\"");
        }
        Ok(found)
    }

    let mut json = Json::new(text);
    let found = count(&mut json, 0).ok()?;
    json.end().ok().map(|()| found)
}
