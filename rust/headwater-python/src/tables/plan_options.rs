//! Reads the keyword arguments of a `Plan`.

use headwater_arrow::{BatchLimits, KeySet, Needs, ScanBound, ScanPlan, TableOptions};
use pyo3::conversion::FromPyObjectOwned;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;

use crate::convert::duration;
use crate::errors::{choice, invalid_argument, misuse};
use crate::signals::python_interrupt;
use crate::tables::host::PythonHost;
use crate::tables::scan::ROWS;
use crate::tables::sources::Origin;
use crate::tables::values::TableKeywords;
use crate::tables::{engine, selection};

/// Maximum bytes of an Arrow batch of a scan, unless a single record is larger. Small enough for the batch to be in
/// the CPU caches when it is read: with 64 MiB, Spark needed a third more CPU time for records of 1 KB.
const BATCH_BYTES: usize = 8 << 20;

/// Checks the options, and returns what they say about the source, the records and the columns.
pub(super) fn read<'py>(
    topic: &str,
    cluster: &Bound<'py, PyAny>,
    options: &Bound<'py, PyDict>,
) -> PyResult<(PythonHost, ScanPlan, TableOptions)> {
    let py = cluster.py();
    let remaining = Options(options.copy()?);
    let origin = Origin::read(
        cluster,
        remaining.object("config")?.as_ref(),
        remaining.text("isolation_level")?.as_deref(),
    )?;
    let registry = remaining.object("schema_registry")?;
    let records = remaining.records(topic, &origin)?;
    let table = remaining.table(&origin, registry.as_ref())?;
    if let Some((name, _)) = remaining.0.iter().next() {
        return Err(misuse(py, &format!("unknown option `{name}`")));
    }
    Ok((PythonHost::new(py, origin, registry.map(Bound::unbind))?, records, table))
}

/// Reads a collection of `bytes` and `None`.
pub(super) fn key_set(given: &Bound<'_, PyAny>) -> PyResult<KeySet> {
    let mut keys = Vec::new();
    for key in given.try_iter()? {
        keys.push(key?.extract::<Option<PyBackedBytes>>()?.map(|key| key.to_vec()));
    }
    Ok(KeySet::new(keys))
}

/// The keyword arguments that are not read yet. `None` is the same as leaving one out.
struct Options<'py>(Bound<'py, PyDict>);

impl<'py> Options<'py> {
    fn object(&self, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        Ok(Some(self.0.call_method1("pop", (name, self.0.py().None()))?).filter(|value| !value.is_none()))
    }

    fn typed<T: FromPyObjectOwned<'py>>(&self, name: &str, expected: &str) -> PyResult<Option<T>> {
        let Some(value) = self.object(name)? else { return Ok(None) };
        let invalid = |_| invalid_argument(value.py(), name, &format!("expects {expected}, got {value:?}"));
        value.extract().map(Some).map_err(invalid)
    }

    fn text(&self, name: &str) -> PyResult<Option<String>> {
        self.typed(name, "a str")
    }

    fn records(&self, topic: &str, origin: &Origin) -> PyResult<ScanPlan> {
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
            keys: self.object("keys")?.as_ref().map(key_set).transpose()?,
            grace_ms: grace.map(|grace| i64::try_from(grace.as_millis()).unwrap_or(i64::MAX)),
            on_data_loss: choice(
                py,
                "on_data_loss",
                self.text("on_data_loss")?.as_deref().unwrap_or("fail"),
            )?,
            needs: self
                .text("needs")?
                .map(|needs| if needs == "state" { Needs::State } else { Needs::History }),
            limits: BatchLimits { rows, bytes: BATCH_BYTES, decompressed: origin.limit().0 },
            pool: engine::pool(py, self.object("threads")?.as_ref())?,
            interrupt: python_interrupt(),
            ..ScanPlan::default()
        })
    }

    fn table(&self, origin: &Origin, schema_registry: Option<&Bound<'py, PyAny>>) -> PyResult<TableOptions> {
        let is_schema_exact = self.typed("is_schema_exact", "a bool")?.unwrap_or(false);
        let mut table = TableKeywords {
            columns: self.typed("columns", "a list of names")?,
            value: (self.text("value_format")?.as_deref(), self.object("value_schema")?.as_ref()),
            key: (self.text("key_format")?.as_deref(), self.object("key_schema")?.as_ref()),
            envelope: self.text("envelope")?.as_deref(),
            csv_delimiter: self.text("csv_delimiter")?,
            schema_registry,
            bad_rows: self.text("bad_rows")?.as_deref(),
            sample: self.typed("sample", "a number of records")?,
            include_metadata: self.typed("include_metadata", "True or False")?.unwrap_or(false),
            surveys: !is_schema_exact,
        }
        .read(self.0.py(), |given| origin.registry(self.0.py(), given))?;
        table.decoding.limit = origin.limit();
        table.decoding.wraps_values = self.typed("wraps_values", "a bool")?.unwrap_or(false);
        table.recognized = self.text("recognized")?;
        Ok(if is_schema_exact { table } else { table.with_event_fields() })
    }
}
