//! Which partition stores a group or a transaction.

use headwater_coordinator::{java_string_hash, partition_for};

#[test]
fn hashes_match_java() {
    // Values printed by java.lang.String.hashCode.
    assert_eq!(java_string_hash(""), 0);
    assert_eq!(java_string_hash("a"), 97);
    assert_eq!(java_string_hash("hello"), 99_162_322);
    assert_eq!(java_string_hash("polygenelubricants"), i32::MIN);
    assert_eq!(java_string_hash("\u{1F600}"), 1_772_899);
}

#[test]
fn the_smallest_hash_maps_to_partition_zero() {
    assert_eq!(partition_for("polygenelubricants", 50), 0);
    assert_eq!(partition_for("hello", 50), 22);
    assert_eq!(partition_for("hello", 1), 0);
}
