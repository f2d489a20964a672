//! `scan`: reads a topic as a lazy Arrow stream. Also implements `Consumer.poll_arrow`.

use std::sync::{Arc, OnceLock};

use arrow_array::{RecordBatch, RecordBatchIterator, RecordBatchReader};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, Schema, SchemaRef};
use headwater_arrow::source::PartitionSource;
use headwater_arrow::{
    BatchLimits, BytesLayout, Column, DecodeError, Interrupt, Projection, ScanBound, ScanError, ScanPlan,
    ValueSchema, as_requested, cast_batch, decode_fetched, infer_fetched,
};
use headwater_client::{FetchedPartition, FirstOffsets, PollLimits};
use headwater_env::sync::Mutex;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyTuple, PyType};

use crate::capsule;
use crate::consumer::Consumer;
use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::hints;
use crate::runtime::OwnerProcess;
use crate::signals::{self, python_interrupt};
use crate::sources::{self, ReadConfig, bound};
use crate::values::{self, InferredSchema, ValueOptions};
use crate::wait::{seconds, without_gil};

/// Default and maximum number of rows of an Arrow batch.
const ROWS: usize = 65_536;
/// Maximum bytes of an Arrow batch of a scan, unless a single record is larger. Small enough for the batch to be in
/// the CPU caches when it is read: with 64 MiB, Spark needed a third more CPU time for records of 1 KB.
const BATCH_BYTES: usize = 8 << 20;
/// Maximum bytes of record batches that one `poll_arrow` takes from the fetch buffers.
const POLL_BYTES: usize = 32 << 20;

/// A lazy scan. Every stream created from it reads from the start.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Scan {
    topic: String,
    target: Py<PyAny>,
    start: ScanBound,
    end: ScanBound,
    partitions: Option<Vec<i32>>,
    columns: Option<Vec<String>>,
    values: Option<ValueOptions>,
    batch_size: usize,
    config: ReadConfig,
    // Set on creation, or on first use if the value schema must be inferred.
    projection: OnceLock<Projection>,
    value_schema: OnceLock<ValueSchema>,
    failure: Failure,
    owner: OwnerProcess,
}

/// Why a stream has failed.
type Failure = Arc<Mutex<Option<ScanError>>>;

