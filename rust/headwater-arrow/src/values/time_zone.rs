//! Time zones of timestamp columns: UTC, offsets, and the names of the IANA database.

use arrow_cast::parse::string_to_datetime;
use arrow_schema::ArrowError;
use chrono::{DateTime, TimeDelta, Utc};
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// The time zone of a column; `None` for a column of local times without a zone.
#[derive(Clone, Debug)]
pub(crate) struct Zone(Option<TimeZone>);

impl Zone {
    pub(crate) const UTC: Zone = Zone(Some(TimeZone::UTC));

    /// Parses `UTC`, an offset such as `+02:00`, or a name such as `Europe/Berlin`.
    ///
    /// Names are looked up in the system's time zone database, or in the built-in one if the system has none.
    pub(crate) fn parse(name: Option<&str>) -> Result<Zone, ArrowError> {
        let Some(name) = name else { return Ok(Zone(None)) };
        if matches!(name, "UTC" | "Etc/UTC" | "GMT" | "Z") {
            return Ok(Zone::UTC);
        }
        let zone = DateTimeParser::new().parse_time_zone(name);
        zone.map(|zone| Zone(Some(zone))).map_err(|error| ArrowError::ParseError(error.to_string()))
    }

    /// Returns whether a time with or without a zone is stored as it is written, after subtracting its own offset.
    #[inline]
    pub(crate) fn needs_no_rules(&self, has_zone: bool) -> bool {
        self.0.as_ref().map_or(!has_zone, |zone| has_zone || *zone == TimeZone::UTC)
    }

    /// Parses an ISO-8601 text, also without seconds or with `UTC`, like Spark. A text without a time zone is in the
    /// column's. A column without a zone only accepts texts without one.
    pub(crate) fn time(&self, text: &str) -> Option<DateTime<Utc>> {
        let parse = |text: &str| string_to_datetime(&Utc, text).ok();
        let time = parse(text).or_else(|| parse(&completed(text)?))?;
        match &self.0 {
            None => (!names_zone(text)).then_some(time),
            Some(zone) if names_zone(text) || *zone == TimeZone::UTC => Some(time),
            Some(zone) => {
                let ahead = TimeDelta::seconds(offset(zone, time.timestamp())?.seconds().into());
                time.checked_sub_signed(ahead)
            }
        }
    }
}

/// Adds missing seconds and replaces `UTC` by an offset, because arrow's parser rejects both.
fn completed(text: &str) -> Option<String> {
    let (minute, rest) = text.split_at_checked("2026-01-01T12:00".len())?;
    let seconds = if rest.starts_with([':', '.']) { "" } else { ":00" };
    Some(format!("{minute}{seconds}{}", rest.replace("UTC", "+00:00")))
}

/// Returns whether the text contains a time zone after the date and time.
fn names_zone(text: &str) -> bool {
    let of_time = |byte: &u8| byte.is_ascii_digit() || matches!(byte, b':' | b'.');
    !text.as_bytes().iter().skip("2026-01-01T".len()).all(of_time)
}

