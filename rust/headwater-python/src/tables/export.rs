//! The columns, rows and files that `headwater.lake` works with.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use arrow_array::{RecordBatch, StringArray};
use headwater_arrow::exports::{self, BadRecord, ExportError, FileRows, FolderValue, Level, Period};
use headwater_env::Disk;
use headwater_env::sync::Mutex;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyCapsule, PyDict, PyIterator, PyTuple};

use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::runtime::Owned;
use crate::signals::check_stop;
use crate::tables::inference::Inference;
use crate::tables::loss::Loss;
use crate::tables::scan::{Advance, RunningScan};
use crate::tables::{capsule, engine, values};
use crate::wait::without_gil;

/// Runs `work` without the GIL, and issues the warnings that it adds to its argument.
pub(super) fn run<T: Send>(
    py: Python<'_>,
    work: impl FnOnce(&mut Vec<String>) -> Result<T, ExportError> + Send,
) -> PyResult<T> {
    let mut warnings = Vec::new();
    let result = without_gil(py, || work(&mut warnings)).map_err(|error| error.into_py_err(py))?;
    values::warn(py, &warnings)?;
    Ok(result)
}

/// The columns of a table.
#[pyclass(frozen, eq, module = "headwater._headwater")]
#[derive(PartialEq)]
pub(crate) struct TableColumns(pub(super) exports::TableColumns);

#[pymethods]
impl TableColumns {
    #[new]
    #[pyo3(signature = (source=None))]
    fn new(py: Python<'_>, source: Option<&Bound<'_, PyAny>>) -> PyResult<Self> {
        if let Some(text) = source.and_then(|source| source.extract::<String>().ok()) {
            let columns = exports::TableColumns::from_text(&text);
            return columns.map(Self).ok_or_else(|| misuse(py, "the stored columns are damaged"));
        }
        let fields = source.map(capsule::schema_of).transpose()?.map(|schema| schema.fields);
        Ok(Self(exports::TableColumns::new(fields.unwrap_or_default())))
    }

    #[getter]
    fn names(&self) -> Vec<&String> {
        self.0.0.fields().iter().map(|field| field.name()).collect()
    }

    fn types<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let types = PyDict::new(py);
        for (path, name) in self.0.types() {
            types.set_item(PyTuple::new(py, path)?, name)?;
        }
        Ok(types)
    }

    fn to_text(&self) -> String {
        self.0.to_text()
    }

    fn widen(&self, py: Python<'_>, records: &Bound<'_, PyAny>) -> PyResult<Self> {
        self.0.widen(&capsule::schema_of(records)?).map(Self).map_err(|error| error.into_py_err(py))
    }

    #[pyo3(signature = (earlier=None, taken=None))]
    fn distinct(&self, earlier: Option<&TableColumns>, taken: Option<Vec<String>>) -> Self {
        let earlier = earlier.map(|columns| columns.0.0.fields().clone()).unwrap_or_default();
        Self(self.0.distinct(&earlier, &taken.unwrap_or_default()))
    }

    fn with_level(
        &self,
        py: Python<'_>,
        column: String,
        source: String,
        unit: Option<&str>,
    ) -> PyResult<Self> {
        let level = Level { column, source, period: period(py, unit)? };
        Ok(Self(level.add_to_columns(&self.0)))
    }

    /// Returns the same columns with metadata for the footer of a file.
    fn with_metadata(&self, metadata: HashMap<String, String>) -> Self {
        Self(exports::TableColumns(self.0.0.as_ref().clone().with_metadata(metadata).into()))
    }

    #[pyo3(signature = (folders=None))]
    fn pandas_types(&self, folders: Option<&TableColumns>) -> String {
        self.0.pandas_types(&folders.map(|columns| columns.0.0.fields().clone()).unwrap_or_default())
    }

    fn with_plain_types(&self) -> Self {
        Self(self.0.with_plain_types())
    }

    fn without_wide_decimals(&self) -> Self {
        Self(self.0.without_wide_decimals())
    }

    fn without_maps(&self) -> Self {
        Self(self.0.without_maps())
    }

    fn without(&self, names: Vec<String>) -> Self {
        let kept = self.0.0.fields().iter().filter(|field| !names.contains(field.name()));
        Self(exports::TableColumns::new(Vec::from_iter(kept.cloned())))
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        capsule::schema(py, &self.0.0)
    }
}

