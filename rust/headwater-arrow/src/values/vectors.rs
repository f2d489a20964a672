//! Searches text with vector instructions: those of SSE2 to AVX-512 on x86-64, and of Neon on Arm.
//!
//! A short search takes the `Simd` of its caller, because choosing the instructions would take longer than the search. So
//! a loop over many values chooses once. All searches are slower near the end of the text, see [`PADDING`].

use std::mem::MaybeUninit;

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, i8x32, i8x64, u8x16, u8x32, u8x64};

use super::search::utf8;

/// The bytes that a short search looks at.
pub(crate) const SHORT: usize = 32;
/// A search may look at this many bytes from its position on. If the text lacks them, it needs a copy with zeros.
pub(crate) const PADDING: usize = SHORT + size_of::<Window>();

/// The text from some position on. Bytes after its end are zero.
pub(crate) type Window = [u8; 64];

/// Returns the `N` bytes at `at`. Near the end of the text, they are a copy in `spare`, which ends with zeros.
#[inline(always)]
pub(crate) fn bytes_at<'a, const N: usize>(
    text: &'a [u8],
    at: usize,
    spare: &'a mut MaybeUninit<[u8; N]>,
) -> &'a [u8; N] {
    // No position has the highest bit. Without it, the compiler sees that the sum cannot overflow, and compares only once.
    let at = at & usize::MAX >> 1;
    match text.get(at..at + N).and_then(<[u8]>::first_chunk) {
        Some(bytes) => bytes,
        None => spare.write(padded(text, at)),
    }
}

#[cold]
pub(crate) fn padded<const N: usize>(text: &[u8], at: usize) -> [u8; N] {
    let rest = text.get(at..).unwrap_or_default();
    let length = rest.len().min(N);
    let mut bytes = [0; N];
    bytes[..length].copy_from_slice(&rest[..length]);
    bytes
}

/// Evaluates `$work` with the [`Window`] at `$at`.
macro_rules! with_window {
    ($text:expr, $at:expr, $window:ident => $work:expr) => {{
        let mut spare = std::mem::MaybeUninit::uninit();
        let $window: &$crate::values::vectors::Window =
            $crate::values::vectors::bytes_at($text, $at, &mut spare);
        $work
    }};
}
pub(crate) use with_window;

/// Returns a bit for each quote, backslash, control character and byte outside ASCII.
macro_rules! special_bits {
    ($bytes:expr, $signed:ident) => {{
        let bytes = $bytes;
        // As signed numbers, the bytes outside ASCII are negative.
        let is_low = bytes.bitcast::<$signed<_>>().simd_lt(b' ' as i8);
        (is_low | bytes.simd_eq(b'"') | bytes.simd_eq(b'\\')).to_bitmask()
    }};
}

/// Returns the text from `start` up to the first quote, backslash, control character or byte outside ASCII.
#[inline(always)]
pub(crate) fn plain_ascii<S: Simd>(simd: S, text: &[u8], start: usize) -> &str {
    let mut at = start;
    let end = loop {
        match with_window!(text, at, window => special_bits!(u8x64::from_slice(simd, window), i8x64)) {
            0 => at += 64,
            bits => break at + bits.trailing_zeros() as usize,
        }
    };
    // SAFETY: the search ends at the first byte with a high bit, so all earlier ones are ASCII.
    unsafe { str::from_utf8_unchecked(&text[start..end]) }
}

/// Returns the text from `start` up to the first quote, backslash or control character; `None` if it is not UTF-8.
#[inline(always)]
pub(crate) fn plain_text<S: Simd>(simd: S, text: &[u8], start: usize) -> Option<&str> {
    let ascii = plain_ascii(simd, text, start);
    let mut at = start + ascii.len();
    if text.get(at).is_none_or(u8::is_ascii) {
        return Some(ascii);
    }
    let end = loop {
        let bytes = with_window!(text, at, window => u8x32::from_slice(simd, &window[..SHORT]));
        match (bytes.simd_lt(b' ') | bytes.simd_eq(b'"') | bytes.simd_eq(b'\\')).to_bitmask() {
            0 => at += SHORT,
            bits => break at + bits.trailing_zeros() as usize,
        }
    };
    utf8(&text[start..end])
}

/// The contents of a string with up to [`SHORT`] bytes of ASCII, and without escapes.
#[derive(Clone, Copy)]
pub(crate) struct ShortText<'a> {
    /// Begins with the contents.
    bytes: &'a [u8; SHORT],
    length: usize,
}

