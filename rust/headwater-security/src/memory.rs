//! How the memory of a node is divided. All [budgets](crate::budget) of both ports get their size from here.
//!
//! The process itself needs about 32 MiB. Half of the memory is for work in progress, which gains nothing from more
//! than 2 GiB. Nearly half is for state.

const MIB: usize = 1 << 20;
/// With this much memory, each [`Part`] and each limit has its full size.
const FULL_MIB: usize = 4096;
/// With less memory, only the state shrinks, because ordinary requests must still fit.
const SMALL_MIB: usize = 256;
const PROCESS_BYTES: usize = 32 * MIB;

/// The memory of a node or of a separate HTTP server, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory(pub usize);

/// A kind of work in progress.
#[derive(Clone, Copy, Debug)]
pub enum Part {
    /// The buffers of connections to the Kafka port.
    Connections,
    /// Requests to the Kafka port.
    Requests,
    /// Their responses.
    Responses,
    /// The fetch sessions of consumers.
    FetchSessions,
    /// One decompressed batch.
    Decompression,
    /// The keys of the partition that is being compacted.
    Compaction,
    /// HTTP bodies, and the records in them.
    HttpRequests,
    /// HTTP responses.
    HttpResponses,
    /// Pages, tails and downloads.
    HttpReads,
}

impl Memory {
    /// The least memory with which only the state can still grow.
    pub const FULL: Memory = Memory(FULL_MIB * MIB);

    /// Returns the bytes for groups, transactions, topics and producer ids.
    pub fn state(self) -> usize {
        (self.0 / 2).saturating_sub(PROCESS_BYTES).max(MIB)
    }

    /// Returns the bytes for a part.
    pub fn of(self, part: Part) -> usize {
        // With 256 MiB for the headers of HTTP requests, these add up to half of `FULL_MIB`.
        let full_mib = match part {
            Part::FetchSessions | Part::HttpResponses => 64,
            Part::Connections | Part::Compaction => 128,
            Part::Responses | Part::HttpRequests => 192,
            Part::Requests | Part::Decompression => 256,
            Part::HttpReads => 512,
        };
        self.scale(full_mib * MIB)
    }

    /// Returns a limit of a single request, which is `full` on a large node. It shrinks with the parts, but only to a
    /// quarter. Below that, fewer requests run at a time.
    pub fn limit(self, full: usize) -> usize {
        self.scale(full).max(full / 4)
    }

    fn scale(self, full: usize) -> usize {
        full * (self.0 / MIB).clamp(SMALL_MIB, FULL_MIB) / FULL_MIB
    }
}
