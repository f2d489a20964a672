//! The records of some rows, whose keys and timestamps come from the fields of their JSON values.

use std::sync::Arc;

use arrow_array::builder::{Int64Builder, LargeBinaryBuilder};
use arrow_array::{
    Array, ArrayRef, BinaryArray, Int64Array, LargeBinaryArray, ListArray, RecordBatch, StringArray,
    StructArray, UInt64Array,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{ArrowError, Field, TimeUnit};
use headwater_error::{Explain, Explanation};

use super::cells::{self, DateOrder, ShortYear};
use crate::send::spelling;
use crate::tables::projection::header_fields;
use crate::values::encoding;
use crate::values::iso_times::Moment;
use crate::values::json::{Json, Value, compact_json, shown};

/// Where the key of a record comes from.
#[derive(Clone, Debug, Default)]
pub enum Key {
    /// It has none.
    #[default]
    None,
    /// The text of one field.
    Field(String),
    /// A JSON object of these fields.
    Object(Vec<String>),
}

/// How a row becomes a record. A name with dots can also be the path of a nested field.
#[derive(Clone, Debug)]
pub struct RecordFields {
    /// The key.
    pub key: Key,
    /// The field with the timestamp.
    pub timestamp: Option<String>,
    /// The order of day and month, if the user has chosen it.
    pub date_order: Option<DateOrder>,
    /// The largest key plus value.
    pub bytes_max: usize,
    /// The setting that raises `bytes_max`.
    pub bytes_setting: String,
}

impl RecordFields {
    pub(super) fn too_large(&self) -> Explanation {
        format!("the record is larger than `{}`, which is {}", self.bytes_setting, self.bytes_max).into()
    }
}

/// One record for each row.
#[derive(Clone, Debug)]
pub struct Records {
    /// The values. That of a bad row is the row as it was read.
    pub values: LargeBinaryArray,
    /// The keys.
    pub keys: LargeBinaryArray,
    /// The timestamps, in ms since 1970.
    pub timestamps: Int64Array,
    /// The number of each row in its file, from 1.
    pub rows: UInt64Array,
    /// The indexes of the bad rows in ascending order, and what is wrong with them.
    pub problems: Vec<(usize, Explanation)>,
}

impl Records {
    /// Returns up to `count` records from `start` on, and fewer once their values have reached `bytes_max`.
    pub fn slice(&self, start: usize, count: usize, bytes_max: usize) -> Records {
        let start = start.min(self.rows.len());
        let starts = &self.values.value_offsets()[start..self.rows.len()];
        let count = starts.partition_point(|at| ((at - starts[0]) as usize) < bytes_max).min(count);
        let problems = self.problems.iter().filter(|(at, _)| (start..start + count).contains(at));
        Records {
            values: self.values.slice(start, count),
            keys: self.keys.slice(start, count),
            timestamps: self.timestamps.slice(start, count),
            rows: self.rows.slice(start, count),
            problems: problems.map(|(at, problem)| (at - start, problem.clone())).collect(),
        }
    }

    /// Returns the size of all values.
    pub fn value_bytes(&self) -> usize {
        let offsets = self.values.value_offsets();
        (offsets[self.rows.len()] - offsets[0]) as usize
    }

    /// Returns the columns `value`, `key` and `timestamp`, and `headers` with this name and value in each row.
    ///
    /// # Errors
    /// The headers are too large for one array.
    pub fn to_batch(&self, header: Option<(&str, &str)>) -> Result<RecordBatch, ArrowError> {
        let mut columns: Vec<(&str, ArrayRef)> = vec![
            ("value", Arc::new(self.values.clone())),
            ("key", Arc::new(self.keys.clone())),
            ("timestamp", Arc::new(self.timestamps.clone())),
        ];
        if let Some((name, value)) = header {
            let count = self.rows.len();
            let pairs: Vec<ArrayRef> = vec![
                Arc::new(StringArray::new_repeated(name, count)),
                Arc::new(BinaryArray::new_repeated(value.as_bytes(), count)),
            ];
            let pairs = StructArray::try_new(header_fields(), pairs, None)?;
            let item = Arc::new(Field::new("item", pairs.data_type().clone(), true));
            let offsets = OffsetBuffer::from_lengths(std::iter::repeat_n(1, count));
            columns.push(("headers", Arc::new(ListArray::try_new(item, offsets, Arc::new(pairs), None)?)));
        }
        RecordBatch::try_from_iter(columns)
    }

    /// Returns the time in the field `name` of each record, in ms since 1970.
    ///
    /// # Errors
    /// A row lacks the field, or has something else in it.
    pub fn times(&self, name: &str, order: Option<DateOrder>) -> Result<Vec<Option<i64>>, Explanation> {
        let time = |at| {
            time_of(self.values.value(at), name, order)
                .map_err(|problem| problem.context(&format!("row {}", self.rows.value(at))))
        };
        (0..self.rows.len()).map(time).collect()
    }
}

/// Collects records. The caller appends a value to `out`, and then ends its row.
pub(super) struct RecordsBuilder<'a> {
    pub(super) out: Vec<u8>,
    fields: &'a RecordFields,
    offsets: Vec<i64>,
    key: Vec<u8>,
    keys: LargeBinaryBuilder,
    timestamps: Int64Builder,
    rows: Vec<u64>,
    problems: Vec<(usize, Explanation)>,
}

