//! `Plan`: the Python form of the engine's [`Table`]. The stub documents the methods.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_arrow::{
    BadRows, Column, DecodeError, Envelope, Extent, FieldSource, Inferred, Part, PartitionExtent, Projection,
    ReadAs, Records, ScanError, Subset, Survey, Table, exports,
};
use headwater_client::checkpoint::LastRecords;
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyCapsule, PyDict, PyIterator, PyList, PyTuple};

use crate::broker::Broker;
use crate::errors::{IntoPyErr, misuse};
use crate::runtime::OwnerProcess;
use crate::tables::export::{self, Retyping, TableColumns, TableReader};
use crate::tables::inference::{Inference, Recognition};
use crate::tables::loss::Loss;
use crate::tables::scan::Stream;
use crate::tables::values::InferredSchema;
use crate::tables::{capsule, plan_options, selection};
use crate::wait::without_gil;

/// The start and the end of a period, in ms.
type Times = (Option<i64>, Option<i64>);
/// The first offset and the end of each partition.
type Ranges = BTreeMap<i32, (i64, i64)>;
/// The topic id, `skips_deleted`, and the number, first offset, end and `end_offset` of each partition.
type PickledExtent = (String, bool, Vec<(i32, i64, i64, i64)>);

/// The records and the columns that a scan reads from a topic.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Plan {
    table: Table,
    /// The cluster and the keyword arguments, from which another process can create the plan.
    arguments: Arc<(Py<PyAny>, Py<PyDict>)>,
    owner: OwnerProcess,
}

