//! Integers of variable length.

use headwater_record::varint::*;
use proptest::prelude::*;

#[test]
fn overflow_and_truncation() {
    assert_eq!(read_varint(&mut &[0xff, 0xff, 0xff, 0xff, 0x0f][..]), Ok(i32::MIN));
    assert_eq!(read_varint(&mut &[0xff, 0xff, 0xff, 0xff, 0x1f][..]), Err(VarintError::Overflow));
    assert_eq!(read_varint(&mut &[0xff, 0xff, 0xff, 0xff, 0xff, 0x00][..]), Err(VarintError::Overflow));
    assert_eq!(read_varint(&mut &[0x80, 0x80][..]), Err(VarintError::Truncated));
    assert_eq!(read_varint(&mut &[][..]), Err(VarintError::Truncated));
    let longest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    assert_eq!(read_varlong(&mut &longest[..]), Ok(i64::MIN));
    let beyond = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02];
    assert_eq!(read_varlong(&mut &beyond[..]), Err(VarintError::Overflow));
}

proptest! {
    #[test]
    fn round_trip(value: i64, shift in 0u32..64, tail: Vec<u8>) {
        let value = value >> shift;
        let mut buffer = [0; VARLONG_SIZE_MAX];
        let length = write_varlong(&mut buffer, value);
        let mut bytes = buffer[..length].to_vec();
        prop_assert_eq!(bytes.len(), varlong_size(value));
        bytes.extend_from_slice(&tail);
        let mut source = bytes.as_slice();
        prop_assert_eq!(read_varlong(&mut source), Ok(value));
        prop_assert_eq!(source, tail.as_slice());

        let small = value as i32;
        let length = write_varint(&mut buffer, small);
        prop_assert_eq!(length, varint_size(small));
        prop_assert_eq!(read_varint(&mut &buffer[..length]), Ok(small));
    }
}
