//! The memory for the requests of all connections. It is reserved before a request is received.
//!
//! ```text
//!   tiny    no reservation: fits into the buffer of its connection
//!   small   shared part, or else the part for small requests
//!   large   shared part
//! ```
//!
//! Large requests that arrive slowly can occupy the whole shared part. Heartbeats, elections and usual writes then
//! still get through, using the part for small requests. The slow requests are dropped once others have waited for a
//! moment.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The largest tiny request, in bytes.
pub(crate) const TINY_BYTES_MAX: usize = 8 * 1024;
/// `1 / SMALL_SHARE` of the memory is reserved for small requests.
const SMALL_SHARE: usize = 8;
/// How many small requests always fit into their part.
const SMALL_REQUESTS_MIN: usize = 32;
/// How long a request waits for memory before slow requests are dropped.
const WAIT_BEFORE_SHORTAGE: Duration = Duration::from_secs(1);

/// Memory that is reserved for a request until this is dropped.
pub(crate) type Reservation = OwnedSemaphorePermit;

/// The memory for requests, one permit per byte.
#[derive(Debug, Clone)]
pub(crate) struct RequestMemory {
    shared: Part,
    for_small: Part,
    /// Notified while a request waits.
    shortage: Arc<Notify>,
}

#[derive(Debug, Clone)]
struct Part {
    free: Arc<Semaphore>,
    bytes: usize,
}

impl RequestMemory {
    /// Creates a budget of `bytes`.
    pub(crate) fn new(bytes: usize) -> RequestMemory {
        // A request can take at most u32::MAX permits at once, so more would be useless.
        let bytes = bytes.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        let for_small = bytes / SMALL_SHARE;
        let part = |bytes| Part { free: Arc::new(Semaphore::new(bytes)), bytes };
        RequestMemory {
            shared: part(bytes - for_small),
            for_small: part(for_small),
            shortage: Arc::default(),
        }
    }

    /// Reserves memory for a request of `length` bytes, if there is enough.
    pub(crate) fn try_reserve(&self, length: usize) -> Option<Reservation> {
        self.shared.try_reserve(length).or_else(|| self.part_of(length).try_reserve(length))
    }

    /// Reserves memory for a request of `length` bytes, and waits until there is enough.
    pub(crate) async fn reserve(&self, length: usize) -> io::Result<Reservation> {
        if let Some(reserved) = self.try_reserve(length) {
            return Ok(reserved);
        }
        let part = self.part_of(length);
        let mut reserving = pin!(part.free.clone().acquire_many_owned(part.permits(length)));
        loop {
            match tokio::time::timeout(WAIT_BEFORE_SHORTAGE, &mut reserving).await {
                Ok(reserved) => return reserved.map_err(io::Error::other),
                Err(_) => self.shortage.notify_waiters(),
            }
        }
    }

    /// Returns when another request has waited for memory for a while.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Returns the part in which a request waits for memory.
    fn part_of(&self, length: usize) -> &Part {
        let is_small = length <= self.for_small.bytes / SMALL_REQUESTS_MIN;
        if is_small { &self.for_small } else { &self.shared }
    }
}

impl Part {
    /// Returns the number of permits for a request. One that is larger than the memory takes all of it.
    fn permits(&self, length: usize) -> u32 {
        let counted = if length <= TINY_BYTES_MAX { 0 } else { length.min(self.bytes) };
        u32::try_from(counted).unwrap_or(u32::MAX)
    }

    fn try_reserve(&self, length: usize) -> Option<Reservation> {
        self.free.clone().try_acquire_many_owned(self.permits(length)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn large_requests_leave_room_for_small_ones() {
        let memory = RequestMemory::new(512 * MIB);
        let large: Vec<Reservation> = std::iter::from_fn(|| memory.try_reserve(100 * MIB)).collect();
        assert_eq!(large.len(), 4);
        let mut waiting = pin!(memory.reserve(100 * MIB));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        let small: Vec<Reservation> = std::iter::from_fn(|| memory.try_reserve(2 * MIB)).collect();
        assert!(small.len() >= SMALL_REQUESTS_MIN, "{}", small.len());
        let tiny = memory.reserve(TINY_BYTES_MAX);
        assert!(futures_util::poll!(pin!(tiny)).is_ready(), "tiny requests never wait");
        drop(large);
        drop(waiting.await.unwrap());
    }
}
