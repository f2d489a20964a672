//! The client of object stores for `headwater.lake`, and the argument `storage_options`.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use headwater_bucket::{Answer, Bucket, Error, Part, RemoteBucket, is_remote};
use headwater_error::Explain;
use pyo3::exceptions::{PyFileExistsError, PyFileNotFoundError};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyInt, PyMapping};

use crate::errors::{ExceptionClass, IntoPyErr, invalid_argument};
use crate::runtime::{OwnerProcess, env};
use crate::wait::wait;

#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct BucketClient {
    bucket: Arc<RemoteBucket>,
    options: Vec<(String, String)>,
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

/// Reads `storage_options`. No message quotes a value.
pub(crate) fn storage_options(given: Option<&Bound<'_, PyAny>>) -> PyResult<Vec<(String, String)>> {
    let Some(given) = given.filter(|given| !given.is_none()) else { return Ok(Vec::new()) };
    let py = given.py();
    let mut options = Vec::new();
    let wrong = |problem: &str, hint| invalid_argument(py, "storage_options", &problem.with_hint(hint));
    let mapping =
        given.cast::<PyMapping>().map_err(|_| wrong("expects a dict", r#"write `{"NAME": "VALUE"}`"#))?;
    for item in mapping.items()? {
        let (name, value): (Bound<'_, PyAny>, Bound<'_, PyAny>) = item.extract()?;
        let name = name.to_string();
        if value.is_none() {
            continue;
        }
        if name == "client_kwargs" {
            // pandas passes these to boto3.
            options.extend(storage_options(Some(&value))?);
        } else if name == "verify" {
            options.push(match value.extract::<bool>() {
                Ok(verifies) => ("allow_invalid_certificates".into(), (!verifies).to_string()),
                Err(_) => ("ca_bundle".into(), value.to_string()),
            });
        } else if value.is_instance_of::<PyBool>() || value.is_instance_of::<PyInt>() {
            options.push((name, value.to_string().to_lowercase()));
        } else if let Ok(text) = value.extract::<PathBuf>() {
            options.push((name, text.to_string_lossy().into_owned()));
        } else if value.cast::<PyMapping>().is_ok() {
            // The key of a service account.
            options.push((name, py.import("json")?.call_method1("dumps", (value,))?.extract()?));
        } else {
            let hint = "objects of other libraries are not supported; name the login with text";
            return Err(wrong(&format!("expects text for `{name}`"), hint));
        }
    }
    Ok(options)
}

/// Returns whether a location has the scheme of an object store.
#[pyfunction]
pub(crate) fn is_bucket_url(location: PathBuf) -> bool {
    is_remote(&location.to_string_lossy())
}

fn open(py: Python<'_>, location: &str, options: &[(String, String)]) -> PyResult<Arc<RemoteBucket>> {
    RemoteBucket::new(&env()?, location, options).map(Arc::new).map_err(|error| error.into_py_err(py))
}

impl BucketClient {
    /// A forked child cannot use the connections of its parent.
    fn bucket(&self, py: Python<'_>) -> PyResult<Arc<RemoteBucket>> {
        if self.owner.is_current() {
            Ok(Arc::clone(&self.bucket))
        } else {
            open(py, self.bucket.location(), &self.options)
        }
    }
}

impl Drop for BucketClient {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // Closing them would need the parent's runtime.
            std::mem::forget(Arc::clone(&self.bucket));
        }
    }
}

#[pymethods]
impl BucketClient {
    #[new]
    fn new(py: Python<'_>, location: &str, options: Option<&Bound<'_, PyAny>>) -> PyResult<Self> {
        let options = storage_options(options)?;
        Ok(Self { bucket: open(py, location, &options)?, options, owner: OwnerProcess::current() })
    }

    fn unused_tag(&self) -> &'static str {
        self.bucket.unused_tag()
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
        let found = run(py, self.bucket(py)?.download(key, part))?;
        Ok((PyBytes::new(py, &found.bytes), found.size, found.tag))
    }

    fn names(&self, py: Python<'_>, folder: &str, start: &str) -> PyResult<Vec<String>> {
        run(py, self.bucket(py)?.names(folder, start))
    }

    fn paths(&self, py: Python<'_>, folder: &str) -> PyResult<Vec<String>> {
        Ok(run(py, self.bucket(py)?.list(folder, ""))?.into_iter().map(|entry| entry.key).collect())
    }

    fn create(&self, py: Python<'_>, key: &str, content: &[u8]) -> PyResult<()> {
        run(py, self.bucket(py)?.create(key, &[Bytes::copy_from_slice(content)]))
    }

    fn replace(&self, py: Python<'_>, key: &str, content: &[u8], tag: Option<String>) -> PyResult<()> {
        run(py, self.bucket(py)?.replace(key, Bytes::copy_from_slice(content), tag))
    }

    fn upload(&self, py: Python<'_>, key: &str, local: PathBuf) -> PyResult<()> {
        run(py, self.bucket(py)?.upload(key, &local))
    }

    fn copy(&self, py: Python<'_>, key: &str, to: &str) -> PyResult<()> {
        run(py, self.bucket(py)?.copy(key, to))
    }

    fn delete(&self, py: Python<'_>, key: &str) -> PyResult<()> {
        run(py, self.bucket(py)?.delete(key))
    }
}
