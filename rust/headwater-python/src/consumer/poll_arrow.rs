//! `Consumer.poll_arrow`, and the batches that it returns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::{RecordBatch, RecordBatchIterator};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::SchemaRef;
use headwater_arrow::{
    BatchLimits, Coverage, Inferred, Part, ScanError, TableOptions, as_requested, cast_batch, decode_fetched,
};
use headwater_client::{FetchedPartition, FirstOffsets, PollLimits};
use headwater_error::Explain;
use headwater_macros::from_stub;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyTuple, PyType};
use tokio::task::JoinHandle;

use crate::call::now;
use crate::consumer::Consumer;
use crate::consumer::formats::{RecognitionError, Resolved, SAMPLE_RECORDS, TopicFormats};
use crate::consumer::poll::{Turn, deadline};
use crate::convert::duration::Timeout;
use crate::errors::{IntoPyErr, misuse};
use crate::provided;
use crate::runtime::runtime;
use crate::tables::capsule;
use crate::tables::scan::ROWS;
use crate::tables::values;
use crate::wait::without_gil;

/// Maximum bytes of record batches that one `poll_arrow` takes from the fetch buffers.
const POLL_BYTES: usize = 32 << 20;
/// How long a poll waits at least for the records that it has read as a sample, and must fetch again.
const REFETCH_WAIT: Duration = Duration::from_secs(1);

/// Records as Arrow batches with the columns of a scan.
#[from_stub]
#[pyclass(frozen, module = "headwater.types")]
pub(crate) struct ArrowBatch {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
}

#[from_stub]
#[pymethods]
impl ArrowBatch {
    #[getter]
    fn num_rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        provided::module(slf.py(), "record_tables")?.call_method1("arrow_batch", (slf,))
    }

    fn __len__(&self) -> usize {
        self.num_rows()
    }

    #[pyo3(signature = (requested_schema=None))]
    fn __arrow_c_stream__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
    ) -> PyResult<Bound<'py, PyCapsule>> {
        let converted = self.converted(requested_schema)?;
        let batches = converted.batches.into_iter().map(Ok);
        capsule::stream(py, RecordBatchIterator::new(batches, converted.schema))
    }

    #[pyo3(signature = (requested_schema=None))]
    fn __arrow_c_array__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        let converted = self.converted(requested_schema)?;
        match converted.batches.as_slice() {
            [] => capsule::array(py, &RecordBatch::new_empty(converted.schema)),
            [batch] => capsule::array(py, batch),
            more => {
                let message =
                    format!("{} batches do not fit one array", more.len()).with_hint("read the stream");
                Err(misuse(py, &message))
            }
        }
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        capsule::schema(py, &self.schema)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (Vec<u8>,))> {
        let encode = || {
            let mut writer = StreamWriter::try_new(Vec::new(), &self.schema)?;
            for batch in &self.batches {
                writer.write(batch)?;
            }
            writer.into_inner()
        };
        let encoded = encode().map_err(|error| capsule::arrow_error(&error))?;
        Ok((py.get_type::<Self>().getattr("_restore")?, (encoded,)))
    }

    #[classmethod]
    fn _restore(_: &Bound<'_, PyType>, encoded: &[u8]) -> PyResult<Self> {
        let decode = || {
            let reader = StreamReader::try_new(encoded, None)?;
            Ok(Self { schema: reader.schema(), batches: reader.collect::<Result<_, _>>()? })
        };
        decode().map_err(|error| capsule::arrow_error(&error))
    }

    fn __repr__(&self) -> String {
        format!("ArrowBatch({} rows)", self.num_rows())
    }
}

impl ArrowBatch {
    /// Casts the batches to the requested types where the conversion is cheap.
    fn converted(&self, requested: Option<&Bound<'_, PyCapsule>>) -> PyResult<ArrowBatch> {
        let schema = match capsule::requested(requested)? {
            Some(requested) => as_requested(&self.schema, &requested),
            None => self.schema.clone(),
        };
        let batches = self.batches.iter().map(|batch| cast_batch(batch, &schema)).collect::<Result<_, _>>();
        let batches = batches.map_err(|error| capsule::arrow_error(&error))?;
        Ok(ArrowBatch { schema, batches })
    }
}

