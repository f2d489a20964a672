//! Reads durations: a number of seconds, text such as `"30s"`, or a `timedelta`.

use std::time::Duration;

use headwater_arrow::parse_duration;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyString};

use crate::errors::invalid_argument;

/// The argument `timeout`.
#[derive(Clone, Copy)]
pub(crate) struct Timeout(pub(crate) Duration);

impl<'py> FromPyObject<'_, 'py> for Timeout {
    type Error = PyErr;

    fn extract(given: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        read("timeout", &given).map(Self)
    }
}

impl From<Timeout> for Duration {
    fn from(timeout: Timeout) -> Self {
        timeout.0
    }
}

/// Converts the argument `name` to seconds, for `headwater._arguments.durations`.
#[pyfunction]
pub(crate) fn duration_seconds(name: &str, duration: &Bound<'_, PyAny>) -> PyResult<f64> {
    read(name, duration).map(|duration| duration.as_secs_f64())
}

pub(crate) fn read(name: &str, given: &Bound<'_, PyAny>) -> PyResult<Duration> {
    let duration = match given.cast::<PyString>() {
        Ok(text) => parse_duration(text.to_str()?).ok(),
        Err(_) if given.is_instance_of::<PyBool>() => None,
        Err(_) => {
            let seconds = given.extract::<f64>().or_else(|_| given.call_method0("total_seconds")?.extract());
            seconds.ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        }
    };
    duration.ok_or_else(|| {
        let expected = "seconds ≥ 0, a timedelta, or text like `500ms`, `30s`, `1h30m` or `7d`";
        invalid_argument(given.py(), name, &format!("expects {expected}, got {given:?}"))
    })
}
