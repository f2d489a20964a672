//! The types without nested fields that schemas declare.

use arrow_schema::{DataType, TimeUnit};
use serde::{Deserialize, Serialize};

/// The most digits of Arrow's `decimal256`.
pub(crate) const PRECISION_MAX: u8 = 76;
/// The most digits of `decimal128`, which is the widest decimal of Spark, Polars, DuckDB, Iceberg and Delta.
const PORTABLE_PRECISION_MAX: u8 = 38;

/// A declared type without nested fields. Exports store it in their files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Scalar {
    Int,
    Long,
    Float,
    Double,
    /// Precision and scale.
    Decimal(u8, u8),
    Text,
    Bytes,
    Date,
    Time,
    Timestamp {
        nanos: bool,
        utc: bool,
    },
}

impl Scalar {
    /// Returns the type that holds the values of both. Two `decimal128` stay one, so a value that has too many digits
    /// at the larger scale is bad.
    pub(crate) fn merge(self, other: Scalar) -> Option<Scalar> {
        use Scalar::{Bytes, Decimal, Double, Float, Int, Long, Text, Timestamp};
        match (self.min(other), self.max(other)) {
            _ if self == other => Some(self),
            (Int, wider @ Long) | (Text, wider @ Bytes) => Some(wider),
            (Int | Long | Float, Float | Double) => Some(Double),
            (Int | Long, decimal @ Decimal(..)) => decimal.merge(Decimal(19, 0)),
            (Decimal(digits, scale), Decimal(other_digits, other_scale)) => {
                let whole = digits.saturating_sub(scale).max(other_digits.saturating_sub(other_scale));
                let scale = scale.max(other_scale);
                let is_portable = digits.max(other_digits) <= PORTABLE_PRECISION_MAX;
                let digits_max = if is_portable { PORTABLE_PRECISION_MAX } else { PRECISION_MAX };
                Some(Decimal(whole.saturating_add(scale).min(digits_max), scale))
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
            Scalar::Decimal(digits @ ..=38, scale) => DataType::Decimal128(digits, scale as i8),
            Scalar::Decimal(digits, scale) => DataType::Decimal256(digits, scale as i8),
            Scalar::Text => DataType::Utf8,
            Scalar::Bytes => DataType::Binary,
            Scalar::Date => DataType::Date32,
            Scalar::Time => DataType::Time64(TimeUnit::Microsecond),
            Scalar::Timestamp { nanos, utc } => {
                let unit = if nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
                DataType::Timestamp(unit, utc.then(|| "UTC".into()))
            }
        }
    }
}
