//! Converts the `ReadOptions` of the Python package to the engine's types. Scans, polls and sinks share this code.

use std::str::FromStr;

use headwater_arrow::{
    BatchLimits, Envelope, Part, ScanBound, ScanPlan, Schemas, TableArguments, TableOptions,
};
use pyo3::conversion::FromPyObjectOwned;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::convert::duration;
use crate::errors::{choice, invalid_argument, misuse};
use crate::signals::python_interrupt;
use crate::tables::scan::ROWS;
use crate::tables::sources::Origin;
use crate::tables::{engine, schema_registry, selection, values};

/// Maximum bytes of an Arrow batch of a scan, unless a single record is larger. Small enough for the batch to be in
/// the CPU caches when it is read: with 64 MiB, Spark needed a third more CPU time for records of 1 KB.
const BATCH_BYTES: usize = 8 << 20;

/// An instance of the Python class of the same name. Its values are not checked yet.
#[derive(FromPyObject, IntoPyObject, IntoPyObjectRef)]
pub(crate) struct ReadOptions<'py>(Bound<'py, PyAny>);

impl<'py> ReadOptions<'py> {
    /// Reads the keyword arguments of `poll_arrow`.
    pub(crate) fn of_poll(py: Python<'py>, keywords: Option<&Bound<'py, PyDict>>) -> PyResult<Self> {
        let class = py.import("headwater._sources.options")?.getattr("ReadOptions")?;
        class.call_method("of_poll", (), keywords).map(ReadOptions)
    }

    /// Returns the cluster with the settings of its clients.
    pub(super) fn origin(&self, cluster: &Bound<'py, PyAny>) -> PyResult<Origin> {
        Origin::read(cluster, self.object("config")?.as_ref(), self.text("isolation_level")?.as_deref())
    }

    /// Returns the options that select the records, and say how they are read.
    pub(super) fn scan(&self, topic: &str, origin: &Origin) -> PyResult<ScanPlan> {
        let py = self.0.py();
        let rows = self.typed("batch_size", "a positive number")?.unwrap_or(ROWS);
        if rows == 0 || rows > ROWS {
            return Err(misuse(py, &format!("batch_size expects a number from 1 to {ROWS}, got {rows}")));
        }
        let bound = |name| {
            self.object(name)?.map_or(Ok(ScanBound::default()), |given| selection::bound(name, topic, &given))
        };
        let grace = self.object("grace")?.map(|given| duration::read("grace", &given)).transpose()?;
        Ok(ScanPlan {
            start: bound("start")?,
            end: bound("end")?,
            partitions: self.typed("partitions", "a list of numbers")?,
            grace_ms: grace.map(|grace| i64::try_from(grace.as_millis()).unwrap_or(i64::MAX)),
            on_data_loss: self.choice("on_data_loss")?.unwrap_or_default(),
            limits: BatchLimits { rows, bytes: BATCH_BYTES, decompressed: origin.limit().0 },
            pool: engine::pool(py, self.object("threads")?.as_ref())?,
            interrupt: python_interrupt(),
            ..ScanPlan::default()
        })
    }

    /// Returns the options that choose the columns. Calls `registry` with `schema_registry` if a format needs one.
    ///
    /// See [`TableArguments::surveys`] for `surveys`.
    pub(crate) fn table(
        &self,
        surveys: bool,
        registry: impl FnOnce(Option<&Bound<'py, PyAny>>) -> PyResult<Option<Schemas>>,
    ) -> PyResult<TableOptions> {
        let py = self.0.py();
        let given_registry = self.schema_registry()?;
        let value_format = self.choice("value_format")?;
        let key_format = self.choice("key_format")?;
        let envelope = self.text("envelope")?.as_deref().map_or(Ok(None), Envelope::parse);
        let arguments = TableArguments {
            columns: self.typed("columns", "a list of names")?,
            csv_delimiter: self.text("csv_delimiter")?,
            bad_rows: self.choice("bad_rows")?,
            envelope: envelope.map_err(|expects| invalid_argument(py, "envelope", &expects))?,
            value: values::part(
                py,
                Part::Value,
                value_format,
                self.object("value_schema")?,
                values::value_schema,
            )?,
            key: values::part(py, Part::Key, key_format, self.object("key_schema")?, values::key_type)?,
            sample: self.typed("sample", "a number of records")?,
            names_registry: schema_registry::is_named(given_registry.as_ref()),
            allows_unused: value_format.is_none(),
            omits_metadata: !self.typed("include_metadata", "True or False")?.unwrap_or(false),
            surveys,
        };
        let mut table = arguments.into_options().map_err(|problem| misuse(py, &problem))?;
        if table.decoding.uses_registry() {
            table.decoding.registry = registry(given_registry.as_ref())?;
        }
        Ok(table)
    }

    pub(super) fn schema_registry(&self) -> PyResult<Option<Bound<'py, PyAny>>> {
        self.object("schema_registry")
    }

    fn object(&self, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        Ok(Some(self.0.getattr(name)?).filter(|value| !value.is_none()))
    }

    fn typed<T: FromPyObjectOwned<'py>>(&self, name: &str, expected: &str) -> PyResult<Option<T>> {
        let Some(value) = self.object(name)? else { return Ok(None) };
        let invalid = |_| invalid_argument(value.py(), name, &format!("expects {expected}, got {value:?}"));
        value.extract().map(Some).map_err(invalid)
    }

    fn text(&self, name: &str) -> PyResult<Option<String>> {
        self.typed(name, "a str")
    }

    fn choice<T: FromStr<Err = String>>(&self, name: &str) -> PyResult<Option<T>> {
        self.text(name)?.map(|given| choice(self.0.py(), name, &given)).transpose()
    }
}
