//! Kafka's zigzag varints: at most 5 bytes for 32 bits, and 10 for 64 bits.

/// Longest encoding of a 32-bit number, in bytes.
pub const VARINT_SIZE_MAX: usize = 5;
/// Longest encoding of a 64-bit number, in bytes.
pub const VARLONG_SIZE_MAX: usize = 10;

/// Why a varint could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VarintError {
    /// The number is incomplete.
    #[error("incomplete varint")]
    Truncated,
    /// The number has more bits than its type.
    #[error("varint too long")]
    Overflow,
}

/// Returns the encoded size of `value` as a varint.
#[inline]
pub const fn varint_size(value: i32) -> usize {
    let zigzag = ((value << 1) ^ (value >> 31)) as u32;
    // 7 bits per byte. `| 1` makes zero take one byte.
    (38 - (zigzag | 1).leading_zeros() as usize) / 7
}

/// Returns the encoded size of `value` as a varlong.
#[inline]
pub const fn varlong_size(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (70 - (zigzag | 1).leading_zeros() as usize) / 7
}

/// Writes `value` to the start of `target` and returns the number of bytes written.
///
/// # Panics
/// If `target` is shorter than [`varlong_size`] of `value`.
#[inline]
pub fn write_varlong(target: &mut [u8], value: i64) -> usize {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    // Fast path: nearly all lengths and deltas take one byte.
    if zigzag < 0x80 {
        target[0] = zigzag as u8;
        return 1;
    }
    let mut length = 0;
    while zigzag >= 0x80 {
        target[length] = zigzag as u8 | 0x80;
        zigzag >>= 7;
        length += 1;
    }
    target[length] = zigzag as u8;
    length + 1
}

/// Writes `value` to the start of `target` and returns the number of bytes written.
///
/// # Panics
/// If `target` is shorter than [`varint_size`] of `value`.
#[inline]
pub fn write_varint(target: &mut [u8], value: i32) -> usize {
    // The zigzag of a sign-extended 32-bit number is the same number.
    write_varlong(target, i64::from(value))
}

/// Reads a 32-bit number from the start of `source` and advances it.
#[inline(always)]
pub fn read_varint(source: &mut &[u8]) -> Result<i32, VarintError> {
    let zigzag = read_unsigned::<VARINT_SIZE_MAX, 32>(source)?;
    Ok(unzigzag(zigzag) as i32)
}

/// Reads a 64-bit number from the start of `source` and advances it.
#[inline(always)]
pub fn read_varlong(source: &mut &[u8]) -> Result<i64, VarintError> {
    read_unsigned::<VARLONG_SIZE_MAX, 64>(source).map(unzigzag)
}

/// Decodes a zigzag-encoded number.
#[inline]
pub const fn unzigzag(zigzag: u64) -> i64 {
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

#[inline(always)]
fn read_unsigned<const SIZE_MAX: usize, const BITS: u32>(source: &mut &[u8]) -> Result<u64, VarintError> {
    // One branch per byte, so that the processor can predict the length and continue speculatively. A branch-free
    // version (eight bytes at once) was half as fast, because each field had to wait for the length of the previous
    // one.
    let mut value = 0u64;
    for index in 0..SIZE_MAX {
        let byte = *source.get(index).ok_or(VarintError::Truncated)?;
        let bits = u64::from(byte & 0x7f);
        let shift = 7 * index as u32;
        if index == SIZE_MAX - 1 && (byte >= 0x80 || bits >> (BITS - shift) != 0) {
            return Err(VarintError::Overflow);
        }
        value |= bits << shift;
        if byte < 0x80 {
            *source = &source[index + 1..];
            return Ok(value);
        }
    }
    Err(VarintError::Overflow)
}
