//! Recognizing a record again, in whichever batch it is.

use std::ops::Range;

use headwater_record::{
    BatchBuilder, BatchView, Compression, DecompressBuffer, Filtered, RecordHeader, RecordId, filter_records,
    patch, records_from,
};

const LIMIT: usize = 1 << 20;

/// Returns a batch in which each record depends on its offset alone. Some values are longer than the reader's buffer.
fn batch(offsets: Range<i64>, codec: Compression) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    for offset in offsets.clone() {
        builder.append(1000 + offset, None, Some(&vec![b'v'; 1000 * offset as usize]), &[]).unwrap();
    }
    let mut bytes = builder.finish().unwrap().to_vec();
    patch::set_base_offset(&mut bytes, offsets.start);
    bytes
}

#[test]
fn the_batch_is_no_part_of_the_id() {
    let alone = RecordId::last_before(&batch(9..10, Compression::None), i64::MAX).unwrap();
    assert_eq!(alone.offset, 9);
    for codec in
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let several = [batch(0..4, codec), batch(4..15, codec), batch(15..16, codec)].concat();
        assert_eq!(RecordId::last_before(&several, 10), Some(alone), "{codec}");
        assert_eq!(RecordId::last_before(&several, 0), None);

        let whole = batch(4..15, codec);
        let view = BatchView::new(&whole).unwrap();
        let compacted =
            filter_records(&view, &mut DecompressBuffer::new(), LIMIT, 0, |one| one.offset % 3 == 0);
        let Ok(Filtered::Part(compacted)) = compacted else { panic!("{compacted:?}") };
        assert_eq!(RecordId::last_before(&compacted, 12), Some(alone), "10 and 11 are gone");

        let rest = records_from(&view, 8, LIMIT).unwrap();
        let header = *BatchView::new(&rest).unwrap().header();
        assert_eq!((header.base_offset, header.next_offset(), header.record_count), (8, 15, 7));
        assert_eq!(RecordId::last_before(&rest, 10), Some(alone));
    }
}

#[test]
fn every_part_of_a_record_is() {
    let id = |timestamp, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[RecordHeader<'_>]| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(timestamp, key, value, headers).unwrap();
        RecordId::last_before(&builder.finish().unwrap(), 1).unwrap()
    };
    let read = id(1, None, Some(b"a"), &[]);
    let others = [
        id(2, None, Some(b"a"), &[]),
        id(1, Some(b""), Some(b"a"), &[]),
        id(1, Some(b"a"), None, &[]),
        id(1, None, Some(b"b"), &[]),
        id(1, None, Some(b"a"), &[RecordHeader { key: b"h", value: None }]),
    ];
    assert!(others.iter().all(|other| read.is_replaced_by(*other)) && !read.is_replaced_by(read));
    assert!(!read.is_replaced_by(RecordId { offset: 1, ..others[0] }));
}

#[test]
fn a_damaged_batch_identifies_nothing() {
    let mut bytes = batch(1..3, Compression::None);
    bytes[100] ^= 1;
    assert_eq!(RecordId::last_before(&bytes, 3), None);
}

#[test]
fn the_text_reads_back() {
    for text in ["12-9f3a01bc", "12-9f3a01bc-3479c1e0a4b5d6f1"] {
        assert_eq!(text.parse::<RecordId>().unwrap().to_string(), text);
    }
    assert!(
        ["", "12", "-1-0", "12-x", "12-0-", "12-0--1"].iter().all(|text| text.parse::<RecordId>().is_err())
    );
}
