//! Parses JSON numbers without losing digits.

use std::borrow::Cow;
use std::str::from_utf8;

use arrow_array::types::Decimal128Type;
use arrow_cast::parse::parse_decimal;
use arrow_schema::DataType;

use super::decimal::{Decimal, Mantissa, WideDecimal};
use super::scalar::PRECISION_MAX;

/// Returns whether `word` is a valid JSON number.
pub(crate) fn is_number(word: &[u8]) -> bool {
    let word = word.strip_prefix(b"-").unwrap_or(word);
    let (whole, rest) = digits(word);
    let (fraction, rest) = match rest.strip_prefix(b".") {
        Some(rest) => digits(rest),
        None => (&b"0"[..], rest),
    };
    let (exponent, rest) = match rest.strip_prefix(b"e").or_else(|| rest.strip_prefix(b"E")) {
        Some(rest) => digits(rest.strip_prefix(b"-").or_else(|| rest.strip_prefix(b"+")).unwrap_or(rest)),
        None => (&b"0"[..], rest),
    };
    let leading_zero = whole.len() > 1 && whole[0] == b'0';
    !(whole.is_empty() || leading_zero || fraction.is_empty() || exponent.is_empty()) && rest.is_empty()
}

/// Returns the JSON number that a text stands for. Text may also be written like ` +7`, `007`, `.5` or `5.`.
pub(crate) fn number_in(text: &[u8]) -> Option<Cow<'_, [u8]>> {
    let text = text.trim_ascii();
    if is_number(text) {
        return Some(text.into());
    }
    let (sign, unsigned): (&[u8], _) = match text {
        [b'-', rest @ ..] => (b"-", rest),
        [b'+', rest @ ..] | rest => (b"", rest),
    };
    let (whole, rest) = digits(unsigned);
    let (fraction, exponent) = digits(rest.strip_prefix(b".").unwrap_or(rest));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole = whole.iter().position(|digit| *digit != b'0').map_or(&b"0"[..], |first| &whole[first..]);
    let number = [sign, whole, b".", fraction, b"0", exponent].concat();
    is_number(&number).then_some(number.into())
}

/// Splits the text after its leading digits.
fn digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len()))
}

/// Parses an integer that fits into `T`. `11.0` and `1.5e3` are integers, too.
#[inline]
pub(crate) fn integer<T: TryFrom<i128>>(word: &[u8]) -> Option<T> {
    match small_integer(word) {
        Some(number) => T::try_from(number.into()).ok(),
        None if is_number(word) && is_whole(word) => {
            T::try_from(parse_decimal::<Decimal128Type>(from_utf8(word).ok()?, 38, 0).ok()?).ok()
        }
        None => None,
    }
}

/// Fast path for most integers: up to 18 digits and nothing else.
#[inline]
fn small_integer(word: &[u8]) -> Option<i64> {
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    if !(1..=18).contains(&digits.len()) || digits[0] == b'0' && digits.len() > 1 {
        return None;
    }
    let mut number = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        number = number * 10 + i64::from(digit - b'0');
    }
    Some(if digits.len() < word.len() { -number } else { number })
}

/// Returns whether a number has no fraction, in any notation: `1.50e2` has none.
pub(crate) fn is_whole(number: &[u8]) -> bool {
    Digits::of(number).last_place >= 0
}

/// The digits of a number from the first to the last that is not zero.
#[derive(Default)]
struct Digits<'a> {
    /// May contain the decimal point.
    text: &'a [u8],
    /// The power of ten of the first digit: 0 for ones, 1 for tens, -1 for tenths.
    first_place: i64,
    last_place: i64,
}