/// Returns a lazy scan of a topic.
#[pyfunction]
#[pyo3(signature = (
    topic, target, *, start=None, end=None, partitions=None, columns=None, batch_size=65_536,
    value_format=None, value_schema=None, bad_rows="fail", sample=1000, config=None
))]
#[expect(clippy::too_many_arguments, reason = "the options of a scan")]
pub(crate) fn scan(
    py: Python<'_>,
    topic: String,
    target: Py<PyAny>,
    start: Option<&Bound<'_, PyAny>>,
    end: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    columns: Option<Vec<String>>,
    batch_size: usize,
    value_format: Option<&str>,
    value_schema: Option<&Bound<'_, PyAny>>,
    bad_rows: &str,
    sample: usize,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<Scan> {
    if batch_size == 0 || batch_size > ROWS {
        return Err(misuse(py, &format!("batch_size expects a number from 1 to {ROWS}, got {batch_size}")));
    }
    let values = ValueOptions::read(py, value_format, value_schema, bad_rows, sample)?;
    let scan = Scan {
        topic,
        target,
        start: bound(start, "start")?,
        end: bound(end, "end")?,
        partitions,
        columns,
        values,
        batch_size,
        config: ReadConfig::read(config)?,
        projection: OnceLock::new(),
        value_schema: OnceLock::new(),
        failure: Failure::default(),
        owner: OwnerProcess::current(),
    };
    if scan.values.as_ref().is_none_or(|values| values.schema.is_some()) {
        scan.projection(py)?;
    }
    Ok(scan)
}

/// Infers the value schema as a scan without `value_schema` does.
#[pyfunction]
#[pyo3(signature = (
    topic, target, *, value_format="json", sample=1000, start=None, partitions=None, config=None
))]
#[expect(clippy::too_many_arguments, reason = "the options of a scan")]
pub(crate) fn infer_schema(
    py: Python<'_>,
    topic: &str,
    target: &Bound<'_, PyAny>,
    value_format: &str,
    sample: usize,
    start: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<InferredSchema> {
    ValueOptions::read(py, Some(value_format), None, "fail", sample)?;
    let config = ReadConfig::read(config)?;
    let interrupt = python_interrupt();
    let sources = sources::open(target, topic, BytesLayout::Binary, &config, &interrupt)?;
    let plan = ScanPlan { start: bound(start, "start")?, partitions, interrupt, ..ScanPlan::default() };
    Ok(values::infer(py, &plan, sources, sample)?.into())
}

impl Scan {
    fn projection(&self, py: Python<'_>) -> PyResult<&Projection> {
        if let Some(known) = self.projection.get() {
            return Ok(known);
        }
        let made = match &self.values {
            None => values::projection(py, self.columns.as_deref(), None)?,
            Some(options) => {
                let plan = self.plan(Projection::all(BytesLayout::Binary), python_interrupt());
                let sources = || self.sources(py, BytesLayout::Binary, &plan.interrupt);
                let schema = options.schema(py, &self.topic, &plan, sources)?;
                let schema = self.value_schema.get_or_init(|| schema);
                values::projection(py, self.columns.as_deref(), Some((schema, options.bad_rows)))?
            }
        };
        Ok(self.projection.get_or_init(|| made))
    }

    fn plan(&self, projection: Projection, interrupt: Arc<dyn Interrupt>) -> ScanPlan {
        ScanPlan {
            projection,
            start: self.start.clone(),
            end: self.end.clone(),
            partitions: self.partitions.clone(),
            limits: BatchLimits { rows: self.batch_size, bytes: BATCH_BYTES, ..BatchLimits::default() },
            interrupt,
            ..ScanPlan::default()
        }
    }

    fn sources(
        &self,
        py: Python<'_>,
        layout: BytesLayout,
        interrupt: &Arc<dyn Interrupt>,
    ) -> PyResult<Vec<Box<dyn PartitionSource>>> {
        sources::open(self.target.bind(py), &self.topic, layout, &self.config, interrupt)
    }
}

#[pymethods]
impl Scan {
    #[pyo3(signature = (requested_schema=None))]
    fn __arrow_c_stream__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
    ) -> PyResult<Bound<'py, PyCapsule>> {
        self.owner.check("Scan")?;
        let projection = match capsule::requested(requested_schema)? {
            Some(requested) => self.projection(py)?.with_requested(&requested),
            None => self.projection(py)?.clone(),
        };
        let interrupt = python_interrupt();
        let sources = self.sources(py, projection.layout(), &interrupt)?;
        let plan = self.plan(projection, interrupt);
        let scan = headwater_arrow::Scan::new(plan, sources).map_err(|error| error.into_py_err(py))?;
        capsule::stream(py, Stream { scan, failure: Arc::clone(&self.failure) })
    }

    /// Returns the exception for the last failure of a stream. Libraries that read the stream only get its message.
    fn _failure<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyAny>> {
        let failure = self.failure.lock().take();
        failure.map(|error| error.into_py_err(py).into_value(py).into_bound(py).into_any())
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        self.owner.check("Scan")?;
        capsule::schema(py, self.projection(py)?.schema())
    }

    #[getter]
    fn columns(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.owner.check("Scan")?;
        Ok(self.projection(py)?.names().map(str::to_owned).collect())
    }

    #[getter]
    fn value_schema(&self, py: Python<'_>) -> PyResult<Option<InferredSchema>> {
        self.owner.check("Scan")?;
        self.projection(py)?;
        Ok(self.value_schema.get().map(|schema| schema.clone().into()))
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Scan({:?}, {})", self.topic, self.target.bind(py).repr()?))
    }
}

/// Reads a scan through Arrow's C interface, which passes errors on as text.
struct Stream {
    scan: headwater_arrow::Scan,
    failure: Failure,
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        let error = match self.scan.next_batch() {
            Ok(batch) => return batch.map(Ok),
            Err(error) => error,
        };
        if matches!(error, ScanError::Interrupted(_)) {
            return Some(Err(error.into()));
        }
        let message = message(&error);
        *self.failure.lock() = Some(error);
        Some(Err(ArrowError::ExternalError(message.into())))
    }
}

