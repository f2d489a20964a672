//! `scan`: reads a topic as a lazy Arrow stream.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use headwater_arrow::source::Sources;
use headwater_arrow::{
    BatchLimits, BytesLayout, Coverage, DecodeError, Extent, FieldSource, Inferred, PartitionExtent,
    Projection, ScanBound, ScanError, ScanPlan, TableOptions,
};
use headwater_env::sync::Mutex;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyDict};

use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::hints;
use crate::runtime::OwnerProcess;
use crate::signals;
use crate::tables::capsule;
use crate::tables::export::TableReader;
use crate::tables::lake;
use crate::tables::selection;
use crate::tables::snapshot::pinned;
use crate::tables::sources::{self, ReadConfig};
use crate::tables::values::{self, InferredSchema, TableArguments};
use crate::wait::without_gil;

/// Default and maximum number of rows of an Arrow batch.
pub(crate) const ROWS: usize = 65_536;
/// Maximum bytes of an Arrow batch of a scan, unless a single record is larger. Small enough for the batch to be in
/// the CPU caches when it is read: with 64 MiB, Spark needed a third more CPU time for records of 1 KB.
const BATCH_BYTES: usize = 8 << 20;
/// Records of the topic that give a scan without records its columns.
const SAMPLE_IF_EMPTY: usize = 10_000;

/// A lazy scan. Its first use fixes the records, and every stream created from it reads all of them.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Scan {
    #[pyo3(get, name = "_topic")]
    topic: String,
    #[pyo3(get, name = "_target")]
    target: Py<PyAny>,
    plan: ScanPlan,
    table: TableOptions,
    config: ReadConfig,
    /// The keyword arguments without `start` and `end`, from which another process can create the scan.
    #[pyo3(get, name = "_options")]
    options: Py<PyDict>,
    coverage: Coverage,
    /// With `lake=` or `current_state=`, the Python object that answers instead.
    #[pyo3(get, name = "_delegate")]
    delegate: Option<Py<PyAny>>,
    /// What earlier scans have inferred, if this one continues them.
    earlier: OnceLock<Inferred>,
    // These are set when they are first needed.
    extent: OnceLock<Arc<Extent>>,
    inferred: OnceLock<Arc<Inferred>>,
    projection: OnceLock<Projection>,
    failure: Failure,
    owner: OwnerProcess,
}

/// The first offset and the end of each partition.
type Ranges = BTreeMap<i32, (i64, i64)>;

/// The id of the topic; number, first offset, end and `end_offset` of each partition; the start and end times in ms.
type Records = (String, Vec<(i32, i64, i64, i64)>, (Option<i64>, Option<i64>));

/// The result of inference as JSON, and whether it has seen all records.
type Inference = (String, bool);

/// Why a stream has failed.
type Failure = Arc<Mutex<Option<ScanError>>>;

