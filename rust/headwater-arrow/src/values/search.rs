//! Searches text eight bytes at a time, with ordinary integers. That suits short runs, and needs no padding.

const HIGH_BITS: u64 = each(0x80);

/// The powers of ten that fit into 64 bits.
pub(crate) const POWERS_OF_TEN: [u64; 20] = {
    let mut powers = [1; 20];
    let mut exponent = 1;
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

/// Returns whether one of the bytes is a quote, a backslash or a control character.
#[inline]
pub(crate) fn has_special(bytes: [u8; 8]) -> bool {
    let bytes = u64::from_le_bytes(bytes);
    let controls = bytes.wrapping_sub(each(b' ')) & !bytes;
    (controls | equal(bytes, b'"') | equal(bytes, b'\\')) & HIGH_BITS != 0
}

/// Like [`str::from_utf8`], but without a branch for each character, which mixed scripts make hard to predict.
#[inline]
pub(crate) fn utf8(bytes: &[u8]) -> Option<&str> {
    // Each state is a multiple of six: the position of its successor in the entry of the next byte. Zero is the error.
    const START: u64 = 6;
    const STEPS: [u64; 256] = {
        let [one_more, two_more, three_more, after_e0, after_ed, after_f0, after_f4] =
            [12, 18, 24, 30, 36, 42, 48];
        // The well-formed sequences of the Unicode standard, as state, range of bytes and next state.
        let rules = [
            (START, 0x00, 0x7f, START),
            (START, 0xc2, 0xdf, one_more),
            (START, 0xe0, 0xe0, after_e0),
            (START, 0xe1, 0xec, two_more),
            (START, 0xed, 0xed, after_ed),
            (START, 0xee, 0xef, two_more),
            (START, 0xf0, 0xf0, after_f0),
            (START, 0xf1, 0xf3, three_more),
            (START, 0xf4, 0xf4, after_f4),
            (one_more, 0x80, 0xbf, START),
            (two_more, 0x80, 0xbf, one_more),
            (three_more, 0x80, 0xbf, two_more),
            (after_e0, 0xa0, 0xbf, one_more),
            (after_ed, 0x80, 0x9f, one_more),
            (after_f0, 0x90, 0xbf, two_more),
            (after_f4, 0x80, 0x8f, two_more),
        ];
        let mut steps = [0; 256];
        let mut rule = 0;
        while rule < rules.len() {
            let (state, mut byte, last, next) = rules[rule];
            while byte <= last {
                steps[byte] |= next << state;
                byte += 1;
            }
            rule += 1;
        }
        steps
    };
    let step = |state: u64, byte: &u8| STEPS[usize::from(*byte)] >> (state & 63);
    let state = match bytes.len() {
        ..32 => bytes.iter().fold(START, step),
        _ => bytes.chunks(32).fold(START, |state, chunk| {
            if state & 63 == START && chunk.is_ascii() { state } else { chunk.iter().fold(state, step) }
        }),
    };
    // SAFETY: only a series of well-formed sequences leads back to the start.
    (state & 63 == START).then(|| unsafe { str::from_utf8_unchecked(bytes) })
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
        number = append_first_digits(number, values, count);
        if count < 8 {
            return (number, at + count);
        }
        at += 8;
    }
}

/// Appends the first 1 to 8 of these bytes, which must be digits or their values, to `number`. It may overflow.
#[inline(always)]
pub(crate) fn append_first_digits(number: u64, bytes: u64, count: usize) -> u64 {
    // The shift adds leading zeros. Each further step joins two neighbouring numbers into one.
    let ones = bytes << (64 - 8 * count) & each(0x0f);
    let pairs = ones.wrapping_mul(10 << 8 | 1) >> 8 & 0x00ff_00ff_00ff_00ff;
    let fours = pairs.wrapping_mul(100 << 16 | 1) >> 16 & 0x0000_ffff_0000_ffff;
    number.wrapping_mul(POWERS_OF_TEN[count]).wrapping_add(fours.wrapping_mul(10_000 << 32 | 1) >> 32)
}

#[cfg(test)]
mod long {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn texts() -> impl Strategy<Value = Vec<u8>> {
        let special = proptest::sample::select(b"\"\\ !#/:[]\x00\x1f\x7f\x80\xb0\xff".to_vec());
        vec(prop_oneof![12 => b'0'..=b'9', 1 => special, 1 => any::<u8>()], 0..40)
    }

    #[test]
    fn utf8_agrees_with_the_standard_library() {
        let edges = [0x00, 0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc2];
        for (first, rest) in (0..=u8::MAX).flat_map(|first| (0..1000).map(move |rest| (first, rest))) {
            let bytes = [first, edges[rest % 10], edges[rest / 10 % 10], edges[rest / 100]];
            assert_eq!(utf8(&bytes), str::from_utf8(&bytes).ok());
        }
        for (before, after) in (28..34).flat_map(|before| [(before, 0), (before, 40)]) {
            for middle in [&b"\xf0\x9f\x98\x80"[..], b"\xf0\x9f\x98", b"\xc2", b"\x80"] {
                let bytes = [&vec![b'x'; before][..], middle, &vec![b'x'; after]].concat();
                assert_eq!(utf8(&bytes), str::from_utf8(&bytes).ok());
            }
        }
    }

    proptest! {
        #[test]
        fn searches_agree_with_loops_over_bytes(text in texts(), start in 0usize..40) {
            let start = start.min(text.len());
            let rest = || text[start..].iter();
            let found = rest().position(|byte| b"\"\\".contains(byte)).map(|at| start + at);
            prop_assert_eq!(find(&text, start, *b"\"\\"), found);
            let digits = rest().take_while(|byte| byte.is_ascii_digit());
            let append = |number: u64, digit: &u8| number.wrapping_mul(10).wrapping_add((digit - b'0').into());
            prop_assert_eq!(append_digits(7, &text, start), (digits.clone().fold(7, append), start + digits.count()));
        }
    }
}
