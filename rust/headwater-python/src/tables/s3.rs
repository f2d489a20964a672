//! The S3 client of `headwater.lake`.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use headwater_bucket::{Answer, Bucket, Error, Part, S3};
use pyo3::exceptions::{PyFileExistsError, PyFileNotFoundError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::{ExceptionClass, IntoPyErr};
use crate::runtime::{OwnerProcess, env};
use crate::wait::wait;

#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct S3Client {
    s3: Arc<S3>,
    owner: OwnerProcess,
}

/// `errno.ENOENT`, on all systems.
const ENOENT: i32 = 2;

struct Failure(Error);

impl IntoPyErr for Failure {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self.0 {
            Error::Missing { key } => PyFileNotFoundError::new_err((ENOENT, "no such object", key)),
            Error::Exists { key } => PyFileExistsError::new_err(key),
            Error::Unavailable(reason) => ExceptionClass::Storage.error(py, &reason, None, true, false),
            error => error.into_py_err(py),
        }
    }
}

fn run<T: Send>(py: Python<'_>, answer: Answer<'_, T>) -> PyResult<T> {
    wait(py, async { answer.await.map_err(Failure) })
}

fn open(py: Python<'_>, location: &str) -> PyResult<Arc<S3>> {
    S3::new(&env()?, location.trim_start_matches("s3://"))
        .map(Arc::new)
        .map_err(|error| error.into_py_err(py))
}

impl S3Client {
    /// A forked child cannot use the connections of its parent.
    fn s3(&self, py: Python<'_>) -> PyResult<Arc<S3>> {
        if self.owner.is_current() { Ok(Arc::clone(&self.s3)) } else { open(py, self.s3.location()) }
    }
}

impl Drop for S3Client {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // Closing them would need the parent's runtime.
            std::mem::forget(Arc::clone(&self.s3));
        }
    }
}

#[pymethods]
impl S3Client {
    #[new]
    fn new(py: Python<'_>, location: &str) -> PyResult<Self> {
        Ok(Self { s3: open(py, location)?, owner: OwnerProcess::current() })
    }

    fn server(&self) -> (Option<&str>, &str) {
        (self.s3.endpoint.as_deref(), &self.s3.region)
    }

    fn download<'py>(
        &self,
        py: Python<'py>,
        key: &str,
        start: i64,
        end: Option<u64>,
    ) -> PyResult<(Bound<'py, PyBytes>, u64, String)> {
        let part = match (u64::try_from(start), end) {
            (Ok(start), Some(end)) => Part::Range(start..end),
            (Ok(_), None) => Part::Whole,
            (Err(_), _) => Part::Last(start.unsigned_abs()),
        };
        let found = run(py, self.s3(py)?.download(key, part))?;
        Ok((PyBytes::new(py, &found.bytes), found.size, found.tag))
    }

    fn names(&self, py: Python<'_>, folder: &str, start: &str) -> PyResult<Vec<String>> {
        run(py, self.s3(py)?.names(folder, start))
    }

    fn paths(&self, py: Python<'_>, folder: &str) -> PyResult<Vec<String>> {
        Ok(run(py, self.s3(py)?.list(folder, ""))?.into_iter().map(|entry| entry.key).collect())
    }

    fn create(&self, py: Python<'_>, key: &str, content: &[u8]) -> PyResult<()> {
        run(py, self.s3(py)?.create(key, &[Bytes::copy_from_slice(content)]))
    }

    fn replace(&self, py: Python<'_>, key: &str, content: &[u8], tag: Option<String>) -> PyResult<()> {
        run(py, self.s3(py)?.replace(key, Bytes::copy_from_slice(content), tag))
    }

    fn upload(&self, py: Python<'_>, key: &str, local: PathBuf) -> PyResult<()> {
        run(py, self.s3(py)?.upload(key, &local))
    }

    fn copy(&self, py: Python<'_>, key: &str, to: &str) -> PyResult<()> {
        run(py, self.s3(py)?.copy(key, to))
    }

    fn delete(&self, py: Python<'_>, key: &str) -> PyResult<()> {
        run(py, self.s3(py)?.delete(key))
    }
}