/// Returns the offset from UTC that `zone` has at the local time `local`, in seconds since 1970.
///
/// Where clocks change, Java (and so Spark) uses the offset from before the change: a skipped time moves later by the
/// length of the gap, and an ambiguous time is the earlier of the two.
fn offset(zone: &TimeZone, local: i64) -> Option<Offset> {
    let shown = Offset::UTC.to_datetime(Timestamp::from_second(local).ok()?);
    Some(match zone.to_ambiguous_timestamp(shown).offset() {
        AmbiguousOffset::Unambiguous { offset } => offset,
        AmbiguousOffset::Gap { before, .. } | AmbiguousOffset::Fold { before, .. } => before,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(zone: Option<&str>, text: &str) -> Option<String> {
        Zone::parse(zone).unwrap().time(text).map(|time| time.to_rfc3339())
    }

    #[track_caller]
    fn means(zone: &str, text: &str, expected: &str) {
        assert_eq!(at(Some(zone), text).as_deref(), Some(expected), "{text} in {zone}");
    }

    #[test]
    fn a_text_without_a_zone_uses_the_zone_of_the_column() {
        means("UTC", "2026-01-01T12:00:00", "2026-01-01T12:00:00+00:00");
        means("Asia/Tokyo", "2026-01-01T12:00:00", "2026-01-01T03:00:00+00:00");
        means("Asia/Tokyo", "2026-01-01 12:00:00.25", "2026-01-01T03:00:00.250+00:00");
        means("Asia/Tokyo", "2026-01-01", "2025-12-31T15:00:00+00:00");
        means("Europe/Berlin", "2026-07-01T12:00:00", "2026-07-01T10:00:00+00:00");
        means("-03:00:30", "2026-01-01T12:00:00", "2026-01-01T15:00:30+00:00");
        // Before time zones were introduced, each place had its own local time.
        means("Europe/Berlin", "1850-01-01T00:00:00", "1849-12-31T23:06:32+00:00");
    }

    #[test]
    fn a_text_with_a_zone_keeps_it() {
        for zone in ["UTC", "Asia/Tokyo", "+05:30"] {
            means(zone, "2026-01-01T12:00:00Z", "2026-01-01T12:00:00+00:00");
            means(zone, "2026-01-01T12:00:00-08:00", "2026-01-01T20:00:00+00:00");
            means(zone, "2026-01-01 12:00:00.5 +01", "2026-01-01T11:00:00.500+00:00");
        }
    }

    #[test]
    fn seconds_are_optional_and_utc_is_a_zone() {
        for text in ["2026-01-01T12:00", "2026-01-01 12:00", "2026-01-01 12:00:00"] {
            means("Asia/Tokyo", text, "2026-01-01T03:00:00+00:00");
            assert_eq!(at(None, text).as_deref(), Some("2026-01-01T12:00:00+00:00"));
        }
        for text in ["2026-01-01 12:00:00 UTC", "2026-01-01T12:00:00UTC", "2026-01-01T12:00Z"] {
            means("Asia/Tokyo", text, "2026-01-01T12:00:00+00:00");
            assert_eq!(at(None, text), None);
        }
        means("UTC", "2026-01-01T12:00+01:00", "2026-01-01T11:00:00+00:00");
        for text in ["2026-01-01T12", "2026-01-01T12:00.5", "2026-01-01T12:005", "2026-01-01T12:00:00 CET"] {
            assert_eq!(at(Some("UTC"), text), None, "{text}");
        }
    }

    // The expected values are those of `from_json` in Spark 4.2.
    #[test]
    fn clock_changes_use_the_offset_from_before_the_change() {
        means("Europe/Berlin", "2026-03-29T02:30:00", "2026-03-29T01:30:00+00:00");
        means("Europe/Berlin", "2026-10-25T02:30:00", "2026-10-25T00:30:00+00:00");
        means("America/New_York", "2026-03-08T02:30:00", "2026-03-08T07:30:00+00:00");
        means("America/New_York", "2026-11-01T01:30:00", "2026-11-01T05:30:00+00:00");
    }

    #[test]
    fn a_column_without_a_zone_only_accepts_texts_without_one() {
        assert_eq!(at(None, "2026-01-01T12:00:00").as_deref(), Some("2026-01-01T12:00:00+00:00"));
        assert_eq!(at(None, "2026-01-01").as_deref(), Some("2026-01-01T00:00:00+00:00"));
        assert_eq!(at(None, "2026-01-01T12:00:00Z"), None);
        assert_eq!(at(None, "2026-01-01 12:00:00 +09:00"), None);
    }

    #[test]
    fn unknown_zones_are_rejected() {
        assert!(Zone::parse(Some("Mars/Olympus_Mons")).is_err());
        assert!(Zone::parse(Some("")).is_err());
    }
}
