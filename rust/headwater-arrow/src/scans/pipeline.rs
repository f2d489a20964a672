//! Runs the pieces of a pass on a pool, and returns them in order.
//!
//! **The result of another thread is only a shortcut.** The calling thread has the state of the pass: the schemas that
//! it has seen, and its warnings. A [`Worker`] is a copy of that state. It gives up if a piece has an error, would
//! change the state, or is too large to wait in memory. The calling thread then processes that piece itself, in order.
//! So rows, warnings and the first error are those of one thread that reads everything in order.

use std::collections::VecDeque;
use std::sync::Arc;

use super::error::ScanError;
use super::pieces::{Piece, Pieces, Step};
use super::plan::ScanPlan;
use crate::interrupt::Interrupt;
use crate::pool::{PoolHandle, Task};
use crate::sources::TopicSource;

/// The calling thread does the first pieces itself, up to this size, so that a small read starts no threads.
const SINGLE_THREAD_BYTES: usize = 128 << 10;
/// The most memory for the result of one piece that waits for its turn.
const RESULT_BYTES_MAX: usize = 32 << 20;

/// Works on pieces, with a copy of the state of a pass.
pub(super) trait Worker: Send + 'static {
    type Output: Send + 'static;

    /// Returns the result for a piece, and charges its memory to `budget`. `None` leaves it to the calling thread.
    fn run(&mut self, piece: &Piece, budget: &mut Budget) -> Option<Self::Output>;
}

/// The memory of the result of one piece.
pub(super) struct Budget {
    bytes: usize,
    bytes_max: usize,
}

impl Budget {
    /// Adds `bytes`. Returns `None` if that exceeds the budget.
    pub(super) fn charge(&mut self, bytes: usize) -> Option<()> {
        self.bytes += bytes;
        (self.bytes <= self.bytes_max).then_some(())
    }
}

/// The result of a task on the pool.
struct Finished<W: Worker> {
    worker: W,
    /// The [`Pipeline::generation`] in which the task was started.
    generation: u64,
    /// The memory that the worker has charged to its budget.
    result_bytes: usize,
    /// `None` if the worker has given up.
    output: Option<W::Output>,
}

/// A step that was read ahead.
struct Waiting<W: Worker> {
    step: Result<Step, ScanError>,
    task: Option<Task<Finished<W>>>,
}

/// A step, with the result of a worker if the step is a piece that the pool has processed.
pub(super) type Next<W> = Option<(Step, Option<<W as Worker>::Output>)>;

pub(super) struct Pipeline<W: Worker> {
    pub(super) pieces: Pieces,
    handle: PoolHandle,
    interrupt: Arc<dyn Interrupt>,
    waiting: VecDeque<Waiting<W>>,
    /// Workers that can take another piece. They keep their buffers, and the order of the JSON keys that they have
    /// seen.
    idle: Vec<W>,
    /// Incremented whenever the workers are replaced.
    generation: u64,
    result_bytes_max: usize,
    /// The stored bytes that were returned so far.
    taken_bytes: usize,
    /// How many steps may wait. It grows with each step, so that a reader who stops early wastes little work.
    window: usize,
}

impl<W: Worker> Pipeline<W> {
    pub(super) fn new(pieces: Pieces, plan: &ScanPlan) -> Pipeline<W> {
        Pipeline {
            pieces,
            handle: PoolHandle::new(&plan.pool),
            interrupt: plan.interrupt.clone(),
            waiting: VecDeque::new(),
            idle: Vec::new(),
            generation: 0,
            result_bytes_max: RESULT_BYTES_MAX.min(plan.limits.decompressed / 8),
            taken_bytes: 0,
            window: 2,
        }
    }

    /// Gives further pieces to new workers. The results of the old ones stay valid.
    pub(super) fn replace_workers(&mut self) {
        self.generation += 1;
        let old = std::mem::take(&mut self.idle);
        self.discard(old);
    }

    /// Replaces the workers, and drops their results for the pieces that were read ahead.
    pub(super) fn redo_waiting(&mut self) {
        self.replace_workers();
        self.waiting.iter_mut().for_each(|waiting| waiting.task = None);
    }

    /// Returns the next step. `fork` creates a worker from the current state.
    pub(super) fn next(
        &mut self,
        source: &mut dyn TopicSource,
        fork: &dyn Fn() -> W,
    ) -> Result<Next<W>, ScanError> {
        let uses_pool = self.handle.pool.threads() > 1
            && self.taken_bytes >= SINGLE_THREAD_BYTES.min(self.pieces.bytes_max());
        // Waiting for the network would hold back the results that are ready.
        while self.waiting.is_empty()
            || uses_pool && self.waiting.len() < self.window && self.pieces.has_arrived(source)
        {
            match self.pieces.next(source, &*self.interrupt).transpose() {
                None => break,
                Some(Err(error @ ScanError::Interrupted(_))) => return Err(error),
                Some(step) => self.waiting.push_back(Waiting { step, task: None }),
            }
        }
        if uses_pool && (self.waiting.len() > 1 || !self.pieces.is_empty()) {
            self.start_tasks(fork);
            self.window = (self.window + 2).min(self.handle.pool.tasks_max());
        }
        let Some(Waiting { step, task }) = self.waiting.pop_front() else { return Ok(None) };
        let finished = task.map(|task| task.wait(&*self.interrupt)).transpose()?;
        let result_bytes = finished.as_ref().map_or(0, |finished| finished.result_bytes);
        if let Ok(Step::Piece(piece)) = &step {
            self.taken_bytes += piece.stored.bytes();
            // Aim at a third of the budget, because later records may expand more.
            self.pieces.adapt(piece, result_bytes, self.result_bytes_max / 3);
        }
        let Some(Finished { worker, generation, output, .. }) = finished else {
            return Ok(Some((step?, None)));
        };
        // A worker that has given up may be in the middle of a piece, so it is not reused.
        if output.is_some() && generation == self.generation {
            self.idle.push(worker);
        } else {
            self.discard(vec![worker]);
        }
        Ok(Some((step?, output)))
    }

    /// Frees workers on the pool, because those of a wide table have many small parts.
    fn discard(&self, workers: Vec<W>) {
        if !workers.is_empty() {
            self.handle.spawn(move || drop(workers));
        }
    }

    fn start_tasks(&mut self, fork: &dyn Fn() -> W) {
        for waiting in self.waiting.iter_mut().filter(|waiting| waiting.task.is_none()) {
            let Ok(Step::Piece(piece)) = &waiting.step else { continue };
            if !self.handle.are_available() {
                return;
            }
            let piece = piece.clone();
            let mut worker = self.idle.pop().unwrap_or_else(fork);
            let generation = self.generation;
            let mut budget = Budget { bytes: 0, bytes_max: self.result_bytes_max };
            let run = move || {
                let output = worker.run(&piece, &mut budget);
                Finished { worker, generation, result_bytes: budget.bytes, output }
            };
            waiting.task = Some(self.handle.spawn(run));
        }
    }
}