impl<'a> ShortText<'a> {
    /// Returns the string with which the window begins, if it is such a one.
    #[inline(always)]
    pub(crate) fn find<S: Simd>(simd: S, window: &'a Window) -> Option<ShortText<'a>> {
        let bytes = window[1..].first_chunk()?;
        let length = (special_bits!(u8x32::from_slice(simd, bytes), i8x32) as u32).trailing_zeros() as usize;
        (window[0] == b'"' && window[1 + length] == b'"').then_some(ShortText { bytes, length })
    }

    #[inline(always)]
    pub(crate) fn len(self) -> usize {
        self.length
    }

    /// Copies a fixed number of bytes, which needs neither a call nor a branch.
    #[inline(always)]
    pub(crate) fn append_to(self, out: &mut String) {
        // SAFETY: only the first `length` bytes stay, and they are ASCII.
        let out = unsafe { out.as_mut_vec() };
        out.reserve(SHORT);
        out.spare_capacity_mut()[..SHORT].write_copy_of_slice(self.bytes);
        // SAFETY: at least as many bytes were just written.
        unsafe { out.set_len(out.len() + self.length) };
    }
}

/// Returns a bit for each of the first [`SHORT`] bytes that is not a digit.
#[inline(always)]
pub(crate) fn non_digit_bits<S: Simd>(simd: S, bytes: &[u8]) -> u32 {
    // The sum turns the digits into the ten lowest signed numbers.
    let shifted = u8x32::from_slice(simd, &bytes[..SHORT]) + (0x80 - b'0');
    shifted.bitcast::<i8x32<_>>().simd_gt(i8::MIN + 9).to_bitmask() as u32
}

/// Returns how many of their first bytes are equal, up to [`SHORT`].
#[inline(always)]
pub(crate) fn common_length<S: Simd>(simd: S, bytes: &[u8], other: &[u8; SHORT]) -> usize {
    let equal = u8x32::from_slice(simd, &bytes[..SHORT]).simd_eq(u8x32::from_slice(simd, other));
    (equal.to_bitmask() as u32).trailing_ones() as usize
}

/// The range of values for each of the first `N` bytes of a text. `N` is a multiple of 16.
pub(crate) struct Pattern<const N: usize> {
    lowest: [u8; N],
    /// How far each byte may exceed its lowest value.
    spans: [u8; N],
}

impl<const N: usize> Pattern<N> {
    /// Creates a pattern for the texts that begin with the first `N` bytes of `start`.
    pub(crate) fn new(start: &[u8]) -> Pattern<N> {
        let length = start.len().min(N);
        let mut pattern = Pattern { lowest: [0; N], spans: [u8::MAX; N] };
        pattern.lowest[..length].copy_from_slice(&start[..length]);
        pattern.spans[..length].fill(0);
        pattern
    }

    /// Lets the byte at `at` be any digit up to `highest`.
    pub(crate) fn allow_digits(&mut self, at: usize, highest: u8) {
        self.lowest[at] = b'0';
        self.spans[at] = highest;
    }

    /// Returns whether the window begins with such a text.
    #[inline(always)]
    pub(crate) fn matches<S: Simd>(&self, simd: S, window: &Window) -> bool {
        let mut differences = u8x16::splat(simd, 0);
        for part in 0..N / 16 {
            let at = 16 * part;
            let spans = u8x16::from_slice(simd, &self.spans[at..at + 16]);
            let excess = u8x16::from_slice(simd, &window[at..at + 16])
                - u8x16::from_slice(simd, &self.lowest[at..at + 16]);
            differences |= excess.max(spans) - spans;
        }
        differences.simd_eq(0u8).all_true()
    }
}

/// Follows the strings of JSON through consecutive blocks of 64 bytes.
#[derive(Default)]
struct Strings {
    /// All ones if the next block begins inside a string.
    inside: u64,
    /// One if it begins with an escaped byte.
    escaped: u64,
}

impl Strings {
    /// Returns a bit for each byte of the next block that is outside of strings.
    #[inline(always)]
    fn outside<S: Simd>(&mut self, bytes: u8x64<S>) -> u64 {
        let escaped = std::mem::take(&mut self.escaped);
        let mut quotes = bytes.simd_eq(b'"').to_bitmask() & !escaped;
        let mut backslashes = bytes.simd_eq(b'\\').to_bitmask() & !escaped;
        while backslashes != 0 {
            let first = backslashes.isolate_lowest_one();
            backslashes ^= first;
            // Outside of a string, a backslash escapes nothing.
            if (u64::from((quotes & (first - 1)).count_ones()) ^ self.inside) & 1 == 1 {
                quotes &= !(first << 1);
                backslashes &= !(first << 1);
                self.escaped = first >> 63;
            }
        }
        // Each bit becomes the parity of the quotes up to it.
        let inside =
            [1, 2, 4, 8, 16, 32].iter().fold(quotes, |bits, shift| bits ^ bits << shift) ^ self.inside;
        self.inside = (inside >> 63).wrapping_neg();
        !inside
    }
}

/// What a text lacks at its end.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    Quote,
    Bracket,
}

