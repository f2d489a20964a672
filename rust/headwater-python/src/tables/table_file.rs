//! `TableFile`: writes the Parquet files of `headwater.lake`.

use std::path::PathBuf;

use headwater_arrow::ExportError;
use headwater_env::Disk;
use headwater_env::sync::Mutex;
use pyo3::prelude::*;

use crate::errors::{IntoPyErr, misuse};
use crate::tables::capsule;
use crate::wait::without_gil;

type File = headwater_arrow::TableFile;

/// A Parquet file being written; `None` after it is finished.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct TableFile(Mutex<Option<File>>);

impl TableFile {
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&mut Option<File>) -> Option<Result<T, ExportError>> + Send,
    ) -> PyResult<T> {
        let outcome = without_gil(py, || work(&mut self.0.lock()));
        outcome.ok_or_else(|| misuse(py, "the file is finished"))?.map_err(|error| error.into_py_err(py))
    }
}

#[pymethods]
impl TableFile {
    #[new]
    fn new(py: Python<'_>, path: PathBuf, schema: &Bound<'_, PyAny>, zstd_level: i32) -> PyResult<Self> {
        let file = File::create(&Disk::REAL, &path, &capsule::schema_of(schema)?.into(), zstd_level);
        Ok(Self(Mutex::new(Some(file.map_err(|error| error.into_py_err(py))?))))
    }

    fn write(&self, py: Python<'_>, rows: &Bound<'_, PyAny>) -> PyResult<usize> {
        let mut size = 0;
        for batch in capsule::reader(rows)? {
            let batch = batch.map_err(|error| capsule::arrow_error(&error))?;
            size = self.with(py, |file| file.as_mut().map(|file| file.write(&batch)))?;
        }
        Ok(size)
    }

    fn end_row_group(&self, py: Python<'_>) -> PyResult<()> {
        self.with(py, |file| file.as_mut().map(File::end_row_group))
    }

    fn finish(&self, py: Python<'_>) -> PyResult<u64> {
        self.with(py, |file| file.take().map(File::finish))
    }
}

/// Exchanges two paths atomically, which Python's `os` cannot do.
#[pyfunction]
pub(crate) fn exchange_paths(one: PathBuf, other: PathBuf) -> PyResult<()> {
    Ok(Disk::REAL.exchange(&one, &other)?)
}
