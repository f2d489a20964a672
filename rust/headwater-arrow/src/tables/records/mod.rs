//! The columns of a `RecordBatch` under construction.

mod binary;
mod constants;
mod headers;

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    ArrayRef, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions, StringArray,
    TimestampMillisecondArray,
};
use arrow_buffer::Buffer;
use arrow_schema::ArrowError;
use binary::BinaryColumn;
use constants::{Constants, Run};
use headers::HeadersColumn;
use headwater_error::{Explain, Explanation};
use headwater_record::{RecordView, TopicPartition};

use super::error::DecodeError;
use super::projection::{Column, ColumnSource, Projection};
use super::requested_types::cast_column;
use super::survey::Survey;
use super::value_decoder::{Decoded, Extras, RowsInProgress, Undecodable, ValueDecoder, Values, Version};
use crate::formats::changes::Action;
use crate::formats::options::Part;

/// A block of copied batches is closed when it reaches this size.
const COPIES_BYTES_MAX: usize = 1 << 20;

/// The buffer that contains a record's bytes, for columns that point into it.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    /// Index of the buffer in the batch under construction.
    pub(crate) index: u32,
    /// The address of its first byte. For a copy, the address that this byte would have before the original.
    pub(crate) address: usize,
}

/// The columns of one batch under construction.
pub(crate) struct Columns {
    projection: Projection,
    rows: usize,
    bytes: usize,
    key: Option<BinaryColumn>,
    value: Option<BinaryColumn>,
    typed: Option<ValueDecoder>,
    typed_key: Option<ValueDecoder>,
    // Also collected when keys or values are decoded or text, for the error message of a bad one.
    offsets: Option<Vec<i64>>,
    timestamps: Option<Vec<i64>>,
    headers: Option<HeadersColumn>,
    runs: Vec<Run>,
    blocks: Vec<Buffer>,
    /// The index of the block that collects small batches, and its bytes so far.
    copies: Option<(usize, Vec<u8>)>,
    constants: Constants,
    /// The collected records of which [`Columns::take`] has only returned a part. The last `rows` of them remain.
    rest: Option<Collected>,
    /// The survey of all appended records, if one is taken.
    pub(super) survey: Option<Survey>,
}

impl Columns {
    pub(crate) fn new(projection: Projection) -> Columns {
        let extras = Extras { schemas: projection.names_schemas(), actions: projection.has_actions() };
        let [key, value] = [(Part::Key, Extras::default()), (Part::Value, extras)]
            .map(|(part, extras)| Some(ValueDecoder::new(projection.typed(part)?, part, extras)));
        Columns::with_decoders(projection, key, value)
    }

    /// Returns empty columns for another thread. See [`ValueDecoder::fork`].
    pub(crate) fn fork(&self) -> Columns {
        let [key, value] =
            [&self.typed_key, &self.typed].map(|decoder| decoder.as_ref().map(ValueDecoder::fork));
        Columns::with_decoders(self.projection.clone(), key, value)
    }

    pub(crate) fn version(&self) -> [Option<Version>; 2] {
        [&self.typed_key, &self.typed].map(|decoder| decoder.as_ref().map(ValueDecoder::version))
    }

