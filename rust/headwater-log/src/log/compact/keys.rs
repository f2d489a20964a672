//! The newest offset of each key in the part of a log that was not compacted yet.
//!
//! Keys are stored as 128-bit SipHash values with a random seed. Accidental collisions are practically impossible, and
//! an attacker cannot construct them.

use std::collections::HashMap;
use std::hash::Hasher;
use std::sync::Arc;

use siphasher::sip128::{Hasher128, SipHasher13};

use super::{Scope, for_each_batch};
use crate::error::StorageError;
use crate::log::Log;
use crate::segment::Segment;

/// The newest offset of each key.
pub(super) struct OffsetMap {
    seed: [u8; 16],
    offsets: HashMap<[u64; 2], i64>,
    mapped_to: i64,
}

impl OffsetMap {
    /// Reads the keys of the part that was not compacted yet, up to `keys_max` keys, but at least one batch.
    pub(super) fn read(
        log: &Log,
        segments: &[Arc<Segment>],
        scope: &Scope,
        keys_max: usize,
    ) -> Result<OffsetMap, StorageError> {
        let mut seed = [0; 16];
        log.0.context.env.fill_random(&mut seed);
        let mut newest = OffsetMap { seed, offsets: HashMap::new(), mapped_to: scope.dirty_from };
        let mut is_full = false;
        for segment in segments {
            for_each_batch(log, segment, scope.dirty_from, |_, view, buffer| {
                let header = view.header();
                // Stop before the limit, because one key beyond it could double the table.
                let keys = newest.offsets.len() + usize::try_from(header.record_count).unwrap_or(0);
                is_full = keys > keys_max && newest.mapped_to > scope.dirty_from;
                if is_full {
                    return Ok(false);
                }
                if !header.is_control() && !scope.aborted.contains(header) {
                    for record in view.records(buffer, scope.decompressed_size_max)? {
                        let record = record?;
                        if let Some(key) = record.key {
                            newest.offsets.insert(hash(&newest.seed, key), record.offset);
                        }
                    }
                }
                newest.mapped_to = header.next_offset();
                Ok(true)
            })?;
            if is_full {
                break;
            }
        }
        Ok(newest)
    }

    /// Returns the offset below which all keys are known.
    pub(super) fn mapped_to(&self) -> i64 {
        self.mapped_to
    }

    /// Returns whether a newer record has the same key.
    pub(super) fn replaces(&self, key: &[u8], offset: i64) -> bool {
        self.offsets.get(&hash(&self.seed, key)).is_some_and(|newest| *newest > offset)
    }
}

fn hash(seed: &[u8; 16], key: &[u8]) -> [u64; 2] {
    let mut hasher = SipHasher13::new_with_key(seed);
    hasher.write(key);
    let hash = hasher.finish128();
    [hash.h1, hash.h2]
}
