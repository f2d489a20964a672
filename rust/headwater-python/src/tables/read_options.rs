//! Converts the `ReadOptions` of the Python package to the engine's types. Scans, polls and sinks share this code.

use std::str::FromStr;
use std::time::Duration;

use headwater_arrow::{
    BadRows, BatchLimits, Envelope, OnDataLoss, Part, ReadAs, ScanBound, ScanPlan, Schemas, Search, SearchIn,
    Selector, TableArguments, TableOptions,
};
use pyo3::conversion::FromPyObjectOwned;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::convert::duration;
use crate::errors::{choice, invalid_argument, misuse};
use crate::provided;
use crate::signals::python_interrupt;
use crate::tables::scan::ROWS;
use crate::tables::sources::Origin;
use crate::tables::{engine, schema_registry, selection, values};

/// Maximum bytes of an Arrow batch of a scan, unless a single record is larger. Small enough for the batch to be in
/// the CPU caches when it is read: with 64 MiB, Spark needed a third more CPU time for records of 1 KB.
const BATCH_BYTES: usize = 8 << 20;

/// The `value_format` of values that have none. Python has the same constant.
const NO_FORMAT: &str = "no format";

/// Declares the struct [`ReadOptions`] from lines of the form `name: type = function that reads it`.
///
/// `#[derive(FromPyObject)]` would replace our errors, which name the option, with a `TypeError`.
macro_rules! read_options {
    ($($name:ident: $kind:ty = $read:expr,)*) => {
        /// The fields of the Python class of the same name that the engine uses. `None` is Python's `None`.
        pub(crate) struct ReadOptions<'py> {
            py: Python<'py>,
            $(pub(super) $name: Option<$kind>,)*
        }

        impl<'py> ReadOptions<'py> {
            /// Reads an instance of the Python class, and checks the type of each option.
            pub(crate) fn read(options: &Bound<'py, PyAny>) -> PyResult<Self> {
                let py = options.py();
                $(
                    let value = options.getattr(intern!(py, stringify!($name)))?;
                    let $name = if value.is_none() { None } else { Some($read(stringify!($name), &value)?) };
                )*
                Ok(Self { py, $($name,)* })
            }
        }
    };
}

read_options! {
    columns: Vec<String> = typed("a list of names"),
    include_metadata: bool = typed("True or False"),
    start: Bound<'py, PyAny> = object,
    end: Bound<'py, PyAny> = object,
    grace: Duration = duration::read,
    partitions: Vec<i32> = typed("a list of numbers"),
    filter: String = text,
    search: String = text,
    search_in: SearchIn = word,
    value_format: Option<ReadAs> = value_format,
    value_schema: Bound<'py, PyAny> = object,
    key_format: ReadAs = word,
    key_schema: Bound<'py, PyAny> = object,
    envelope: Option<Envelope> = envelope,
    csv_delimiter: String = text,
    schema_registry: Bound<'py, PyAny> = object,
    bad_rows: BadRows = word,
    sample: usize = typed("a number of records"),
    on_data_loss: OnDataLoss = word,
    isolation_level: String = text,
    batch_size: usize = typed("a positive number"),
    threads: Bound<'py, PyAny> = object,
    config: Bound<'py, PyAny> = object,
}

/// Returns an instance of the Python class `ReadOptions` for the keyword arguments of `poll_arrow`.
pub(crate) fn of_poll<'py>(
    py: Python<'py>,
    keywords: Option<&Bound<'py, PyDict>>,
) -> PyResult<Bound<'py, PyAny>> {
    let class = provided::module(py, "read_options")?.getattr("ReadOptions")?;
    class.call_method("of_poll", (), keywords)
}

impl<'py> ReadOptions<'py> {
    /// Returns the cluster with the settings of its clients.
    pub(super) fn origin(&self, cluster: &Bound<'py, PyAny>) -> PyResult<Origin> {
        Origin::read(cluster, self.config.as_ref(), self.isolation_level.as_deref())
    }

