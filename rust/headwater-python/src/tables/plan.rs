//! `Plan`: the Python form of the engine's [`Table`]. The stub documents the methods.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_arrow::{
    Column, DecodeError, Envelope, Extent, FieldSource, Inferred, KeySet, Part, Projection, ReadAs, Records,
    ScanError, Subset, Table, TableOptions,
};
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyCapsule, PyDict, PyList, PyTuple};

use crate::broker::Broker;
use crate::errors::{IntoPyErr, choice, misuse};
use crate::runtime::OwnerProcess;
use crate::tables::deleted_topic::DeletedTopic;
use crate::tables::export::TableReader;
use crate::tables::host::PythonHost;
use crate::tables::inference::Inference;
use crate::tables::loss::Loss;
use crate::tables::read_options::ReadOptions;
use crate::tables::scan::Stream;
use crate::tables::values::InferredSchema;
use crate::tables::{capsule, selection};
use crate::wait::without_gil;

/// The start and the end of a period, in ms.
type Times = (Option<i64>, Option<i64>);
/// The first offset and the end of each partition.
type Ranges = BTreeMap<i32, (i64, i64)>;

/// The records and the columns that a scan reads from a topic.
#[pyclass(frozen, subclass, module = "headwater._headwater")]
pub(crate) struct Plan {
    pub(super) table: Table,
    arguments: Arc<Arguments>,
    owner: OwnerProcess,
}

/// What the first plan was created with. Another process needs it for a copy of that plan, or of a derived one.
struct Arguments {
    cluster: Py<PyAny>,
    options: Py<PyAny>,
    is_exact: bool,
}

/// How the keys and values of a topic are read.
#[pyclass(frozen, get_all, module = "headwater._headwater")]
pub(crate) struct Formats {
    pub(super) value_format: &'static str,
    pub(super) key_format: &'static str,
    pub(super) envelope: &'static str,
    pub(super) wraps_values: bool,
    pub(super) description: Option<String>,
    pub(super) is_final: bool,
}

