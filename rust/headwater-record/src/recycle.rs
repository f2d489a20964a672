//! A pool of large buffers, which are returned to it when their last reader drops them.
//!
//! New memory from the system costs a page fault per 4 KiB and is not in the processor's caches. A stream of buffers of
//! similar size is faster if they are reused.

#![expect(clippy::disallowed_types, reason = "this crate cannot import the locks of headwater-env")]

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

/// Capacities are rounded up to multiples of this, so that a buffer also fits slightly larger requests. Smaller
/// buffers are cheap to allocate, so they are neither rounded up nor kept.
const GRAIN_BYTES: usize = 256 * 1024;
/// A buffer is only reused if its capacity is at most this many times the requested one.
const CAPACITY_FACTOR_MAX: usize = 4;

/// A pool of buffers. Clones share it. When the last clone is dropped, unused buffers are freed, and the others as
/// soon as they are no longer used.
#[derive(Clone, Debug)]
pub struct Recycler {
    pool: Arc<Pool>,
}

#[derive(Debug)]
struct Pool {
    bytes_max: usize,
    // The most recently returned buffer is at the back. It is probably still in the processor's caches.
    free: Mutex<VecDeque<Vec<u8>>>,
}

struct Shared {
    buffer: Vec<u8>,
    pool: Weak<Pool>,
}

impl Recycler {
    /// Creates a pool that keeps at most `bytes_max` bytes of unused buffers.
    pub fn new(bytes_max: usize) -> Recycler {
        Recycler { pool: Arc::new(Pool { bytes_max, free: Mutex::default() }) }
    }

    /// Returns an empty buffer with at least `capacity` bytes, reused if possible. The capacity is never much larger
    /// than requested, because a reader of a small part keeps the whole buffer in memory.
    pub fn take(&self, capacity: usize) -> Vec<u8> {
        if capacity < GRAIN_BYTES {
            return Vec::with_capacity(capacity);
        }
        let rounded = capacity.next_multiple_of(GRAIN_BYTES);
        let fits = |buffer: &Vec<u8>| {
            (capacity..=rounded.saturating_mul(CAPACITY_FACTOR_MAX)).contains(&buffer.capacity())
        };
        let mut free = self.pool.free();
        let used = free.iter().rposition(fits).and_then(|index| free.remove(index));
        drop(free);
        used.unwrap_or_else(|| Vec::with_capacity(rounded))
    }

    /// Converts a buffer into shared bytes. The buffer returns to the pool when the last clone or slice is dropped.
    pub fn share(&self, buffer: Vec<u8>) -> Bytes {
        Bytes::from_owner(Shared { buffer, pool: Arc::downgrade(&self.pool) })
    }
}

impl Pool {
    fn free(&self) -> MutexGuard<'_, VecDeque<Vec<u8>>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, mut buffer: Vec<u8>) {
        if !(GRAIN_BYTES..=self.bytes_max).contains(&buffer.capacity()) {
            return;
        }
        buffer.clear();
        let mut dropped = Vec::new();
        let mut free = self.free();
        free.push_back(buffer);
        let mut kept: usize = free.iter().map(Vec::capacity).sum();
        // Drop the buffers that were unused for the longest time.
        while kept > self.bytes_max
            && let Some(oldest) = free.pop_front()
        {
            kept -= oldest.capacity();
            dropped.push(oldest);
        }
        // `dropped` is freed after the lock is released, because returning memory to the system is slow.
        drop(free);
    }
}

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.upgrade() {
            pool.put(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(recycler: &Recycler, length: usize) -> Bytes {
        let mut buffer = recycler.take(length);
        assert!(buffer.is_empty() && buffer.capacity() >= length);
        buffer.resize(length, 7);
        recycler.share(buffer)
    }

    fn kept(recycler: &Recycler) -> usize {
        recycler.pool.free().iter().map(Vec::capacity).sum()
    }

    #[test]
    fn a_buffer_is_returned_when_its_last_slice_is_dropped() {
        let recycler = Recycler::new(1 << 20);
        let first = filled(&recycler, GRAIN_BYTES);
        let address = first.as_ptr();
        let slice = first.slice(10..20);
        drop(first);
        assert_ne!(
            filled(&recycler, GRAIN_BYTES).as_ptr(),
            address,
            "a buffer is not reused while a slice exists"
        );
        recycler.pool.free().clear();
        assert_eq!(*slice, [7; 10]);
        drop(slice);
        let again = filled(&recycler, GRAIN_BYTES);
        assert_eq!((again.as_ptr(), again.len()), (address, GRAIN_BYTES));
    }

    #[test]
    fn the_pool_size_is_limited() {
        let recycler = Recycler::new(3 * GRAIN_BYTES);
        let many: Vec<Bytes> = (0..10).map(|_| filled(&recycler, GRAIN_BYTES)).collect();
        drop(many);
        assert_eq!(kept(&recycler), 3 * GRAIN_BYTES);
        drop(filled(&recycler, 4 * GRAIN_BYTES));
        assert!(kept(&recycler) <= 3 * GRAIN_BYTES);
    }

    #[test]
    fn unused_sizes_are_dropped_first() {
        let recycler = Recycler::new(4 * GRAIN_BYTES);
        drop([filled(&recycler, GRAIN_BYTES), filled(&recycler, GRAIN_BYTES)]);
        drop([filled(&recycler, 2 * GRAIN_BYTES), filled(&recycler, 2 * GRAIN_BYTES)]);
        let sizes: Vec<usize> = recycler.pool.free().iter().map(Vec::capacity).collect();
        assert_eq!(sizes, [2 * GRAIN_BYTES; 2]);
    }

    #[test]
    fn a_small_request_does_not_take_a_large_buffer() {
        let recycler = Recycler::new(64 * GRAIN_BYTES);
        drop(filled(&recycler, 32 * GRAIN_BYTES));
        let small = filled(&recycler, GRAIN_BYTES);
        assert_eq!(kept(&recycler), 32 * GRAIN_BYTES);
        drop(small);
        assert!(filled(&recycler, 9 * GRAIN_BYTES).len() == 9 * GRAIN_BYTES);
        assert_eq!(kept(&recycler), 33 * GRAIN_BYTES);
    }

    #[test]
    fn small_buffers_are_neither_rounded_up_nor_kept() {
        let recycler = Recycler::new(8 * GRAIN_BYTES);
        drop([recycler.share(Vec::new()), filled(&recycler, 1), filled(&recycler, GRAIN_BYTES - 1)]);
        assert!(recycler.pool.free().is_empty());
        assert!(recycler.take(1000).capacity() < GRAIN_BYTES);
    }

    #[test]
    fn buffers_outlive_their_recycler() {
        let recycler = Recycler::new(1 << 20);
        let bytes = filled(&recycler, 100);
        drop(recycler);
        assert_eq!(*bytes, [7; 100]);
    }
}