    fn with_decoders(
        projection: Projection,
        typed_key: Option<ValueDecoder>,
        typed: Option<ValueDecoder>,
    ) -> Columns {
        let is_selected = |column| projection.contains(column);
        let bytes = |column| BinaryColumn::new(projection.layout_of(column));
        let parts = [Part::Key, Part::Value];
        let has_ids = parts
            .iter()
            .filter_map(|part| projection.typed(*part))
            .any(|typed| typed.decoding.uses_registry());
        let needs_values = typed.is_some()
            || projection.has_actions()
            || projection.sources().contains(&ColumnSource::Tombstone);
        let can_fail = typed.is_some() || typed_key.is_some() || projection.has_text();
        Columns {
            rows: 0,
            bytes: 0,
            key: (is_selected(Column::Key) || typed_key.is_some()).then(|| bytes(Column::Key)),
            value: (is_selected(Column::Value) || needs_values).then(|| bytes(Column::Value)),
            offsets: (is_selected(Column::Offset) || can_fail).then(Vec::new),
            typed,
            typed_key,
            timestamps: is_selected(Column::Timestamp).then(Vec::new),
            headers: (is_selected(Column::Headers) || has_ids).then(HeadersColumn::default),
            runs: Vec::new(),
            blocks: Vec::new(),
            copies: None,
            constants: Constants::default(),
            rest: None,
            survey: (!projection.unused.is_empty()).then(|| Survey::new(Default::default())),
            projection,
        }
    }