#[pymethods]
impl Plan {
    #[new]
    #[pyo3(signature = (topic, cluster, options, *, needs=None, is_exact=false))]
    fn new<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: &Bound<'py, PyAny>,
        needs: Option<&str>,
        is_exact: bool,
    ) -> PyResult<Plan> {
        let table = if is_exact { Table::new } else { Table::recognizing };
        Plan::open(topic, cluster, options, needs, is_exact, is_exact, table)
    }

    #[getter]
    pub(super) fn topic(&self) -> &str {
        self.table.records().topic()
    }

    #[getter]
    fn selection(&self) -> Option<Vec<String>> {
        self.table.given_options().columns.clone()
    }

    #[getter(options)]
    fn given_options(&self) -> &Py<PyAny> {
        &self.arguments.options
    }

    #[getter]
    pub(super) fn formats(&self, py: Python<'_>) -> PyResult<Formats> {
        let TableOptions { fields, decoding, .. } = self.options(py)?;
        let key = self.table.given_options().decoding.key.as_ref();
        Ok(Formats {
            value_format: fields.as_ref().map_or(ReadAs::Bytes.name(), |_| decoding.value.format.name()),
            key_format: key.map_or(ReadAs::Bytes.name(), |key| key.format.name()),
            envelope: fields.as_ref().and(decoding.envelope).map_or("auto", Envelope::name),
            wraps_values: decoding.wraps_values,
            description: None,
            is_final: true,
        })
    }

    #[getter]
    fn offset_limits(&self, py: Python<'_>) -> PyResult<(Py<PyAny>, Py<PyAny>)> {
        let plan = self.table.records().plan();
        Ok((selection::offset_limit(py, &plan.start)?, selection::offset_limit(py, &plan.end)?))
    }

    #[getter]
    fn times(&self) -> Times {
        self.table.records().times()
    }

    #[getter]
    fn ranges<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let ranges = PyDict::new(py);
        for part in &self.extent(py)?.partitions {
            ranges.set_item(part.partition, (part.range.start, part.range.end))?;
        }
        Ok(ranges)
    }

    #[getter]
    fn start_offsets(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let extent = self.extent(py)?;
        let offsets = extent.partitions.iter().map(|part| (part.partition, part.range.start));
        selection::checkpoint(py, offsets.collect(), extent.topic_id, &extent.earlier_records)
    }

    #[getter]
    fn end_offsets(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let last_records = self.run(py, |table| table.records().last_records())?;
        let extent = self.extent(py)?;
        selection::checkpoint(py, extent.end_offsets(), extent.topic_id, last_records)
    }

    #[getter]
    fn losses(&self, py: Python<'_>) -> PyResult<Vec<Loss>> {
        Ok(self.extent(py)?.losses.iter().cloned().map(Loss).collect())
    }

    #[getter]
    fn shortfalls(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        Ok(self.extent(py)?.shortfalls.clone())
    }

    #[getter]
    fn has_columns(&self, py: Python<'_>) -> PyResult<bool> {
        self.options(py)?;
        Ok(self.table.known_projection().is_some())
    }

    #[getter]
    fn columns(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        Ok(self.projection(py)?.names().map(str::to_owned).collect())
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        capsule::schema(py, self.projection(py)?.schema())
    }

    #[getter]
    fn value_schema(&self, py: Python<'_>) -> PyResult<Option<InferredSchema>> {
        Ok(match &self.options(py)?.fields {
            None => None,
            Some(FieldSource::Chosen(schema)) => Some(schema.clone().into()),
            Some(FieldSource::Inferred(inferred)) => Some(inferred.clone().into()),
            Some(FieldSource::Records { .. } | FieldSource::Partial { .. }) => {
                Some(self.run(py, Table::inferred)?.clone().into())
            }
        })
    }

    #[getter]
    fn key_schema(&self, py: Python<'_>) -> PyResult<Option<InferredSchema>> {
        let options = self.options(py)?;
        if options.infers(Part::Key) {
            return Ok(Some(Arc::new(self.run(py, Table::inferred)?.of_keys()).into()));
        }
        Ok(options.key_type.clone().map(InferredSchema::from))
    }

    #[getter]
    fn inference(&self, py: Python<'_>) -> PyResult<Option<Inference>> {
        Ok(self.run(py, Table::inference)?.cloned().map(Inference))
    }

    #[getter]
    fn unused_columns(&self, py: Python<'_>) -> PyResult<Vec<&'static str>> {
        self.projection(py)?;
        Ok(self.run(py, Table::survey)?.unused_columns().map(Column::name).collect())
    }

    fn has_key_schemas(&self, py: Python<'_>) -> PyResult<bool> {
        let decoding = &self.options(py)?.decoding;
        let found = without_gil(py, || decoding.has_key_schemas(self.topic()));
        found.map_err(|reason| ScanError::from(DecodeError::Registry(reason)).into_py_err(py))
    }

    #[pyo3(signature = (*, reads=true))]
    fn check_filter(&self, py: Python<'_>, reads: bool) -> PyResult<()> {
        let Some(selector) = &self.table.records().plan().selector else { return Ok(()) };
        if reads {
            self.run(py, |table| table.records().find_filter_fields())?;
        }
        selector.search().unseen_field().map_or(Ok(()), |problem| Err(misuse(py, &problem)))
    }

    fn overtaken_partitions(&self, py: Python<'_>) -> PyResult<Vec<i32>> {
        self.run(py, |table| table.records().overtaken_partitions())
    }

    #[pyo3(signature = (columns=None, *, keeps_all=false))]
    pub(super) fn prepare(
        &self,
        py: Python<'_>,
        columns: Option<Vec<String>>,
        keeps_all: bool,
    ) -> PyResult<()> {
        if self.has_columns(py)? { Ok(()) } else { self.run(py, |table| table.prepare(columns, keeps_all)) }
    }

    fn after(&self, py: Python<'_>, inference: Option<&Inference>) -> PyResult<Plan> {
        let earlier = inference.map(|inference| Inferred::clone(&inference.0));
        self.derive(py, |table| table.after(earlier.unwrap_or_default()))
    }

    pub(super) fn select(&self, py: Python<'_>, columns: Option<Vec<String>>) -> PyResult<Plan> {
        self.derive(py, |table| table.select(columns))
    }

    #[pyo3(signature = (ranges, times=(None, None), keys=None, newest=None))]
    fn narrow(
        &self,
        py: Python<'_>,
        ranges: Ranges,
        times: Times,
        keys: Option<&Bound<'_, PyAny>>,
        newest: Option<usize>,
    ) -> PyResult<Plan> {
        let subset = subset(ranges, times, keys, newest)?;
        self.derive(py, |table| table.narrow(&subset))
    }

    #[pyo3(signature = (ranges, times=(None, None), keys=None, newest=None))]
    fn restrict(
        &self,
        py: Python<'_>,
        ranges: Ranges,
        times: Times,
        keys: Option<&Bound<'_, PyAny>>,
        newest: Option<usize>,
    ) -> PyResult<Plan> {
        let subset = subset(ranges, times, keys, newest)?;
        self.derive(py, |table| table.restrict(&subset))
    }

    fn look(&self, py: Python<'_>, rows: usize) -> PyResult<Option<Plan>> {
        Ok(self.run(py, |table| table.look(rows))?.map(|table| self.with_table(table)))
    }

    fn sample(&self, py: Python<'_>) -> PyResult<Option<Plan>> {
        Ok(self.run(py, Table::sample)?.map(|table| self.with_table(table)))
    }

    fn without_values(&self, py: Python<'_>, columns: Vec<String>) -> PyResult<Option<Plan>> {
        Ok(self.run(py, |table| table.without_values(columns))?.map(|table| self.with_table(table)))
    }

    fn changes(&self, py: Python<'_>) -> PyResult<Plan> {
        self.derive(py, Table::changes)
    }

    fn wrapping_if_needed(&self, py: Python<'_>) -> PyResult<Plan> {
        self.derive(py, Table::wrapping_if_needed)
    }

    pub(super) fn batches(&self, py: Python<'_>) -> PyResult<TableReader> {
        self.prepare(py, None, false)?;
        let projection = self.projection(py)?.clone();
        Ok(self.run(py, |table| table.records().scan(projection))?.into())
    }

    fn stream<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
        failures: Py<PyList>,
    ) -> PyResult<Bound<'py, PyCapsule>> {
        self.prepare(py, None, false)?;
        let projection = match capsule::requested(requested_schema)? {
            Some(requested) => self.projection(py)?.with_requested(&requested),
            None => self.projection(py)?.clone(),
        };
        let scan = self.run(py, |table| table.records().scan(projection))?;
        capsule::stream(py, Stream::new(scan, failures))
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, Bound<'py, PyTuple>)> {
        let Arguments { cluster, options, is_exact } = &*self.arguments;
        if cluster.bind(py).is_instance_of::<Broker>() {
            let problem =
                "a scan of a `Broker` cannot be pickled, because the broker belongs to this process";
            return Err(misuse(py, &problem.with_hint("scan its address, `broker.bootstrap_servers`")));
        }
        let options = options.call_method0(py, "for_pinned_records")?;
        let pinned = self.run(py, Table::to_pinned)?;
        let state = (self.topic(), cluster, options, is_exact, pinned);
        Ok((py.get_type::<Plan>().getattr("_restore")?, state.into_pyobject(py)?))
    }

    #[staticmethod]
    fn _restore<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: &Bound<'py, PyAny>,
        is_exact: bool,
        pinned: &str,
    ) -> PyResult<Plan> {
        let table = |records, options| Table::from_pinned(&records, options, pinned);
        Plan::open(topic, cluster, options, None, is_exact, is_exact, table)
    }
}