/// Returns a lazy scan of a topic.
#[pyfunction]
#[pyo3(signature = (
    topic, target, *, start=None, end=None, partitions=None, on_data_loss="fail", isolation_level=None, columns=None,
    batch_size=65_536, value_format=None, value_schema=None, bad_rows=None, sample=None, config=None,
    key_format=None, key_schema=None, envelope=None, schema_registry=None, lake=None, catalog=None, current_state=false
))]
#[expect(clippy::too_many_arguments, reason = "the options of a scan")]
pub(crate) fn scan(
    py: Python<'_>,
    topic: &Bound<'_, PyAny>,
    target: Py<PyAny>,
    start: Option<&Bound<'_, PyAny>>,
    end: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    on_data_loss: &str,
    isolation_level: Option<&str>,
    columns: Option<Vec<String>>,
    batch_size: usize,
    value_format: Option<&str>,
    value_schema: Option<&Bound<'_, PyAny>>,
    bad_rows: Option<&str>,
    sample: Option<usize>,
    config: Option<&Bound<'_, PyAny>>,
    key_format: Option<&str>,
    key_schema: Option<&Bound<'_, PyAny>>,
    envelope: Option<&str>,
    schema_registry: Option<&Bound<'_, PyAny>>,
    lake: Option<Py<PyAny>>,
    catalog: Option<Py<PyAny>>,
    current_state: bool,
) -> PyResult<Scan> {
    let topic = topic_name("scan", topic)?;
    let target = pinned(target.bind(py))?.unbind();
    if batch_size == 0 || batch_size > ROWS {
        return Err(misuse(py, &format!("batch_size expects a number from 1 to {ROWS}, got {batch_size}")));
    }
    let limits = BatchLimits { rows: batch_size, bytes: BATCH_BYTES, ..BatchLimits::default() };
    let plan = ScanPlan { limits, ..selection::plan(py, &topic, start, end, partitions, on_data_loss)? };
    let (key, value) = ((key_format, key_schema), (value_format, value_schema));
    let mut table = TableArguments { columns, value, key, envelope, schema_registry, bad_rows, sample };
    let (settings, config) = (config, ReadConfig::read(target.bind(py), config, isolation_level)?);
    let options = lake::scan_options(py, &table, plan.partitions.as_deref(), isolation_level)?;
    options.set_item("on_data_loss", on_data_loss)?;
    options.set_item("batch_size", batch_size)?;
    options.set_item("config", settings.map(Bound::as_unbound))?;
    if current_state {
        py.import("headwater._extras")?.call_method1("require", ("pyarrow", "lake"))?;
        let arguments = (
            &topic,
            &target,
            (start.map(Bound::as_unbound), end.map(Bound::as_unbound)),
            (lake, catalog),
            options,
        );
        let state = py.import("headwater._query.state")?.call_method1("of_arguments", arguments)?;
        let delegate = Some(state.unbind());
        return Ok(Scan { delegate, ..Scan::new(py, topic, target, plan, TableOptions::default(), config)? });
    }
    if let Some(location) = lake {
        options.set_item("start", lake::bound(py, &plan.start)?)?;
        options.set_item("end", lake::bound(py, &plan.end)?)?;
        py.import("headwater._extras")?.call_method1("require", ("pyarrow", "lake"))?;
        let class = py.import("headwater.lake._scan")?.getattr("UnionScan")?;
        let delegate = Some(class.call((&topic, &target, location, catalog), Some(&options))?.unbind());
        return Ok(Scan { delegate, ..Scan::new(py, topic, target, plan, TableOptions::default(), config)? });
    }
    if catalog.is_some() {
        return Err(misuse(py, "catalog needs the name of a table, as in lake=\"NAMESPACE.TABLE\""));
    }
    recognize(&topic, &target, (start, end), &mut table, &options)?;
    let table = table.read(py, |given| sources::registry(given, target.bind(py), &config))?;
    Ok(Scan { options: options.unbind(), ..Scan::new(py, topic, target, plan, table, config)? })
}

/// Reads the first argument of `call`, where users of the clients tend to put the cluster.
fn topic_name(call: &str, given: &Bound<'_, PyAny>) -> PyResult<String> {
    given.extract().ok().filter(|name: &String| !name.contains(':')).ok_or_else(|| {
        let hint = format!("the topic comes first, then the cluster: `{call}(\"flights\", broker)`");
        misuse(given.py(), &format!("`topic` expects the name of a topic, got {given:?}; {hint}"))
    })
}

/// Replaces `envelope="auto"` in `table` and `options` with what the records have.
fn recognize(
    topic: &str,
    target: &Py<PyAny>,
    (start, end): (Option<&Bound<'_, PyAny>>, Option<&Bound<'_, PyAny>>),
    table: &mut TableArguments<'_, '_>,
    options: &Bound<'_, PyDict>,
) -> PyResult<()> {
    if table.envelope != Some("auto") {
        return Ok(());
    }
    let all = options.copy()?;
    all.set_item("start", start.map(Bound::as_unbound))?;
    all.set_item("end", end.map(Bound::as_unbound))?;
    let found =
        options.py().import("headwater._query.formats")?.call_method1("recognize", (topic, target, all))?;
    let envelope: Option<String> = found.getattr("envelope")?.extract()?;
    table.envelope = ["connect", "debezium"].into_iter().find(|name| envelope.as_deref() == Some(name));
    options.set_item("envelope", table.envelope)?;
    options.set_item("value_format", *table.value.0.get_or_insert("auto"))
}

