//! Sends Arrow data as records to topics.
//!
//! ```text
//!  RecordBatchReader ──> SendPlan: which column is the key, the value, … ──> one set of column readers per batch
//!                                                                                └─ row by row, borrowed ─> RecordSink
//! ```
//!
//! Nothing is allocated per row: keys, values and headers are borrowed from the batch, and JSON is written into one
//! reused buffer. The plan is checked before the first row. Errors of single rows (a null topic, a negative timestamp,
//! a partition that does not exist) stop sending with an error that contains the row number; the rows before it have
//! been sent.
//!
//! Deliberately absent: waiting, delivery reports and partitioners (see [`RecordSink`]), and casts of keys and values:
//! the bytes in the topic must be exactly those of the data.

mod avro;
mod bytes;
mod error;
mod headers;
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

/// Sends every row of `data` as one record. Returns the number of records.
///
/// # Errors
/// [`SendError::Plan`] before anything is sent. All other errors contain the number of the row, starting with 0: the
/// rows before it were passed to the sink, that row and those after it were not.
pub fn send<S: RecordSink>(
    data: impl RecordBatchReader,
    columns: &SendColumns,
    sink: &mut S,
) -> Result<u64, SendError<S::Error>> {
    let plan = SendPlan::new(&data.schema(), columns)?;
    let mut topics = match &columns.topic {
        Some(name) => Topics::One(sink.topic(name).map_err(|source| SendError::Sink { row: 0, source })?),
        None => Topics::named_by_rows(),
    };
    let mut sent = 0;
    for batch in data {
        let batch = batch.map_err(|source| SendError::Data { row: sent, source })?;
        send_batch(&plan, &batch, &mut topics, sink, &mut sent)?;
        sink.check().map_err(|source| SendError::Sink { row: sent, source })?;
    }
    Ok(sent)
}

fn send_batch<S: RecordSink>(
    plan: &SendPlan,
    batch: &RecordBatch,
    topics: &mut Topics<S::Topic>,
    sink: &mut S,
    sent: &mut u64,
) -> Result<(), SendError<S::Error>> {
    let readers = plan.readers(batch).map_err(|source| SendError::Data { row: *sent, source })?;
    let mut value = readers.value().map_err(|source| SendError::Data { row: *sent, source })?;
    let mut headers: Vec<RecordHeader<'_>> = Vec::new();
    for row in 0..batch.num_rows() {
        if row % ROWS_BETWEEN_CHECKS == ROWS_BETWEEN_CHECKS - 1 {
            sink.check().map_err(|source| SendError::Sink { row: *sent, source })?;
        }
        let wrong = |problem| SendError::Row { row: *sent, problem };
        let topic = topics.of(readers.topic(row), sink).map_err(|error| error.at(*sent))?;
        readers.headers(row, &mut headers).map_err(wrong)?;
        let record = ProduceRecord {
            partition: readers.partition(row).map_err(wrong)?,
            timestamp: readers.timestamp(row).map_err(wrong)?,
            key: readers.key(row),
            value: value.of(row, readers.topic(row).unwrap_or(plan.only_topic.as_bytes())).map_err(wrong)?,
            headers: &headers,
            token: None,
        };
        sink.send(topic, &record).map_err(|source| SendError::Sink { row: *sent, source })?;
        *sent += 1;
    }
    Ok(())
}
