//! The filter that hides aborted transactions.

use bytes::Bytes;
use headwater_record::control::{ControlError, EndTransactionMarker};
use headwater_record::*;

const ABORTED: AbortedTransaction = AbortedTransaction { producer_id: 1, first_offset: 10 };

fn batch(base: i64, producer: i64, control_key: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_base_offset(base);
    builder.set_producer(producer, 0, 0);
    builder.set_transactional(true);
    builder.set_control(control_key.is_some());
    builder.append(0, control_key, Some(b""), &[]).unwrap();
    builder.finish().unwrap()
}

fn marker(base: i64, producer: i64, commit: bool) -> Bytes {
    let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
    let mut bytes = marker.to_batch(0, producer, 0).unwrap().to_vec();
    patch::set_base_offset(&mut bytes, base);
    Bytes::from(bytes)
}

fn hides(filter: &mut AbortedFilter, bytes: &Bytes) -> Result<bool, BatchError> {
    filter.hides(&BatchView::new(bytes).unwrap())
}

#[test]
fn hides_a_producers_records_until_its_abort_marker() {
    let log = [
        (batch(9, 1, None), false),
        (batch(10, 1, None), true),
        (batch(11, 2, None), false),
        (marker(12, 2, false), true),
        (batch(13, 1, None), true),
        (marker(14, 1, false), true),
        (batch(15, 1, None), false),
    ];
    let mut filter = AbortedFilter::new(vec![ABORTED]);
    for (index, (bytes, hidden)) in log.iter().enumerate() {
        // A reader that starts here sees the same.
        let offset = BatchView::new(bytes).unwrap().header().base_offset;
        let mut later = AbortedFilter::new(filter.seen_from(offset));
        for (bytes, hidden) in &log[index..] {
            assert_eq!(hides(&mut later, bytes), Ok(*hidden), "from {offset}");
        }
        assert_eq!(hides(&mut filter, bytes), Ok(*hidden), "{offset}");
        assert_eq!(filter.is_exhausted(), offset >= 14);
    }
}

/// As in Kafka's consumer: the value of a marker is not read, and unknown control records are skipped.
#[test]
fn an_unreadable_control_record_is_an_error() {
    let mut filter = AbortedFilter::new(vec![ABORTED]);
    assert_eq!(hides(&mut filter, &batch(10, 1, Some(&[0, 0, 0, 77]))), Ok(true));
    for _ in 0..2 {
        let short = hides(&mut filter, &batch(11, 1, Some(&[0, 0])));
        assert_eq!(short, Err(BatchError::Control(ControlError::Key { length: 2 })));
    }
    assert!(!filter.is_exhausted());
    assert_eq!(hides(&mut filter, &batch(12, 1, Some(&[0, 0, 0, 0]))), Ok(true));
    assert!(filter.is_exhausted());
}