/// Infers the value schema as a scan without `value_schema` does.
#[pyfunction]
#[pyo3(signature = (
    topic, target, *, value_format="json", sample=None, start=None, end=None, partitions=None, isolation_level=None,
    config=None, envelope=None, schema_registry=None
))]
#[expect(clippy::too_many_arguments, reason = "the options of a scan")]
pub(crate) fn infer_schema(
    py: Python<'_>,
    topic: &Bound<'_, PyAny>,
    target: Py<PyAny>,
    value_format: &str,
    sample: Option<usize>,
    start: Option<&Bound<'_, PyAny>>,
    end: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    isolation_level: Option<&str>,
    config: Option<&Bound<'_, PyAny>>,
    envelope: Option<&str>,
    schema_registry: Option<&Bound<'_, PyAny>>,
) -> PyResult<InferredSchema> {
    let topic = topic_name("infer_schema", topic)?;
    let target = pinned(target.bind(py))?.unbind();
    let plan = selection::plan(py, &topic, start, end, partitions, "fail")?;
    let mut table = TableArguments {
        value: (Some(value_format), None),
        envelope,
        schema_registry,
        sample,
        ..Default::default()
    };
    let options = lake::scan_options(py, &table, plan.partitions.as_deref(), isolation_level)?;
    options.set_item("config", config.map(Bound::as_unbound))?;
    recognize(&topic, &target, (start, end), &mut table, &options)?;
    let config = ReadConfig::read(target.bind(py), config, isolation_level)?;
    let table = table.read(py, |given| sources::registry(given, target.bind(py), &config))?;
    let scan = Scan::new(py, topic, target, plan, table, config)?;
    Ok(scan.inferred(py)?.clone().into())
}

impl Scan {
    fn new(
        py: Python<'_>,
        topic: String,
        target: Py<PyAny>,
        mut plan: ScanPlan,
        mut table: TableOptions,
        config: ReadConfig,
    ) -> PyResult<Scan> {
        (plan.limits.decompressed, table.decoding.limit) = (config.limit().0, config.limit());
        let known = table.known().map_err(|error| error.into_py_err(py))?;
        let projection = known.map(OnceLock::from).unwrap_or_default();
        let (earlier, extent, inferred, failure) = Default::default();
        let owner = OwnerProcess::current();
        Ok(Scan {
            topic,
            target,
            plan,
            options: PyDict::new(py).unbind(),
            coverage: table.coverage(),
            table,
            config,
            delegate: None,
            earlier,
            extent,
            inferred,
            projection,
            failure,
            owner,
        })
    }

    /// Opens the sources for one pass over the records, and returns the plan with their extent.
    fn open(&self, py: Python<'_>, layout: BytesLayout) -> PyResult<(ScanPlan, Sources)> {
        self.owner.check("Scan")?;
        let mut sources =
            sources::open(self.target.bind(py), &self.topic, layout, &self.config, &self.plan.interrupt)?;
        if self.extent.get().is_none() {
            let extent = without_gil(py, || Extent::of(&self.plan, &mut sources));
            let extent = extent.map_err(|error| error.into_py_err(py))?;
            values::warn(py, &extent.warnings)?;
            self.extent.get_or_init(|| Arc::new(extent));
        }
        Ok((ScanPlan { extent: self.extent.get().cloned(), ..self.plan.clone() }, sources))
    }

    fn extent(&self, py: Python<'_>) -> PyResult<&Extent> {
        if self.extent.get().is_none() {
            self.open(py, BytesLayout::Binary)?;
        }
        Ok(self.extent.get().expect("`open` sets the extent"))
    }

    /// Returns an unused scan of the same topic.
    fn sibling(&self, py: Python<'_>, plan: ScanPlan, table: TableOptions) -> PyResult<Scan> {
        self.owner.check("Scan")?;
        Scan::new(py, self.topic.clone(), self.target.clone_ref(py), plan, table, self.config.clone())
    }