/// Returns the position after the bracket that closes the one at `start`. Only brackets of this kind count.
pub(crate) fn nested_end(text: &[u8], start: usize, [open, close]: [u8; 2]) -> Result<usize, Missing> {
    dispatch!(Level::new(), simd => nested_end_with(simd, text, start, [open, close]))
}

#[inline(always)]
fn nested_end_with<S: Simd>(
    simd: S,
    text: &[u8],
    start: usize,
    [open, close]: [u8; 2],
) -> Result<usize, Missing> {
    let mut strings = Strings::default();
    let mut depth = 1;
    let mut at = start + 1;
    while at < text.len() {
        let bytes = with_window!(text, at, window => u8x64::from_slice(simd, window));
        let outside = strings.outside(bytes);
        let opening = bytes.simd_eq(open).to_bitmask() & outside;
        let mut closing = bytes.simd_eq(close).to_bitmask() & outside;
        let mut closed = 0;
        while closing != 0 {
            let first = closing.isolate_lowest_one();
            closed += 1;
            if closed == depth + (opening & (first - 1)).count_ones() as usize {
                return Ok(at + first.trailing_zeros() as usize + 1);
            }
            closing ^= first;
        }
        depth = depth + opening.count_ones() as usize - closed;
        at += 64;
    }
    Err(if strings.inside == 0 { Missing::Bracket } else { Missing::Quote })
}

/// Appends the positions of the commas between the members of the object at `start`, and of its closing brace. If the
/// object is invalid, these can be any commas and bracket. Returns `None`, and may have appended some, if it has no end.
#[inline(always)]
pub(crate) fn find_separators<S: Simd>(
    simd: S,
    text: &[u8],
    start: usize,
    out: &mut Vec<usize>,
) -> Option<()> {
    let mut strings = Strings::default();
    let mut depth = 0usize;
    let mut at = start + 1;
    while at < text.len() {
        let bytes = with_window!(text, at, window => u8x64::from_slice(simd, window));
        let outside = strings.outside(bytes);
        let commas = bytes.simd_eq(b',').to_bitmask() & outside;
        // The bit of a space turns square brackets into braces.
        let opening = (bytes | b' ').simd_eq(b'{').to_bitmask() & outside;
        let mut brackets = opening | (bytes | b' ').simd_eq(b'}').to_bitmask() & outside;
        let mut top_level = if depth == 0 { u64::MAX } else { 0 };
        while brackets != 0 {
            let first = brackets.isolate_lowest_one();
            let before = first - 1;
            if first & opening == 0 && depth == 0 {
                append_positions(commas & top_level & before | first, at, out);
                return Some(());
            }
            depth = if first & opening == 0 { depth - 1 } else { depth + 1 };
            top_level = if depth == 0 { top_level | !before } else { top_level & before };
            brackets ^= first;
        }
        append_positions(commas & top_level, at, out);
        at += 64;
    }
    None
}

