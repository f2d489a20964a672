//! The logical types, which give a number or a record another meaning.

use std::ops::Range;

use arrow_array::types::Date32Type;
use arrow_cast::parse::string_to_datetime;
use arrow_schema::TimeUnit;
use chrono::{NaiveDate, Utc};

use crate::values::datum::Datum;
use crate::values::encoding::{DAYS, SECOND, nanos_of, unscaled, uuid_text};
use crate::values::scalar::{PRECISION_MAX, Scalar};

const DAY_MICROS: i64 = 86_400_000_000;
/// Debezium stores PostgreSQL's infinite timestamps as counts of at least this size, in any unit.
const INFINITE_COUNT_MIN: u64 = 9_223_372_036_825_200_000;
/// The largest scale of a valid decimal.
const SCALE_MAX: u64 = 255;
/// The initial scale of an open decimal, see [`Logical::open_scale`]. Only inference can increase it.
const OPEN_SCALE: u8 = 9;

/// The meaning of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Logical {
    Date,
    Time(TimeUnit),
    /// With `true`, an instant; otherwise a local time.
    Timestamp(TimeUnit, bool),
    Decimal {
        precision: u64,
        scale: i64,
    },
    /// A record of `scale` and `value`.
    VariableDecimal,
    Uuid,
    /// A record that stands for its one field.
    Wrapper,
    /// Protobuf's `Struct`, `Value` and `ListValue`.
    Json,
    /// A list of records with a key and a value.
    Entries,
    /// A value that stays as it is, with the name of its type in PostgreSQL.
    Sql(&'static str),
}

impl Logical {
    /// Returns the meaning of a type name of Avro, Protobuf, Kafka Connect or Debezium, except decimals with parameters.
    pub(super) fn named(name: &str) -> Option<Logical> {
        use TimeUnit::{Microsecond, Millisecond, Nanosecond};
        Some(match name {
            "date" | "google.type.Date" | "org.apache.kafka.connect.data.Date" | "io.debezium.time.Date" => {
                Logical::Date
            }
            "time-millis" | "org.apache.kafka.connect.data.Time" | "io.debezium.time.Time" => {
                Logical::Time(Millisecond)
            }
            "time-micros" | "io.debezium.time.MicroTime" => Logical::Time(Microsecond),
            "google.type.TimeOfDay" | "io.debezium.time.NanoTime" => Logical::Time(Nanosecond),
            "timestamp-millis" | "org.apache.kafka.connect.data.Timestamp" => {
                Logical::Timestamp(Millisecond, true)
            }
            "timestamp-micros" | "google.protobuf.Timestamp" | "io.debezium.time.ZonedTimestamp" => {
                Logical::Timestamp(Microsecond, true)
            }
            "timestamp-nanos" => Logical::Timestamp(Nanosecond, true),
            "local-timestamp-millis" | "io.debezium.time.Timestamp" => Logical::Timestamp(Millisecond, false),
            "local-timestamp-micros" | "io.debezium.time.MicroTimestamp" => {
                Logical::Timestamp(Microsecond, false)
            }
            "local-timestamp-nanos" | "io.debezium.time.NanoTimestamp" => {
                Logical::Timestamp(Nanosecond, false)
            }
            "confluent.type.Decimal" | "io.debezium.data.VariableScaleDecimal" => Logical::VariableDecimal,
            "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue" => Logical::Json,
            "io.debezium.data.Uuid" => Logical::Sql("uuid"),
            "io.debezium.data.Json" => Logical::Sql("jsonb"),
            "io.debezium.time.ZonedTime" => Logical::Sql("timetz"),
            "io.debezium.time.Interval" | "io.debezium.time.MicroDuration" => Logical::Sql("interval"),
            "uuid" => Logical::Uuid,
            _ => return None,
        })
    }

    /// Returns the smallest scale of an *open* decimal, whose type comes from its values. That is a decimal that
    /// declares no scale, or one that most readers have no type for.
    pub(super) fn open_scale(self) -> Option<u8> {
        match self {
            Logical::Decimal { precision, scale } => {
                let is_usual = (1..=PRECISION_MAX.into()).contains(&precision)
                    && u64::try_from(scale).is_ok_and(|scale| scale <= precision);
                (!is_usual).then(|| scale.clamp(0, OPEN_SCALE.into()) as u8)
            }
            Logical::VariableDecimal => Some(OPEN_SCALE),
            _ => None,
        }
    }

