//! Random task scheduling, based on the seed.
//!
//! tokio's single thread polls tasks in the order in which they were woken. A future wrapped in [`Interleaved`]
//! sometimes skips its turn for a few rounds, so that other tasks run before it. The seed also determines how often
//! this happens. While a machine is paused, its tasks are not polled.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::SimEnv;
use super::current::within;
use crate::sync::{Mutex, MutexGuard};

/// Longest delay of a poll, in rounds of the queue.
const ROUNDS_MAX: u32 = 4;

/// Generates random delays. Clones share one generator.
#[derive(Debug, Clone)]
pub(super) struct Schedule(Arc<Mutex<DelayGenerator>>);

#[derive(Debug)]
struct DelayGenerator {
    random: SmallRng,
    /// Percentage of polls that are delayed.
    percent: u32,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let percent = [0, 5, 25, 60][random.random_range(0..4)];
        Self(Arc::new(Mutex::new(DelayGenerator { random, percent })))
    }

    /// Returns by how many rounds to delay the next poll; usually 0.
    pub(super) fn delay(&self) -> u32 {
        let mut draw = self.draw();
        let percent = draw.percent;
        if draw.random.random_range(0..100) < percent { draw.random.random_range(1..=ROUNDS_MAX) } else { 0 }
    }

    fn draw(&self) -> MutexGuard<'_, DelayGenerator> {
        self.0.lock()
    }
}

/// A future of a machine whose polls are randomly delayed.
pub(super) struct Interleaved<F> {
    /// `Some` until it is dropped.
    future: Option<Pin<Box<F>>>,
    machine: SimEnv,
    /// Remaining rounds before the current poll; `None` if there is no pending one.
    waiting: Option<u32>,
}

impl<F: Future> Interleaved<F> {
    pub(super) fn new(future: F, machine: SimEnv) -> Self {
        Self { future: Some(Box::pin(future)), machine, waiting: None }
    }
}

impl<F: Future> Future for Interleaved<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.machine.process().is_held(context.waker()) {
            return Poll::Pending;
        }
        let rounds = match self.waiting {
            Some(rounds) => rounds,
            None => self.machine.schedule().delay(),
        };
        if rounds > 0 {
            self.waiting = Some(rounds - 1);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.waiting = None;
        let Self { future, machine, .. } = &mut *self;
        let future = future.as_mut().expect("the future is there until it is dropped");
        within(machine, || future.as_mut().poll(context))
    }
}

impl<F> Drop for Interleaved<F> {
    /// Drops the future as part of the machine, so that tasks spawned by destructors belong to it, too.
    fn drop(&mut self) {
        let future = self.future.take();
        within(&self.machine, || drop(future));
    }
}

/// Yields `rounds` times.
pub(super) async fn yield_times(rounds: u32) {
    for _ in 0..rounds {
        tokio::task::yield_now().await;
    }
}
