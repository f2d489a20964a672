//! Locks, durable writes, and the other calls to the system that Python's `os` lacks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::sync::Mutex;
use headwater_env::{DirLock, Disk, LockError, Volume, crashsafe, is_held, real};
use headwater_error::Explain;
use jiff::tz::TimeZone;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

use crate::errors::ExceptionClass;
use crate::wait::without_gil;

/// `errno.EBUSY`, on all systems.
const EBUSY: i32 = 16;

/// Converts an error to the subclass of `OSError` that Python's own call would raise.
fn os_error(error: &io::Error, path: PathBuf) -> PyErr {
    let text = error.to_string();
    let path = path.into_os_string();
    if is_held(error) {
        return PyOSError::new_err((EBUSY, text, path));
    }
    // On Windows, Python derives `errno` from the last argument. Other systems ignore it.
    let code = error.raw_os_error();
    PyOSError::new_err((code, text, path, code))
}

/// Makes the content of a file, or the names in a directory, durable.
#[pyfunction]
pub(crate) fn sync_path(py: Python<'_>, path: PathBuf) -> PyResult<()> {
    without_gil(py, || real::sync_path(&path)).map_err(|error| os_error(&error, path))
}

/// Replaces the content of a file atomically and durably.
#[pyfunction]
pub(crate) fn write_file(py: Python<'_>, path: PathBuf, content: &[u8]) -> PyResult<()> {
    without_gil(py, || crashsafe::write_file(&Disk::REAL, &path, content))
        .map_err(|error| os_error(&error, path))
}

/// Returns whether the system's error `code` from a call that names `paths` means that another program has a file open.
#[pyfunction]
pub(crate) fn is_held_code(py: Python<'_>, code: i32, paths: Vec<PathBuf>) -> bool {
    let paths = Vec::from_iter(paths.iter().map(PathBuf::as_path));
    without_gil(py, || real::is_held_code(code, &paths))
}

/// Exchanges two paths atomically.
#[pyfunction]
pub(crate) fn exchange_paths(one: PathBuf, other: PathBuf) -> PyResult<()> {
    Ok(Disk::REAL.exchange(&one, &other)?)
}

/// The lock that a broker has on its data directory, for other directories.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct FileLock(Mutex<Option<DirLock>>);

#[pymethods]
impl FileLock {
    #[new]
    fn new(py: Python<'_>, path: PathBuf) -> PyResult<Self> {
        let lock = without_gil(py, || Disk::REAL.lock(&path)).map_err(|error| {
            let is_held = matches!(error, LockError::Held { .. });
            let hint = if is_held {
                "stop that process, or use another directory"
            } else {
                "check that you may write to the directory"
            };
            ExceptionClass::Storage.error(py, &error.to_string().with_hint(hint), None, is_held, true)
        })?;
        Ok(Self(Mutex::new(Some(lock))))
    }

    fn release(&self) {
        self.0.lock().take();
    }
}

/// A lock on a folder that creates no file in it. No call waits for the lock, so that the caller can handle Ctrl-C.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct FolderLock(Mutex<Option<Arc<real::FolderLock>>>);

#[pymethods]
impl FolderLock {
    #[staticmethod]
    fn try_acquire(py: Python<'_>, path: PathBuf) -> PyResult<Option<Self>> {
        let lock = without_gil(py, || real::FolderLock::try_acquire(&path));
        let lock = lock.map_err(|error| os_error(&error, path))?;
        Ok(lock.map(|lock| Self(Mutex::new(Some(Arc::new(lock))))))
    }

    fn is_at(&self, py: Python<'_>, path: PathBuf) -> PyResult<bool> {
        // The mutex is only held together with the GIL, so a forked child never inherits it in its locked state.
        let Some(lock) = self.0.lock().clone() else { return Ok(false) };
        without_gil(py, || lock.is_at(&path)).map_err(|error| os_error(&error, path))
    }

    fn release(&self, py: Python<'_>) {
        let lock = self.0.lock().take();
        without_gil(py, || drop(lock));
    }
}

/// Returns whether the features that only Linux has are used.
#[pyfunction]
pub(crate) fn is_linux() -> bool {
    headwater_env::is_linux()
}

/// Returns "disk" for a device of this machine, and "shared" if other machines may mount the file system too.
#[pyfunction]
pub(crate) fn volume_kind(py: Python<'_>, path: PathBuf) -> Option<&'static str> {
    match without_gil(py, || Disk::REAL.volume(&path)) {
        Volume::Local => Some("disk"),
        Volume::Shared => Some("shared"),
        Volume::Unknown => None,
    }
}

/// Returns the name of this machine's time zone, if it has one.
#[pyfunction]
pub(crate) fn local_time_zone() -> Option<String> {
    Some(TimeZone::try_system().ok()?.iana_name()?.to_owned())
}