impl RecordBatchReader for Stream {
    fn schema(&self) -> SchemaRef {
        self.scan.schema()
    }
}

fn message(error: &ScanError) -> String {
    let is_bad_value = matches!(error, ScanError::Decode(DecodeError::BadValue { .. }));
    hints::with_hint(&error.to_string(), is_bad_value.then_some(hints::BAD_VALUE))
}

impl IntoPyErr for ScanError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            ScanError::Source { source, .. } => source.into_py_err(py),
            ScanError::Interrupted(_) => signals::interruption(),
            error @ ScanError::Decode(_) => ExceptionClass::CorruptRecord.error(
                py,
                &message(&error),
                Some("CORRUPT_MESSAGE"),
                false,
                false,
            ),
            error => ExceptionClass::Misuse.error(py, &error.to_string(), None, false, false),
        }
    }
}

/// Records as Arrow batches with the columns of a scan.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct ArrowBatch {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
}

#[pymethods]
impl ArrowBatch {
    #[getter]
    fn num_rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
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
                let message = format!("{} batches do not fit one array; read the stream", more.len());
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
            self.batches.iter().try_for_each(|batch| writer.write(batch))?;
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

/// Implements `Consumer.poll_arrow`.
pub(crate) fn poll_arrow(
    consumer: &Consumer,
    py: Python<'_>,
    max_records: Option<usize>,
    timeout: Option<f64>,
    columns: Option<&[String]>,
    values: Option<ValueOptions>,
) -> PyResult<ArrowBatch> {
    let max_records = max_records.unwrap_or(ROWS);
    if max_records == 0 || max_records > ROWS {
        return Err(misuse(py, &format!("max_records expects a number from 1 to {ROWS}, got {max_records}")));
    }
    // Check the columns before polling, so that an invalid one does not lose records.
    let known = match &values {
        None => Some(values::projection(py, columns, None)?),
        Some(options) => match options.schema.clone().or_else(|| consumer.value_schema()) {
            Some(schema) => Some(values::projection(py, columns, Some((&schema, options.bad_rows)))?),
            None => None,
        },
    };
    consumer.rewind_unread(py)?;
    let limits = PollLimits { records: max_records, bytes: POLL_BYTES };
    let fetched = consumer.poll_fetched(py, limits, seconds(py, timeout)?)?;
    let starts = FirstOffsets::of_poll(&fetched);
    let mut schema = SchemaRef::new(Schema::empty());
    let decode = || {
        let projection = match (known, &values) {
            (Some(known), _) => known,
            (None, Some(options)) => inferred(py, consumer, &fetched, columns, options)?,
            (None, None) => Projection::all(BytesLayout::Binary),
        };
        let limits = BatchLimits { rows: max_records, ..BatchLimits::default() };
        let decoded = without_gil(py, || decode_fetched(&projection, limits, fetched));
        schema = projection.schema().clone();
        decoded.map_err(|error| ScanError::from(error).into_py_err(py))
    };
    let batches = consumer.ahead.while_decoding(starts, decode).map_err(|error| error.into_py_err(py))??;
    Ok(ArrowBatch { schema, batches: batches.unwrap_or_default() })
}

/// Infers the value schema from the records of this poll and stores it for later polls. Without records, returns the
/// columns without `value`.
fn inferred(
    py: Python<'_>,
    consumer: &Consumer,
    fetched: &[FetchedPartition],
    columns: Option<&[String]>,
    options: &ValueOptions,
) -> PyResult<Projection> {
    let Some(first) = fetched.first() else {
        let without_value = Column::ALL.into_iter().filter(|column| *column != Column::Value);
        let names: Vec<String> = without_value.map(|column| column.name().to_owned()).collect();
        return values::projection(py, Some(&names), None);
    };
    let found = without_gil(py, || infer_fetched(fetched.iter().cloned(), options.sample));
    let found = found.map_err(|error| error.into_py_err(py))?;
    let projection = values::projection(py, columns, Some((&found.schema, options.bad_rows)))?;
    values::print_schema(py, &first.topic, &found)?;
    consumer.keep_value_schema(&found.schema);
    Ok(projection)
}