    pub(crate) fn projection(&self) -> &Projection {
        &self.projection
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the size of keys, values and headers so far.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether keys or values point into the buffers they were read from.
    pub(crate) fn wants_blocks(&self) -> bool {
        self.key.iter().chain(&self.value).any(BinaryColumn::has_views)
    }

    /// Adds `buffer` to the buffers that the columns point into.
    pub(crate) fn add_block(&mut self, buffer: Buffer) -> Block {
        let block = Block { index: self.blocks.len() as u32, address: buffer.as_ptr() as usize };
        self.blocks.push(buffer);
        block
    }

    /// Like [`Columns::add_block`] with a copy of `bytes`, which shares its buffer with other copies.
    pub(crate) fn add_copy(&mut self, bytes: &[u8]) -> Block {
        if self.copies.as_ref().is_some_and(|(_, copies)| copies.len() + bytes.len() > COPIES_BYTES_MAX) {
            self.end_copies();
        }
        let (index, copies) = self.copies.get_or_insert_with(|| {
            self.blocks.push(Buffer::default());
            (self.blocks.len() - 1, Vec::new())
        });
        let address = (bytes.as_ptr() as usize).wrapping_sub(copies.len());
        copies.extend_from_slice(bytes);
        Block { index: *index as u32, address }
    }

    fn end_copies(&mut self) {
        if let Some((index, copies)) = self.copies.take() {
            self.blocks[index] = Buffer::from_vec(copies);
        }
    }

    /// Reserves space for `rows` more records with a total of at most `bytes`.
    pub(crate) fn reserve(&mut self, rows: usize, bytes: usize) {
        if let Some(key) = &mut self.key {
            // Keys are usually short; reserving `bytes` for them as well would double the memory.
            key.reserve(rows, 0);
        }
        if let Some(value) = &mut self.value {
            value.reserve(rows, bytes);
        }
        if let Some(offsets) = &mut self.offsets {
            offsets.reserve(rows);
        }
        if let Some(timestamps) = &mut self.timestamps {
            timestamps.reserve(rows);
        }
    }

    /// Returns the number of bytes that `record` adds.
    #[inline(always)]
    pub(crate) fn size_of(&self, record: &RecordView<'_>) -> usize {
        let mut size = 0;
        if self.key.is_some() {
            size += record.key.map_or(0, <[u8]>::len);
        }
        if self.value.is_some() {
            size += record.value.map_or(0, <[u8]>::len);
        }
        if self.headers.is_some() && !record.headers.is_empty() {
            size += headers::size_of(record.headers);
        }
        size
    }

    /// Appends `records`, whose total size according to [`Columns::size_of`] is `size`.
    ///
    /// Loops over each column separately: such a short loop keeps its state in registers, while one loop over all
    /// columns took three times as long.
    pub(crate) fn append(&mut self, records: &[RecordView<'_>], size: usize, block: Option<Block>) {
        if let Some(key) = &mut self.key {
            key.append(records.iter().map(|record| record.key), block);
        }
        if let Some(value) = &mut self.value {
            value.append(records.iter().map(|record| record.value), block);
        }
        if let Some(offsets) = &mut self.offsets {
            offsets.extend(records.iter().map(|record| record.offset));
        }
        if let Some(timestamps) = &mut self.timestamps {
            timestamps.extend(records.iter().map(|record| record.timestamp));
        }
        if let Some(headers) = &mut self.headers {
            headers.append(records.iter().map(|record| &record.headers));
        }
        if let Some(survey) = &mut self.survey {
            survey.add(records);
        }
        self.rows += records.len();
        self.bytes += size;
    }

    /// Records the values that the last `rows` records have in common.
    pub(crate) fn note_run(&mut self, topic: &Arc<str>, partition: i32, timestamp_type: i32, rows: usize) {
        if rows == 0 {
            return;
        }
        match self.runs.last_mut() {
            Some(run)
                if run.partition == partition
                    && run.timestamp_type == timestamp_type
                    && run.topic == *topic =>
            {
                run.rows += rows;
            }
            _ => self.runs.push(Run { topic: topic.clone(), partition, timestamp_type, rows }),
        }
    }

    /// Returns whether [`Columns::take`] has left records for its next call. None may be appended before that.
    pub(crate) fn has_rest(&self) -> bool {
        self.rest.is_some()
    }

    /// Returns the partition and the offset of the first of these records.
    pub(crate) fn first_of_rest(&self) -> Option<(TopicPartition, i64)> {
        let all = self.rest.as_ref()?;
        let row = all.rows - self.rows;
        let (topic, partition) = topic_partition_of(&all.runs, row);
        Some((TopicPartition { topic, partition }, all.offsets.value(row)))
    }

    /// Removes the appended records and returns them as a batch; only the first ones if their typed columns are large.
    pub(crate) fn take(&mut self) -> Result<RecordBatch, DecodeError> {
        let left = std::mem::take(&mut self.rows);
        let all = self.rest.take().map_or_else(|| self.collect(left), Ok)?;
        self.warn_of_omitted_columns();
        let start = all.rows - left;
        let (rows, [keys, values]) = self.decode(&all, start)?;
        if self.projection.rejects_tombstones
            && let Some(decoded) = &values
            && let Some(row) = decoded.actions.iter().position(|action| *action == Action::Tombstone)
        {
            return Err(all.hidden_tombstone(start + row));
        }
        let decoded =
            |part: &Part| if *part == Part::Key { &keys } else { &values }.as_ref().ok_or_else(not_collected);
        let actions = || match &values {
            Some(decoded) => Ok(decoded.actions.clone()),
            None => all.actions(start..start + rows),
        };
        let schema = self.projection.schema();
        let mut arrays: Vec<ArrayRef> = Vec::with_capacity(schema.fields().len());
        for (source, field) in self.projection.sources().iter().zip(schema.fields()) {
            let array = match source {
                ColumnSource::Record(column) => {
                    let array = all.column(*column, &mut self.constants).ok_or_else(not_collected)?;
                    let converted = cast_column(array.slice(start, rows), field.data_type());
                    converted.map_err(|error| all.find_binary(*column).unwrap_or(error.into()))?
                }
                ColumnSource::Field(part, index, nested) => {
                    // The fields of a null struct are null themselves.
                    let column = &decoded(part)?.columns[*index];
                    nested.iter().fold(column, |column, index| column.as_struct().column(*index)).clone()
                }
                ColumnSource::Error(part) => decoded(part)?.errors.clone(),
                ColumnSource::Raw(part) => decoded(part)?.raw.clone(),
                ColumnSource::Tombstone => {
                    let flags =
                        Vec::from_iter(actions()?.into_iter().map(|action| action == Action::Tombstone));
                    Arc::new(BooleanArray::from(flags))
                }
                ColumnSource::Action => {
                    Arc::new(StringArray::from_iter(actions()?.into_iter().map(Action::name)))
                }
                ColumnSource::SchemaId => decoded(&Part::Value)?.schemas.clone().ok_or_else(not_collected)?.0,
                ColumnSource::Type => decoded(&Part::Value)?.schemas.clone().ok_or_else(not_collected)?.1,
            };
            arrays.push(cast_column(array, field.data_type())?);
        }
        self.rows = left - rows;
        self.rest = (self.rows > 0).then_some(all);
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(schema.clone(), arrays, &options)?)
    }

    /// Warns if records have keys or headers, although the sample that has decided the columns had none.
    fn warn_of_omitted_columns(&self) {
        let (Some(survey), Some(decoder)) = (self.survey, self.typed.as_ref().or(self.typed_key.as_ref()))
        else {
            return;
        };
        for column in self.projection.unused.iter() {
            if survey.unused_columns().all(|unused| unused != *column) {
                let name = column.prefixed_name();
                decoder.warn(format!(
                    "the table lacks the column `{name}`, which only records outside its sample fill; to get it, \
                     name `__fields` and `{name}` in `columns`"
                ));
            }
        }
    }

    fn collect(&mut self, rows: usize) -> Result<Collected, ArrowError> {
        self.bytes = 0;
        self.end_copies();
        let blocks: Arc<[Buffer]> = std::mem::take(&mut self.blocks).into();
        Ok(Collected {
            rows,
            runs: std::mem::take(&mut self.runs),
            key: self.key.as_mut().map(|key| key.finish(&blocks)).transpose()?,
            value: self.value.as_mut().map(|value| value.finish(&blocks)).transpose()?,
            headers: self.headers.as_mut().map(HeadersColumn::finish).transpose()?,
            offsets: take_numbers(&mut self.offsets).into(),
            timestamps: take_numbers(&mut self.timestamps).into(),
        })
    }

    /// Decodes the typed columns of keys and values from row `start` on. Returns them and the number of their rows.
    fn decode(
        &mut self,
        all: &Collected,
        start: usize,
    ) -> Result<(usize, [Option<Decoded>; 2]), DecodeError> {
        // A batch ends with the row at which its typed columns reach this size. They can be far larger than their records.
        let typed = self.projection.typed(Part::Value).or(self.projection.typed(Part::Key));
        let bytes_max = typed.map_or(usize::MAX, |typed| typed.decoding.limit.columns());
        let headers =
            all.headers.as_ref().map(|headers| headers.as_list()).filter(|lists| !lists.values().is_empty());
        let [keys, values] = [(&mut self.typed_key, &all.key), (&mut self.typed, &all.value)]
            .map(|(decoder, bytes)| Some(decoder.as_mut()?.begin(bytes.as_ref()?, headers)));
        let mut parts = [keys.transpose()?, values.transpose()?];
        // Without typed columns, the batch takes all rows.
        let mut end = if matches!(parts, [None, None]) { all.rows } else { start };
        let mut bytes = 0;
        let mut run_end = 0;
        for run in &all.runs {
            run_end += run.rows;
            if end < run_end && bytes < bytes_max {
                for rows in parts.iter_mut().flatten() {
                    rows.enter(&run.topic);
                }
            }
            while end < run_end && bytes < bytes_max {
                for rows in parts.iter_mut().flatten() {
                    bytes += rows.add(end).map_err(|error| all.locate(error, rows, end))?;
                }
                end += 1;
            }
        }
        let [keys, values] = parts.map(|rows| rows.map(|rows| rows.finish(start..end)).transpose());
        Ok((end - start, [keys?, values?]))
    }
}

/// The record columns of one or more batches.
struct Collected {
    rows: usize,
    runs: Vec<Run>,
    key: Option<ArrayRef>,
    value: Option<ArrayRef>,
    headers: Option<ArrayRef>,
    offsets: Int64Array,
    timestamps: TimestampMillisecondArray,
}

impl Collected {
    fn column(&self, column: Column, constants: &mut Constants) -> Option<ArrayRef> {
        Some(match column {
            Column::Key => self.key.clone()?,
            Column::Value => self.value.clone()?,
            Column::Topic => constants.topics(&self.runs, self.rows),
            Column::Partition => constants.partitions(&self.runs, self.rows),
            Column::TimestampType => constants.timestamp_types(&self.runs, self.rows),
            Column::Offset => Arc::new(self.offsets.clone()),
            Column::Timestamp => Arc::new(self.timestamps.clone().with_timezone("UTC")),
            Column::Headers => self.headers.clone()?,
        })
    }

