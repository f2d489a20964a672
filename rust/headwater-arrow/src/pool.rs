//! The threads that decompress, infer, decode and encode.
//!
//! The calling thread keeps everything that has an order: it cuts the work into tasks, and takes their results in the
//! order in which it has started them. So a result never depends on the number of threads.

use std::num::NonZeroUsize;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Weak};

use headwater_env::sync::Mutex;
use rayon_core::{ThreadPool, ThreadPoolBuilder};

use crate::interrupt::{CHECK_INTERVAL, Interrupt, Interruption};

/// The stack size of a main thread, because nested values are decoded recursively.
const STACK_BYTES: usize = 8 << 20;

/// A pool of threads that only run while the pool is in use. Clones share them.
///
/// The default has one thread, which means that the calling thread does all the work.
#[derive(Clone, Debug)]
pub struct Pool {
    threads: usize,
    running: Arc<Mutex<Weak<ThreadPool>>>,
}

impl Default for Pool {
    fn default() -> Pool {
        Pool::new(1)
    }
}

impl Pool {
    /// The largest number of threads.
    pub const THREADS_MAX: usize = 256;

    /// Creates a pool of 1 to [`Pool::THREADS_MAX`] threads. Starts none yet.
    pub fn new(threads: usize) -> Pool {
        Pool { threads: threads.clamp(1, Pool::THREADS_MAX), running: Arc::default() }
    }

    /// Returns the number of cores that this process may use. The limit of its container counts.
    pub fn available_threads() -> usize {
        std::thread::available_parallelism().map_or(1, NonZeroUsize::get).min(Pool::THREADS_MAX)
    }

    /// Returns the number of threads.
    pub fn threads(&self) -> usize {
        self.threads
    }

    /// Returns how many tasks keep all threads busy while the calling thread waits for the oldest one.
    pub(crate) fn tasks_max(&self) -> usize {
        self.threads + self.threads / 2 + 2
    }

    /// Returns the running threads; `None` if the calling thread must work alone, because the pool has one thread or
    /// the system cannot start more.
    fn start(&self) -> Option<Arc<ThreadPool>> {
        if self.threads == 1 {
            return None;
        }
        let mut running = self.running.lock();
        if let Some(threads) = running.upgrade() {
            return Some(threads);
        }
        let builder = ThreadPoolBuilder::new()
            .num_threads(self.threads)
            .stack_size(STACK_BYTES)
            .thread_name(|_| "headwater-pool".to_owned());
        let threads = Arc::new(builder.build().ok()?);
        *running = Arc::downgrade(&threads);
        Some(threads)
    }
}

/// One user of a pool. Its first task starts the threads, and they keep running until it is dropped.
pub(crate) struct PoolHandle {
    pub(crate) pool: Pool,
    threads: std::cell::OnceCell<Option<Arc<ThreadPool>>>,
}

impl PoolHandle {
    pub(crate) fn new(pool: &Pool) -> PoolHandle {
        PoolHandle { pool: pool.clone(), threads: std::cell::OnceCell::new() }
    }

    /// Returns whether other threads can take tasks.
    pub(crate) fn are_available(&self) -> bool {
        self.threads().is_some()
    }

    fn threads(&self) -> Option<&ThreadPool> {
        self.threads.get_or_init(|| self.pool.start()).as_deref()
    }

    /// Starts `work` after the earlier tasks. Without other threads, it runs now.
    pub(crate) fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        let (sender, result) = sync_channel(1);
        let is_wanted = Arc::new(());
        let wanted = Arc::downgrade(&is_wanted);
        let run: Box<dyn FnOnce() + Send> = Box::new(move || {
            if wanted.strong_count() > 0 {
                sender.send(catch_unwind(AssertUnwindSafe(work))).ok();
            }
        });
        match self.threads() {
            Some(threads) => threads.spawn_fifo(run),
            None => run(),
        }
        Task { result, _is_wanted: is_wanted }
    }
}

/// Work on a pool. If it is dropped before it has begun, it never runs.
pub(crate) struct Task<T> {
    result: Receiver<std::thread::Result<T>>,
    _is_wanted: Arc<()>,
}

impl<T> Task<T> {
    /// Waits for the result. A panic of the work continues here.
    pub(crate) fn wait(self, interrupt: &dyn Interrupt) -> Result<T, Interruption> {
        loop {
            match self.result.recv_timeout(CHECK_INTERVAL) {
                Ok(result) => return Ok(result.unwrap_or_else(|panic| resume_unwind(panic))),
                Err(_) => interrupt.check()?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interrupt::{CancelFlag, Uninterrupted};

    #[test]
    fn clones_share_threads_that_end_with_their_last_user() {
        let pool = Pool::new(2);
        let users = [PoolHandle::new(&pool), PoolHandle::new(&pool.clone())];
        for workers in &users {
            let name = workers.spawn(|| std::thread::current().name().map(str::to_owned));
            assert_eq!(name.wait(&Uninterrupted), Ok(Some("headwater-pool".to_owned())));
        }
        assert_eq!(pool.running.lock().strong_count(), 2);
        drop(users);
        assert_eq!(pool.running.lock().strong_count(), 0);
    }

    #[test]
    fn a_wait_can_be_interrupted_and_a_panic_reaches_the_caller() {
        let workers = PoolHandle::new(&Pool::new(2));
        let flag = CancelFlag::new();
        let (_sender, never) = sync_channel::<()>(0);
        flag.cancel();
        assert_eq!(workers.spawn(move || never.recv().is_ok()).wait(&flag), Err(Interruption::Cancelled));
        let failing = workers.spawn(|| panic!("on purpose"));
        assert!(catch_unwind(AssertUnwindSafe(|| failing.wait(&Uninterrupted))).is_err());
    }
}
