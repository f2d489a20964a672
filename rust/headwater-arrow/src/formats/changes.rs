//! The rule by which records change a table: which row a record identifies, what it does to that row, and which fields
//! it leaves unchanged.
//!
//! The current state, exports, jobs and sinks all ask this module, so one topic gives the same table in each of them.
//! The decoder marks each record with its action, whichever fields are selected. Keys and placeholders are examined
//! in decoded columns, which may also come from an export.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::builder::{LargeBinaryBuilder, LargeStringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, ArrayRef, BooleanArray, Int32Array, Int64Array, LargeBinaryArray, StructArray};
use arrow_cast::cast;
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, DataType};
use headwater_client::partitioner::partition_for_key;

use super::cell::Cell;
use super::debezium::Evidence;
use super::framing::{Frame, Name};
use super::model::DecodeBudget;
use super::options::Envelope;
use super::writer::{Content, Writer};
use super::{connect, debezium};
use crate::values::datum::Datum;
use crate::values::limit::DecodeLimit;

/// What Debezium writes in place of a large value that an update has not changed.
const PLACEHOLDER: &[u8] = b"__debezium_unavailable_value";
/// The same in base64 and in hex, as a value of a JSON column, as an `hstore`, and in an array of UUIDs.
const OTHER_PLACEHOLDERS: [&[u8]; 5] = [
    b"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    b"5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    b"\"__debezium_unavailable_value\"",
    br#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
    b"b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];
/// A zero and a schema id.
const FRAME_BYTES: usize = 5;

/// A key in canonical form: without white space, the order of its fields, and its schema.
enum Key {
    /// Plain text or other bytes.
    Plain,
    /// A JSON string, number or object. The fields of an object are sorted.
    Json(Cell),
}

impl Key {
    fn read(bytes: &[u8]) -> Key {
        let payload = connect::split(bytes).map(|(_, payload)| payload);
        let json = payload.or(matches!(bytes, [b'{' | b'"', ..]).then_some(bytes));
        match json.map(|json| Cell::of_json(json, &mut DecodeBudget::within(DecodeLimit::default()))) {
            Some(Ok(mut cell)) => {
                sort_fields(&mut cell);
                Key::Json(cell)
            }
            _ => Key::Plain,
        }
    }
}

fn sort_fields(cell: &mut Cell) {
    if let Cell::Object(fields) = cell {
        fields.sort_by(|(one, _), (other, _)| one.cmp(other));
        fields.iter_mut().for_each(|(_, inner)| sort_fields(inner));
    }
}

/// Returns the text in a key that is a JSON string.
pub(super) fn unquoted(key: &[u8]) -> Option<String> {
    match key.starts_with(b"\"").then(|| Key::read(key))? {
        Key::Json(Cell::Text(text)) => Some(text),
        _ => None,
    }
}

/// Returns bytes that are equal for the keys of one row, and null for a missing key. A second call changes nothing.
///
/// The text `ann` and the JSON string `"ann"` stay two keys, because a word count may have both. A schema id is ignored
/// before a JSON object, and with `has_schemas` before any bytes. Otherwise a first zero may begin a number.
///
/// # Errors
/// A decoded key has a list or a map.
pub fn canonical_keys(keys: &ArrayRef, has_schemas: bool) -> Result<ArrayRef, ArrowError> {
    let mut canonical = LargeBinaryBuilder::with_capacity(keys.len(), 0);
    if !matches!(keys.data_type(), DataType::Binary | DataType::LargeBinary | DataType::BinaryView) {
        let mut texts = vec![String::new(); keys.len()];
        append_fields(keys, &mut texts)?;
        canonical.extend(texts.iter().enumerate().map(|(row, text)| keys.is_valid(row).then_some(text)));
        return Ok(Arc::new(canonical.finish()));
    }
    canonical.extend(bytes_of(keys)?.iter().map(|key| {
        let framed =
            key?.split_at_checked(FRAME_BYTES).filter(|(frame, _)| frame[0] == 0).map(|(_, rest)| rest);
        Some(match (Key::read(framed.unwrap_or(key?)), framed) {
            // Kafka Connect's envelope around a missing key.
            (Key::Json(Cell::Null), None) => return None,
            (Key::Json(cell), _)
                if framed.is_none() || matches!(&cell, Cell::Object(fields) if !fields.is_empty()) =>
            {
                cell.into_datum().to_json().into()
            }
            (_, Some(rest)) if has_schemas => [&[0; FRAME_BYTES], rest].concat().into(),
            _ => Cow::Borrowed(key?),
        })
    }));
    Ok(Arc::new(canonical.finish()))
}

/// Returns the bytes with which each canonical key still names its schema, or null. Equal keys can differ in these.
///
/// # Errors
/// The keys are neither bytes nor text.
pub fn key_frames(canonical: &ArrayRef, has_schemas: bool) -> Result<ArrayRef, ArrowError> {
    let is_kept = |frame: &Frame<'_>| match frame.name {
        Name::Glue(_) | Name::Fingerprint(_) => true,
        // With schemas, `canonical_keys` lets other keys begin with zeros too.
        Name::Apicurio(_) => !has_schemas,
        Name::Confluent(_) | Name::Azure(_) | Name::Container => false,
    };
    let keys = bytes_of(canonical)?;
    let frames = keys.iter().map(|key| {
        let frame = Frame::of(key?, None)?;
        (is_kept(&frame) && !frame.rest.is_empty()).then_some(frame.start)
    });
    Ok(Arc::new(frames.collect::<LargeBinaryArray>()))
}

