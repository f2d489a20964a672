//! The columns of a `RecordBatch` under construction.

mod binary;
mod constants;
mod headers;

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, Int64Array, RecordBatch, RecordBatchOptions, TimestampMillisecondArray};
use arrow_buffer::Buffer;
use arrow_schema::ArrowError;
use binary::BinaryColumn;
use constants::{Constants, Run};
use headers::HeadersColumn;
use headwater_record::RecordView;

use crate::requested_types::cast_column;
use crate::schema::Slot;
use crate::typed::{Decoded, Part, Undecodable, ValueDecoder};
use crate::{BytesLayout, Column, DecodeError, Projection};

/// The buffer that contains a record's bytes, for columns that point into it.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    /// Index of the buffer in the batch under construction.
    pub(crate) index: u32,
    /// Address of its first byte.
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
    // Also collected when values are decoded, for the error message of a bad value.
    offsets: Option<Vec<i64>>,
    timestamps: Option<Vec<i64>>,
    headers: Option<HeadersColumn>,
    runs: Vec<Run>,
    blocks: Vec<Buffer>,
    constants: Constants,
}

impl Columns {
    pub(crate) fn new(projection: Projection) -> Columns {
        let layout = projection.layout();
        let is_selected = |column| projection.contains(column);
        let parts = [Part::Key, Part::Value];
        let [typed_key, typed] = parts.map(|part| Some(ValueDecoder::new(projection.typed(part)?, part)));
        let has_ids = parts
            .iter()
            .filter_map(|part| projection.typed(*part))
            .any(|typed| typed.decoding.uses_registry());
        Columns {
            rows: 0,
            bytes: 0,
            key: (is_selected(Column::Key) || typed_key.is_some()).then(|| BinaryColumn::new(layout)),
            value: (is_selected(Column::Value) || typed.is_some()).then(|| BinaryColumn::new(layout)),
            offsets: (is_selected(Column::Offset) || typed.is_some() || typed_key.is_some()).then(Vec::new),
            typed,
            typed_key,
            timestamps: is_selected(Column::Timestamp).then(Vec::new),
            headers: (is_selected(Column::Headers) || has_ids).then(HeadersColumn::default),
            runs: Vec::new(),
            blocks: Vec::new(),
            constants: Constants::default(),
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
        self.projection.layout() == BytesLayout::View && (self.key.is_some() || self.value.is_some())
    }

    /// Adds `buffer` to the buffers that the columns point into.
    pub(crate) fn add_block(&mut self, buffer: Buffer) -> Block {
        let block = Block { index: self.blocks.len() as u32, address: buffer.as_ptr() as usize };
        self.blocks.push(buffer);
        block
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

    /// Returns the appended records as a batch and leaves the columns empty.
    pub(crate) fn take(&mut self) -> Result<RecordBatch, DecodeError> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        let runs = std::mem::take(&mut self.runs);
        let blocks: Arc<[Buffer]> = std::mem::take(&mut self.blocks).into();
        let offsets = Int64Array::from(take_numbers(&mut self.offsets));
        let headers = self.headers.as_mut().map(HeadersColumn::finish).transpose()?;
        let keys = self.decode(Part::Key, &blocks, headers.as_ref(), &runs, &offsets)?;
        let values = self.decode(Part::Value, &blocks, headers.as_ref(), &runs, &offsets)?;
        let decoded =
            |part: &Part| if *part == Part::Key { &keys } else { &values }.as_ref().ok_or_else(absent);
        let slots: Arc<[Slot]> = self.projection.slots().into();
        let mut arrays: Vec<ArrayRef> = Vec::with_capacity(slots.len());
        for slot in &*slots {
            arrays.push(match slot {
                Slot::Record(Column::Key) => finish_binary(&mut self.key, &blocks)?,
                Slot::Record(Column::Value) => finish_binary(&mut self.value, &blocks)?,
                Slot::Record(Column::Topic) => self.constants.topics(&runs, rows),
                Slot::Record(Column::Partition) => self.constants.partitions(&runs, rows),
                Slot::Record(Column::TimestampType) => self.constants.timestamp_types(&runs, rows),
                Slot::Record(Column::Offset) => Arc::new(offsets.clone()),
                Slot::Record(Column::Timestamp) => Arc::new(
                    TimestampMillisecondArray::from(take_numbers(&mut self.timestamps)).with_timezone("UTC"),
                ),
                Slot::Record(Column::Headers) => headers.clone().ok_or_else(absent)?,
                Slot::Field(part, index, nested) => {
                    // The fields of a null struct are null themselves.
                    let column = &decoded(part)?.columns[*index];
                    nested.iter().fold(column, |column, index| column.as_struct().column(*index)).clone()
                }
                Slot::Error(part) => decoded(part)?.errors.clone(),
                Slot::Raw(part) => decoded(part)?.raw.clone(),
            });
        }
        for (array, field) in arrays.iter_mut().zip(self.projection.schema().fields()) {
            *array = cast_column(array.clone(), field.data_type())?;
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(self.projection.schema().clone(), arrays, &options)?)
    }

    /// Decodes the typed columns, if any are selected.
    fn decode(
        &mut self,
        part: Part,
        blocks: &Arc<[Buffer]>,
        headers: Option<&ArrayRef>,
        runs: &[Run],
        offsets: &Int64Array,
    ) -> Result<Option<Decoded>, DecodeError> {
        let (typed, column) = match part {
            Part::Key => (&mut self.typed_key, &mut self.key),
            Part::Value => (&mut self.typed, &mut self.value),
        };
        let Some(typed) = typed else { return Ok(None) };
        let (values, headers) = (finish_binary(column, blocks)?, headers.map(|headers| headers.as_list()));
        let decoded = match values.as_binary_opt::<i32>() {
            Some(values) => typed.decode(values, headers),
            None => typed.decode(values.as_binary_view(), headers),
        };
        decoded.map(Some).map_err(|error| match error {
            Undecodable::Registry(reason) => DecodeError::Registry(reason),
            Undecodable::Row { row, reason } => {
                let (topic, partition) = topic_partition_of(runs, row);
                let offset = offsets.values().get(row).copied().unwrap_or(-1);
                DecodeError::BadValue { part, topic, partition, offset, reason }
            }
        })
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

fn finish_binary(column: &mut Option<BinaryColumn>, blocks: &Arc<[Buffer]>) -> Result<ArrayRef, ArrowError> {
    column.as_mut().ok_or_else(absent)?.finish(blocks)
}

/// Returns the collected numbers and reserves the same capacity for the next batch.
fn take_numbers(numbers: &mut Option<Vec<i64>>) -> Vec<i64> {
    let Some(numbers) = numbers else { return Vec::new() };
    let next = Vec::with_capacity(numbers.len());
    std::mem::replace(numbers, next)
}

fn absent() -> ArrowError {
    ArrowError::InvalidArgumentError("a projected column was not collected".to_owned())
}
