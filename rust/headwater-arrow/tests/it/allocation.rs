//! Counts the memory that the current thread holds. The fuzz targets use this file too.
//!
//! It counts capacity, which can be twice the memory in use. It does not see what C code, such as zstd, allocates.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The current and the highest number of bytes since the measurement began.
    static BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(change: isize) {
    let (held, peak) = BYTES.get();
    let held = held.saturating_add(change);
    BYTES.set((held, peak.max(held)));
}

// SAFETY: passes everything to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller's promise about `layout` is passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: as above, and `pointer` came from the same allocator.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Runs `work`, and panics if it holds more than `bytes_max` at any time.
pub(crate) fn within<T>(what: &str, bytes_max: usize, work: impl FnOnce() -> T) -> T {
    BYTES.set((0, 0));
    let result = work();
    let peak = BYTES.get().1 as usize;
    assert!(peak <= bytes_max, "{what}: {peak} bytes of memory exceed the limit of {bytes_max}");
    result
}
