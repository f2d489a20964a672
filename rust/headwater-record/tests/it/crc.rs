//! Checksums.

use headwater_record::{Crc32c, crc32c};

#[test]
fn pieces_have_the_checksum_of_the_whole() {
    let mut pieces = Crc32c::default();
    pieces.update(b"1234");
    pieces.update(b"56789");
    assert_eq!([pieces.value(), crc32c(b"123456789")], [0xe306_9283; 2]);
}
