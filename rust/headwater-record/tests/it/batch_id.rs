//! Recognizing a batch again.

use headwater_record::BatchId;

#[test]
fn only_another_batch_at_the_same_offset_replaces_one() {
    let read: BatchId = "12-9f3a01bc".parse().unwrap();
    assert_eq!(read.to_string(), "12-9f3a01bc");
    let is_replaced = |found: &str| read.is_replaced_by(found.parse().unwrap());
    assert_eq!(["12-9f3a01bc", "12-1", "10-9f3a01bc", "13-1"].map(is_replaced), [false, true, true, false]);
    assert_eq!(["12-9f300000", "12-9f400000"].map(is_replaced), [false, true], "compacted batches");
    assert!(["", "12", "-1-0", "12-x"].iter().all(|text| text.parse::<BatchId>().is_err()));
}
