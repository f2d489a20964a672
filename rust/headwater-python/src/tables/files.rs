//! The rows of a user's files as records, for `headwater._files`. The stub documents the classes.

use std::collections::BTreeMap;
use std::ops::Range;

use arrow_array::Array;
use headwater_arrow::exports::{ExportError, FileRows};
use headwater_arrow::files::{self, Key, Records, Splitter};
use headwater_env::sync::Mutex;
use headwater_error::Explanation;
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::errors::{choice, invalid_argument, misuse};
use crate::tables::capsule::arrow_error;
use crate::tables::export::{TableRows, run};
use crate::wait::without_gil;

fn checked<T: Send>(py: Python<'_>, work: impl FnOnce() -> Result<T, Explanation> + Send) -> PyResult<T> {
    without_gil(py, work).map_err(|problem| misuse(py, &problem))
}

#[derive(FromPyObject)]
enum KeyFields {
    One(String),
    Several(Vec<String>),
}

/// How rows become records.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct RecordFields(files::RecordFields);

#[pymethods]
impl RecordFields {
    #[new]
    fn new(
        py: Python<'_>,
        key: Option<KeyFields>,
        timestamp: Option<String>,
        date_order: Option<&str>,
        bytes_max: usize,
        bytes_setting: String,
    ) -> PyResult<Self> {
        let key = match key {
            Some(KeyFields::One(name)) => Key::Field(name),
            Some(KeyFields::Several(names)) if !names.is_empty() => Key::Object(names),
            _ => Key::None,
        };
        let date_order = date_order.map(|order| choice(py, "date_order", order)).transpose()?;
        Ok(Self(files::RecordFields { key, timestamp, date_order, bytes_max, bytes_setting }))
    }

    fn encode(&self, py: Python<'_>, rows: &TableRows, rows_before: u64) -> PyResult<FileRecords> {
        checked(py, || files::encode_typed(&rows.0, rows_before, &self.0)).map(FileRecords)
    }

    fn times(&self, py: Python<'_>, records: &FileRecords, name: &str) -> PyResult<Vec<Option<i64>>> {
        checked(py, || records.0.times(name, self.0.date_order))
    }
}

type ValueKeyAndTimestamp = (Vec<u8>, Option<Vec<u8>>, Option<i64>);

/// The records of some rows.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct FileRecords(Records);

impl FileRecords {
    fn check_index(&self, index: usize) -> PyResult<()> {
        if index < self.0.rows.len() { Ok(()) } else { Err(PyIndexError::new_err(index)) }
    }
}

#[pymethods]
impl FileRecords {
    fn __len__(&self) -> usize {
        self.0.rows.len()
    }

    #[getter]
    fn nbytes(&self) -> usize {
        self.0.value_bytes()
    }

    fn row(&self, index: usize) -> PyResult<u64> {
        self.check_index(index).map(|()| self.0.rows.value(index))
    }

    fn record(&self, index: usize) -> PyResult<ValueKeyAndTimestamp> {
        self.check_index(index)?;
        let key = self.0.keys.is_valid(index).then(|| self.0.keys.value(index).to_vec());
        let timestamp = self.0.timestamps.is_valid(index).then(|| self.0.timestamps.value(index));
        Ok((self.0.values.value(index).to_vec(), key, timestamp))
    }

    fn problems(&self, py: Python<'_>) -> BTreeMap<usize, PyErr> {
        self.0.problems.iter().map(|(index, problem)| (*index, misuse(py, problem))).collect()
    }

    #[pyo3(signature = (start, count, bytes_max=None))]
    fn slice(&self, start: usize, count: usize, bytes_max: Option<usize>) -> Self {
        Self(self.0.slice(start, count, bytes_max.unwrap_or(usize::MAX)))
    }

    #[pyo3(signature = (header=None))]
    fn table(&self, header: Option<(String, String)>) -> PyResult<TableRows> {
        let header = header.as_ref().map(|(name, value)| (name.as_str(), value.as_str()));
        self.0.to_batch(header).map(TableRows).map_err(|error| arrow_error(&error))
    }
}

/// Splits the bytes of one file of JSON or text.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct TextSplitter(Mutex<Splitter>);

#[pymethods]
impl TextSplitter {
    #[new]
    fn new(py: Python<'_>, format: &str, fields: &RecordFields) -> PyResult<Self> {
        Ok(Self(Mutex::new(Splitter::new(choice(py, "format", format)?, fields.0.clone()))))
    }

    fn feed(&self, py: Python<'_>, data: &[u8]) -> PyResult<FileRecords> {
        checked(py, || self.0.lock().feed(data)).map(FileRecords)
    }
}

/// A [`files::Header`] in Python.
type Header = (Vec<String>, Vec<bool>, String, bool, Vec<String>);

fn header_of((names, is_named, separator, is_spaced, line): Header) -> files::Header {
    files::Header { names, is_named, separator, is_spaced, line }
}

/// The types of the columns of CSV files.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct CsvTypes(files::CsvTypes);

#[pymethods]
impl CsvTypes {
    #[new]
    fn new(
        py: Python<'_>,
        types: BTreeMap<String, String>,
        decimal: Option<&str>,
        null: Option<String>,
        fields: &RecordFields,
    ) -> PyResult<Self> {
        let mut chosen = BTreeMap::new();
        for (name, kind) in types {
            chosen.insert(name, choice(py, "types", &kind)?);
        }
        let decimal = match decimal {
            None => None,
            Some(".") => Some(b'.'),
            Some(",") => Some(b','),
            Some(other) => {
                return Err(invalid_argument(
                    py,
                    "decimal",
                    &format!("expects \".\" or \",\", got \"{other}\""),
                ));
            }
        };
        Ok(Self(files::CsvTypes::new(chosen, decimal, null, fields.0.clone())))
    }

    fn survey(&self, py: Python<'_>, header: Header, rows: &TableRows) -> PyResult<Option<(usize, String)>> {
        let problem = checked(py, || self.0.survey(&header_of(header), &rows.0))?;
        Ok(problem.map(|(index, problem)| (index, problem.message().to_owned())))
    }

    fn check(&self, py: Python<'_>, header: Header) -> PyResult<()> {
        checked(py, || self.0.check(&header_of(header)))
    }

    fn encode(
        &self,
        py: Python<'_>,
        header: Header,
        rows: &TableRows,
        rows_before: u64,
    ) -> PyResult<FileRecords> {
        checked(py, || self.0.encode(&header_of(header), &rows.0, rows_before)).map(FileRecords)
    }
}

/// Iterates over the batches of any Parquet file.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct ParquetRows {
    rows: Mutex<FileRows>,
    #[pyo3(get)]
    total: i64,
}

#[pymethods]
impl ParquetRows {
    #[new]
    fn new(py: Python<'_>, size: u64, read: Py<PyAny>, rows_max: usize) -> PyResult<Self> {
        let read = move |range: Range<u64>| {
            let bytes = Python::attach(|py| -> PyResult<PyBackedBytes> {
                Ok(read.bind(py).call1((range.start.min(size), range.end.min(size)))?.extract()?)
            });
            bytes.map(bytes::Bytes::from_owner).map_err(|error| ExportError::Read(error.into()))
        };
        let (rows, total) = run(py, |_| FileRows::open_foreign(size, Box::new(read), rows_max))?;
        Ok(Self { rows: Mutex::new(rows), total })
    }

    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<TableRows>> {
        Ok(run(py, |_| self.rows.lock().next_batch())?.map(TableRows))
    }
}