/// A batch of rows.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct TableRows(pub(super) RecordBatch);

/// A [`FolderValue`] in Python. A boolean comes first, because it is also an integer there.
#[derive(FromPyObject, IntoPyObject)]
enum Constant {
    Boolean(bool),
    Integer(i64),
    Text(String),
}

impl From<Constant> for FolderValue {
    fn from(value: Constant) -> Self {
        match value {
            Constant::Boolean(value) => Self::Boolean(value),
            Constant::Integer(value) => Self::Integer(value),
            Constant::Text(value) => Self::Text(value),
        }
    }
}

impl From<FolderValue> for Constant {
    fn from(value: FolderValue) -> Self {
        match value {
            FolderValue::Boolean(value) => Self::Boolean(value),
            FolderValue::Integer(value) => Self::Integer(value),
            FolderValue::Text(value) => Self::Text(value),
        }
    }
}

fn period(py: Python<'_>, unit: Option<&str>) -> PyResult<Option<Period>> {
    match unit {
        None => Ok(None),
        Some("hour") => Ok(Some(Period::Hour)),
        Some("day") => Ok(Some(Period::Day)),
        Some("month") => Ok(Some(Period::Month)),
        Some("year") => Ok(Some(Period::Year)),
        Some(other) => Err(misuse(py, &format!("unknown unit `{other}`"))),
    }
}

#[pymethods]
impl TableRows {
    #[new]
    pub(super) fn new(rows: &Bound<'_, PyAny>) -> PyResult<Self> {
        let reader = capsule::reader(rows)?;
        let batch = without_gil(rows.py(), || headwater_arrow::one_batch(reader));
        batch.map(Self).map_err(|error| misuse(rows.py(), &error.to_string()))
    }

    fn __len__(&self) -> usize {
        self.0.num_rows()
    }

    #[getter]
    fn nbytes(&self) -> usize {
        self.0.get_array_memory_size()
    }

    #[getter]
    fn columns(&self) -> TableColumns {
        TableColumns(exports::TableColumns(self.0.schema()))
    }

    fn count_bad(&self) -> usize {
        exports::count_bad(&self.0)
    }

    fn first_misfit(&self, py: Python<'_>) -> PyResult<Option<(i32, i64, String)>> {
        run(py, |_| exports::first_misfit(&self.0))
    }

    fn places_of_bad(&self) -> Vec<(i32, i64, i64)> {
        exports::places_of_bad(&self.0)
    }

    fn json_texts(&self, column: &str) -> PyResult<Vec<Option<Vec<u8>>>> {
        let schema = self.0.schema();
        let texts = schema
            .index_of(column)
            .and_then(|index| headwater_arrow::json_texts(&schema.fields()[index], self.0.column(index)))
            .map_err(|error| capsule::arrow_error(&error))?;
        Ok(texts.into_iter().map(|text| text.map(String::into_bytes)).collect())
    }

    fn has_lookalikes(&self, py: Python<'_>) -> bool {
        without_gil(py, || exports::has_lookalikes(&self.0))
    }

    #[pyo3(signature = (columns, constant=None))]
    fn convert(
        &self,
        py: Python<'_>,
        columns: &TableColumns,
        constant: Option<(String, String)>,
    ) -> PyResult<Self> {
        run(py, |warnings| {
            let rows = columns.0.convert(&self.0, warnings)?;
            let Some((name, value)) = constant else { return Ok(Self(rows)) };
            let Some((index, _)) = columns.0.0.fields().find(&name) else { return Ok(Self(rows)) };
            let (schema, mut arrays, count) = rows.into_parts();
            arrays[index] = Arc::new(StringArray::new_repeated(value, count));
            Ok(Self(RecordBatch::try_new(schema, arrays)?))
        })
    }

    fn renamed(&self, py: Python<'_>, columns: &TableColumns) -> PyResult<Self> {
        run(py, |_| Ok(Self(headwater_arrow::cast_batch(&self.0, &columns.0.0)?)))
    }

    fn split_bad(&self, py: Python<'_>) -> PyResult<(Self, Vec<BadRecord<'_>>)> {
        run(py, |_| exports::split_bad(&self.0)).map(|(good, bad)| (Self(good), bad))
    }

