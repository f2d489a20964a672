//! The async runtime for openraft: tokio, with tasks and random numbers from [`headwater_env::ambient`].
//!
//! openraft spawns tasks and generates random numbers without an `Env` argument. With this runtime its tasks belong to
//! the simulated machine on which they were started, and its election timeouts are determined by the seed.

use std::future::Future;
use std::time::Duration;

use headwater_env::{TaskError, TaskHandle, ambient};
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::timeouts::{ANSWER_TIMEOUT, ELECTION_MIN_MS, HEARTBEAT_MS, WRITE_TIMEOUT};

/// The tokio runtime, with tasks and random numbers that a simulation can control.
#[derive(Debug)]
pub(crate) struct QuorumRuntime(TokioRuntime);

impl AsyncRuntime for QuorumRuntime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = TaskHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        ambient::spawn("metadata-raft", future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        // openraft has no settings for these timeouts. It waits for a vote as long as the shortest election timeout, but
        // a member must sync its vote first. It waits for a heartbeat as long as their interval, but the link may be
        // slower.
        let duration = match u64::try_from(duration.as_millis()) {
            Ok(ELECTION_MIN_MS) => WRITE_TIMEOUT,
            Ok(HEARTBEAT_MS) => ANSWER_TIMEOUT,
            _ => duration,
        };
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        matches!(error, TaskError::Panicked { .. })
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SmallRng::seed_from_u64(ambient::random_u64())
    }

    fn new(threads: usize) -> Self {
        QuorumRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