#[pymethods]
impl Plan {
    #[new]
    #[pyo3(signature = (topic, cluster, **options))]
    fn new<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: Option<Bound<'py, PyDict>>,
    ) -> PyResult<Plan> {
        Plan::create(topic, cluster, options, |records| records)
    }

    #[getter]
    fn topic(&self) -> &str {
        self.table.records().topic()
    }

    #[getter]
    fn cluster(&self, py: Python<'_>) -> Py<PyAny> {
        self.arguments.0.clone_ref(py)
    }

    #[getter]
    fn options<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let options = self.arguments.1.bind(py).copy()?;
        for name in ["start", "end", "partitions", "keys", "needs"] {
            options.call_method1("pop", (name, py.None()))?;
        }
        options.set_item("columns", self.selection())?;
        Ok(options)
    }

    #[getter]
    fn selection(&self) -> Option<Vec<String>> {
        self.table.options().columns.clone()
    }

    #[getter]
    fn value_format(&self) -> &'static str {
        let options = self.table.options();
        options.fields.as_ref().map_or(ReadAs::Bytes.name(), |_| options.decoding.value.format.name())
    }

    #[getter]
    fn key_format(&self) -> &'static str {
        self.table.options().decoding.key.as_ref().map_or(ReadAs::Bytes.name(), |key| key.format.name())
    }

    #[getter]
    fn envelope(&self) -> &'static str {
        let options = self.table.options();
        options.fields.as_ref().and(options.decoding.envelope).map_or("auto", Envelope::name)
    }

    #[getter]
    fn keeps_bad_rows(&self) -> bool {
        self.table.options().bad_rows == Some(BadRows::Column)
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

    fn time_of_source(&self, py: Python<'_>) -> PyResult<Option<(i64, i64)>> {
        let time = self.run(py, |table| table.records().time_of_source())?;
        Ok(time.map(|time| (time.earliest_ms, time.latest_ms)))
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
    fn has_columns(&self) -> bool {
        self.table.known_projection().is_some()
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
        Ok(match &self.table.options().fields {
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
        if self.table.options().infers(Part::Key) {
            return Ok(Some(Arc::new(self.run(py, Table::inferred)?.of_keys()).into()));
        }
        Ok(self.table.options().key_type.clone().map(InferredSchema::from))
    }

    #[getter]
    fn inference(&self, py: Python<'_>) -> PyResult<Option<Inference>> {
        Ok(self.run(py, Table::inference)?.cloned().map(Inference))
    }

    #[getter]
    fn infers_values(&self) -> bool {
        self.table.options().infers(Part::Value)
    }

    #[getter]
    fn unused_columns(&self, py: Python<'_>) -> PyResult<Vec<&'static str>> {
        self.projection(py)?;
        Ok(self.run(py, Table::survey)?.unused_columns().map(Column::name).collect())
    }

    #[getter]
    fn needs_recognition(&self) -> bool {
        self.table.options().open_choices().is_some()
    }

    fn recognize(&self, py: Python<'_>) -> PyResult<Option<Recognition>> {
        let recognizer = self.run(py, Table::recognize)?;
        recognizer.map(|recognizer| Recognition::new(py, self.topic(), &recognizer)).transpose()
    }

    #[pyo3(signature = (**options))]
    fn with_options<'py>(&self, py: Python<'py>, options: Option<Bound<'py, PyDict>>) -> PyResult<Plan> {
        self.owner.check("Scan")?;
        self.extent(py)?;
        Plan::create(self.topic(), self.arguments.0.bind(py), options, |_| self.table.records().clone())
    }

    fn has_key_schemas(&self, py: Python<'_>) -> PyResult<bool> {
        let found = without_gil(py, || self.table.options().decoding.has_key_schemas(self.topic()));
        found.map_err(|reason| ScanError::from(DecodeError::Registry(reason)).into_py_err(py))
    }

    fn overtaken_partitions(&self, py: Python<'_>) -> PyResult<Vec<i32>> {
        self.run(py, |table| table.records().overtaken_partitions())
    }

    fn first_record_type(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.run(py, Table::first_record_type)
    }

    #[pyo3(signature = (columns=None, *, keeps_all=false))]
    fn prepare(&self, py: Python<'_>, columns: Option<Vec<String>>, keeps_all: bool) -> PyResult<()> {
        if self.has_columns() { Ok(()) } else { self.run(py, |table| table.prepare(columns, keeps_all)) }
    }

    #[pyo3(signature = (inference, *, nanoseconds=false))]
    fn after(&self, py: Python<'_>, inference: Option<&Inference>, nanoseconds: bool) -> PyResult<Plan> {
        let earlier = inference.map(|inference| Inferred::clone(&inference.0));
        self.derive(py, |table| table.after(earlier.unwrap_or_default(), nanoseconds))
    }

    fn for_table(
        &self,
        py: Python<'_>,
        inference: Option<&Inference>,
        stored: &TableColumns,
        columns: Vec<String>,
        fixed: Vec<String>,
    ) -> PyResult<Plan> {
        let mut earlier = Inferred::default();
        if let Some(inference) = inference {
            earlier = Inferred::clone(&inference.0);
            earlier.publish(&columns, &fixed);
        }
        earlier.survey = Survey::of_table(&stored.0.0);
        self.derive(py, |table| table.after(earlier, false))
    }

    fn with_bad_rows(&self, py: Python<'_>, batches: Py<PyIterator>) -> PyResult<Plan> {
        let mut inferred = self.table.earlier();
        export::run(py, |_| {
            let mut batches = std::iter::from_fn(|| export::next_rows(&batches));
            exports::infer_bad_rows(
                &mut inferred,
                self.table.options(),
                self.table.records().topic(),
                &mut batches,
            )
        })?;
        self.derive(py, |table| table.after(inferred, false))
    }

    fn retyping(
        &self,
        py: Python<'_>,
        stored: &TableColumns,
        hidden: Vec<String>,
        is_current: bool,
    ) -> PyResult<Retyping> {
        let topic = self.topic().into();
        let projection = self.projection(py)?.clone();
        let retyping = exports::Retyping::new(topic, projection, &stored.0, &hidden, is_current);
        retyping.map(Retyping).map_err(|error| error.into_py_err(py))
    }

    fn select(&self, py: Python<'_>, columns: Option<Vec<String>>) -> PyResult<Plan> {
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

    #[pyo3(signature = (*, with_records=false))]
    fn batches(&self, py: Python<'_>, with_records: bool) -> PyResult<TableReader> {
        self.prepare(py, None, false)?;
        let projection = self.projection(py)?;
        let projection = if with_records { projection.with_records() } else { projection.clone() };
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
        if self.arguments.0.bind(py).is_instance_of::<Broker>() {
            let problem =
                "a scan of a `Broker` cannot be pickled, because the broker belongs to this process";
            return Err(misuse(py, &problem.with_hint("scan its address, `broker.bootstrap_servers`")));
        }
        let Extent { topic_id, skips_deleted, partitions, .. } = self.extent(py)?;
        let ranges = partitions.iter().map(|at| (at.partition, at.range.start, at.range.end, at.end_offset));
        let extent: PickledExtent = (topic_id.to_string(), *skips_deleted, ranges.collect());
        let options = self.options(py)?;
        if let Some(keys) = &self.table.records().plan().keys {
            let keys = keys.keys().iter().map(|key| key.as_ref().map(|key| PyBytes::new(py, key)));
            options.set_item("keys", Vec::from_iter(keys))?;
        }
        let inference = self.inference(py)?;
        let survey = self.table.known_survey().and_then(|survey| serde_json::to_string(&survey).ok());
        let state = (self.topic(), self.cluster(py), options, extent, self.times(), inference, survey);
        Ok((py.get_type::<Plan>().getattr("_restore")?, state.into_pyobject(py)?))
    }

    #[staticmethod]
    fn _restore<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: Bound<'py, PyDict>,
        extent: PickledExtent,
        times: Times,
        inference: Option<&Inference>,
        survey: Option<&str>,
    ) -> PyResult<Plan> {
        let py = cluster.py();
        let damaged = || misuse(py, "the pickled scan is damaged");
        let (topic_id, skips_deleted, ranges) = extent;
        let part = |(partition, start, end, end_offset)| PartitionExtent {
            partition,
            range: start..end,
            end_offset,
        };
        let extent = Extent {
            topic: topic.into(),
            topic_id: topic_id.parse().map_err(|_| damaged())?,
            partitions: ranges.into_iter().map(part).collect(),
            earlier_records: LastRecords::new(),
            losses: Vec::new(),
            assumption: None,
            shortfalls: Vec::new(),
            skips_deleted,
        };
        let mut plan =
            Plan::create(topic, cluster, Some(options), |records| records.with_extent(extent, times))?;
        if let Some(survey) = survey {
            plan.table = plan.table.with_survey(serde_json::from_str(survey).map_err(|_| damaged())?);
        }
        let Some(Inference(inference)) = inference else { return Ok(plan) };
        plan.derive(py, |table| table.clone().with_inference(inference.clone()))
    }
}

impl Plan {
    /// Creates a plan. `choose` gets the records that the options select, and returns those of the plan.
    fn create<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: Option<Bound<'py, PyDict>>,
        choose: impl FnOnce(Records) -> Records,
    ) -> PyResult<Plan> {
        let py = cluster.py();
        let options = options.unwrap_or_else(|| PyDict::new(py));
        let (host, plan, columns) = plan_options::read(topic, cluster, &options)?;
        let arguments = Arc::new((host.origin.cluster.clone_ref(py), options.unbind()));
        let records = choose(Records::new(topic, Arc::new(host), plan));
        let table = Table::new(records, columns).map_err(|error| error.into_py_err(py))?;
        Ok(Plan { table, arguments, owner: OwnerProcess::current() })
    }

    /// Calls the table without the GIL.
    fn run<'a, T: Send>(
        &'a self,
        py: Python<'_>,
        work: impl FnOnce(&'a Table) -> Result<T, ScanError> + Send,
    ) -> PyResult<T> {
        self.owner.check("Scan")?;
        without_gil(py, || work(&self.table)).map_err(|error| error.into_py_err(py))
    }

    fn derive(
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
        self.table.records().known_extent().map_or_else(|| self.run(py, |table| table.records().extent()), Ok)
    }

    fn projection(&self, py: Python<'_>) -> PyResult<&Projection> {
        self.owner.check("Scan")?;
        self.table.known_projection().map_or_else(|| self.run(py, Table::projection), Ok)
    }
}

fn subset(
    ranges: Ranges,
    times: Times,
    keys: Option<&Bound<'_, PyAny>>,
    newest: Option<usize>,
) -> PyResult<Subset> {
    let ranges = ranges.into_iter().map(|(partition, (start, end))| (partition, start..end)).collect();
    Ok(Subset { ranges, times, keys: keys.map(plan_options::key_set).transpose()?, newest })
}