    /// Returns the type of the column; `None` if it depends on the fields.
    pub(super) fn scalar(self) -> Option<Scalar> {
        Some(match self {
            Logical::Date => Scalar::Date,
            Logical::Time(_) => Scalar::Time,
            Logical::Timestamp(unit, utc) => Scalar::Timestamp { nanos: unit == TimeUnit::Nanosecond, utc },
            Logical::Decimal { precision, scale } if self.open_scale().is_none() => {
                Scalar::Decimal(precision as u8, scale as u8)
            }
            Logical::Decimal { .. } | Logical::VariableDecimal => {
                Scalar::Decimal(PRECISION_MAX, self.open_scale()?)
            }
            Logical::Uuid => Scalar::Text,
            Logical::Json => Scalar::Json,
            Logical::Wrapper | Logical::Entries | Logical::Sql(_) => return None,
        })
    }

    /// Converts `datum` to this logical type, and may move parts out of it; `None` if it is not valid.
    pub(super) fn apply<'a>(self, datum: &mut Datum<'a>) -> Option<Datum<'a>> {
        Some(match (self, datum) {
            (Logical::Date | Logical::Time(_) | Logical::Timestamp(..), &mut Datum::Integer(count)) => {
                self.of_integer(count)?
            }
            // The text stays, so that a string column gets the stored offset and digits.
            (Logical::Timestamp(..), Datum::Text(text)) => {
                timestamp(string_to_datetime(&Utc, text).ok()?.timestamp(), TimeUnit::Second, 0, true)?;
                Datum::Text(std::mem::take(text))
            }
            (Logical::Decimal { precision, scale }, Datum::Bytes(bytes)) => decimal(bytes, precision, scale)?,
            (Logical::Uuid, Datum::Bytes(bytes)) => Datum::Text(uuid_text(bytes)?.into()),
            (Logical::Sql(_), same) => std::mem::take(same),
            (Logical::Entries, Datum::List(entries)) => {
                let pairs = entries.iter_mut().map(|entry| match entry.take("key") {
                    // Only a forged descriptor has such keys. Their text would double with each level.
                    Datum::Record(..) | Datum::List(_) | Datum::Map(_) => None,
                    key => Some((key, entry.take("value"))),
                });
                Datum::map(pairs.collect::<Option<_>>()?)
            }
            (Logical::Wrapper | Logical::Json, Datum::Record(names, fields)) => {
                let set =
                    names.iter().zip(fields).find(|(name, field)| !field.is_null() && *name != "null_value");
                match set.map(|(_, field)| std::mem::take(field)).unwrap_or_default() {
                    Datum::Text(text) if self == Logical::Json => Datum::Quoted(text),
                    other => other,
                }
            }
            (_, Datum::Record(_, fields)) => self.of_fields(fields)?,
            (Logical::Uuid, same @ Datum::Text(_))
            | (_, same @ (Datum::Null | Datum::Invalid(_) | Datum::Decimal(_))) => std::mem::take(same),
            _ => return None,
        })
    }

    /// Returns the date or the time that a number stands for; `None` if there is none.
    #[inline(always)]
    pub(super) fn of_integer(self, count: i64) -> Option<Datum<'static>> {
        match self {
            Logical::Date => DAYS.contains(&count.into()).then_some(Datum::Date(count as i32)),
            Logical::Time(unit) => {
                (0..DAY_MICROS).contains(&micros(count, unit)?).then_some(Datum::Time(count, unit))
            }
            Logical::Timestamp(unit, utc) => timestamp(count, unit, 0, utc),
            _ => None,
        }
    }

    /// Returns the unscaled value and the scale of a valid decimal that has at most 128 bits.
    #[inline]
    pub(super) fn usual_decimal(self, bytes: &[u8]) -> Option<(i128, u8)> {
        let Logical::Decimal { precision, scale } = self else { return None };
        let scale = u8::try_from(scale).ok().filter(|scale| *scale <= PRECISION_MAX)?;
        let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= size_of::<i128>())?;
        let unscaled =
            rest.iter().fold(i128::from(*first as i8), |high, byte| (high << 8) | i128::from(*byte));
        let digits = unscaled.unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
        (u64::from(digits) <= precision).then_some((unscaled, scale))
    }

    /// Like [`Logical::apply`], for the fields of a valid date, time or wrapper. For `None`, it leaves them as they are.
    #[inline]
    pub(super) fn of_usual_message<'a>(
        self,
        names: &[String],
        fields: &mut [Datum<'a>],
    ) -> Option<Datum<'a>> {
        match (self, fields) {
            (Logical::Wrapper, [only]) if names == ["value"] => Some(std::mem::take(only)),
            (Logical::Date | Logical::Time(_) | Logical::Timestamp(..), fields) => self.of_fields(fields),
            _ => None,
        }
    }

    /// Returns the text of a value that [`Logical::apply`] has rejected, such as `24:00:00` or `infinity`.
    pub(super) fn exact_text(self, stored: &Datum<'_>) -> String {
        let infinity = |count: i64| if count < 0 { "-infinity" } else { "infinity" }.to_owned();
        let json = match (self, stored) {
            (_, Datum::Text(text)) => return text.to_string(),
            (Logical::Time(unit), &Datum::Integer(count)) => {
                let nanos = i128::from(count.unsigned_abs()) * i128::from(nanos_of(unit));
                let sign = if count < 0 { "-" } else { "" };
                let seconds = nanos / SECOND;
                let fraction = format!(".{:09}", nanos % SECOND);
                let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
                return format!(
                    "{sign}{:02}:{:02}:{:02}{fraction}",
                    seconds / 3600,
                    seconds / 60 % 60,
                    seconds % 60
                );
            }
            (Logical::Date, &Datum::Integer(days)) => match i32::try_from(days) {
                Ok(i32::MIN | i32::MAX) => return infinity(days),
                Ok(days) => Datum::Date(days).to_json(),
                Err(_) => stored.to_json(),
            },
            (Logical::Timestamp(unit, utc), &Datum::Integer(count)) => match count.unsigned_abs() {
                INFINITE_COUNT_MIN.. => return infinity(count),
                _ => Datum::Timestamp { count, unit, nanos: 0, utc }.to_json(),
            },
            (Logical::Decimal { scale, .. }, Datum::Bytes(bytes)) => {
                decimal(bytes, u64::MAX, scale).as_ref().unwrap_or(stored).to_json()
            }
            _ => stored.to_json(),
        };
        String::from_utf8_lossy(&json).trim_matches('"').to_owned()
    }

    fn of_fields(self, fields: &[Datum<'_>]) -> Option<Datum<'static>> {
        use Datum::{Bytes, Integer};
        let count = match (self, fields) {
            (
                Logical::VariableDecimal,
                [Integer(scale), Bytes(bytes)] | [Bytes(bytes), _, Integer(scale)],
            ) => {
                return decimal(bytes, u64::MAX, *scale);
            }
            (Logical::Date, &[Integer(year), Integer(month), Integer(day)]) => {
                let date = NaiveDate::from_ymd_opt(
                    year.try_into().ok()?,
                    month.try_into().ok()?,
                    day.try_into().ok()?,
                )?;
                Date32Type::from_naive_date(date).into()
            }
            (
                Logical::Time(_),
                &[Integer(hours @ 0..24), Integer(minutes @ 0..60), Integer(seconds @ 0..60), Integer(nanos)],
            ) => (((hours * 60 + minutes) * 60 + seconds) * 1_000_000_000).checked_add(nanos)?,
            (Logical::Timestamp(unit, utc), &[Integer(seconds), Integer(nanos)]) => {
                let count = micros(seconds, TimeUnit::Second)?.checked_add(nanos.div_euclid(1000))?;
                return timestamp(count, unit, nanos.rem_euclid(1000) as u16, utc);
            }
            _ => return None,
        };
        self.of_integer(count)
    }
}

#[inline]
fn timestamp(count: i64, unit: TimeUnit, nanos: u16, utc: bool) -> Option<Datum<'static>> {
    is_timestamp(count, unit).then_some(Datum::Timestamp { count, unit, nanos, utc })
}