/// Returns the partition in which Kafka's default partitioner puts each key. A null counts as an empty key.
///
/// # Errors
/// The keys are neither bytes nor text.
pub fn key_partitions(keys: &ArrayRef, count: usize) -> Result<ArrayRef, ArrowError> {
    let keys = bytes_of(keys)?;
    let partitions = keys.iter().map(|key| partition_for_key(key.unwrap_or_default(), count));
    Ok(Arc::new(Int32Array::from_iter_values(partitions)))
}

/// Returns for each column of `ranks`, and for each row, the index of the highest row with the same key and partition.
/// Among equal ranks, that is the last one. A null rank does not count, so the result can be null too.
///
/// # Errors
/// The keys are neither bytes nor text, or another column does not have integers.
pub fn last_rows(
    keys: &ArrayRef,
    partitions: &ArrayRef,
    ranks: &[ArrayRef],
) -> Result<Vec<ArrayRef>, ArrowError> {
    let integers = |column: &ArrayRef| -> Result<Int64Array, ArrowError> {
        Ok(cast(column, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
    };
    let keys = bytes_of(keys)?;
    let partitions = integers(partitions)?;
    let mut numbers = HashMap::with_capacity_and_hasher(keys.len(), ahash::RandomState::new());
    let mut groups = Vec::with_capacity(keys.len());
    for (row, partition) in partitions.values().iter().enumerate() {
        let next = numbers.len();
        groups.push(*numbers.entry((keys.value(row), *partition)).or_insert(next));
    }
    let group_count = numbers.len();
    drop(numbers);

    let mut columns: Vec<ArrayRef> = Vec::new();
    for ranks in ranks {
        let ranks = integers(ranks)?;
        let mut highest = vec![None; group_count];
        for (row, (group, rank)) in (0i64..).zip(groups.iter().zip(&ranks)) {
            highest[*group] = highest[*group].max(rank.map(|rank| (rank, row)));
        }
        let rows = groups.iter().map(|group| highest[*group].map(|(_, row)| row));
        columns.push(Arc::new(rows.collect::<Int64Array>()));
    }
    Ok(columns)
}

/// Appends each value of a decoded key with its length. A null adds nothing, so a new field changes no earlier key.
fn append_fields(column: &ArrayRef, texts: &mut [String]) -> Result<(), ArrowError> {
    if let Some(fields) = column.as_struct_opt() {
        return fields.fields().iter().zip(fields.columns()).try_for_each(|(field, column)| {
            let present = texts.iter_mut().enumerate().filter(|(row, _)| column.is_valid(*row));
            present.for_each(|(_, text)| text.push_str(field.name()));
            append_fields(column, texts)
        });
    }
    if column.data_type().is_nested() {
        return Err(ArrowError::InvalidArgumentError(
            "keys with lists or maps cannot be compared".to_owned(),
        ));
    }
    // Without its zone, a timestamp is formatted without a database of zones.
    let column = match column.data_type() {
        DataType::Timestamp(..) => &cast(column, &DataType::Int64)?,
        _ => column,
    };
    let formatter = ArrayFormatter::try_new(column, &FormatOptions::new())?;
    for (row, text) in texts.iter_mut().enumerate().filter(|(row, _)| column.is_valid(*row)) {
        let value = formatter.value(row).try_to_string()?;
        text.extend([":", &value.len().to_string(), ":", &value]);
    }
    Ok(())
}

/// How a reader with named key columns reads keys.
pub struct KeyColumns<'a> {
    /// The columns. A single one also takes a key that has no such field.
    pub names: &'a [String],
    /// Whether a key with further fields is invalid.
    pub is_exact: bool,
    /// Whether the user has said that keys are plain text, so that quotes belong to them.
    pub is_text: bool,
}

impl KeyColumns<'_> {
    /// Returns the text of each column, which is null if a key lacks it or is invalid.
    ///
    /// # Errors
    /// The keys are neither bytes nor text.
    pub fn read(&self, keys: &ArrayRef) -> Result<Vec<ArrayRef>, ArrowError> {
        let mut columns: Vec<_> = self.names.iter().map(|_| LargeStringBuilder::new()).collect();
        for bytes in &bytes_of(keys)? {
            let mut key = bytes.map(|bytes| if self.is_text { Key::Plain } else { Key::read(bytes) });
            for (name, column) in self.names.iter().zip(&mut columns) {
                column.append_option(
                    key.as_mut().zip(bytes).and_then(|(key, bytes)| self.text(key, bytes, name)),
                );
            }
        }
        Ok(columns.iter_mut().map(|column| Arc::new(column.finish()) as _).collect())
    }

    fn text<'b>(&self, key: &mut Key, bytes: &'b [u8], name: &str) -> Option<Cow<'b, str>> {
        let cell = match key {
            Key::Json(Cell::Object(fields))
                if let Some(at) = fields.iter().position(|(own, _)| own == name) =>
            {
                (!self.is_exact || fields.len() == self.names.len())
                    .then(|| std::mem::take(&mut fields[at].1))?
            }
            _ if self.names.len() > 1 => return None,
            Key::Plain | Key::Json(Cell::Object(_)) => {
                return str::from_utf8(bytes).ok().map(Cow::Borrowed);
            }
            Key::Json(single) => std::mem::take(single),
        };
        match cell {
            Cell::Null => None,
            Cell::Text(text) => Some(text.into()),
            other => String::from_utf8(other.into_datum().to_json()).ok().map(Cow::Owned),
        }
    }
}

