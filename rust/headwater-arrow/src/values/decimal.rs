//! Reads the usual JSON numbers in one step: those with up to 19 digits, and longer ones for decimal columns.

use fearless_simd::{Level, Simd, dispatch};

use super::scalar::PRECISION_MAX;
use super::search::{POWERS_OF_TEN, append_digits, append_first_digits, eight_bytes};
use super::vectors::{SHORT, Window, non_digit_bits, with_window};

/// The most digits that always fit into 64 bits.
const DIGITS_MAX: usize = 19;
/// Digits below this value survive a round trip through a `double`.
const SURVIVING_END: u64 = POWERS_OF_TEN[f64::DIGITS as usize];
/// The powers of ten that a `double` holds exactly, and the powers of five with the same exponents.
const DIVISORS: [(f64, i64); 23] = {
    let mut powers = [(1.0, 1); 23];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = (10.0 * powers[exponent - 1].0, 5 * powers[exponent - 1].1);
        exponent += 1;
    }
    powers
};
/// The bits of a `double` after its leading one.
const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;

/// Where the digits of a number are, up to its exponent. Finding them is much faster than computing their value.
#[derive(Clone, Copy)]
pub(crate) struct Mantissa<'a> {
    window: &'a Window,
    is_negative: bool,
    /// The numbers of digits before and after the point.
    pub(super) whole: usize,
    pub(super) places: usize,
    /// With the sign and the point.
    pub(crate) length: usize,
}

impl<'a> Mantissa<'a> {
    /// Finds the number with which the window begins. One that is too long for a [`Decimal`] may be cut.
    #[inline(always)]
    pub(crate) fn find<S: Simd>(simd: S, window: &'a Window) -> Option<Mantissa<'a>> {
        let is_negative = window[0] == b'-';
        let start = usize::from(is_negative);
        // The search does not wait for the sign, because the next value waits for the search.
        let ends = non_digit_bits(simd, window) ^ u32::from(is_negative);
        let point = ends.trailing_zeros() as usize;
        let whole = point - start;
        // Not `&&`: a branch on the number of digits would be hard to predict.
        if (whole == 0) | (whole > 1) & (window[start] == b'0') {
            return None;
        }
        if window[point] != b'.' {
            return Some(Mantissa { window, is_negative, whole, places: 0, length: point });
        }
        let length = (ends & ends.wrapping_sub(1)).trailing_zeros() as usize;
        if length <= point + 1 {
            return None;
        }
        Some(Mantissa { window, is_negative, whole, places: length - point - 1, length })
    }

    #[inline(always)]
    pub(crate) fn has_exponent(self) -> bool {
        matches!(self.window[self.length], b'e' | b'E')
    }

    /// Returns the number with its exponent, and its length. The caller must check what follows it.
    #[inline(always)]
    pub(crate) fn decimal(self) -> Option<(Decimal, usize)> {
        let Mantissa { window, is_negative, whole, places, length } = self;
        let start = usize::from(is_negative);
        if whole + places > DIGITS_MAX && !fits_after_zeros(&window[start..length]) {
            return None;
        }
        let before_point = self.append(0, start, whole);
        let digits =
            if places == 0 { before_point } else { self.append(before_point, length - places, places) };
        if self.has_exponent() {
            return Decimal::with_exponent(is_negative, digits, places, window, length + 1);
        }
        let whole_digits = whole - usize::from(before_point == 0 && digits != 0);
        Some((Decimal { is_negative, digits, whole_digits, places }, length))
    }

    /// Appends the `count` digits at `at` to `number`.
    #[inline(always)]
    fn append(self, mut number: u64, mut at: usize, mut count: usize) -> u64 {
        // The remainder changes no position, but shows the compiler that it is within the window.
        while count > 8 {
            number = append_first_digits(number, eight_bytes(self.window, at % SHORT), 8);
            at += 8;
            count -= 8;
        }
        append_first_digits(number, eight_bytes(self.window, at % SHORT), count)
    }
}

/// The number `digits / 10^places`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decimal {
    is_negative: bool,
    digits: u64,
    /// The number of digits before the point. The zero of `0.5` does not count.
    pub(super) whole_digits: usize,
    /// The number of digits after the point. Only a number that is written as an integer has none.
    pub(super) places: usize,
}

impl Decimal {
    /// Reads the number at `at`, and returns it with its end. The caller must check what follows it.
    pub(crate) fn parse(text: &[u8], at: usize) -> Option<(Decimal, usize)> {
        let (number, length) = with_window!(text, at, window => {
            dispatch!(Level::baseline(), simd => Mantissa::find(simd, window)?.decimal())
        })?;
        Some((number, at + length))
    }

    /// Reads the exponent at `at`, and moves the point of the number before it.
    #[cold]
    fn with_exponent(
        is_negative: bool,
        digits: u64,
        places: usize,
        text: &[u8],
        at: usize,
    ) -> Option<(Decimal, usize)> {
        let sign = text.get(at).filter(|sign| matches!(sign, b'-' | b'+'));
        let start = at + usize::from(sign.is_some());
        let (exponent, end) = append_digits(0, text, start);
        let exponent = (1..=2).contains(&(end - start)).then_some(exponent as usize)?;
        let (digits, places) = match sign {
            Some(b'-') if exponent > 0 => (digits, places + exponent),
            _ if exponent < places => (digits, places - exponent),
            _ => (digits.checked_mul(*POWERS_OF_TEN.get(exponent - places + 1)?)?, 1),
        };
        let whole_digits = (digits.checked_ilog10()? as usize + 1).saturating_sub(places);
        Some((Decimal { is_negative, digits, whole_digits, places }, end))
    }

