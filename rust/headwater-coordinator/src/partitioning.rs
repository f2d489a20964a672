//! Which partition of an internal topic coordinates a name: Java's `String.hashCode` modulo the partition count.
//!
//! All Kafka clients, tools and brokers use this rule, and it determines where data is on disk.

/// Returns Java's `String.hashCode`: computed over UTF-16 units, so a character beyond the basic plane counts as two.
pub fn java_string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Returns the partition, in `0..partition_count`, that coordinates `name`. A count below one is treated as one.
pub fn partition_for(name: &str, partition_count: i32) -> i32 {
    // Kafka's absolute value maps i32::MIN to 0 rather than to a negative number.
    let hash = java_string_hash(name).checked_abs().unwrap_or(0);
    hash % partition_count.max(1)
}
