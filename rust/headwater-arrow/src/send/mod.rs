//! Sends Arrow data as records to topics.
//!
//! ```text
//!  RecordBatchReader ──> SendPlan: which column is the key, the value, … ──> one set of column readers per batch
//!                                                                                └─ row by row, borrowed ─> RecordSink
//! ```
//!
//! Nothing is allocated per row: strings, bytes and headers are borrowed from the batch. A pool encodes JSON and Avro, a
//! few thousand rows at a time. If that fails, the calling thread encodes these rows itself, so that it reports the
//! first error and registers schemas in order.
//!
//! The types are checked first, and then the values, so a row that cannot become a record stops a
//! table before its first record, and a stream before that row's batch. Only the sink can still reject a record, for
//! example for its size.
//!
//! Deliberately absent: waiting, delivery reports and partitioners (see [`RecordSink`]).

mod avro;
mod bytes;
mod encoded;
mod error;
mod headers;
pub(crate) mod import;
mod input;
pub(crate) mod json;
mod keys;
mod numbers;
pub mod originals;
mod plan;
pub mod spelling;
mod topics;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::{RecordBatch, RecordBatchReader};
use encoded::EncodedValues;
pub use error::{PlanError, RowProblem, SendError, rows_before};
use headwater_client::{ProduceRecord, RecordHeader};
pub use plan::{SendColumns, ValueFormat};
use plan::{SendPlan, ValueRows};
use topics::Topics;

use crate::interrupt::Uninterrupted;
use crate::pool::{PoolHandle, Task};

/// The maximum number of rows between two calls of [`RecordSink::check`].
const ROWS_BETWEEN_CHECKS: usize = 4_096;

/// One task encodes about this many bytes of Arrow, and at most this many rows.
const TASK_BYTES: usize = 1 << 20;
const TASK_ROWS_MAX: usize = 8_192;
/// Fewer rows than this are encoded on the calling thread.
const PARALLEL_ROWS_MIN: usize = 2_048;

/// Accepts records, in order.
pub trait RecordSink {
    /// A topic handle, looked up once per name.
    type Topic;
    /// Why a record was not accepted.
    type Error;

    /// Looks a topic up.
    ///
    /// # Errors
    /// The sink's own error, for example for an invalid topic name.
    fn topic(&mut self, name: &str) -> Result<Self::Topic, Self::Error>;

    /// Sends one record, waiting for buffer space if necessary.
    ///
    /// # Errors
    /// The sink's own error. Sending stops, and this record counts as not sent.
    fn send(&mut self, topic: &Self::Topic, record: &ProduceRecord<'_>) -> Result<(), Self::Error>;

    /// Called every few thousand rows; can stop sending.
    ///
    /// # Errors
    /// The sink's own reason to stop.
    fn check(&mut self) -> Result<(), Self::Error>;
}

/// Sends every row of a stream as one record. Returns the number of records.
///
/// # Errors
/// [`SendError::Plan`] before anything is sent, and [`SendError::Row`] before any row of its batch is sent. The other
/// errors contain the number of the first row that was not passed to the sink, starting with 0.
pub fn send<S: RecordSink>(
    data: impl RecordBatchReader,
    columns: &SendColumns,
    sink: &mut S,
) -> Result<u64, SendError<S::Error>> {
    send_in_parts(data, 1, columns, sink)
}

/// Like [`send`], for data that is in memory: checks all batches before it sends the first.
///
/// # Errors
/// As for [`send`].
pub fn send_table<S: RecordSink>(
    data: impl RecordBatchReader,
    columns: &SendColumns,
    sink: &mut S,
) -> Result<u64, SendError<S::Error>> {
    send_in_parts(data, usize::MAX, columns, sink)
}

/// Checks and then sends up to `batches_max` batches at a time.
fn send_in_parts<S: RecordSink>(
    mut data: impl RecordBatchReader,
    batches_max: usize,
    columns: &SendColumns,
    sink: &mut S,
) -> Result<u64, SendError<S::Error>> {
    let schema = input::schema(&data.schema());
    let plan = match SendPlan::new(&schema, columns) {
        // The table of an empty topic has no fields.
        Err(PlanError::NoValue { .. })
            if data.all(|batch| batch.is_ok_and(|batch| batch.num_rows() == 0)) =>
        {
            return Ok(0);
        }
        plan => plan?,
    };
    let topics = match &columns.topic {
        Some(name) => Topics::One(sink.topic(name).map_err(|source| SendError::Sink { row: 0, source })?),
        None => Topics::named_by_rows(),
    };
    let mut sender =
        Sender { plan: Arc::new(plan), workers: PoolHandle::new(&columns.pool), topics, sink, sent: 0 };
    loop {
        let batches = data.by_ref().take(batches_max).map(|batch| input::batch(&batch?, &schema));
        let batches = batches.collect::<Result<Vec<_>, _>>();
        let batches = batches.map_err(|source| SendError::Data { row: sender.sent, source })?;
        if batches.is_empty() {
            return Ok(sender.sent);
        }
        for batch in &batches {
            sender.plan.check_has_values(batch)?;
            sender.plan.check_rows(batch, &columns.warnings);
        }
        sender.run(Pass::Check, &batches)?;
        sender.run(Pass::Send, &batches)?;
    }
}

/// What happens to the records of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// They are built and dropped. Keeping them for the second pass would need memory for the whole table.
    Check,
    Send,
}

