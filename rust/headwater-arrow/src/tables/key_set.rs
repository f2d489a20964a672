//! The keys that a read selects. A record with another key is skipped before its value is touched.

use std::sync::Arc;

/// Keys as they are stored. `None` stands for the records without a key. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet(Arc<[Option<Vec<u8>>]>);

/// The order of a set. Lengths are compared first, because that is cheaper.
fn rank(key: Option<&[u8]>) -> Option<(usize, &[u8])> {
    key.map(|key| (key.len(), key))
}

impl KeySet {
    /// Creates the set of these keys.
    pub fn new(mut keys: Vec<Option<Vec<u8>>>) -> KeySet {
        keys.sort_unstable_by(|one, other| rank(one.as_deref()).cmp(&rank(other.as_deref())));
        keys.dedup();
        KeySet(keys.into())
    }

    /// Returns the keys.
    pub fn keys(&self) -> &[Option<Vec<u8>>] {
        &self.0
    }

    pub(crate) fn contains(&self, key: Option<&[u8]>) -> bool {
        self.0.binary_search_by(|own| rank(own.as_deref()).cmp(&rank(key))).is_ok()
    }

    /// Returns the keys that are in both sets.
    pub(crate) fn intersection(&self, other: &KeySet) -> KeySet {
        KeySet(self.0.iter().filter(|key| other.contains(key.as_deref())).cloned().collect())
    }
}