impl<'a> RecordsBuilder<'a> {
    pub(super) fn new(fields: &'a RecordFields, bytes: usize) -> Self {
        Self {
            out: Vec::with_capacity(bytes),
            fields,
            offsets: vec![0],
            key: Vec::new(),
            keys: LargeBinaryBuilder::new(),
            timestamps: Int64Builder::new(),
            rows: Vec::new(),
            problems: Vec::new(),
        }
    }

    fn start(&self) -> usize {
        self.offsets[self.rows.len()] as usize
    }

    /// Removes what has been appended for the current row.
    pub(super) fn restart_row(&mut self) {
        self.out.truncate(self.start());
    }

    /// Ends a row. `key` is its key if the fields name none.
    pub(super) fn end_row(&mut self, row: u64, key: Option<&[u8]>) {
        let value = &self.out[self.start()..];
        self.key.clear();
        let found = match &self.fields.key {
            Key::None => Ok(key),
            Key::Field(name) => field_key(value, name, &mut self.key),
            Key::Object(names) => object_key(value, names, &mut self.key),
        };
        let parts = found.and_then(|key| {
            if value.len() + key.map_or(0, <[u8]>::len) > self.fields.bytes_max {
                return Err(self.fields.too_large());
            }
            Ok((key, timestamp_of(value, self.fields)?))
        });
        match parts {
            Ok((key, timestamp)) => {
                self.keys.append_option(key);
                self.timestamps.append_option(timestamp);
                self.offsets.push(self.out.len() as i64);
                self.rows.push(row);
            }
            Err(problem) => self.end_bad_row(row, problem),
        }
    }

    pub(super) fn end_bad_row(&mut self, row: u64, problem: Explanation) {
        self.problems.push((self.rows.len(), problem));
        self.keys.append_null();
        self.timestamps.append_null();
        self.offsets.push(self.out.len() as i64);
        self.rows.push(row);
    }

    pub(super) fn finish(mut self) -> Records {
        Records {
            values: LargeBinaryArray::new(OffsetBuffer::new(self.offsets.into()), self.out.into(), None),
            keys: self.keys.finish(),
            timestamps: self.timestamps.finish(),
            rows: self.rows.into(),
            problems: self.problems,
        }
    }
}

fn field_key<'a>(value: &[u8], name: &str, out: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>, Explanation> {
    match field(value, name)? {
        Value::Word(b"null") => return Ok(None),
        Value::Text(text) => {
            let text = text.resolve().map_err(|problem| problem.context(&format!("the field `{name}`")))?;
            out.extend_from_slice(text.as_bytes());
        }
        other => out.extend_from_slice(other.source()),
    }
    Ok(Some(out))
}

fn object_key<'a>(
    value: &[u8],
    names: &[String],
    out: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, Explanation> {
    let mut compact = String::new();
    for name in names {
        out.push(if out.is_empty() { b'{' } else { b',' });
        spelling::text(out, name);
        out.push(b':');
        compact.clear();
        compact_json(field(value, name)?.source(), &mut compact)
            .map_err(|problem| problem.context(&format!("the field `{name}`")))?;
        out.extend_from_slice(compact.as_bytes());
    }
    out.push(b'}');
    Ok(Some(out))
}

