//! The types without nested fields that schemas declare.

use arrow_schema::{DataType, TimeUnit};

/// The most digits of `decimal128`, which is the widest decimal of Spark, Polars, DuckDB, Iceberg and Delta.
pub(crate) const PRECISION_MAX: u8 = 38;

/// A declared type without nested fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scalar {
    Int,
    Long,
    Float,
    Double,
    /// Precision and scale.
    Decimal(u8, u8),
    Text,
    /// Values that no fixed type describes, such as a record inside itself.
    Json,
    Bytes,
    /// Bytes that JSON has as base64 text.
    Base64,
    Date,
    Time,
    Timestamp {
        nanos: bool,
        utc: bool,
    },
}

impl Scalar {
    /// Returns the type that holds the values of both. Two decimals stay one, so a value that has too many digits at
    /// the larger scale is bad.
    pub(crate) fn merge(self, other: Scalar) -> Option<Scalar> {
        use Scalar::{Bytes, Decimal, Double, Float, Int, Long, Text, Timestamp};
        match (self.min(other), self.max(other)) {
            _ if self == other => Some(self),
            (Int, wider @ Long) | (Text, wider @ Bytes) => Some(wider),
            (Int | Long | Float, Float | Double) | (Float | Double, Decimal(..)) => Some(Double),
            (Int | Long, decimal @ Decimal(..)) => decimal.merge(Decimal(19, 0)),
            (Decimal(digits, scale), Decimal(other_digits, other_scale)) => {
                let whole = digits.saturating_sub(scale).max(other_digits.saturating_sub(other_scale));
                let scale = scale.max(other_scale);
                Some(Decimal(whole.saturating_add(scale).min(PRECISION_MAX), scale))
            }
            (Timestamp { utc: one, .. }, finer @ Timestamp { utc, .. }) if one == utc => Some(finer),
            _ => None,
        }
    }

    pub(crate) fn data_type(self) -> DataType {
        match self {
            Scalar::Int => DataType::Int32,
            Scalar::Long => DataType::Int64,
            Scalar::Float => DataType::Float32,
            Scalar::Double => DataType::Float64,
            Scalar::Decimal(digits, scale) => DataType::Decimal128(digits, scale as i8),
            Scalar::Text | Scalar::Json => DataType::Utf8,
            Scalar::Bytes | Scalar::Base64 => DataType::Binary,
            Scalar::Date => DataType::Date32,
            Scalar::Time => DataType::Time64(TimeUnit::Microsecond),
            Scalar::Timestamp { nanos, utc } => {
                let unit = if nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
                DataType::Timestamp(unit, utc.then(|| "UTC".into()))
            }
        }
    }
}