    fn begin(&self, py: Python<'_>, projection: Projection) -> PyResult<headwater_arrow::Scan> {
        let (plan, sources) = self.open(py, projection.layout())?;
        headwater_arrow::Scan::new(ScanPlan { projection, ..plan }, sources)
            .map_err(|error| error.into_py_err(py))
    }

    fn inferred(&self, py: Python<'_>) -> PyResult<&Arc<Inferred>> {
        if let Some(known) = self.inferred.get() {
            return Ok(known);
        }
        let mut inferred = self.earlier.get().cloned().unwrap_or_default();
        let add = |inferred: &mut Inferred, plan: &ScanPlan, sources, sample| {
            let added = without_gil(py, || inferred.add_scan(&self.table, plan, sources, sample));
            added.map_err(|error| error.into_py_err(py))
        };
        let (plan, sources) = self.open(py, BytesLayout::Binary)?;
        add(&mut inferred, &plan, sources, self.table.sample())?;
        if let Some(whole) = plan.whole_topic().filter(|_| inferred.records == 0) {
            add(&mut inferred, &whole, self.open(py, BytesLayout::Binary)?.1, Some(SAMPLE_IF_EMPTY))?;
        }
        values::warn(py, &self.table.decoding.warnings.take())?;
        Ok(self.inferred.get_or_init(|| Arc::new(inferred)))
    }

    fn projection(&self, py: Python<'_>) -> PyResult<&Projection> {
        self.owner.check("Scan")?;
        if let Some(known) = self.projection.get() {
            return Ok(known);
        }
        let (inferred, coverage) = (self.inferred(py)?, self.coverage);
        let projection = self.table.inferred(inferred, coverage).map_err(|error| error.into_py_err(py))?;
        if self.earlier.get().is_none() {
            values::print_schema(py, &self.topic, inferred, coverage)?;
        }
        values::warn(py, &self.new_warnings(inferred))?;
        Ok(self.projection.get_or_init(|| projection))
    }

    /// Returns the warnings of inference, without what the earlier scans have reported.
    fn new_warnings(&self, inferred: &Inferred) -> Vec<String> {
        let (mut earlier, mut own) = (self.earlier.get().cloned().unwrap_or_default(), inferred.clone());
        own.bad -= std::mem::take(&mut earlier.bad);
        let reported = self.table.warnings(&earlier);
        self.table.warnings(&own).into_iter().filter(|warning| !reported.contains(warning)).collect()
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
        if let Some(delegate) = &self.delegate {
            return Ok(delegate.bind(py).call_method1("stream", (requested_schema,))?.cast_into()?);
        }
        let projection = match capsule::requested(requested_schema)? {
            Some(requested) => self.projection(py)?.with_requested(&requested),
            None => self.projection(py)?.clone(),
        };
        capsule::stream(py, Stream { scan: self.begin(py, projection)?, failure: Arc::clone(&self.failure) })
    }