fn timestamp_of(value: &[u8], fields: &RecordFields) -> Result<Option<i64>, Explanation> {
    let Some(name) = &fields.timestamp else { return Ok(None) };
    match time_of(value, name, fields.date_order)? {
        Some(..0) => {
            Err(format!("the field `{name}` is before 1970, which the timestamp of a record cannot be")
                .with_hint("name no field for the timestamp; the values still have this one"))
        }
        time => Ok(time),
    }
}

/// Returns the milliseconds since 1970 in a field. A time without a zone is in UTC.
fn time_of(value: &[u8], name: &str, order: Option<DateOrder>) -> Result<Option<i64>, Explanation> {
    let found = field(value, name)?;
    let text = match found {
        Value::Word(b"null") => return Ok(None),
        Value::Text(text) => text.resolve().unwrap_or_default(),
        other => String::from_utf8_lossy(other.source()),
    };
    let text = text.trim().as_bytes();
    let iso = |text: &[u8]| Some(Moment::parse(text)?.count(TimeUnit::Millisecond)?.0);
    let number = || i64::try_from(encoding::time(text, None)?.div_euclid(1_000_000)).ok();
    // ISO 8601 without hyphens. As a count since 1970, eight digits are too few for `number`.
    let compact = || {
        let day = Some(text).filter(|text| text.len() == "20120102".len())?;
        iso(&[&day[..4], &day[4..6], &day[6..]].join(&b'-'))
    };
    let is_in_this_era = text.starts_with(b"19") || text.starts_with(b"20");
    if let Some(ms) = iso(text).or_else(number).or_else(|| compact().filter(|_| is_in_this_era)) {
        return Ok(Some(ms));
    }
    let written = |order, is_chosen| {
        let mut quoted = Vec::new();
        cells::date(text, order, is_chosen, &mut quoted)?;
        iso(&quoted[1..quoted.len() - 1])
    };
    let both =
        |is_chosen| [DateOrder::DayFirst, DateOrder::MonthFirst].map(|order| written(order, is_chosen));
    let time = match (order, both(false)) {
        (Some(order), _) => written(order, true),
        (None, [one, other]) => one.filter(|_| one == other && ShortYear::of(text).is_none()),
    };
    time.map(Some).ok_or_else(|| {
        let start = format!("the field `{name}` has {}", shown(&found));
        if order.is_none() && both(true) != [None, None] {
            return choose_date_order(&format!("{start}, which can be read as different dates"));
        }
        format!("{start}, which is not a time")
            .with_hint("it needs a date such as `2026-01-31 09:30`, or seconds or milliseconds since 1970")
    })
}

pub(super) fn choose_date_order(message: &str) -> Explanation {
    message
        .with_hint("choose `date_order=\"day-first\"` or `date_order=\"month-first\"`")
        .mentions("date_order", None)
}

fn field<'a>(value: &'a [u8], name: &str) -> Result<Value<'a>, Explanation> {
    find_field(value, name).ok_or_else(|| {
        let mut names = Vec::new();
        find_member(value, |name, _| {
            names.push(format!("`{name}`"));
            None
        });
        let message = format!("there is no field `{name}`");
        if names.is_empty() {
            return message
                .with_hint("the row is not a JSON object; for a table, choose `format=\"csv\"`")
                .mentions("format", None);
        }
        message.with_hint(&format!("the row has {}", names.join(", ")))
    })
}

fn find_field<'a>(object: &'a [u8], path: &str) -> Option<Value<'a>> {
    find_member(object, |name, value| match path.strip_prefix(name)? {
        "" => Some(value),
        rest => find_field(value.source(), rest.strip_prefix('.')?),
    })
}

/// Returns the first result of `select` for the members of an object.
fn find_member<'a>(
    object: &'a [u8],
    mut select: impl FnMut(&str, Value<'a>) -> Option<Value<'a>>,
) -> Option<Value<'a>> {
    let mut json = Json::new(object);
    let mut has_more = json.open_object()?;
    while has_more {
        let name = json.name().ok()?.resolve().unwrap_or_default();
        if let Some(found) = select(&name, json.value().ok()?) {
            return Some(found);
        }
        has_more = json.more_fields().ok()?;
    }
    None
}