/// Appends the position of each bit, counted from `start`.
#[inline(always)]
fn append_positions(mut bits: u64, start: usize, out: &mut Vec<usize>) {
    let length = out.len() + bits.count_ones() as usize;
    // Several at once, because the processor cannot predict their number.
    loop {
        let mut positions = [0; 6];
        for position in &mut positions {
            *position = start + bits.trailing_zeros() as usize;
            bits &= bits.wrapping_sub(1);
        }
        out.extend_from_slice(&positions);
        if bits == 0 {
            return out.truncate(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn texts() -> impl Strategy<Value = Vec<u8>> {
        let special = || select(b"\"\"\\\\{{}[],,\x00\x1f \x7f\x80\xff".to_vec());
        let bytes = |plain| vec(prop_oneof![plain => Just(b'x'), 1 => special()], 1..300);
        prop_oneof![bytes(1), bytes(6), bytes(100)]
    }

    /// Returns the bytes after the first that are outside of strings, and whether the text ends inside one.
    fn outside_strings(text: &[u8]) -> (Vec<(usize, u8)>, bool) {
        let mut outside = Vec::new();
        let mut is_inside = false;
        let mut bytes = text.iter().copied().enumerate().skip(1);
        while let Some((at, byte)) = bytes.next() {
            match byte {
                b'"' => is_inside = !is_inside,
                b'\\' if is_inside => _ = bytes.next(),
                _ if is_inside => {}
                _ => outside.push((at, byte)),
            }
        }
        (outside, is_inside)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn plain_text_ends_where_a_loop_over_bytes_does(text in texts(), start in 0usize..300) {
            let start = start % (text.len() + 1);
            let plain = text[start..].iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\' | 0x80..));
            prop_assert_eq!(dispatch!(Level::new(), simd => plain_ascii(simd, &text, start)).len(), plain.count());
        }

        #[test]
        fn plain_text_may_have_other_scripts(start in "[a-zé語😀]{0,70}", rest in texts()) {
            let text = [start.as_bytes(), &rest].concat();
            let length = text.iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')).count();
            for level in [Level::baseline(), Level::new()] {
                prop_assert_eq!(dispatch!(level, simd => plain_text(simd, &text, 0)), str::from_utf8(&text[..length]).ok());
            }
        }

        #[test]
        fn short_searches_agree_with_loops_over_bytes(text in texts(), other in texts(), digits in "[0-9/:]{0,40}") {
            let window = padded(&[b"\"", &text[..]].concat(), 0);
            let plain = text.iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\' | 0x80..)).count();
            let expected = (plain <= SHORT && text.get(plain) == Some(&b'"')).then(|| [b"-", &text[..plain]].concat());
            let other = padded(&other, 0);
            let common = padded::<SHORT>(&text, 0).into_iter().zip(other).take_while(|(one, two)| one == two).count();
            let digits = padded::<SHORT>(digits.as_bytes(), 0);
            let bits = (0..SHORT).map(|at| u32::from(!digits[at].is_ascii_digit()) << at).sum::<u32>();
            for level in [Level::baseline(), Level::new()] {
                let mut out = "-".to_owned();
                let found = dispatch!(level, simd => ShortText::find(simd, &window));
                prop_assert_eq!(&found.map(|short| short.append_to(&mut out)).map(|()| out.into_bytes()), &expected);
                prop_assert_eq!(dispatch!(level, simd => common_length(simd, &padded::<SHORT>(&text, 0), &other)), common);
                prop_assert_eq!(dispatch!(level, simd => non_digit_bits(simd, &digits)), bits);
            }
        }

        #[test]
        fn a_pattern_checks_each_byte(start in vec(1u8.., 1..40), digit in 0usize..40, at in 0usize..40, byte: u8) {
            let mut pattern = Pattern::<48>::new(&start);
            let digit = digit % start.len();
            pattern.allow_digits(digit, 5);
            let mut text = start.clone();
            text[digit] = b'3';
            let matches = |text: &[u8]| dispatch!(Level::new(), simd => pattern.matches(simd, &padded(text, 0)));
            prop_assert!(matches(&text) && !matches(&text[..text.len() - 1]));
            let at = at % text.len();
            text[at] = byte;
            let is_allowed = if at == digit { matches!(byte, b'0'..=b'5') } else { byte == start[at] };
            prop_assert_eq!(matches(&[&text[..], b"rest"].concat()), is_allowed);
        }

        #[test]
        fn a_nested_value_ends_where_a_loop_over_bytes_does(text in texts()) {
            let (outside, is_inside) = outside_strings(&text);
            let mut depth = 1;
            let end = outside.iter().find(|(_, byte)| {
                depth += i32::from(*byte == b'{') - i32::from(*byte == b'}');
                depth == 0
            });
            let missing = if is_inside { Missing::Quote } else { Missing::Bracket };
            let expected = end.map(|(at, _)| at + 1).ok_or(missing);
            for level in [Level::baseline(), Level::new()] {
                prop_assert_eq!(&dispatch!(level, simd => nested_end_with(simd, &text, 0, *b"{}")), &expected);
            }
        }

        #[test]
        fn separators_are_those_of_a_loop_over_bytes(text in texts()) {
            let mut depth = 1;
            let mut expected = vec![7];
            let end = outside_strings(&text).0.into_iter().find(|(at, byte)| {
                depth += i32::from(b"{[".contains(byte)) - i32::from(b"}]".contains(byte));
                expected.extend((depth == 0 || depth == 1 && *byte == b',').then_some(at));
                depth == 0
            });
            for level in [Level::baseline(), Level::new()] {
                let mut found = vec![7];
                let has_end = dispatch!(level, simd => find_separators(simd, &text, 0, &mut found)).is_some();
                prop_assert_eq!((has_end, &found), (end.is_some(), &expected));
            }
        }
    }
}