impl Digits<'_> {
    fn of(number: &[u8]) -> Digits<'_> {
        let at = number.iter().position(|byte| matches!(byte, b'e' | b'E')).unwrap_or(number.len());
        let (mantissa, exponent) = number.split_at(at);
        let point = mantissa.iter().position(|byte| *byte == b'.').unwrap_or(mantissa.len());
        let is_digit = |byte: &u8| (b'1'..=b'9').contains(byte);
        let Some((first, last)) = mantissa.iter().position(is_digit).zip(mantissa.iter().rposition(is_digit))
        else {
            return Digits::default();
        };
        let exponent = exponent.get(1..).map_or(0, |text| {
            // An exponent out of range belongs to a very large or very small number.
            let extreme = if text.starts_with(b"-") { i32::MIN } else { i32::MAX };
            from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(extreme)
        });
        let place = |at: usize| point as i64 - at as i64 - i64::from(at < point) + i64::from(exponent);
        Digits { text: &mantissa[first..=last], first_place: place(first), last_place: place(last) }
    }

    fn iter(&self) -> impl Iterator<Item = &u8> {
        self.text.iter().filter(|byte| byte.is_ascii_digit())
    }

    /// Returns whether `number`, which has these digits, prints with them again after it was read as a `double`.
    fn survive_double(&self, number: &[u8]) -> bool {
        const ALWAYS_EXACT: i64 = f64::DIGITS as i64;
        let count = self.first_place - self.last_place + 1;
        if count <= ALWAYS_EXACT && self.first_place.abs() < 300 {
            return true;
        }
        let Some(double) = from_utf8(number).ok().and_then(|text| text.parse::<f64>().ok()) else {
            return false;
        };
        let is_same = |printed: String| Digits::of(printed.as_bytes()).iter().eq(self.iter());
        // Most writers print the fewest digits that identify the double; C's `%.17g` prints a fixed number.
        is_same(format!("{double:e}")) || count < 800 && is_same(format!("{double:.*e}", count as usize - 1))
    }
}