impl Plan {
    /// Creates the plan of an export.
    pub(super) fn create<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: &Bound<'py, PyAny>,
        needs: Option<&str>,
        is_exact: bool,
        table: impl FnOnce(Records, TableOptions) -> Result<Table, ScanError>,
    ) -> PyResult<Plan> {
        Plan::open(topic, cluster, options, needs, is_exact, true, table)
    }

    /// Checks the options, and creates a plan with the table that `table` makes of them.
    ///
    /// A plan that `is_complete` does not skip the values that its filter cannot read.
    fn open<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: &Bound<'py, PyAny>,
        needs: Option<&str>,
        is_exact: bool,
        is_complete: bool,
        table: impl FnOnce(Records, TableOptions) -> Result<Table, ScanError>,
    ) -> PyResult<Plan> {
        let py = cluster.py();
        let read = ReadOptions::read(options)?;
        let origin = read.origin(cluster)?;
        let mut scan = read.scan(topic, &origin)?;
        scan.needs = needs.map(|needs| choice(py, "needs", needs)).transpose()?;

        let mut columns = read.table(!is_exact, |given| origin.registry(py, given))?;
        columns.decoding.limit = origin.limit();
        let selector = read.selector(&columns, &origin)?;
        scan.selector = selector.map(|own| if is_complete { own.complete(read.bad_rows) } else { own });
        if !is_exact {
            columns = columns.with_event_fields();
        }

        let cluster = origin.cluster.clone_ref(py);
        let deleted = DeletedTopic::of(topic, options)?;
        let host = PythonHost::new(py, origin, deleted, read.schema_registry.map(Bound::unbind))?;
        let records = Records::new(topic, Arc::new(host), scan);
        Ok(Plan {
            table: table(records, columns).map_err(|error| error.into_py_err(py))?,
            arguments: Arc::new(Arguments { cluster, options: options.clone().unbind(), is_exact }),
            owner: OwnerProcess::current(),
        })
    }

    /// Calls the table without the GIL.
    pub(super) fn run<'a, T: Send>(
        &'a self,
        py: Python<'_>,
        work: impl FnOnce(&'a Table) -> Result<T, ScanError> + Send,
    ) -> PyResult<T> {
        self.owner.check("Scan")?;
        without_gil(py, || work(&self.table)).map_err(|error| error.into_py_err(py))
    }

    pub(super) fn derive(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Table) -> Result<Table, ScanError> + Send,
    ) -> PyResult<Plan> {
        self.run(py, work).map(|table| self.with_table(table))
    }

    fn with_table(&self, table: Table) -> Plan {
        Plan { table, arguments: self.arguments.clone(), owner: self.owner }
    }

    /// Returns the extent. Only releases the GIL to look it up, because taking the GIL again is slow while another
    /// thread is busy.
    fn extent(&self, py: Python<'_>) -> PyResult<&Extent> {
        match self.table.records().known_extent() {
            Some(extent) => Ok(extent),
            None => self.run(py, |table| table.records().extent()),
        }
    }

    /// Like [`Plan::extent`], for the options with their resolved formats.
    pub(super) fn options(&self, py: Python<'_>) -> PyResult<&TableOptions> {
        match self.table.known_options() {
            Some(options) => Ok(options),
            None => self.run(py, Table::options),
        }
    }

    pub(super) fn projection(&self, py: Python<'_>) -> PyResult<&Projection> {
        self.owner.check("Scan")?;
        match self.table.known_projection() {
            Some(projection) => Ok(projection),
            None => self.run(py, Table::projection),
        }
    }
}

fn subset(
    ranges: Ranges,
    times: Times,
    keys: Option<&Bound<'_, PyAny>>,
    newest: Option<usize>,
) -> PyResult<Subset> {
    let ranges = ranges.into_iter().map(|(partition, (start, end))| (partition, start..end)).collect();
    Ok(Subset { ranges, times, keys: keys.map(key_set).transpose()?, newest })
}

/// Reads a collection of `bytes` and `None`.
fn key_set(given: &Bound<'_, PyAny>) -> PyResult<KeySet> {
    let mut keys = Vec::new();
    for key in given.try_iter()? {
        keys.push(key?.extract::<Option<PyBackedBytes>>()?.map(|key| key.to_vec()));
    }
    Ok(KeySet::new(keys))
}