/// A poll that is being decoded outside the event loop. Its records count as unread.
///
/// If the task is cancelled, the next call with the same arguments continues it. Starting again would never end in a
/// program whose timeout is shorter than the decoding.
pub(super) struct Decoding {
    arguments: Py<PyAny>,
    first: Arc<FirstOffsets>,
    task: JoinHandle<Result<Decoded, Failure>>,
}

struct Decoded {
    /// The options with the recognized format.
    table: TableOptions,
    schema: SchemaRef,
    batches: Result<Vec<RecordBatch>, ScanError>,
    /// The names of the fetched topics, for messages.
    topics: String,
    /// Whether the format of one of them was recognized just now.
    is_new: bool,
    /// The inferred schema that includes their new records.
    widened: Option<Inferred>,
    /// Where the rest of the poll begins. Inference and decoding can each end early, if the records are large.
    unread: FirstOffsets,
    /// Whether the records have only served to recognize their format, and are all unread.
    was_sample: bool,
}

/// An error of the inference, which becomes an exception on the polling thread.
type Failure = Box<dyn FnOnce(Python<'_>) -> PyErr + Send>;

fn failure(error: impl IntoPyErr + Send + 'static) -> Failure {
    Box::new(|py| error.into_py_err(py))
}

impl IntoPyErr for RecognitionError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Decode(error) => ScanError::from(error).into_py_err(py),
            Self::Ambiguous(explanation) => misuse(py, &explanation),
        }
    }
}

/// Implements `Consumer.poll_arrow`.
pub(super) async fn poll_arrow(
    consumer: &Consumer,
    py: Python<'_>,
    max_records: Option<usize>,
    timeout: Option<Timeout>,
    table: TableOptions,
    arguments: Py<PyAny>,
) -> PyResult<ArrowBatch> {
    let rows = max_records.unwrap_or(ROWS);
    if rows == 0 || rows > ROWS {
        return Err(misuse(py, &format!("max_records expects a number from 1 to {ROWS}, got {rows}")));
    }
    if table.open_choices().is_none() {
        // Reports an unknown column before the wait for records.
        table.known().map_err(|error| error.into_py_err(py))?;
    }
    let decoder = |fetched, is_sample| {
        let table = table.clone();
        let state = consumer.state();
        let infers = table.infers(Part::Value) || table.infers(Part::Key);
        let inferred = if infers { state.inferred.clone() } else { Inferred::default() };
        let formats = state.formats.clone();
        move || decode(table, &formats, inferred, rows, fetched, is_sample)
    };
    let mut deadline = deadline(timeout);
    let Some(Turn(mut turn)) = consumer.turn(py, deadline).await? else {
        return report(py, consumer, decoder(Vec::new(), false)());
    };
    loop {
        let (first, mut decoded) = match turn.as_deref_mut() {
            Some(Some(decoding))
                if consumer.ahead.is_decoding(&decoding.first)
                    && arguments.bind(py).eq(&decoding.arguments).unwrap_or(false) =>
            {
                let decoded = (&mut decoding.task).await;
                let panicked = |error| Err(failure(PyErr::from(std::io::Error::from(error))));
                (Arc::clone(&decoding.first), decoded.unwrap_or_else(panicked))
            }
            slot => {
                consumer.rewind_unread(py)?;
                let is_sample = rows < SAMPLE_RECORDS && consumer.state().formats.needs_sample(&table);
                let records = if is_sample { SAMPLE_RECORDS } else { rows };
                let limits = PollLimits { records, bytes: POLL_BYTES.min(table.decoding.limit.0 / 4) };
                let fetched = consumer.poll_fetched(py, limits, deadline, None).await?;
                let first = consumer.ahead.begin_decoding(FirstOffsets::of_poll(&fetched));
                if let Some(slot) = slot
                    && !fetched.is_empty()
                {
                    let task = runtime()?.spawn_blocking(decoder(fetched, is_sample));
                    *slot = Some(Decoding { arguments: arguments.clone_ref(py), first, task });
                    continue;
                }
                (first, without_gil(py, decoder(fetched, is_sample)))
            }
        };
        if let Some(slot) = turn.as_deref_mut() {
            *slot = None;
        }
        let unread = decoded.as_mut().map(|decoded| std::mem::take(&mut decoded.unread)).unwrap_or_default();
        let was_sample = decoded.as_ref().is_ok_and(|decoded| decoded.was_sample);
        let batch = report(py, consumer, decoded);
        let ended =
            consumer.ahead.end_decoding(first, batch.as_ref()).map_err(|error| error.into_py_err(py))?;
        if !matches!(ended, Ok(None)) {
            let batch = batch?;
            consumer.ahead.rewind(&unread).map_err(|error| error.into_py_err(py))?;
            if was_sample {
                // The records exist, so the caller gets them although the time may be up.
                deadline = deadline.max(now() + REFETCH_WAIT);
                continue;
            }
            return Ok(batch);
        }
        // A seek or a close has dropped the records.
        if turn.is_none() {
            return batch.map(|batch| ArrowBatch { batches: Vec::new(), ..batch });
        }
    }
}