/// Returns whether a count lies in the years 1 to 9999. Python cannot show other years.
#[inline(always)]
pub(super) fn is_timestamp(count: i64, unit: TimeUnit) -> bool {
    const MICROS: Range<i64> = *DAYS.start() as i64 * DAY_MICROS..(*DAYS.end() as i64 + 1) * DAY_MICROS;
    micros(count, unit).is_some_and(|micros| MICROS.contains(&micros))
        && count.unsigned_abs() < INFINITE_COUNT_MIN
}

#[inline(always)]
fn micros(count: i64, unit: TimeUnit) -> Option<i64> {
    match unit {
        TimeUnit::Second => count.checked_mul(1_000_000),
        TimeUnit::Millisecond => count.checked_mul(1000),
        TimeUnit::Microsecond => Some(count),
        TimeUnit::Nanosecond => Some(count.div_euclid(1000)),
    }
}

fn decimal(bytes: &[u8], precision: u64, scale: i64) -> Option<Datum<'static>> {
    let number = if bytes.is_empty() { "0".to_owned() } else { unscaled(bytes)?.to_string() };
    let is_valid =
        number.trim_start_matches('-').len() as u64 <= precision && scale.unsigned_abs() <= SCALE_MAX;
    is_valid.then(|| Datum::Decimal(decimal_text(number, scale)))
}

/// Moves the decimal point of a whole `number` to the left by `scale` places.
pub(crate) fn decimal_text(number: String, scale: i64) -> String {
    let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
    let places = scale.unsigned_abs() as usize;
    if scale <= 0 {
        let zeros = if digits == "0" { 0 } else { places };
        return number + &"0".repeat(zeros);
    }
    let mut text = format!("{sign}{digits:0>width$}", width = places + 1);
    text.insert(text.len() - places, '.');
    text
}
