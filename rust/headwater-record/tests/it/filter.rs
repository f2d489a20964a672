//! Removing records from a batch, as compaction does.

use headwater_record::{
    BATCH_OVERHEAD, BatchBuilder, BatchView, Compression, DecompressBuffer, Filtered, RecordHeader,
    RecordView, filter_records, without_records,
};

const HORIZON: i64 = 9_000;

/// Builds a batch of ten records, whose keys are their numbers. Every third is a tombstone.
fn batch(codec: Compression) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    builder.set_producer(7, 1, 40);
    builder.set_base_offset(100);
    let headers = [RecordHeader { key: b"h", value: Some(b"1") }, RecordHeader { key: b"h", value: None }];
    for number in 0..10_u8 {
        let value = [number; 30];
        let value = (number % 3 != 0).then_some(&value[..]);
        builder.append(1_000 + i64::from(number), Some(&[number]), value, &headers).expect("it fits");
    }
    builder.finish().expect("a batch").to_vec()
}

/// Offset, timestamp, key, value and number of headers.
type Record = (i64, i64, Vec<u8>, Option<Vec<u8>>, usize);

fn records(bytes: &[u8]) -> Vec<Record> {
    let view = BatchView::new(bytes).expect("a batch");
    view.verify_crc().expect("intact");
    let mut buffer = DecompressBuffer::new();
    let records = view.records(&mut buffer, 1 << 20).expect("records").map(|record| {
        let record = record.expect("a record");
        let key = record.key.expect("a key").to_vec();
        let value = record.value.map(<[u8]>::to_vec);
        (record.offset, record.timestamp, key, value, record.headers.iter().count())
    });
    records.collect()
}

#[test]
fn kept_records_do_not_change() {
    for codec in Compression::ALL {
        let bytes = batch(codec);
        let view = BatchView::new(&bytes).expect("a batch");
        let mut buffer = DecompressBuffer::new();
        let odd = |record: &RecordView<'_>| record.offset % 2 == 1;
        let Filtered::Part(part) =
            filter_records(&view, &mut buffer, 1 << 20, HORIZON, odd).expect("filtered")
        else {
            panic!("half of the records are removed")
        };
        let expected: Vec<_> = records(&bytes).into_iter().filter(|(offset, ..)| offset % 2 == 1).collect();
        assert_eq!(records(&part), expected);
        let before = view.header();
        let after = *BatchView::new(&part).expect("a batch").header();
        assert_eq!(after.delete_horizon_ms(), Some(HORIZON), "a tombstone remains");
        assert_eq!((after.base_offset, after.last_offset()), (before.base_offset, before.last_offset()));
        assert_eq!((after.producer_id, after.last_sequence()), (before.producer_id, before.last_sequence()));
        assert_eq!((after.max_timestamp, after.compression()), (1_009, Ok(codec)));

        // The second time, the horizon is already set and nothing changes.
        let view = BatchView::new(&part).expect("a batch");
        assert_eq!(filter_records(&view, &mut buffer, 1 << 20, 1, |_| true), Ok(Filtered::Whole));
    }
}

#[test]
fn a_batch_is_unchanged_if_it_has_no_tombstones_and_loses_no_records() {
    let bytes = batch(Compression::None);
    let view = BatchView::new(&bytes).expect("a batch");
    let mut buffer = DecompressBuffer::new();
    let mut filtered =
        |keep: fn(&RecordView<'_>) -> bool| filter_records(&view, &mut buffer, 1 << 20, HORIZON, keep);
    let Ok(Filtered::Part(values)) = filtered(|record| record.value.is_some()) else {
        panic!("some records are removed")
    };
    assert_eq!(BatchView::new(&values).expect("a batch").header().delete_horizon_ms(), None);
    assert_eq!(filtered(|_| false), Ok(Filtered::Nothing));
    let view = BatchView::new(&values).expect("a batch");
    assert_eq!(
        filter_records(&view, &mut DecompressBuffer::new(), 1 << 20, HORIZON, |_| true),
        Ok(Filtered::Whole)
    );
}

#[test]
fn large_records_are_compressed_as_a_stream() {
    // `COPIED_BYTES_MAX`, above which the records are not copied before they are compressed.
    let mut builder = BatchBuilder::new(Compression::Zstd);
    let large = vec![7_u8; 16 << 20];
    let values = [Some(&large[..1]), Some(&large[..]), None];
    for value in values {
        builder.append(1_000, Some(b"k"), value, &[]).expect("it fits");
    }
    let bytes = builder.finish().expect("a batch");
    let mut buffer = DecompressBuffer::new();
    let view = BatchView::new(&bytes).expect("a batch");
    let filtered = filter_records(&view, &mut buffer, 1 << 30, HORIZON, |record| record.offset > 0);
    let Ok(Filtered::Part(part)) = filtered else { panic!("a record is removed") };
    let view = BatchView::new(&part).expect("a batch");
    let kept = view.records(&mut buffer, 1 << 30).expect("records");
    assert!(kept.map(|record| record.expect("a record").value).eq(values.into_iter().skip(1)));
}

#[test]
fn an_empty_batch_still_covers_its_offsets() {
    let bytes = batch(Compression::Zstd);
    let before = *BatchView::new(&bytes).expect("a batch").header();
    let empty = without_records(&before);
    let after = *BatchView::new(&empty).expect("a batch").header();
    assert_eq!((empty.len(), records(&empty).len()), (BATCH_OVERHEAD, 0));
    assert_eq!((after.next_offset(), after.last_sequence()), (before.next_offset(), before.last_sequence()));
}
