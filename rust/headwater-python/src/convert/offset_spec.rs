//! Reads the arguments that look up offsets, and timestamps.

use headwater_arrow::ScanBound;
use headwater_client::admin::OffsetSpec;
use headwater_error::Explain;
use pyo3::prelude::*;

use crate::errors::{invalid_argument, misuse};

/// Reads an offset spec: a name such as "latest", or a time as in `start`. A number would look like an offset.
pub(crate) fn read_offset_spec(what: &str, given: &Bound<'_, PyAny>) -> PyResult<OffsetSpec> {
    Ok(match position_text(what, given)?.as_deref() {
        Some("earliest") => OffsetSpec::Earliest,
        Some("latest") => OffsetSpec::Latest,
        Some("max_timestamp") => OffsetSpec::MaxTimestamp,
        Some("earliest_local") => OffsetSpec::EarliestLocal,
        Some("latest_tiered") => OffsetSpec::LatestTiered,
        Some(text) if let Ok(ScanBound { time_ms: Some(time_ms), .. }) = text.parse() => {
            OffsetSpec::AtTime(time_ms.max(0))
        }
        _ => {
            let named = r#""earliest", "latest", "max_timestamp", "earliest_local", "latest_tiered""#;
            let hint = r#"a time is a datetime, or text like "2013-07-01T10:15Z" or "@MILLISECONDS""#;
            return Err(invalid_argument(
                given.py(),
                what,
                &format!("expects {named} or a time, got {given:?}").with_hint(hint),
            ));
        }
    })
}

/// Returns a str, or the text of a date or a datetime, whose last digits a float would lose.
pub(crate) fn position_text(what: &str, given: &Bound<'_, PyAny>) -> PyResult<Option<String>> {
    // `read_time` rejects a datetime without a time zone.
    if read_time(what, given)?.is_some() || given.hasattr("isoformat")? {
        return given.call_method0("isoformat")?.extract();
    }
    Ok(given.extract().ok())
}

/// Reads a timestamp: milliseconds since the epoch, or a datetime with a time zone.
pub(crate) fn read_timestamp(what: &str, given: &Bound<'_, PyAny>) -> PyResult<i64> {
    if let Ok(time_ms) = given.extract::<i64>() {
        return Ok(time_ms);
    }
    if let Some(time_ms) = read_time(what, given)? {
        return Ok(time_ms);
    }
    let expected = "expects milliseconds since the epoch, such as int(time.time() * 1000), or a datetime";
    Err(misuse(given.py(), &format!("{what} {expected}, got {}", given.repr()?)))
}

/// Converts a datetime with a time zone to milliseconds since the epoch; `None` if `given` is not a datetime.
fn read_time(what: &str, given: &Bound<'_, PyAny>) -> PyResult<Option<i64>> {
    if !given.hasattr("timestamp")? {
        return Ok(None);
    }
    if given.getattr("tzinfo")?.is_none() {
        return Err(misuse(given.py(), &format!("{what} expects a datetime with a time zone, such as UTC")));
    }
    let seconds: f64 = given.call_method0("timestamp")?.extract()?;
    Ok(Some((seconds * 1000.0).round() as i64))
}
