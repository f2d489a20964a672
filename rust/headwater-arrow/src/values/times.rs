//! The text forms of times and durations, for Python, the command line and REST.

use std::time::Duration;

use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::{SignedDuration, Span, SpanRelativeTo};

/// About 30,000 years. A deadline that is much later would overflow.
const DURATION_MAX: Duration = Duration::from_secs(1_000_000_000_000);

/// Parses `@MILLISECONDS`, a date, or a date with a time and an optional UTC offset (default `Z`). Returns the time
/// since 1970.
pub fn parse_time(text: &str) -> Option<SignedDuration> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    if let Some(ms) = text.strip_prefix('@') {
        return ms.parse().ok().map(SignedDuration::from_millis);
    }
    // Not `jiff::Timestamp`, which ends before the last day of 9999.
    let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    let offset_seconds = pieces.to_numeric_offset().map_or(0, |offset| offset.seconds());
    Some(local.duration_since(EPOCH) - SignedDuration::from_secs(offset_seconds.into()))
}

/// Parses a duration in a record, such as `PT26H` or `P1DT2H`. A day has 24 hours; months and years are rejected.
pub(crate) fn record_duration(text: &str) -> Option<SignedDuration> {
    // A `Span` has a smaller range.
    text.parse().ok().or_else(|| parse_span(text))
}

fn parse_span(text: &str) -> Option<SignedDuration> {
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// Parses a number of seconds, or text with units such as `500ms`, `1h30m` or `7d`. A day has 24 hours.
///
/// # Errors
/// What was expected. Negative and infinite durations are rejected, and so are months and years, whose length varies.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let text = text.trim();
    let with_units = || parse_span(text)?.try_into().ok();
    let duration =
        text.parse().map_or_else(|_| with_units(), |seconds| Duration::try_from_secs_f64(seconds).ok());
    duration
        .filter(|duration| *duration <= DURATION_MAX)
        .ok_or("expects seconds ≥ 0, or a duration like `500ms`, `30s`, `1h30m` or `7d`")
}