    /// Returns the actions of records whose values are not decoded.
    fn actions(&self, rows: Range<usize>) -> Result<Vec<Action>, ArrowError> {
        let values = self.value.as_ref().ok_or_else(not_collected)?;
        Ok(rows.map(|row| if values.is_null(row) { Action::Tombstone } else { Action::Upsert }).collect())
    }

    /// Returns the error for the first key or value that a string cannot hold. A sample has not had it.
    fn find_binary(&self, column: Column) -> Option<DecodeError> {
        let (part, array) = match column {
            Column::Key => (Part::Key, self.key.as_ref()?),
            Column::Value => (Part::Value, self.value.as_ref()?),
            _ => return None,
        };
        let is_binary =
            |row: &usize| Values::of(array).get(*row).is_some_and(|bytes| str::from_utf8(bytes).is_err());
        let row = (0..self.rows).find(is_binary)?;
        let format = format!("{}_format", part.name());
        let reason = "it is not text, unlike those of the sample"
            .with_hint(&format!("pass `{format}=\"bytes\"`"))
            .mentions(&format, Some("bytes"));
        Some(self.bad_value(reason, part, row, false))
    }

    /// Returns the error for a tombstone that no column would show.
    fn hidden_tombstone(&self, row: usize) -> DecodeError {
        let reason = "it is a tombstone, which would look like a row of nulls in these columns"
            .with_hint(
                "name `__key` and `__tombstone` beside the fields (`__fields`) in `columns`; then keep its row, or \
                 skip the rows where `__tombstone` is true",
            )
            .mentions("columns", None);
        self.bad_value(reason, Part::Value, row, false)
    }

