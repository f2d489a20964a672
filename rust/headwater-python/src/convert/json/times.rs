//! Writes the dates, times and durations of Python, NumPy and pandas.
//!
//! Python's stable interface hides the fields of these objects, so they are read through attributes.

use headwater_arrow::send::spelling;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyInt, PyTuple};

use super::{Failure, Writer};

/// The result of `date(1970, 1, 1).toordinal()`.
const EPOCH_ORDINAL: i32 = 719_163;

/// The objects that turn a `datetime` into the time since 1970.
struct Epoch {
    /// `datetime.__sub__`, which subclasses override.
    subtract: Py<PyAny>,
    naive: Py<PyAny>,
    in_utc: Py<PyAny>,
    utc: Py<PyAny>,
}

impl Epoch {
    fn get(py: Python<'_>) -> PyResult<&'static Self> {
        static EPOCH: PyOnceLock<Epoch> = PyOnceLock::new();
        EPOCH.get_or_try_init(py, || {
            let module = py.import("datetime")?;
            let class = module.getattr("datetime")?;
            Ok(Self {
                subtract: class.getattr("__sub__")?.unbind(),
                naive: class.call1((1970, 1, 1))?.unbind(),
                in_utc: class.call1((1970, 1, 1, 0, 0, 0, 0, module.getattr("UTC")?))?.unbind(),
                utc: module.getattr("UTC")?.unbind(),
            })
        })
    }
}

impl Writer {
    /// Writes a `datetime` itself. The state that it has for `pickle` gives all its fields in one call.
    pub(super) fn exact_datetime(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = value.py();
        let zone = value.getattr(intern!(py, "tzinfo"))?;
        if !zone.is_none() && !zone.is(&Epoch::get(py)?.utc) {
            return self.datetime(value);
        }
        let reduced = value.call_method0(intern!(py, "__reduce__"))?;
        let arguments = reduced.cast::<PyTuple>().map_err(PyErr::from)?.get_item(1)?;
        let state = arguments.cast::<PyTuple>().map_err(PyErr::from)?.get_item(0)?;
        let Ok(&[year_high, year_low, month, day, hour, minute, second, high, middle, low]) =
            state.extract::<&[u8]>()
        else {
            return self.datetime(value);
        };
        let mut fields = [year_low, month, day, hour, minute, second].map(u32::from);
        fields[0] += u32::from(year_high) << 8;
        let micros = u32::from_be_bytes([0, high, middle, low]);
        spelling::calendar_time(&mut self.out, fields, micros * 1_000, !zone.is_none());
        Ok(())
    }

    pub(super) fn datetime(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = value.py();
        let epoch = Epoch::get(py)?;
        let has_zone = has_zone(value)?;
        let start = if has_zone { &epoch.in_utc } else { &epoch.naive };
        let since = epoch.subtract.bind(py).call1((value, start))?;
        Ok(spelling::timestamp(&mut self.out, nanos_of(&since)?, has_zone)?)
    }

    pub(super) fn date(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let ordinal: i32 = value.call_method0(intern!(value.py(), "toordinal"))?.extract()?;
        Ok(spelling::date(&mut self.out, ordinal - EPOCH_ORDINAL)?)
    }

    pub(super) fn time(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if !value.getattr("tzinfo")?.is_none() {
            return Err(Failure::new(
                "is a time of day with a time zone",
                "send a datetime, or remove the zone",
            ));
        }
        let part = |name: &str| value.getattr(name)?.extract::<i64>();
        let seconds = part("hour")? * 3_600 + part("minute")? * 60 + part("second")?;
        let micros = seconds * 1_000_000 + part("microsecond")?;
        Ok(spelling::time_of_day(&mut self.out, micros * 1_000)?)
    }

    pub(super) fn timedelta(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        spelling::duration(&mut self.out, nanos_of(value)?);
        Ok(())
    }

    pub(super) fn pandas_timestamp(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let in_utc = value.call_method0(intern!(value.py(), "to_datetime64"))?;
        self.numpy_time(&in_utc, has_zone(value)?)
    }

    /// Writes a `datetime64` or a `timedelta64`. `has_zone` says that a `datetime64` is in UTC.
    pub(super) fn numpy_time(&mut self, value: &Bound<'_, PyAny>, has_zone: bool) -> Result<(), Failure> {
        let py = value.py();
        // This is an integer if the classes of `datetime` cannot hold the value, and None for `NaT`.
        let item = value.call_method0(intern!(py, "item"))?;
        if !item.is_instance_of::<PyInt>() {
            if !has_zone {
                return self.value(&item);
            }
            let since = item.sub(&Epoch::get(py)?.naive)?;
            return Ok(spelling::timestamp(&mut self.out, nanos_of(&since)?, true)?);
        }
        let count = item.extract::<i64>()?.into();
        let code = value.getattr(intern!(py, "dtype"))?.getattr(intern!(py, "str"))?;
        match code.extract::<&str>()?.trim_start_matches(['<', '>']) {
            "M8[ns]" => spelling::timestamp(&mut self.out, count, has_zone)?,
            "m8[ns]" => spelling::duration(&mut self.out, count),
            _ => {
                let hint = "use a unit from days to nanoseconds, and the years 1 to 9999";
                return Err(Failure::new("has an unsupported unit or is out of range", hint));
            }
        }
        Ok(())
    }
}

fn has_zone(datetime: &Bound<'_, PyAny>) -> PyResult<bool> {
    Ok(!datetime.getattr(intern!(datetime.py(), "tzinfo"))?.is_none())
}

fn nanos_of(timedelta: &Bound<'_, PyAny>) -> PyResult<i128> {
    let py = timedelta.py();
    let days: i64 = timedelta.getattr(intern!(py, "days"))?.extract()?;
    let seconds: i64 = timedelta.getattr(intern!(py, "seconds"))?.extract()?;
    let micros: i64 = timedelta.getattr(intern!(py, "microseconds"))?.extract()?;
    Ok(i128::from(days * 86_400 + seconds) * 1_000_000_000 + i128::from(micros * 1_000))
}
