//! What a coordinator needs from its log. Implemented by partitions and, in tests, by a log in memory.

use bytes::BytesMut;
use headwater_coordinator::Rejection;
use headwater_log::Origin;

/// The log of one coordinator partition. Clones refer to the same log. The coordinator must be the only writer.
pub(crate) trait CoordinatorLog: Clone + Send + Sync + 'static {
    /// Returns the log start offset.
    fn start(&self) -> i64;

    /// Returns the log end offset.
    fn end(&self) -> i64;

    /// Returns the high watermark: everything below it is committed.
    fn high_watermark(&self) -> i64;

    /// Returns the size of the largest accepted batch, in bytes.
    fn batch_bytes_max(&self) -> usize;

    /// Appends one batch and returns the offset of its first record. If the append fails, no part of the batch is in
    /// the log.
    fn append(&self, batch: BytesMut, origin: Origin, now_ms: i64) -> Result<i64, Rejection>;

    /// Waits until everything below `offset` is committed.
    fn committed(&self, offset: i64) -> impl Future<Output = Result<(), LogGone>> + Send;

    /// Reads batches into `buffer`, replacing its content. Starts with the batch that contains `offset` and reads at
    /// least this one, otherwise about `bytes_max`; the last batch may be incomplete. Blocking.
    fn read(&self, offset: i64, bytes_max: usize, buffer: &mut Vec<u8>) -> Result<(), LogFailure>;

    /// Moves the log start offset up to `offset`, which must be committed. Older records may be deleted. Blocking.
    fn delete_before(&self, offset: i64) -> Result<(), LogFailure>;
}

/// The log will not commit any more: leadership was lost, the topic was deleted, or the data directory failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the log is no longer available")]
pub(crate) struct LogGone;

/// The log could not be read or trimmed; contains the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct LogFailure(pub(crate) String);