    /// Adds the position of a row to its error.
    fn locate(&self, error: Undecodable, rows: &mut RowsInProgress<'_>, row: usize) -> DecodeError {
        match error {
            Undecodable::Registry(reason) => DecodeError::Registry(reason),
            Undecodable::Row(reason) => {
                let offset = self.offsets.value(row);
                let reason = rows.explain_if_header(reason, row, offset);
                let explained = rows.explain_if_all_are_bad(&reason, row..self.rows, offset);
                let can_be_kept = explained.is_none();
                self.bad_value(explained.unwrap_or(reason), rows.part(), row, can_be_kept)
            }
        }
    }

    fn bad_value(&self, reason: Explanation, part: Part, row: usize, can_be_kept: bool) -> DecodeError {
        let (topic, partition) = topic_partition_of(&self.runs, row);
        DecodeError::BadValue { part, topic, partition, offset: self.offsets.value(row), reason, can_be_kept }
    }
}

/// Returns the topic and partition of a row.
fn topic_partition_of(runs: &[Run], row: usize) -> (Arc<str>, i32) {
    let mut end = 0;
    for run in runs {
        end += run.rows;
        if row < end {
            return (run.topic.clone(), run.partition);
        }
    }
    ("".into(), -1)
}

/// Returns the collected numbers and reserves the same capacity for the next batch.
fn take_numbers(numbers: &mut Option<Vec<i64>>) -> Vec<i64> {
    let Some(numbers) = numbers else { return Vec::new() };
    let next = Vec::with_capacity(numbers.len());
    std::mem::replace(numbers, next)
}

fn not_collected() -> ArrowError {
    ArrowError::InvalidArgumentError("a projected column was not collected".to_owned())
}