    fn with_level(
        &self,
        py: Python<'_>,
        column: String,
        source: String,
        unit: Option<&str>,
    ) -> PyResult<Self> {
        let level = Level { column, source, period: period(py, unit)? };
        run(py, |warnings| level.add_to_rows(&self.0, warnings)).map(Self)
    }

    fn with_constants(
        &self,
        py: Python<'_>,
        columns: &TableColumns,
        values: Vec<Constant>,
    ) -> PyResult<Self> {
        let values: Vec<_> = values.into_iter().map(FolderValue::from).collect();
        run(py, |_| exports::with_constants(&self.0, &columns.0, &values)).map(Self)
    }

    fn since(&self, py: Python<'_>, column: &str, first_day: i64) -> PyResult<Self> {
        run(py, |_| exports::rows_since(&self.0, column, first_day)).map(Self)
    }

    #[pyo3(signature = (_requested_schema=None, /))]
    fn __arrow_c_array__<'py>(
        &self,
        py: Python<'py>,
        _requested_schema: Option<Py<PyAny>>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        capsule::array(py, &self.0)
    }
}

/// Rows, grouped by their values in some columns.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct RowGroups(exports::RowGroups);

#[pymethods]
impl RowGroups {
    #[new]
    fn new(py: Python<'_>, batches: Vec<Py<TableRows>>, columns: Vec<String>) -> PyResult<Self> {
        let batches: Vec<_> = batches.iter().map(|rows| rows.get().0.clone()).collect();
        run(py, |_| exports::RowGroups::new(batches, &columns)).map(Self)
    }

    fn __len__(&self) -> usize {
        self.0.count()
    }

    fn values(&self, py: Python<'_>, group: usize) -> PyResult<Vec<Option<Constant>>> {
        let values = self.0.values(group).map_err(|error| error.into_py_err(py))?;
        Ok(values.into_iter().map(|value| value.map(Constant::from)).collect())
    }

    fn rows(&self, py: Python<'_>, group: usize) -> PyResult<TableRows> {
        run(py, |_| self.0.rows(group)).map(TableRows)
    }
}

/// What new schema versions change in the rows of a table.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Migration(exports::Migration);

#[pymethods]
impl Migration {
    #[new]
    fn new(before: Option<&Inference>, after: Option<&Inference>) -> Self {
        let before = before.map(|inference| inference.0.clone()).unwrap_or_default();
        let after = after.map(|inference| inference.0.clone()).unwrap_or_default();
        Self(exports::Migration::new(&before, &after))
    }

    fn affects(&self, columns: &TableColumns) -> bool {
        self.0.affects(&columns.0)
    }

    fn columns(&self, py: Python<'_>, columns: &TableColumns) -> PyResult<TableColumns> {
        run(py, |_| self.0.columns(&columns.0)).map(TableColumns)
    }

    fn rows(&self, py: Python<'_>, rows: &TableRows) -> PyResult<TableRows> {
        run(py, |warnings| self.0.rows(&rows.0, warnings)).map(TableRows)
    }
}

/// Converts the rows of a table to the types of a plan.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Retyping(pub(super) exports::Retyping);

#[pymethods]
impl Retyping {
    #[getter]
    fn columns(&self) -> TableColumns {
        TableColumns(self.0.columns().clone())
    }

    fn rows(&self, py: Python<'_>, rows: &TableRows) -> PyResult<TableRows> {
        run(py, |warnings| self.0.rows(&rows.0, warnings)).map(TableRows)
    }
}

/// Returns the next batch of an iterator over `TableRows`. Takes the GIL.
pub(super) fn next_rows(batches: &Py<PyIterator>) -> Option<Result<RecordBatch, ExportError>> {
    let next = Python::attach(|py| {
        let rows = batches.bind(py).clone().next()?;
        Some(rows.and_then(|rows| Ok(rows.cast::<TableRows>()?.get().0.clone())))
    });
    Some(next?.map_err(|error| ExportError::Read(error.into())))
}

/// Iterates over the batches of a scan or a file.
#[pyclass(module = "headwater._headwater")]
pub(crate) struct TableReader(Batches);