/// What a record does to the table of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// It replaces the row of its key.
    Upsert,
    /// It is a change event that deletes that row.
    Delete,
    /// It deletes that row, because its value is null or decodes to null.
    Tombstone,
    /// It deletes all rows.
    Truncate,
    /// Its value cannot be decoded, or is a change event that cannot be applied.
    Unknown,
}

impl Action {
    /// Returns the value of the column `__action`.
    pub(crate) fn name(self) -> Option<&'static str> {
        match self {
            Action::Upsert => Some("upsert"),
            Action::Delete => Some("delete"),
            Action::Tombstone => Some("tombstone"),
            Action::Truncate => Some("truncate"),
            Action::Unknown => None,
        }
    }

    /// Returns the action of a value that was read with this envelope.
    #[inline(always)]
    pub(crate) fn of(content: &Content<'_>, writer: Option<&Writer>, envelope: Option<Envelope>) -> Action {
        // Without an envelope, the reader has left change events as they are. Only a flat one is still its row.
        let is_unopened =
            |evidence| !matches!(evidence, Some(Evidence::None | Evidence::Suspected | Evidence::Flat));
        let operation = match content {
            Content::Datum { datum: Datum::Null, .. } => return Action::Tombstone,
            _ if !Action::depends_on_fields(envelope) => return Action::Upsert,
            Content::Json(text) if envelope.is_none() => {
                let is_wrapped = connect::split(text).is_some();
                match Evidence::of_json(text) {
                    evidence if is_wrapped || is_unopened(evidence) => None,
                    Some(Evidence::Flat) => debezium::operation_of_json(text),
                    _ => return Action::Upsert,
                }
            }
            Content::Json(text) => debezium::operation_of_json(text),
            Content::Datum { datum, .. }
                if writer
                    .is_some_and(|writer| writer.output.flattens || writer.evidence == Evidence::Flat) =>
            {
                debezium::operation_of_datum(datum)
            }
            _ if is_unopened(writer.map(|writer| writer.evidence)) => None,
            _ => return Action::Upsert,
        };
        match operation {
            None => Action::Unknown,
            Some("d") => Action::Delete,
            Some(debezium::TRUNCATE) => Action::Truncate,
            Some(_) => Action::Upsert,
        }
    }

    /// Returns false if the envelope makes every value an ordinary row.
    pub(crate) fn depends_on_fields(envelope: Option<Envelope>) -> bool {
        !matches!(envelope, Some(Envelope::Absent | Envelope::Connect))
    }
}