/// Rows that are queued for sending, while the pool may be encoding their values.
struct QueuedRows {
    batch: RecordBatch,
    /// The number of the first row in the whole input.
    first_row: u64,
    needs_values: bool,
    task: Option<Task<Option<EncodedValues>>>,
}

/// Splits a batch into one slice for each encoding task.
fn split_for_tasks(batch: &RecordBatch) -> Vec<RecordBatch> {
    let bytes: usize =
        batch.columns().iter().flat_map(|column| column.to_data().get_slice_memory_size()).sum();
    let rows = (TASK_BYTES.saturating_mul(batch.num_rows()) / bytes.max(1)).clamp(1, TASK_ROWS_MAX);
    (0..batch.num_rows())
        .step_by(rows)
        .map(|first| batch.slice(first, rows.min(batch.num_rows() - first)))
        .collect()
}

struct Sender<'a, S: RecordSink> {
    plan: Arc<SendPlan>,
    workers: PoolHandle,
    topics: Topics<S::Topic>,
    sink: &'a mut S,
    sent: u64,
}

impl<S: RecordSink> Sender<'_, S> {
    fn run(&mut self, pass: Pass, batches: &[RecordBatch]) -> Result<(), SendError<S::Error>> {
        let is_parallel = self.plan.encodes()
            && batches.iter().map(RecordBatch::num_rows).sum::<usize>() >= PARALLEL_ROWS_MIN
            && self.workers.are_available();
        let mut queue = VecDeque::new();
        let mut first_row = self.sent;
        for batch in batches {
            let data_error = |source| SendError::Data { row: self.sent, source };
            let needs_values = pass == Pass::Send || self.plan.value_may_fail(batch).map_err(data_error)?;
            let is_encoded_ahead = is_parallel && needs_values;
            let slices = if is_encoded_ahead { split_for_tasks(batch) } else { vec![batch.clone()] };
            for slice in slices {
                let task = is_encoded_ahead.then(|| {
                    let plan = self.plan.clone();
                    let slice = slice.clone();
                    self.workers.spawn(move || plan.encode(&slice))
                });
                let count = slice.num_rows() as u64;
                queue.push_back(QueuedRows { batch: slice, first_row, needs_values, task });
                first_row += count;
                if queue.len() > self.workers.pool.tasks_max()
                    && let Some(oldest) = queue.pop_front()
                {
                    self.build(pass, oldest)?;
                }
            }
        }
        queue.into_iter().try_for_each(|rows| self.build(pass, rows))
    }

    /// Builds the records of some rows.
    fn build(&mut self, pass: Pass, rows: QueuedRows) -> Result<(), SendError<S::Error>> {
        let Sender { plan, topics, sink, sent, .. } = self;
        let QueuedRows { batch, first_row, needs_values, task } = rows;
        let readers = plan.readers(&batch).map_err(|source| SendError::Data { row: *sent, source })?;
        let mut value = match task.and_then(|task| task.wait(&Uninterrupted).ok()?) {
            Some(encoded) => ValueRows::Encoded(encoded),
            None => readers.value().map_err(|source| SendError::Data { row: *sent, source })?,
        };
        let mut headers: Vec<RecordHeader<'_>> = Vec::new();
        for (row, number) in (0..batch.num_rows()).zip(first_row..) {
            if row % ROWS_BETWEEN_CHECKS == ROWS_BETWEEN_CHECKS - 1 {
                sink.check().map_err(|source| SendError::Sink { row: *sent, source })?;
            }
            let row_error = |problem| SendError::Row { row: number, sent: *sent, problem };
            let topic =
                topics.of(readers.topic(row), *sink).map_err(|error| error.into_send_error(number, *sent))?;
            let name = readers.topic(row).unwrap_or(plan.only_topic.as_bytes());
            readers.headers(row, &mut headers).map_err(row_error)?;
            let record = ProduceRecord {
                partition: readers.partition(row).map_err(row_error)?,
                timestamp: readers.timestamp(row).map_err(row_error)?,
                key: readers.key(row),
                value: match readers.bad_value(row) {
                    None if needs_values => value.of(row, name).map_err(row_error)?,
                    original => original,
                },
                headers: &headers,
                token: None,
            };
            if pass == Pass::Send {
                sink.send(topic, &record).map_err(|source| SendError::Sink { row: *sent, source })?;
                *sent += 1;
            }
        }
        sink.check().map_err(|source| SendError::Sink { row: *sent, source })
    }
}