/// Parses the non-finite numbers as Python writes them.
pub(crate) fn not_finite(word: &[u8]) -> Option<f64> {
    match word {
        b"NaN" => Some(f64::NAN),
        b"Infinity" => Some(f64::INFINITY),
        b"-Infinity" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

/// The properties of a field's numbers that determine its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Numbers {
    /// All are written without a fraction or an exponent.
    pub(crate) integers: bool,
    /// All are integers of 64 bits.
    pub(crate) longs: bool,
    /// All keep their digits as a `double`.
    pub(crate) doubles: bool,
    /// The largest number of digits before the point, up to 255.
    pub(crate) whole_digits: u8,
    /// The largest number of digits after the point, up to 255.
    pub(crate) scale: u8,
}

impl Numbers {
    /// `NaN` and the infinities, which only a `double` holds.
    pub(crate) const NOT_FINITE: Numbers =
        Numbers { integers: false, longs: false, doubles: true, whole_digits: u8::MAX, scale: 0 };

    /// All integers of 64 bits.
    pub(crate) const LONGS: Numbers =
        Numbers { integers: true, longs: true, doubles: false, whole_digits: 19, scale: 0 };
    /// Numbers that keep their digits as a `double`, and as a `long` if they are integers.
    pub(crate) const DOUBLES: Numbers =
        Numbers { integers: false, longs: false, doubles: true, whole_digits: 18, scale: u8::MAX };

    /// Returns the properties of decimals that have at least `scale` places, before any of them was seen.
    pub(crate) fn decimals(scale: u8) -> Numbers {
        Numbers { integers: false, longs: false, doubles: false, whole_digits: 0, scale }
    }

    /// Returns the properties of one number; `None` if the word is not a number.
    pub(crate) fn of(word: &[u8]) -> Option<Numbers> {
        if word.len() <= f64::DIGITS as usize
            && let Some(number) = small_integer(word)
        {
            let whole_digits = number.unsigned_abs().checked_ilog10().unwrap_or(0) as u8 + 1;
            return Some(Numbers { integers: true, longs: true, doubles: true, whole_digits, scale: 0 });
        }
        if !is_number(word) {
            return not_finite(word).map(|_| Numbers::NOT_FINITE);
        }
        let digits = Digits::of(word);
        let integers = !word.iter().any(|byte| matches!(byte, b'.' | b'e' | b'E'));
        let count = |places: i64| places.clamp(0, u8::MAX.into()) as u8;
        Some(Numbers {
            integers,
            longs: integers && integer::<i64>(word).is_some(),
            doubles: Decimal::parse(word, 0).is_some_and(|(number, _)| number.survives_double())
                || digits.survive_double(word),
            whole_digits: count(digits.first_place + 1),
            scale: count(-digits.last_place),
        })
    }

    /// Returns these properties, widened as far as possible without changing the type.
    pub(crate) fn of_same_type(self) -> Numbers {
        match self.data_type() {
            DataType::Int64 => Numbers::LONGS,
            DataType::Float64 if !self.integers => Numbers { whole_digits: u8::MAX, scale: u8::MAX, ..self },
            _ => self,
        }
    }

    /// Returns true if `number` certainly changes no property.
    #[inline(always)]
    pub(crate) fn cover(self, number: Decimal) -> bool {
        number.whole_digits <= self.whole_digits.into()
            && (number.places == 0 || !self.integers && number.has_places(self.scale.into()))
            && (!self.longs || number.long().is_some())
            && (!self.doubles || number.survives_double())
    }

    /// Like [`Numbers::cover`], but only for a number that is so short that its value does not matter.
    #[inline(always)]
    pub(crate) fn cover_short(self, number: Mantissa<'_>) -> bool {
        number.whole <= self.whole_digits.into()
            && (number.places == 0 || !self.integers && number.places <= self.scale.into())
            && number.whole + number.places <= f64::DIGITS as usize
            && !number.has_exponent()
    }

    /// Like [`Numbers::cover`], if the numbers [need decimals](Numbers::need_decimals).
    #[inline]
    pub(crate) fn cover_wide(self, number: WideDecimal<'_>) -> bool {
        number.whole_digits <= self.whole_digits.into()
            && (number.places == 0 || !self.integers && number.places <= self.scale.into())
    }

    /// Returns whether only a decimal, of up to 38 digits, holds the numbers.
    pub(crate) fn need_decimals(self) -> bool {
        !self.doubles && !self.longs && self.decimal().is_some()
    }

    /// Returns the properties with `other`, if those only have more digits before the point, and keep the type.
    pub(crate) fn with_digits_of(self, other: Numbers) -> Option<Numbers> {
        let wider = Numbers { whole_digits: self.whole_digits.max(other.whole_digits), ..self };
        (wider == self.and(other) && wider.data_type() == self.data_type()).then_some(wider)
    }

    /// Returns whether `other` has the same type, and the same properties apart from the numbers of digits.
    pub(crate) fn differ_only_in_digits(self, other: Numbers) -> bool {
        other == Numbers { whole_digits: other.whole_digits, scale: other.scale, ..self }
            && other.data_type() == self.data_type()
    }

    /// Combines the properties of two sets of numbers.
    pub(crate) fn and(self, other: Numbers) -> Numbers {
        Numbers {
            integers: self.integers && other.integers,
            longs: self.longs && other.longs,
            doubles: self.doubles && other.doubles,
            whole_digits: self.whole_digits.max(other.whole_digits),
            scale: self.scale.max(other.scale),
        }
    }

    /// Returns whether a column of this type would not round the numbers. It may still reject them as too large.
    pub(crate) fn keep_digits_in(self, column: &DataType) -> bool {
        match column {
            DataType::Float64 => self.doubles,
            DataType::Decimal32(_, scale)
            | DataType::Decimal64(_, scale)
            | DataType::Decimal128(_, scale)
            | DataType::Decimal256(_, scale) => self.scale <= *scale as u8,
            other => other.is_integer() && self.scale == 0,
        }
    }

    /// Returns the precision and the scale of the smallest decimal that holds the numbers, if there is one.
    pub(crate) fn decimal(self) -> Option<(u8, u8)> {
        let digits = self.whole_digits.saturating_add(self.scale).max(1);
        (digits <= PRECISION_MAX).then_some((digits, self.scale))
    }

    /// Returns whether neither `double` nor a decimal of 38 digits keeps all digits of the numbers.
    pub(crate) fn are_wide(self) -> bool {
        !self.doubles && !self.longs && self.decimal().is_none()
    }

    /// Returns whether no type keeps all digits of the numbers.
    pub(crate) fn are_rounded(self) -> bool {
        !self.doubles && self.data_type() == DataType::Float64
    }

    /// Returns a type that keeps all digits of the numbers, or else `double`.
    pub(crate) fn data_type(self) -> DataType {
        match self.whole_digits.saturating_add(self.scale) {
            _ if self.longs => DataType::Int64,
            // Like Spark's type for unsigned integers of 64 bits.
            0..=20 if self.integers => DataType::Decimal128(20, 0),
            0..=38 if self.integers || !self.doubles => DataType::Decimal128(38, self.scale as i8),
            39..=76 if !self.doubles => DataType::Decimal256(76, self.scale as i8),
            _ => DataType::Float64,
        }
    }
}

#[cfg(test)]
mod tests {
    use fearless_simd::{Level, dispatch};
    use proptest::prelude::*;

    use super::*;
    use crate::values::vectors::padded;

    /// Returns numbers as writers print them, and random digits that only look like those.
    fn numbers() -> impl Strategy<Value = String> {
        let double = (-1.0f64..1.0, -7i32..18).prop_map(|(size, exponent)| size * 10f64.powi(exponent));
        let near_power = (-22i32..60, -3i64..4).prop_map(|(exponent, step)| {
            f64::from_bits(2f64.powi(exponent).to_bits().wrapping_add_signed(step))
        });
        prop_oneof![
            prop_oneof![double.clone(), near_power].prop_map(|double| double.to_string()),
            double.clone().prop_map(|double| format!("{double:e}")),
            r"-?[0-9]{1,3}(\.[0-9]{0,17})?[eE][-+]?[0-2]?[0-9]?",
            (double, 0usize..24).prop_map(|(double, places)| format!("{double:.places$}")),
            r"-?(0|[0-9]{1,21})(\.0{0,5}[0-9]{0,20})?",
        ]
    }

    #[test]
    fn doubles_with_17_digits_need_no_printing() {
        for text in
            ["0.30000000000000004", "-1234.5678901234567", "0.00012345678901234567", "1.5E-7", "0.5", "17"]
        {
            let number = Decimal::parse(text.as_bytes(), 0).unwrap().0;
            assert!(Numbers::of(text.as_bytes()).unwrap().cover(number), "{text}");
        }
    }

    mod long {
        use super::*;

        proptest! {
            #![proptest_config(ProptestConfig::with_cases(20_000))]
            #[test]
            fn a_decimal_agrees_with_the_general_rules(text in numbers(), other in numbers()) {
                if let Some((wide, end)) = WideDecimal::parse(text.as_bytes(), 0) {
                    prop_assert_eq!(end, text.len());
                    let own = Numbers::of(text.as_bytes()).unwrap();
                    for (precision, scale) in [(20, 0), (38, 19), (3, 3)] {
                        let expected = parse_decimal::<Decimal128Type>(&text, precision, scale).ok();
                        prop_assert!(wide.scaled(precision, scale).is_none_or(|found| Some(found) == expected));
                    }
                    let known = Numbers::of(other.as_bytes()).filter(|known| known.need_decimals());
                    prop_assert!(known.is_none_or(|known| !known.cover_wide(wide) || known.and(own) == known));
                }
                let Some((number, end)) = Decimal::parse(text.as_bytes(), 0) else { return Ok(()) };
                prop_assert_eq!(end, text.len());
                let own = Numbers::of(text.as_bytes()).unwrap();
                prop_assert!(number.long().is_none_or(|long| Ok(long) == text.parse()));
                if let Some((double, survives)) = number.double() {
                    prop_assert_eq!(double.to_bits(), text.parse::<f64>().unwrap().to_bits());
                    prop_assert!(!survives || Digits::of(text.as_bytes()).survive_double(text.as_bytes()));
                }
                if let Some(known) = Numbers::of(other.as_bytes()) {
                    let window = padded(text.as_bytes(), 0);
                    let mantissa = dispatch!(Level::new(), simd => Mantissa::find(simd, &window)).unwrap();
                    prop_assert!(!known.cover_short(mantissa) || known.cover(number));
                    prop_assert!(!known.cover(number) || known.and(own) == known);
                    let keeps_type = known.and(own).data_type() == known.data_type();
                    prop_assert!(!known.of_same_type().cover(number) || keeps_type);
                }
            }
        }
    }
}
