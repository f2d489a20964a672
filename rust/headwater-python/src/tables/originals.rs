//! What `headwater.copy` needs to know about batches of undecoded records. The stub documents it.

use std::collections::BTreeSet;

use headwater_arrow::send::originals::{self, Originals};
use headwater_arrow::{DecodeError, RegistryFailure, ScanError, Schemas};
use headwater_client::partitioner::Partitioner;
use headwater_env::sync::Mutex;
use headwater_registry::SchemaId;
use pyo3::prelude::*;

use crate::errors::IntoPyErr;
use crate::runtime::Owned;
use crate::tables::capsule::arrow_error;
use crate::tables::export::TableRows;
use crate::tables::plan::Plan;
use crate::tables::read_options::ReadOptions;
use crate::wait::without_gil;

fn originals(rows: &TableRows) -> PyResult<Originals<'_>> {
    Originals::new(&rows.0).map_err(|error| arrow_error(&error))
}

#[pyfunction]
pub(crate) fn span_of_records(rows: &TableRows) -> PyResult<Option<(i32, i64, i64)>> {
    let records = originals(rows)?;
    Ok(records.end().zip(records.oldest_ms()).map(|((partition, end), oldest)| (partition, end, oldest)))
}

#[pyfunction]
pub(crate) fn bytes_by_partition(rows: &TableRows, partitioner: &str, count: usize) -> PyResult<Vec<usize>> {
    let known = [Partitioner::Murmur2Random, Partitioner::ConsistentRandom];
    let partitioner = known.into_iter().find(|each| each.name() == partitioner);
    Ok(originals(rows)?.bytes_by_partition(partitioner, count))
}

/// The records of a batch that were merged, and those that are left.
type Split = (TableRows, TableRows);

#[pyfunction]
pub(crate) fn merge_records(batches: Vec<PyRef<'_, TableRows>>) -> PyResult<(TableRows, Vec<Split>)> {
    let records = batches.iter().map(|rows| originals(rows)).collect::<PyResult<Vec<_>>>()?;
    let (merged, taken) = Originals::merge(&records).map_err(|error| arrow_error(&error))?;
    let splits = batches.iter().zip(taken).map(|(rows, count)| {
        (TableRows(rows.0.slice(0, count)), TableRows(rows.0.slice(count, rows.0.num_rows() - count)))
    });
    Ok((TableRows(merged), splits.collect()))
}

#[pyfunction]
pub(crate) fn selected_records(py: Python<'_>, rows: &TableRows, plan: &Plan) -> PyResult<TableRows> {
    let of_plan = plan.table.records();
    let Some(selector) = &of_plan.plan().selector else { return Ok(TableRows(rows.0.clone())) };
    let records = originals(rows)?;
    let selected = without_gil(py, || records.selected(of_plan.topic(), selector));
    selected.map(TableRows).map_err(|error| ScanError::from(error).into_py_err(py))
}

/// Checks the order of the keys in a merge.
#[pyclass(module = "headwater._headwater")]
pub(crate) struct KeyOrder(originals::KeyOrder);

#[pymethods]
impl KeyOrder {
    #[new]
    fn new(partitions: usize) -> KeyOrder {
        KeyOrder(originals::KeyOrder::new(partitions.max(1)))
    }

    fn is_at_risk(&mut self, rows: &TableRows) -> PyResult<bool> {
        Ok(self.0.is_at_risk(&originals(rows)?))
    }

    fn first_reversal(&mut self, rows: &TableRows) -> PyResult<Option<[(i32, i64); 2]>> {
        Ok(self.0.first_reversal(&originals(rows)?))
    }
}

/// A schema id, and its schema in the source and in the target.
type Difference = (String, Option<String>, Option<String>);

/// The schema registries of the source and the target of a copy.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct SchemaComparison {
    topic: String,
    to: String,
    registries: Owned<[Option<Schemas>; 2]>,
    /// The ids that mean the same in both, with their subjects in the source.
    equal: Mutex<BTreeSet<(String, SchemaId)>>,
}

#[pymethods]
impl SchemaComparison {
    #[new]
    fn new<'py>(
        topic: String,
        to: String,
        source: (Bound<'py, PyAny>, Bound<'py, PyAny>),
        target: (Bound<'py, PyAny>, Bound<'py, PyAny>),
    ) -> PyResult<SchemaComparison> {
        let open = |(cluster, options): (Bound<'py, PyAny>, Bound<'py, PyAny>)| -> PyResult<Option<Schemas>> {
            let read = ReadOptions::read(&options)?;
            read.origin(&cluster)?.registry(cluster.py(), read.schema_registry.as_ref())
        };
        let registries = Owned::new([open(source)?, open(target)?]);
        Ok(SchemaComparison { topic, to, registries, equal: Mutex::default() })
    }

    fn first_difference(&self, py: Python<'_>, rows: &TableRows) -> PyResult<Option<Difference>> {
        let registries = self.registries.checked("copy")?;
        let records = originals(rows)?;
        let found = without_gil(py, || self.compare(&records, registries));
        found.map_err(|failure| ScanError::from(DecodeError::Registry(failure)).into_py_err(py))
    }
}

impl SchemaComparison {
    fn compare(
        &self,
        records: &Originals<'_>,
        [source, target]: &[Option<Schemas>; 2],
    ) -> Result<Option<Difference>, RegistryFailure> {
        for (subject, id) in records.schema_ids(&self.topic, source.as_ref())? {
            if self.equal.lock().contains(&(subject.clone(), id)) {
                continue;
            }
            let text_in = |registry: &Option<Schemas>, subject: &str| match registry {
                Some(registry) => registry.normalized(subject, id),
                None => Ok(None),
            };
            let here = text_in(source, &subject)?;
            // The consumers of the target ask with its own subject, which chooses the context of the id.
            let there = text_in(target, &subject.replacen(self.topic.as_str(), &self.to, 1))?;
            if here != there || here.is_none() {
                return Ok(Some((id.to_string(), here, there)));
            }
            self.equal.lock().insert((subject, id));
        }
        Ok(None)
    }
}
