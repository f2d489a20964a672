//! Sends Arrow data as records to topics.
//!
//! ```text
//!  RecordBatchReader ──> SendPlan: which column is the key, the value, … ──> one set of column readers per batch
//!                                                                                └─ row by row, borrowed ─> RecordSink
//! ```
//!
//! Nothing is allocated per row: keys, values and headers are borrowed from the batch, and JSON is written into one
//! reused buffer. The types are checked first, and then the values, so a row that cannot become a record stops a
//! table before its first record, and a stream before that row's batch. Only the sink can still reject a record, for
//! example for its size.
//!
//! Deliberately absent: waiting, delivery reports and partitioners (see [`RecordSink`]), and casts of keys and values:
//! the bytes in the topic must be exactly those of the data.

mod avro;
mod bytes;
mod error;
mod headers;
pub(crate) mod import;
mod input;
pub(crate) mod json;
mod numbers;
mod plan;
mod topics;

#[cfg(test)]
mod tests;

use arrow_array::{RecordBatch, RecordBatchReader};
pub use error::{PlanError, RowProblem, SendError, rows_before};
use headwater_client::{ProduceRecord, RecordHeader};
use plan::SendPlan;
pub use plan::{SendColumns, ValueFormat};
use topics::Topics;

/// The maximum number of rows between two calls of [`RecordSink::check`].
const ROWS_BETWEEN_CHECKS: usize = 4_096;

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
    let mut sender = Sender { plan, topics, sink, sent: 0 };
    loop {
        let batches = data.by_ref().take(batches_max).map(|batch| input::batch(&batch?, &schema));
        let batches = batches.collect::<Result<Vec<_>, _>>();
        let batches = batches.map_err(|source| SendError::Data { row: sender.sent, source })?;
        if batches.is_empty() {
            return Ok(sender.sent);
        }
        for pass in [Pass::Check, Pass::Send] {
            let mut first = sender.sent;
            for batch in &batches {
                sender.run(pass, batch, first)?;
                first += batch.num_rows() as u64;
            }
        }
    }
}

/// What happens to the records of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// They are built and dropped. Keeping them for the second pass would need memory for the whole table.
    Check,
    Send,
}

struct Sender<'a, S: RecordSink> {
    plan: SendPlan,
    topics: Topics<S::Topic>,
    sink: &'a mut S,
    sent: u64,
}

impl<S: RecordSink> Sender<'_, S> {
    /// Builds the records of a batch whose first row has the number `first`.
    fn run(&mut self, pass: Pass, batch: &RecordBatch, first: u64) -> Result<(), SendError<S::Error>> {
        let Sender { plan, topics, sink, sent } = self;
        let readers = plan.readers(batch).map_err(|source| SendError::Data { row: *sent, source })?;
        let mut value = readers.value().map_err(|source| SendError::Data { row: *sent, source })?;
        let needs_values = pass == Pass::Send || readers.value_may_fail();
        let mut headers: Vec<RecordHeader<'_>> = Vec::new();
        for (row, number) in (0..batch.num_rows()).zip(first..) {
            if row % ROWS_BETWEEN_CHECKS == ROWS_BETWEEN_CHECKS - 1 {
                sink.check().map_err(|source| SendError::Sink { row: *sent, source })?;
            }
            let wrong = |problem| SendError::Row { row: number, sent: *sent, problem };
            let topic = topics.of(readers.topic(row), *sink).map_err(|error| error.at(number, *sent))?;
            let name = readers.topic(row).unwrap_or(plan.only_topic.as_bytes());
            readers.headers(row, &mut headers).map_err(wrong)?;
            let record = ProduceRecord {
                partition: readers.partition(row).map_err(wrong)?,
                timestamp: readers.timestamp(row).map_err(wrong)?,
                key: readers.key(row),
                value: match readers.bad_value(row) {
                    None if needs_values => value.of(row, name).map_err(wrong)?,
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
