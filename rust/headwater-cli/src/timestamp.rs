//! Parses and prints points in time: reads ISO 8601, prints UTC. Values are milliseconds since 1970, as in records.

use jiff::SignedDuration;
use jiff::civil::DateTime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Parses `@MILLISECONDS`, a date, or a date with a time and an optional UTC offset (default `Z`).
pub(crate) fn parse(text: &str) -> Option<i64> {
    headwater_arrow::parse_time(text)?.as_millis().try_into().ok()
}

/// Formats a time in UTC with milliseconds, for example `2013-01-01T10:15:00.000Z`. Times outside the calendar become
/// `@MILLISECONDS`.
pub(crate) fn show(ms: i64) -> String {
    match EPOCH.checked_add(SignedDuration::from_millis(ms)) {
        Ok(time) => format!("{time:.3}Z"),
        Err(_) => format!("@{ms}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_times_are_iso_8601() {
        for (text, ms) in [
            ("1970-01-01", 0),
            ("@-7", -7),
            ("2013-01-01T10:15:00Z", 1_357_035_300_000),
            ("2013-01-01 10:15", 1_357_035_300_000),
            ("2013-01-01T10:15:00.5", 1_357_035_300_500),
            ("2013-01-01T05:15:00-05:00", 1_357_035_300_000),
            ("2000-02-29T00:00:00.1239z", 951_782_400_123),
            ("1969-12-31T23:59:59.999Z", -1),
            ("9999-12-31", 253_402_214_400_000),
        ] {
            assert_eq!(parse(text), Some(ms), "{text}");
        }
        for bad in [
            "",
            "soon",
            "2013",
            "2013-02-30",
            "2013-13-01",
            "2013-1-1",
            "2013-01-01T",
            "2013-01-01T25:00",
            "2013-01-01T10:15:00.",
            "2013-01-01T10:15+1",
            "@",
            "2013-01-01T10:15:00.x",
            "2013-01-01T10:15[Europe/Berlin]",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn formatted_times_parse_back() {
        for ms in
            [i64::MIN, 0, -1, 1_357_035_300_123, 951_782_400_000, 253_402_300_799_999, -62_135_596_800_000]
        {
            assert_eq!(parse(&show(ms)), Some(ms), "{}", show(ms));
        }
        assert_eq!(show(1_357_035_300_000), "2013-01-01T10:15:00.000Z");
        assert_eq!(show(i64::MAX), "@9223372036854775807");
    }
}
