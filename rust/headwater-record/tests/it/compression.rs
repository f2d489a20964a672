//! Codecs: framing, limits, incomplete data.

use headwater_record::compression::{compress, compress_into, decompress};
use headwater_record::*;
use proptest::prelude::*;

use crate::model::*;

const COMPRESSED: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn round_trip(chunk in bytes_strategy(), repeat in 0usize..2000, codec in codec_strategy()) {
        let source = chunk.repeat(repeat);
        let mut target = b"before".to_vec();
        compress_into(codec, None, &source, &mut target).unwrap();
        prop_assert_eq!(&target[..6], b"before");
        prop_assert_eq!(decompress(codec, &target[6..], source.len()).unwrap(), source);
    }
}

#[test]
fn empty_input_can_be_compressed() {
    // Repeated, and after other input, because contexts are reused.
    for source in [&b""[..], b"something", b"", b""] {
        for codec in COMPRESSED {
            let compressed = compress(codec, None, source).unwrap();
            assert_eq!(decompress(codec, &compressed, source.len()).as_deref(), Ok(source), "{codec}");
        }
    }
}

#[test]
fn levels() {
    // Text with little repetition, so that the level makes a difference.
    let source: Vec<u8> = (0u32..50_000)
        .flat_map(|number| format!("{} ", number.wrapping_mul(2_654_435_761) >> 20).into_bytes())
        .collect();
    for codec in [Compression::Gzip, Compression::Zstd] {
        let fast = compress(codec, Some(1), &source).unwrap();
        let best = compress(codec, Some(9), &source).unwrap();
        assert!(best.len() < fast.len(), "{codec}: {} {}", best.len(), fast.len());
        assert_eq!(decompress(codec, &best, source.len()).unwrap(), source);
        assert_eq!(compress(codec, Some(1), &source).unwrap(), fast, "a level does not affect later calls");
    }
}

#[test]
fn the_limit_is_exact() {
    let source = vec![7u8; 1_000_000];
    for codec in Compression::ALL {
        let data = compress(codec, None, &source).unwrap();
        assert!(decompress(codec, &data, source.len()).is_ok(), "{codec}");
        let limit = source.len() - 1;
        assert_eq!(decompress(codec, &data, limit), Err(DecompressError::TooLarge { codec, limit }));
    }
}

#[test]
fn incomplete_data_is_an_error() {
    let source: Vec<u8> = (0u32..100_000).flat_map(u32::to_le_bytes).collect();
    for codec in COMPRESSED {
        let data = compress(codec, None, &source).unwrap();
        for length in [1, data.len() / 2, data.len() - 1] {
            let result = decompress(codec, &data[..length], LIMIT);
            // The lz4 reader accepts an incomplete end mark if no data is missing.
            let complete = codec == Compression::Lz4 && length == data.len() - 1;
            assert!(result.is_err() || complete && result.unwrap() == source, "{codec} cut to {length}");
        }
    }
}

#[test]
fn damaged_small_data_is_read_as_by_a_stream() {
    use std::io::Read;
    let source = br#"{"level": "info", "path": "/index.html", "referrer": "/index.html", "level2": "info"}"#;
    for codec in [Compression::Gzip, Compression::Lz4] {
        let data = compress(codec, None, source).unwrap();
        let flipped = (0..8 * data.len()).map(|bit| {
            let mut copy = data.clone();
            copy[bit / 8] ^= 1 << (bit % 8);
            copy
        });
        let cut = (0..=data.len()).map(|length| data[..length].to_vec());
        for damaged in flipped.chain(cut).chain([data.repeat(2)]) {
            let mut expected = Vec::new();
            let read = match codec {
                Compression::Gzip => {
                    flate2::bufread::MultiGzDecoder::new(&*damaged).read_to_end(&mut expected)
                }
                _ => lz4_flex::frame::FrameDecoder::new(&*damaged).read_to_end(&mut expected),
            };
            assert_eq!(decompress(codec, &damaged, LIMIT).ok(), read.ok().map(|_| expected), "{damaged:?}");
        }
        let limit = source.len() - 1;
        assert_eq!(decompress(codec, &data, limit), Err(DecompressError::TooLarge { codec, limit }));
    }
}

#[test]
fn snappy_has_java_framing_and_raw_data_is_readable() {
    let source = vec![b'x'; 40_000];
    let framed = compress(Compression::Snappy, None, &source).unwrap();
    assert_eq!(&framed[..16], b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
    let raw = snap_raw(&source);
    assert_eq!(decompress(Compression::Snappy, &raw, source.len()).unwrap(), source);
    // Joined outputs repeat the header.
    let joined = [&framed[..], &framed[..]].concat();
    assert_eq!(decompress(Compression::Snappy, &joined, LIMIT).unwrap().len(), 80_000);
    let mut lie = raw;
    lie[..3].copy_from_slice(&[0xff, 0xff, 0x7f]);
    assert!(matches!(decompress(Compression::Snappy, &lie, LIMIT), Err(DecompressError::Invalid { .. })));
}

/// Encodes one repeated byte as a raw Snappy block.
fn snap_raw(source: &[u8]) -> Vec<u8> {
    // Length, one literal, then copies of up to 64 bytes at distance 1.
    let mut raw = Vec::new();
    let mut length = source.len();
    while length >= 0x80 {
        raw.push(length as u8 | 0x80);
        length >>= 7;
    }
    raw.push(length as u8);
    raw.extend_from_slice(&[0, source[0]]);
    let mut left = source.len() - 1;
    while left > 0 {
        let step = left.min(64);
        raw.extend_from_slice(&[((step as u8 - 1) << 2) | 2, 1, 0]);
        left -= step;
    }
    raw
}

#[test]
fn lz4_frames_have_the_settings_of_the_java_client() {
    let data = compress(Compression::Lz4, None, &[1; 100]).unwrap();
    // Magic; version 1, independent blocks, no checksums; blocks of 64 KiB.
    assert_eq!(&data[..6], &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40]);
}

#[test]
fn a_reused_buffer_has_only_the_new_data() {
    let mut buffer = DecompressBuffer::new();
    for source in [&b"a long first batch that fills the buffer"[..], b"short"] {
        for codec in Compression::ALL {
            let data = compress(codec, None, source).unwrap();
            assert_eq!(buffer.decompress(codec, &data, LIMIT).unwrap(), source, "{codec}");
        }
    }
    assert!(buffer.decompress(Compression::Zstd, b"nonsense", LIMIT).is_err());
    let data = compress(Compression::Zstd, None, b"after an error").unwrap();
    assert_eq!(buffer.decompress(Compression::Zstd, &data, LIMIT).unwrap(), b"after an error");
}
