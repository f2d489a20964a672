//! The metadata log as openraft's log storage.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, RaftTypeConfig};

use super::frame::Frame;
use super::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig};
use super::wal::Wal;

/// The maximum number of entries in one response to a follower that is behind.
const READ_ENTRIES_MAX: u64 = 1024;

/// Reads and writes the log for openraft.
#[derive(Clone)]
pub(super) struct LogStore {
    wal: Wal,
}

impl LogStore {
    pub(super) fn new(wal: Wal) -> LogStore {
        LogStore { wal }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        self.wal.read(range)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.wal.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        self.wal.read(start..end.min(start.saturating_add(READ_ENTRIES_MAX)))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let status = self.wal.status();
        Ok(LogState { last_purged_log_id: status.purged, last_log_id: status.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        self.wal.election_pause().after(self.wal.write_durably(Frame::Vote(*vote))).await
    }

    /// Not synced separately. If a power cut loses it, the next leader determines the committed index again before it
    /// serves any request.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        self.wal.write_lazily(Frame::Committed(committed))
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        Ok(self.wal.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = <TypeConfig as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.wal.write(entries.into_iter().map(Frame::Entry).collect(), callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        self.wal.write_durably(Frame::TruncateAfter(last_log_id)).await
    }

    async fn purge(&mut self, log_id: RaftLogId) -> Result<(), io::Error> {
        self.wal.purge(log_id).await
    }
}