enum Batches {
    Scan(Box<RunningScan>),
    File(Box<Mutex<FileRows>>),
}

impl From<headwater_arrow::Scan> for TableReader {
    fn from(scan: headwater_arrow::Scan) -> Self {
        Self(Batches::Scan(Box::new(RunningScan::new(scan))))
    }
}

#[pymethods]
impl TableReader {
    #[new]
    fn new(
        py: Python<'_>,
        size: u64,
        read: Py<PyAny>,
        columns: &TableColumns,
        rows_max: usize,
        rows: Option<(usize, usize)>,
    ) -> PyResult<Self> {
        let rows = rows.map(|(start, end)| start..end);
        let read = move |range: Range<u64>| {
            let bytes = Python::attach(|py| -> PyResult<PyBackedBytes> {
                Ok(read.bind(py).call1((range.start.min(size), range.end.min(size)))?.extract()?)
            });
            bytes.map(bytes::Bytes::from_owner).map_err(|error| ExportError::Read(error.into()))
        };
        let file = run(py, |_| FileRows::open(size, Box::new(read), &columns.0, rows_max, rows))?;
        Ok(Self(Batches::File(Box::new(Mutex::new(file)))))
    }

    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<TableRows>> {
        check_stop(py)?;
        let batch = match &self.0 {
            Batches::Scan(scan) => without_gil(py, || scan.advance())?.report(py),
            Batches::File(file) => run(py, |_| file.lock().next_batch()),
        };
        Ok(batch?.map(TableRows))
    }

    fn advance(&self, py: Python<'_>) -> PyResult<(Option<TableRows>, Vec<Loss>, Vec<String>)> {
        let Batches::Scan(scan) = &self.0 else { return Ok((self.__next__(py)?, Vec::new(), Vec::new())) };
        check_stop(py)?;
        let Advance { batch, warnings, losses } = without_gil(py, || scan.advance())?;
        let batch = batch.map_err(|error| error.into_py_err(py))?;
        Ok((batch.map(TableRows), losses.into_iter().map(Loss).collect(), warnings))
    }
}

/// A Parquet file being written.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct TableFile(Owned<Mutex<exports::TableFile>>);

#[pymethods]
impl TableFile {
    #[new]
    #[pyo3(signature = (path, columns, zstd_level, threads=None))]
    fn new(
        py: Python<'_>,
        path: PathBuf,
        columns: &TableColumns,
        zstd_level: i32,
        threads: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Self> {
        let pool = engine::pool(py, threads)?;
        let file =
            run(py, |_| exports::TableFile::create(&Disk::REAL, &path, &columns.0, zstd_level, &pool))?;
        Ok(Self(Owned::new(Mutex::new(file))))
    }

    fn write(&self, py: Python<'_>, rows: &TableRows) -> PyResult<usize> {
        let file = self.0.checked("Exporter")?;
        run(py, |_| file.lock().write(&rows.0))
    }

    fn end_row_group(&self, py: Python<'_>) -> PyResult<()> {
        let file = self.0.checked("Exporter")?;
        run(py, |_| file.lock().end_row_group())
    }

    fn finish(&self, py: Python<'_>) -> PyResult<u64> {
        let file = self.0.checked("Exporter")?;
        run(py, |_| file.lock().finish())
    }
}

/// Returns a Parquet file without rows that has `text` in its footer.
#[pyfunction]
pub(crate) fn manifest_file(py: Python<'_>, columns: &TableColumns, text: String) -> PyResult<Vec<u8>> {
    run(py, |_| exports::manifest_file(&columns.0, text))
}

/// Returns the text in such a file.
#[pyfunction]
pub(crate) fn manifest_text(file: &[u8]) -> Option<String> {
    exports::manifest_text(file.to_vec())
}

impl IntoPyErr for ExportError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Read(ref error) if let Some(error) = error.downcast_ref::<PyErr>() => error.clone_ref(py),
            Self::Decode(error) => headwater_arrow::ScanError::from(error).into_py_err(py),
            Self::Incompatible { .. } | Self::Unconvertible { .. } | Self::LeftOut { .. } => {
                misuse(py, &self)
            }
            _ => ExceptionClass::Storage.error(py, &self, None, false, false),
        }
    }
}
