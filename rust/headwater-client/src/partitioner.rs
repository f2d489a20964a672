//! Chooses the partition of a record.
//!
//! Keys are hashed exactly as in Kafka's Java client and kafka-python, or on request as in librdkafka. Records
//! without a key use the sticky partitioner of KIP-794, which stays with one partition for a batch's worth of bytes.
//! Absent: the adaptive part of KIP-794 (preferring brokers with short queues).

use headwater_record::crc32;

/// How keys are hashed. The names are those of librdkafka's setting `partitioner`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partitioner {
    /// murmur2, as in Kafka's Java client.
    Murmur2Random,
    /// CRC-32, the default of librdkafka. An empty key counts as none.
    ConsistentRandom,
}

impl Partitioner {
    /// Returns the value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Murmur2Random => "murmur2_random",
            Self::ConsistentRandom => "consistent_random",
        }
    }

    /// Returns the partition of a key among `count` partitions (at least one); `None` if any will do.
    pub fn partition(self, key: &[u8], count: usize) -> Option<i32> {
        match self {
            Self::Murmur2Random => Some(partition_for_key(key, count)),
            Self::ConsistentRandom => (!key.is_empty()).then(|| (crc32(key) % count.max(1) as u32) as i32),
        }
    }
}

/// Returns the 32-bit murmur2 hash of Kafka's clients (seed `0x9747b28c`).
pub fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash: u32 = 0x9747_b28c ^ data.len() as u32;
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        for (index, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// Returns the partition of a key among `count` partitions (at least one).
pub fn partition_for_key(key: &[u8], count: usize) -> i32 {
    let positive = murmur2(key) & 0x7fff_ffff;
    (positive % count.max(1) as u32) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_in_range() {
        for count in [1, 2, 6, 97] {
            for key in 0..500_u32 {
                assert!((0..count as i32).contains(&partition_for_key(&key.to_be_bytes(), count)));
            }
        }
        assert_eq!(partition_for_key(b"foobar", 1000), ((-790_332_482_i32 & 0x7fff_ffff) % 1000));
    }

    #[test]
    fn hashes_agree_with_the_java_client() {
        // The values asserted by the Java client's own unit test of this hash.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }
}
