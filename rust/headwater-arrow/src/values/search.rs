//! Searches text eight bytes at a time, with ordinary integers, so that it is fast on every processor.

const HIGH_BITS: u64 = each(0x80);

/// The powers of ten that fit into 64 bits.
pub(crate) const POWERS_OF_TEN: [u64; 20] = {
    let (mut powers, mut exponent) = ([1; 20], 1);
    while exponent < powers.len() {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

const fn each(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// Returns the eight bytes at `at`, the first one as the lowest. Bytes after the end of the text are zero.
#[inline(always)]
pub(crate) fn eight_bytes(text: &[u8], at: usize) -> u64 {
    match text.get(at..at + 8).and_then(<[u8]>::first_chunk) {
        Some(bytes) => u64::from_le_bytes(*bytes),
        None => last_bytes(text, at),
    }
}

#[inline]
fn last_bytes(text: &[u8], at: usize) -> u64 {
    match text.last_chunk() {
        Some(last) if at < text.len() => u64::from_le_bytes(*last) >> (8 * (at + 8 - text.len())),
        _ => text.iter().skip(at).rev().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte)),
    }
}

/// Returns the number of bytes before the first one whose high bit is set in `marks`.
#[inline(always)]
fn before_first(marks: u64) -> usize {
    (marks & HIGH_BITS).trailing_zeros() as usize / 8
}

/// Sets the high bit of the first byte that equals `byte`, and of no earlier one.
#[inline(always)]
fn equal(bytes: u64, byte: u8) -> u64 {
    let difference = bytes ^ each(byte);
    difference.wrapping_sub(each(1)) & !difference
}

/// Returns the text from `start` up to the first quote, backslash, control character or byte outside ASCII.
#[inline(always)]
pub(crate) fn plain_ascii(text: &[u8], start: usize) -> &str {
    let mut at = start;
    loop {
        let bytes = eight_bytes(text, at);
        // A byte that goes below zero gets its high bit set. Its borrow only affects later bytes.
        let controls = bytes.wrapping_sub(each(b' '));
        let length = before_first(bytes | controls | equal(bytes, b'"') | equal(bytes, b'\\'));
        if length < 8 {
            // SAFETY: the search ends at the first byte with a high bit, so all earlier ones are ASCII.
            return unsafe { str::from_utf8_unchecked(&text[start..at + length]) };
        }
        at += 8;
    }
}

/// Returns the position of the first quote, backslash or control character from `at` on, or else the end of the text.
#[inline]
pub(crate) fn plain_end(text: &[u8], mut at: usize) -> usize {
    loop {
        let bytes = eight_bytes(text, at);
        let controls = bytes.wrapping_sub(each(b' ')) & !bytes;
        let length = before_first(controls | equal(bytes, b'"') | equal(bytes, b'\\'));
        if length < 8 {
            return at + length;
        }
        at += 8;
    }
}

/// Returns the position of the first of these bytes from `at` on. None of them may be zero.
#[inline(always)]
pub(crate) fn find<const N: usize>(text: &[u8], mut at: usize, wanted: [u8; N]) -> Option<usize> {
    while at < text.len() {
        let bytes = eight_bytes(text, at);
        let length = before_first(wanted.iter().fold(0, |marks, byte| marks | equal(bytes, *byte)));
        if length < 8 {
            return Some(at + length);
        }
        at += 8;
    }
    None
}

/// Appends the decimal digits at `at` to `number`, which may overflow. Returns it, and the position after the digits.
#[inline(always)]
pub(crate) fn append_digits(mut number: u64, text: &[u8], mut at: usize) -> (u64, usize) {
    loop {
        let values = eight_bytes(text, at) ^ each(b'0');
        let count = before_first(values | values.wrapping_add(each(0x80 - 10)));
        if count == 0 {
            return (number, at);
        }
        // The shift adds leading zeros. Each further step joins two neighbouring numbers into one.
        let ones = values << (64 - 8 * count);
        let pairs = (ones.wrapping_mul(10) + (ones >> 8)) & 0x00ff_00ff_00ff_00ff;
        let fours = (pairs.wrapping_mul(100) + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
        let eight = (fours.wrapping_mul(10_000) + (fours >> 32)) & 0xffff_ffff;
        number = number.wrapping_mul(POWERS_OF_TEN[count]).wrapping_add(eight);
        if count < 8 {
            return (number, at + count);
        }
        at += 8;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn texts() -> impl Strategy<Value = Vec<u8>> {
        let special = proptest::sample::select(b"\"\\ !#/:[]\x00\x1f\x7f\x80\xb0\xff".to_vec());
        vec(prop_oneof![12 => b'0'..=b'9', 1 => special, 1 => any::<u8>()], 0..40)
    }

    proptest! {
        #[test]
        fn searches_agree_with_loops_over_bytes(text in texts(), start in 0usize..40) {
            let start = start.min(text.len());
            let rest = || text[start..].iter();
            let plain = rest().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\' | 0x80..)).count();
            prop_assert_eq!(plain_ascii(&text, start).len(), plain);
            let plain = rest().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')).count();
            prop_assert_eq!(plain_end(&text, start), start + plain);
            let found = rest().position(|byte| b"\"\\".contains(byte)).map(|at| start + at);
            prop_assert_eq!(find(&text, start, [b'"', b'\\']), found);
            let digits = rest().take_while(|byte| byte.is_ascii_digit());
            let append = |number: u64, digit: &u8| number.wrapping_mul(10).wrapping_add((digit - b'0').into());
            prop_assert_eq!(append_digits(7, &text, start), (digits.clone().fold(7, append), start + digits.count()));
        }
    }
}
