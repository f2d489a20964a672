//! The boundaries of the batches in a [`Slice`], for readers that choose batches without reading their records.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use headwater_record::BatchHeader;

use crate::scan::{Found, Walk};
use crate::types::Slice;

/// A complete batch of a slice.
#[derive(Clone, Copy, Debug)]
pub struct SliceBatch {
    /// Its position in the file.
    pub position: u64,
    /// Its header.
    pub header: BatchHeader,
    /// Whether it belongs to one of the transactions in [`Slice::aborted`].
    pub is_aborted: bool,
}

impl Slice {
    /// Returns the complete batches, reading only their headers. It ends early at a header that is unreadable; a read
    /// that starts there reports the error.
    pub fn batches(&self) -> impl Iterator<Item = SliceBatch> {
        let end = self.position + self.length;
        let mut walk = self.file.as_deref().map(|file| Walk::new(file, self.position, end));
        let mut ahead = self.aborted.clone();
        let mut open = BTreeSet::new();
        ahead.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        std::iter::from_fn(move || {
            let Found { position, header } = walk.as_mut()?.next().ok()??;
            while let Some(next) = ahead.pop_if(|next| next.first_offset <= header.last_offset()) {
                open.insert(next.producer_id);
            }
            let is_aborted = header.is_transactional() && open.contains(&header.producer_id);
            // A producer has one transaction at a time, so its next marker ends the aborted one.
            if header.is_control() {
                open.remove(&header.producer_id);
            }
            Some(SliceBatch { position, header, is_aborted })
        })
    }
}
