//! The durable state of a transaction shard: the state of each transactional id.
//!
//! Only replay changes it. The undo log keeps the previous value of every uncommitted change, so a failed append can be
//! reverted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use headwater_protocol::DecodeError;

use super::records;
use super::state::TransactionState;
use super::transaction::Transaction;
use crate::shard::{Name, ReplayError, SnapshotChunk};

/// The last record of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
struct StoredTransaction {
    position: i64,
    transaction: Transaction,
    /// Counts the distinct states of this id. A record that repeats the last state does not increase it.
    revision: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct DurableState {
    /// Boxed, because ascending ids leave the nodes of the map half empty.
    ids: BTreeMap<Name, Box<StoredTransaction>>,
    /// The number of ids in the state PrepareCommit.
    committing: usize,
    /// The offset of the first record of an unknown type. Compaction must keep the log from there on.
    foreign_from: Option<i64>,
    /// Uncommitted changes with the previous value, oldest first.
    undo_log: VecDeque<(i64, Name, Option<Box<StoredTransaction>>)>,
}

impl DurableState {
    /// Applies a record. Returns the transactional id that it belongs to.
    pub(super) fn replay(
        &mut self,
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Name>, ReplayError> {
        let damaged = |what: String| ReplayError::Damaged { offset, what };
        let undecodable = |error: DecodeError| damaged(error.to_string());
        let Some(id) = records::decode_id(key).map_err(undecodable)? else {
            self.foreign_from.get_or_insert(offset);
            return Ok(None);
        };
        let new = match value.map(records::decode).transpose().map_err(undecodable)? {
            Some(None) => return Err(damaged("unknown transaction state".to_owned())),
            Some(Some(transaction)) => {
                transaction.validate().map_err(damaged)?;
                let revision = match self.ids.get(&id) {
                    Some(kept) if kept.transaction == transaction => kept.revision,
                    Some(kept) => kept.revision + 1,
                    None => 1,
                };
                Some(StoredTransaction { position: offset, transaction, revision })
            }
            None => None,
        };
        let previous = self.put(&id, new.map(Box::new));
        self.undo_log.push_back((offset, id.clone(), previous));
        Ok(Some(id))
    }

    fn put(&mut self, id: &Name, new: Option<Box<StoredTransaction>>) -> Option<Box<StoredTransaction>> {
        let count = |kept: Option<&StoredTransaction>| {
            usize::from(kept.is_some_and(|kept| kept.transaction.state == TransactionState::PrepareCommit))
        };
        self.committing += count(new.as_deref());
        let previous = match new {
            Some(new) => self.ids.insert(id.clone(), new),
            None => self.ids.remove(id),
        };
        self.committing -= count(previous.as_deref());
        previous
    }

    /// Returns whether a transaction may have its commit marker in some partitions, but not in all.
    pub(super) fn is_committing(&self) -> bool {
        self.committing > 0
    }

    /// Everything below `offset` is committed: its undo log entries are no longer needed.
    pub(super) fn committed(&mut self, offset: i64) {
        while self.undo_log.front().is_some_and(|(position, ..)| *position < offset) {
            self.undo_log.pop_front();
        }
    }

    /// Reverts everything replayed at `offset` and after. Returns the affected ids.
    pub(super) fn revert(&mut self, offset: i64) -> BTreeSet<Name> {
        let mut ids = BTreeSet::new();
        while let Some((_, id, previous)) = self.undo_log.pop_back_if(|(position, ..)| *position >= offset) {
            self.put(&id, previous);
            ids.insert(id);
        }
        ids
    }

    pub(super) fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id).map(|kept| &kept.transaction)
    }

    /// Returns the number of states the id has had since the shard was loaded, or since the id was last removed.
    pub(super) fn revision(&self, id: &str) -> u64 {
        self.ids.get(id).map_or(0, |kept| kept.revision)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, &Transaction)> {
        self.ids.iter().map(|(id, kept)| (id, &kept.transaction))
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    /// Returns the lowest offset of the records that make up the current state.
    pub(super) fn oldest_needed(&self) -> Option<i64> {
        self.ids.values().map(|kept| kept.position).chain(self.foreign_from).min()
    }

    /// Returns the state as records, starting after the id `after`.
    pub(super) fn snapshot(&self, after: Option<&Name>, bytes_max: usize) -> SnapshotChunk<Name> {
        let from = after.map_or(Unbounded, Excluded);
        let mut written = Vec::new();
        let mut bytes = 0;
        for (id, kept) in self.ids.range::<Name, _>((from, Unbounded)) {
            // The state was decoded from a record, so it can be encoded as one.
            let Ok(record) = records::record(id, &kept.transaction) else { continue };
            bytes += record.size();
            written.push(record);
            if bytes >= bytes_max {
                return SnapshotChunk { records: written, next: Some(id.clone()) };
            }
        }
        SnapshotChunk { records: written, next: None }
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        if !self.undo_log.iter().map(|(position, ..)| *position).is_sorted() {
            return Err("the undo log is not sorted by offset".to_owned());
        }
        self.iter().try_for_each(|(id, one)| one.validate().map_err(|flaw| format!("{id}: {flaw}")))
    }
}
