//! Reads timestamps that only differ from an earlier one in their minutes, seconds and fraction.
//!
//! Consecutive records are usually from the same hour. One comparison then checks the date, the digits and the zone.

use fearless_simd::Simd;

use crate::values::iso_times::Moment;
use crate::values::search::{POWERS_OF_TEN, append_digits};
use crate::values::vectors::{Pattern, Window};

/// The positions in a timestamp with its opening quote.
const MINUTES: usize = "\"2024-05-01T09:".len();
const SECONDS: usize = "\"2024-05-01T09:00:".len();
const FRACTION: usize = "\"2024-05-01T09:00:00.".len();
/// Only every so many other timestamps replace the hour, so that those in random order cost little more.
const MISSES_PER_CHANGE: u32 = 8;

/// The hour and the layout of an earlier timestamp of a field.
pub(super) struct Hour {
    pattern: Pattern<48>,
    /// The start of the hour, and the length of the text with its quotes.
    known: Option<(Moment, usize)>,
    fraction_digits: usize,
    misses: u32,
}

impl Default for Hour {
    fn default() -> Hour {
        Hour { pattern: Pattern::new(b""), known: None, fraction_digits: 0, misses: 0 }
    }
}

impl Hour {
    /// Returns the length of the first string in the window, if it is a valid timestamp that adds nothing to the type of
    /// the earlier one.
    #[inline(always)]
    pub(super) fn length<S: Simd>(&self, simd: S, window: &Window) -> Option<usize> {
        let (_, length) = self.known.as_ref()?;
        self.pattern.matches(simd, window).then_some(*length)
    }

    /// Returns the timestamp that [`Hour::length`] has accepted.
    #[inline(always)]
    pub(super) fn moment(&self, window: &Window) -> Option<Moment> {
        let (start, _) = self.known?;
        let fraction = if self.fraction_digits == 0 { 0 } else { append_digits(0, window, FRACTION).0 };
        let nanos = fraction * POWERS_OF_TEN[9 - self.fraction_digits];
        Some(start.shifted(seconds_in_hour(window), nanos as u32))
    }

    /// Notes a valid timestamp that did not match. `quoted` is its text.
    #[inline]
    pub(super) fn note(&mut self, quoted: &[u8], moment: Moment) {
        if self.misses.is_multiple_of(MISSES_PER_CHANGE) && quoted.get(SECONDS - 1) == Some(&b':') {
            self.change(quoted, moment);
        }
        self.misses = self.misses.wrapping_add(1);
    }

    #[cold]
    fn change(&mut self, quoted: &[u8], moment: Moment) {
        let has_fraction = quoted[FRACTION - 1] == b'.';
        self.fraction_digits = if has_fraction { append_digits(0, quoted, FRACTION).1 - FRACTION } else { 0 };
        self.pattern = Pattern::new(quoted);
        for tens in [MINUTES, SECONDS] {
            self.pattern.allow_digits(tens, 5);
            self.pattern.allow_digits(tens + 1, 9);
        }
        // Nanoseconds other than zero could change the type.
        let free_digits = self.fraction_digits.min(if moment.times.needs_nanos { 9 } else { 6 });
        (FRACTION..FRACTION + free_digits).for_each(|at| self.pattern.allow_digits(at, 9));
        self.known = Some((moment.shifted(-seconds_in_hour(quoted), 0), quoted.len()));
    }
}

#[inline(always)]
fn seconds_in_hour(quoted: &[u8]) -> i32 {
    let number = |at: usize| 10 * i32::from(quoted[at] - b'0') + i32::from(quoted[at + 1] - b'0');
    60 * number(MINUTES) + number(SECONDS)
}

#[cfg(test)]
mod tests {
    use arrow_schema::TimeUnit;
    use fearless_simd::{Level, dispatch};
    use proptest::prelude::*;

    use super::*;
    use crate::values::vectors::padded;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn a_similar_timestamp_is_read_as_by_the_general_code(
            first in r#""2024-02-29[T ]23:[05][09]:[05][09](\.[0-9]{1,6}(000|001)?)?(Z|[+-]01(:?30)?)?""#,
            changes in proptest::collection::vec((10usize..37, "[0-9:.Z\"]"), 0..3),
        ) {
            let parse = |quoted: &[u8]| Moment::parse(&quoted[1..quoted.len() - 1]);
            let earlier = parse(first.as_bytes()).unwrap();
            let mut hour = Hour::default();
            hour.note(first.as_bytes(), earlier);
            let length = |text: &[u8]| dispatch!(Level::new(), simd => hour.length(simd, &padded(text, 0)));
            prop_assert_eq!(length(first.as_bytes()), Some(first.len()));
            let mut text = first.into_bytes();
            for (at, byte) in changes {
                text.get_mut(at).into_iter().for_each(|old| *old = byte.as_bytes()[0]);
            }
            if let Some(end) = length(&text) {
                let found = hour.moment(&padded(&text, 0)).unwrap();
                let expected = parse(&text).unwrap();
                prop_assert_eq!((end, text.last()), (text.len(), Some(&b'"')));
                prop_assert_eq!(earlier.times.and(expected.times), earlier.times);
                prop_assert_eq!(found.count(TimeUnit::Nanosecond), expected.count(TimeUnit::Nanosecond));
            }
        }
    }
}