/// Decodes the records of a poll, without Python. Recognizes their format and widens `inferred` first, if necessary.
fn decode(
    table: TableOptions,
    formats: &TopicFormats,
    mut inferred: Inferred,
    rows: usize,
    mut fetched: Vec<FetchedPartition>,
    is_sample: bool,
) -> Result<Decoded, Failure> {
    let limits = BatchLimits { rows, decompressed: table.decoding.limit.0, ..BatchLimits::default() };
    let Resolved { mut table, partitions, is_final, is_new } =
        formats.resolve(table, limits, &fetched).map_err(failure)?;
    let topics: BTreeSet<&str> = fetched[..partitions].iter().map(|partition| &*partition.topic).collect();
    let topics = Vec::from_iter(topics).join(", ");
    let was_sample = is_sample && !fetched.is_empty();
    let mut unread = fetched.split_off(if was_sample { 0 } else { partitions });
    let mut known = table.known();
    if known.is_err() && !is_final {
        // Selected columns may only be unknown because no record has shown its format yet.
        table.columns = None;
        known = table.known();
    }
    let known = known.map_err(failure)?;
    // If the fields are inferred, the note about them also names the format, so no separate note is needed.
    let is_new = is_new && known.is_some();
    let mut are_named = table.columns.is_some();
    let (projection, widened) = match known {
        Some(projection) => (projection, None),
        None => {
            let end = inferred.add_fetched(&table, fetched.iter().cloned());
            let end = end.map_err(|error| failure(ScanError::from(error)))?;
            if let Some(end) = end {
                unread.splice(..0, end.split_off(&mut fetched));
            }
            let mut projection = table.inferred(&inferred, Coverage::SoFar);
            if projection.is_err() && (fetched.is_empty() || !inferred.has_values()) {
                // Selected fields may only be unknown because no value has arrived yet.
                are_named = false;
                projection =
                    TableOptions { columns: None, ..table.clone() }.inferred(&inferred, Coverage::SoFar);
            }
            (projection.map_err(failure)?, (!fetched.is_empty()).then_some(inferred))
        }
    };
    let projection = projection.expecting_tombstones(are_named);
    let batches = match decode_fetched(&projection, limits, fetched.iter().cloned()) {
        Ok((batches, end)) => {
            if let Some(end) = end {
                unread.splice(..0, end.split_off(&mut fetched));
            }
            Ok(batches)
        }
        Err(error) => Err(ScanError::from(error)),
    };
    Ok(Decoded {
        table,
        schema: projection.schema().clone(),
        batches,
        topics,
        is_new,
        widened,
        unread: FirstOffsets::of_poll(&unread),
        was_sample,
    })
}

/// Reports changes of the inferred schema, warnings and errors, and keeps the schema for later polls.
fn report(py: Python<'_>, consumer: &Consumer, decoded: Result<Decoded, Failure>) -> PyResult<ArrowBatch> {
    let Decoded { table, schema, batches, topics, is_new, widened, .. } =
        decoded.map_err(|failure| failure(py))?;
    let format = table.recognized.as_deref();
    if is_new {
        values::note_topic(py, &topics, format, None)?;
    }
    if let Some(after) = widened {
        let before = consumer.state().inferred.clone();
        let fields = after.schema(Coverage::SoFar);
        if fields.fields() != before.schema(Coverage::SoFar).fields() {
            values::note_topic(py, &topics, format, Some(&fields))?;
        }
        let issued = table.warnings(&topics, &before);
        let mut warnings = table.warnings(&topics, &after);
        warnings.retain(|warning| !issued.contains(warning));
        values::warn(py, &warnings)?;
        consumer.state().inferred = after;
    }
    values::warn(py, &table.decoding.warnings.take())?;
    Ok(ArrowBatch { schema, batches: batches.map_err(|error| error.into_py_err(py))? })
}