/// Returns which rows of a column have a placeholder instead of a value; `None` if none has.
///
/// # Errors
/// [`ArrowError`] would be a bug in this crate.
pub fn unchanged(column: &ArrayRef) -> Result<Option<BooleanArray>, ArrowError> {
    let flags: Vec<bool> = match column.data_type() {
        DataType::Utf8 => {
            column.as_string::<i32>().iter().map(|text| is_placeholder(text.map(str::as_bytes))).collect()
        }
        DataType::Utf8View => {
            column.as_string_view().bytes_iter().map(|text| is_placeholder(Some(text))).collect()
        }
        DataType::LargeUtf8 | DataType::Binary | DataType::LargeBinary | DataType::BinaryView => {
            bytes_of(column)?.iter().map(is_placeholder).collect()
        }
        DataType::List(_) => unchanged_lists(column.as_list::<i32>().iter())?,
        DataType::LargeList(_) => unchanged_lists(column.as_list::<i64>().iter())?,
        DataType::Map(..) => {
            let keys = |entries: Option<StructArray>| entries.map(|entries| entries.column(0).clone());
            unchanged_lists(column.as_map().iter().map(keys))?
        }
        DataType::Struct(fields)
            if let Some(at) = fields.iter().position(|field| field.name().as_bytes() == PLACEHOLDER) =>
        {
            (0..column.len()).map(|row| column.as_struct().column(at).is_valid(row)).collect()
        }
        _ => return Ok(None),
    };
    let flags = flags.into_iter().enumerate().map(|(row, flag)| Some(flag && column.is_valid(row)));
    Ok(Some(flags.collect::<BooleanArray>()).filter(|flags| flags.true_count() > 0))
}

fn unchanged_lists(lists: impl Iterator<Item = Option<ArrayRef>>) -> Result<Vec<bool>, ArrowError> {
    let is_unchanged = |items: Option<ArrayRef>| match items {
        Some(items) if items.len() == 1 => Ok(unchanged(&items)?.is_some()),
        Some(items) if items.len() == PLACEHOLDER.len() && items.data_type().is_integer() => {
            Ok(spells_placeholder(cast(&items, &DataType::Int64)?.as_primitive::<Int64Type>().iter()))
        }
        _ => Ok(false),
    };
    lists.map(is_unchanged).collect()
}

/// Like [`unchanged`], for one value of a sink's row.
pub(super) fn is_unchanged(cell: &Cell) -> bool {
    match cell {
        Cell::Text(text) => is_placeholder(Some(text.as_bytes())),
        Cell::Bytes(bytes) => is_placeholder(Some(bytes)),
        Cell::Object(fields) => matches!(&fields[..], [(name, _)] if name.as_bytes() == PLACEHOLDER),
        Cell::List(items) if items.len() == 1 => is_unchanged(&items[0]),
        Cell::List(items) => spells_placeholder(
            items.iter().map(|item| if let Cell::Integer(n) = item { Some(*n) } else { None }),
        ),
        _ => false,
    }
}

fn is_placeholder(value: Option<&[u8]>) -> bool {
    value.is_some_and(|value| value == PLACEHOLDER || OTHER_PLACEHOLDERS.contains(&value))
}

/// Returns whether the numbers are the bytes of the placeholder, which is how Debezium marks an unchanged array of
/// numbers.
fn spells_placeholder(numbers: impl Iterator<Item = Option<i64>>) -> bool {
    numbers.eq(PLACEHOLDER.iter().map(|byte| Some(i64::from(*byte))))
}

fn bytes_of(column: &ArrayRef) -> Result<LargeBinaryArray, ArrowError> {
    Ok(cast(column, &DataType::LargeBinary)?.as_binary().clone())
}

#[cfg(test)]
mod tests {
    use base64::Engine;

    use super::*;

    fn canonical(key: &[u8], has_schemas: bool) -> Vec<u8> {
        let keys: ArrayRef = Arc::new(LargeBinaryArray::from(vec![key]));
        let once = canonical_keys(&keys, has_schemas).unwrap();
        assert_eq!(&canonical_keys(&once, has_schemas).unwrap(), &once);
        once.as_binary::<i64>().value(0).to_vec()
    }

    #[test]
    fn keys_differ_only_by_their_content() {
        let plain = canonical(br#"{"a":1,"b":"x"}"#, true);
        for same in [
            &br#"{ "b": "\u0078", "a": 1 }"#[..],
            br#"{"schema":{"type":"struct","name":"v2"},"payload":{"a":1,"b":"x"}}"#,
            b"\0\0\0\0\x07{\"a\":1,\"b\":\"x\"}",
        ] {
            assert_eq!(canonical(same, true), plain);
        }
        assert_eq!(canonical(b"\0\0\0\0\x01\x02", true), canonical(b"\0\0\0\0\x09\x02", true));
        assert_ne!(
            canonical(&5i64.to_be_bytes(), false),
            canonical(&(5i64 + (1 << 32)).to_be_bytes(), false)
        );
        assert_ne!(canonical(b"ann", false), canonical(b"\"ann\"", false));
        assert_eq!(canonical(b"{ann", false), b"{ann");
    }

    #[test]
    fn the_placeholder_of_bytes_is_base64() {
        assert_eq!(
            base64::engine::general_purpose::STANDARD.encode(PLACEHOLDER).as_bytes(),
            OTHER_PLACEHOLDERS[0]
        );
    }
}
