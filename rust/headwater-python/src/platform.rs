//! The calls to the system that Python's `os` lacks.

use std::path::PathBuf;

use headwater_env::{Disk, is_held};
use jiff::tz::TimeZone;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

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

/// Exchanges two paths atomically.
#[pyfunction]
pub(crate) fn exchange_paths(one: PathBuf, other: PathBuf) -> PyResult<()> {
    Ok(Disk::REAL.exchange(&one, &other)?)
}

/// Returns whether the features that only Linux has are used.
#[pyfunction]
pub(crate) fn is_linux() -> bool {
    headwater_env::is_linux()
}

/// Returns the name of this machine's time zone, if it has one.
#[pyfunction]
pub(crate) fn local_time_zone() -> Option<String> {
    Some(TimeZone::try_system().ok()?.iana_name()?.to_owned())
}