    fn count(&self, py: Python<'_>) -> PyResult<usize> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).call_method0("count")?.extract();
        }
        let nothing = Projection::new(&[], BytesLayout::Binary).map_err(|error| error.into_py_err(py))?;
        let mut scan = self.begin(py, nothing)?;
        let rows = std::iter::from_fn(|| scan.next_batch().transpose()).map(|batch| Ok(batch?.num_rows()));
        without_gil(py, || rows.sum::<Result<_, ScanError>>()).map_err(|error| error.into_py_err(py))
    }

    #[getter]
    fn end_offsets<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).call_method0("end_offsets");
        }
        let extent = self.extent(py)?;
        selection::with_topic_id(py, extent.end_offsets(), extent)
    }

    fn lazy<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("headwater._query.frames")?.call_method1("of_scan", (slf,))
    }

    fn split<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("headwater._query.parts")?.call_method1("split", (slf,))
    }

    fn __reduce__<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("headwater._query.parts")?.call_method1("reduce", (slf,))
    }

    /// Fixes the records, and returns them for `_part`.
    fn _records(&self, py: Python<'_>) -> PyResult<Records> {
        let extent = self.extent(py)?;
        let ranges =
            extent.partitions.iter().map(|at| (at.partition, at.range.start, at.range.end, at.end_offset));
        Ok((extent.topic_id.to_string(), ranges.collect(), self._bounds().0))
    }

    /// Fixes the columns, and returns their inference for `_part`; `None` if the scan infers nothing.
    fn _inference(&self, py: Python<'_>) -> PyResult<Option<Inference>> {
        self.projection(py)?;
        Ok(self.inferred.get().map(|inferred| (inferred.to_json(), self.coverage == Coverage::All)))
    }

    /// Returns whether the columns are known without reading records.
    fn _has_columns(&self) -> bool {
        self.projection.get().is_some()
    }

    /// Returns a scan with the same options for these records and columns. It reads nothing.
    fn _part(
        &self,
        py: Python<'_>,
        records: Records,
        columns: Option<Vec<String>>,
        inference: Option<Inference>,
    ) -> PyResult<Scan> {
        let damaged = || misuse(py, "the pickled scan is damaged; use the same version in all processes");
        let (topic_id, ranges, (start, end)) = records;
        let [start, end] = [start, end].map(|time_ms| ScanBound { time_ms, ..ScanBound::default() });
        let partitions = Some(ranges.iter().map(|range| range.0).collect());
        let options = self.options.bind(py).copy()?;
        options.set_item("columns", columns.as_deref())?;
        let plan = ScanPlan { start, end, partitions, ..self.plan.clone() };
        let mut part = self.sibling(py, plan, TableOptions { columns, ..self.table.clone() })?;
        let extent = |(partition, start, end, end_offset)| PartitionExtent {
            partition,
            range: start..end,
            end_offset,
        };
        part.options = options.unbind();
        part.extent = OnceLock::from(Arc::new(Extent {
            topic: self.topic.as_str().into(),
            topic_id: topic_id.parse().map_err(|_| damaged())?,
            partitions: ranges.into_iter().map(extent).collect(),
            warnings: Vec::new(),
        }));
        if let Some((text, is_complete)) = inference {
            let inferred = Inferred::from_json(&text).ok_or_else(damaged)?;
            part.coverage = match (is_complete, self.table.sample()) {
                (true, _) => Coverage::All,
                (false, Some(_)) => Coverage::Sample,
                // The user has not asked for this sample, so it must not change a result.
                (false, None) => Coverage::StrictSample,
            };
            let projection = part.table.inferred(&inferred, part.coverage);
            part.projection = projection.map_err(|error| error.into_py_err(py))?.into();
            part.inferred = Arc::new(inferred).into();
        }
        Ok(part)
    }

    /// Returns a scan that passes its calls to `delegate`.
    fn _delegating(&self, py: Python<'_>, delegate: Py<PyAny>) -> PyResult<Scan> {
        Ok(Scan { delegate: Some(delegate), ..self.sibling(py, self.plan.clone(), TableOptions::default())? })
    }

    /// Returns the times of the start and the end, and whether the start has offsets.
    fn _bounds(&self) -> ((Option<i64>, Option<i64>), bool) {
        ((self.plan.start.time_ms, self.plan.end.time_ms), self.plan.start.offsets.is_some())
    }

    /// Returns the batches for an export.
    fn _rows(&self, py: Python<'_>, with_records: bool) -> PyResult<TableReader> {
        let projection = self.projection(py)?;
        Ok(self.begin(py, if with_records { projection.with_records() } else { projection.clone() })?.into())
    }

    /// Fixes the records, and returns the id of the topic and the offsets.
    #[pyo3(signature = (warns=false))]
    fn _extent(&self, py: Python<'_>, warns: bool) -> PyResult<(Option<String>, Ranges)> {
        let (target, interrupt) = (self.target.bind(py), &self.plan.interrupt);
        let mut sources = sources::open(target, &self.topic, BytesLayout::Binary, &self.config, interrupt)?;
        let extent = without_gil(py, || Extent::of(&self.plan, &mut sources));
        let extent = extent.map_err(|error| error.into_py_err(py))?;
        if warns {
            values::warn(py, &extent.warnings)?;
        }
        let extent = self.extent.get_or_init(|| Arc::new(extent));
        let id = (extent.topic_id != headwater_record::Uuid::ZERO).then(|| extent.topic_id.to_string());
        let ranges = extent.partitions.iter().map(|at| (at.partition, (at.range.start, at.range.end)));
        Ok((id, ranges.collect()))
    }

    /// Infers the fields, starting from an `earlier` result of this method; `None` if the scan infers nothing.
    fn _infer_after(&self, py: Python<'_>, earlier: Option<&str>) -> PyResult<Option<String>> {
        let earlier = earlier.map_or_else(|| Some(Inferred::default()), Inferred::from_json);
        let earlier =
            earlier.ok_or_else(|| misuse(py, "the stored schema is damaged, or of a newer version"))?;
        self.earlier.get_or_init(|| earlier);
        self.projection(py)?;
        Ok(self.inferred.get().map(|inferred| inferred.to_json()))
    }

    /// Returns the exception for the last failure of a stream. Libraries that read the stream only get its message.
    fn _failure<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyAny>> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).getattr("failure").ok();
        }
        let failure = self.failure.lock().take();
        failure.map(|error| error.into_py_err(py).into_value(py).into_bound(py).into_any())
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        if let Some(delegate) = &self.delegate {
            return Ok(delegate
                .bind(py)
                .getattr("schema")?
                .call_method0("__arrow_c_schema__")?
                .cast_into()?);
        }
        capsule::schema(py, self.projection(py)?.schema())
    }

    #[getter]
    fn columns(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).getattr("schema")?.getattr("names")?.extract();
        }
        Ok(self.projection(py)?.names().map(str::to_owned).collect())
    }

    #[getter]
    fn value_schema(&self, py: Python<'_>) -> PyResult<Option<InferredSchema>> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).call_method0("tail")?.cast_into::<Scan>()?.get().value_schema(py);
        }
        self.projection(py)?;
        Ok(match &self.table.fields {
            None => None,
            Some(FieldSource::Chosen(schema)) => Some(schema.clone().into()),
            Some(FieldSource::Inferred(inferred)) => Some(inferred.clone().into()),
            Some(FieldSource::Records { .. }) => Some(self.inferred(py)?.clone().into()),
        })
    }

    #[getter]
    fn key_schema(&self, py: Python<'_>) -> PyResult<Option<InferredSchema>> {
        if let Some(delegate) = &self.delegate {
            return delegate.bind(py).call_method0("tail")?.cast_into::<Scan>()?.get().key_schema(py);
        }
        if self.table.infers(headwater_arrow::Part::Key) {
            return Ok(Some(Arc::new(self.inferred(py)?.of_keys()).into()));
        }
        Ok(self.table.decoding.key_type.clone().map(InferredSchema::from))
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

impl Stream {
    /// Issues the warnings of the last batch. Fails if the user's filter turns one into an exception.
    fn warn(&self) -> PyResult<()> {
        let warnings = self.scan.take_warnings();
        if warnings.is_empty() {
            return Ok(());
        }
        Python::try_attach(|py| values::warn(py, &warnings)).unwrap_or(Ok(()))
    }
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        let error = match self.scan.next_batch() {
            Ok(batch) => match self.warn() {
                Ok(()) => return batch.map(Ok),
                Err(raised) => ScanError::Open(Box::new(raised)),
            },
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
            ScanError::Backup(error) => error.into_py_err(py),
            ScanError::Interrupted(_) => signals::interruption(),
            ScanError::Open(error) => {
                error.downcast().map_or_else(|other| misuse(py, &other.to_string()), |error| *error)
            }
            error @ ScanError::DataLoss { .. } => {
                let message = hints::with_hint(&error.to_string(), Some(hints::DATA_LOSS));
                ExceptionClass::Offset.error(py, &message, Some("OFFSET_OUT_OF_RANGE"), false, false)
            }
            error @ ScanError::Recreated { .. } => {
                ExceptionClass::Offset.error(py, &error.to_string(), None, false, false)
            }
            ScanError::Decode(DecodeError::Registry(reason)) => signals::take_raised()
                .unwrap_or_else(|| ExceptionClass::ConnectionFailed.error(py, &reason, None, true, false)),
            ScanError::Decode(DecodeError::TooLarge(error)) => {
                headwater_client::ClientError::from(error).into_py_err(py)
            }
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
