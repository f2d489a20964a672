//! The calls to the system that Python's `os` lacks.

use std::path::PathBuf;

use headwater_env::sync::Mutex;
use headwater_env::{DirLock, Disk, LockError, Volume, is_held};
use headwater_error::Explain;
use jiff::tz::TimeZone;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

use crate::errors::ExceptionClass;
use crate::wait::without_gil;

/// `errno.EBUSY`, on all systems.
const EBUSY: i32 = 16;

/// Makes the content of a file, or the names in a directory, durable. An `OSError` names the path.
#[pyfunction]
pub(crate) fn sync_path(py: Python<'_>, path: PathBuf) -> PyResult<()> {
    without_gil(py, || headwater_env::real::sync_path(&path)).map_err(|error| {
        let (code, text, path) = (error.raw_os_error(), error.to_string(), path.into_os_string());
        match is_held(&error) {
            true => PyOSError::new_err((EBUSY, text, path)),
            // On Windows, Python derives `errno` from the last argument. Other systems ignore it.
            false => PyOSError::new_err((code, text, path, code)),
        }
    })
}

/// Returns whether the system's error `code` from a call that names `paths` means that another program has a file open.
#[pyfunction]
pub(crate) fn is_held_code(py: Python<'_>, code: i32, paths: Vec<PathBuf>) -> bool {
    let paths = Vec::from_iter(paths.iter().map(PathBuf::as_path));
    without_gil(py, || headwater_env::real::is_held_code(code, &paths))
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
            let hint = match is_held {
                true => "stop that process, or use another directory",
                false => "check that you may write to the directory",
            };
            ExceptionClass::Storage.error(py, &error.to_string().with_hint(hint), None, is_held, true)
        })?;
        Ok(Self(Mutex::new(Some(lock))))
    }

    fn release(&self) {
        self.0.lock().take();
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