    /// Returns the options that select the records, and say how they are read.
    pub(super) fn scan(&self, topic: &str, origin: &Origin) -> PyResult<ScanPlan> {
        let rows = self.batch_size.unwrap_or(ROWS);
        if rows == 0 || rows > ROWS {
            let problem = format!("batch_size expects a number from 1 to {ROWS}, got {rows}");
            return Err(misuse(self.py, &problem));
        }
        let bound = |name, given: Option<&Bound<'py, PyAny>>| match given {
            Some(given) => selection::bound(name, topic, given),
            None => Ok(ScanBound::default()),
        };
        Ok(ScanPlan {
            start: bound("start", self.start.as_ref())?,
            end: bound("end", self.end.as_ref())?,
            partitions: self.partitions.clone(),
            grace_ms: self.grace.map(|grace| i64::try_from(grace.as_millis()).unwrap_or(i64::MAX)),
            on_data_loss: self.on_data_loss.unwrap_or_default(),
            limits: BatchLimits { rows, bytes: BATCH_BYTES, decompressed: origin.limit().0 },
            pool: engine::pool(self.py, self.threads.as_ref())?,
            interrupt: python_interrupt(),
            ..ScanPlan::default()
        })
    }

    /// Returns the search and the filter, for the records of a table with these options.
    pub(super) fn selector(&self, table: &TableOptions, origin: &Origin) -> PyResult<Option<Selector>> {
        let place = self.search_in.unwrap_or_default();
        let search = Search::new(self.search.as_deref(), place, self.filter.as_deref());
        let Some(search) = search.map_err(|problem| misuse(self.py, &problem))? else { return Ok(None) };
        let mut decoding = table.decoding.clone();
        if decoding.registry.is_none() {
            decoding.registry = origin.registry(self.py, self.schema_registry.as_ref())?;
        }
        Ok(Some(Selector::new(search, &decoding, self.bad_rows)))
    }

    /// Returns the options that choose the columns. Calls `registry` with `schema_registry` if a format needs one.
    ///
    /// See [`TableArguments::surveys`] for `surveys`.
    pub(crate) fn table(
        &self,
        surveys: bool,
        registry: impl FnOnce(Option<&Bound<'py, PyAny>>) -> PyResult<Option<Schemas>>,
    ) -> PyResult<TableOptions> {
        let py = self.py;
        let value_format = self.value_format.flatten();
        let value_schema = self.value_schema.clone();
        // A search or a filter uses the registry with any format.
        let selects = self.filter.is_some() || self.search.is_some();
        let arguments = TableArguments {
            columns: self.columns.clone(),
            csv_delimiter: self.csv_delimiter.clone(),
            bad_rows: self.bad_rows,
            envelope: self.envelope.flatten(),
            value: values::part(py, Part::Value, value_format, value_schema, values::value_schema)?,
            key: values::part(py, Part::Key, self.key_format, self.key_schema.clone(), values::key_type)?,
            sample: self.sample,
            names_registry: schema_registry::is_named(self.schema_registry.as_ref()) && !selects,
            allows_unused: value_format.is_none(),
            omits_metadata: !self.include_metadata.unwrap_or(false),
            surveys,
        };
        let mut table = arguments.into_options().map_err(|problem| misuse(py, &problem))?;
        if table.decoding.uses_registry() {
            table.decoding.registry = registry(self.schema_registry.as_ref())?;
        }
        Ok(table)
    }
}

/// Keeps a value whose meaning depends on the topic or on other options.
fn object<'py>(_name: &str, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    Ok(value.clone())
}

fn typed<'py, T: FromPyObjectOwned<'py>>(
    expected: &'static str,
) -> impl Fn(&str, &Bound<'py, PyAny>) -> PyResult<T> {
    move |name, value| {
        let invalid = |_| invalid_argument(value.py(), name, &format!("expects {expected}, got {value:?}"));
        value.extract().map_err(invalid)
    }
}

fn text(name: &str, value: &Bound<'_, PyAny>) -> PyResult<String> {
    typed("a str")(name, value)
}

/// Reads one of a few words.
fn word<T: FromStr<Err = String>>(name: &str, value: &Bound<'_, PyAny>) -> PyResult<T> {
    choice(value.py(), name, &text(name, value)?)
}

fn value_format(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Option<ReadAs>> {
    if text(name, value)? == NO_FORMAT {
        return Ok(None);
    }
    word(name, value).map(Some)
}

fn envelope(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Option<Envelope>> {
    Envelope::parse(&text(name, value)?).map_err(|expects| invalid_argument(value.py(), name, &expects))
}