    /// Returns the number, if it is written as an integer and fits.
    #[inline(always)]
    pub(crate) fn long(self) -> Option<i64> {
        let size = i64::try_from(self.digits).ok().filter(|_| self.places == 0)?;
        Some(if self.is_negative { -size } else { size })
    }

    /// Returns whether all digits after the first `places` after the point are zeros.
    #[inline(always)]
    pub(super) fn has_places(self, places: usize) -> bool {
        self.places <= places
            || POWERS_OF_TEN.get(self.places - places).is_some_and(|unit| self.digits.is_multiple_of(*unit))
    }

    /// Returns true if the number certainly prints with the same digits after it was read as a `double`.
    #[inline(always)]
    pub(super) fn survives_double(self) -> bool {
        self.digits < SURVIVING_END || self.double().is_some_and(|(_, survives)| survives)
    }

    /// Returns the nearest `double`, and whether that certainly prints with the same digits. `None` if it is hard to find.
    #[inline(always)]
    pub(crate) fn double(self) -> Option<(f64, bool)> {
        let (divisor, fives) = *DIVISORS.get(self.places)?;
        let quotient = self.digits as f64 / divisor;
        // With exact operands, the division rounds correctly.
        let (size, survives) = match self.places {
            _ if self.digits < SURVIVING_END => (quotient, true),
            0 => (quotient, self.digits <= 1 << f64::MANTISSA_DIGITS),
            _ => corrected(quotient, self.digits, self.places, fives)?,
        };
        Some((if self.is_negative { -size } else { size }, survives))
    }
}

/// A number of any length without an exponent, with the fields of a [`Decimal`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct WideDecimal<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
    pub(super) whole_digits: usize,
    pub(crate) places: usize,
}

impl WideDecimal<'_> {
    /// Reads the number at `at`, and returns it with its end. The caller must check what follows it.
    #[inline]
    pub(crate) fn parse(text: &[u8], at: usize) -> Option<(WideDecimal<'_>, usize)> {
        let digits_at =
            |start| Some(&text[start..append_digits(0, text, start).1]).filter(|all| !all.is_empty());
        let is_negative = *text.get(at)? == b'-';
        let whole = digits_at(at + usize::from(is_negative))?;
        let point = at + usize::from(is_negative) + whole.len();
        let has_point = text.get(point) == Some(&b'.');
        let fraction = if has_point { digits_at(point + 1)? } else { &[] };
        let end = point + usize::from(has_point) + fraction.len();
        if matches!(whole, [b'0', _, ..]) || matches!(text.get(end), Some(b'e' | b'E')) {
            return None;
        }
        let is_below_one = whole == b"0" && fraction.iter().any(|digit| *digit != b'0');
        let whole_digits = whole.len() - usize::from(is_below_one);
        let places = fraction.len();
        Some((WideDecimal { is_negative, whole, fraction, whole_digits, places }, end))
    }

    /// Returns the stored value in a column of `decimal128`, if that has room for all digits.
    #[inline]
    pub(crate) fn scaled(self, precision: u8, scale: i8) -> Option<i128> {
        let scale = usize::try_from(scale).ok()?;
        let zeros = scale.checked_sub(self.places)?;
        if self.whole_digits + scale > precision.min(PRECISION_MAX).into() {
            return None;
        }
        let append = |size: i128, digit: &u8| 10 * size + i128::from(digit - b'0');
        let size = self.whole.iter().chain(self.fraction).fold(0, append) * 10i128.pow(zeros as u32);
        Some(if self.is_negative { -size } else { size })
    }
}

/// Returns whether a number is below one, and has so many leading zeros that its other digits fit into 64 bits.
#[cold]
fn fits_after_zeros(number: &[u8]) -> bool {
    let Some(fraction) = number.strip_prefix(b"0.") else { return false };
    fraction.len() < DIVISORS.len() && fraction.iter().rev().skip(DIGITS_MAX).all(|digit| *digit == b'0')
}

/// Returns the `double` nearest to `digits / (2^places * fives)`, given an `estimate` that may be its neighbour. Also
/// returns whether it is nearer to these digits than to any others of their length.
#[inline(always)]
fn corrected(estimate: f64, digits: u64, places: usize, fives: i64) -> Option<(f64, bool)> {
    // The estimate is `mantissa / 2^(shift + places)`. With at least 16 digits and at most 22 places, `shift` is below 54.
    let bits = estimate.to_bits();
    let fraction = bits & ((1 << FRACTION_BITS) - 1);
    let mantissa = (fraction | 1 << FRACTION_BITS) as i64;
    let exponent = (bits >> FRACTION_BITS) + places as u64;
    let shift = (u64::from(FRACTION_BITS) + f64::MAX_EXP as u64 - 1).checked_sub(exponent)?;
    // Twice the difference, in a unit in which two doubles are `2 * fives` apart. Both products overflow, but it does not.
    let error = 2 * ((digits << shift) as i64).wrapping_sub(mantissa.wrapping_mul(fives));
    let step = i64::from(error > fives) - i64::from(error < -fives);
    let error = (error - 2 * step * fives).abs();
    // Below a power of two, the doubles are closer together.
    let is_certain = error < fives && (2..(1 << FRACTION_BITS) - 1).contains(&fraction);
    is_certain.then_some((f64::from_bits(bits.wrapping_add_signed(step)), error < 1 << shift))
}
