//! Shares the worker threads between users.
//!
//! The runtime is fair to tasks, so a user with a thousand busy connections would make all others wait for a thousand
//! polls. After a slow poll, the connections of that user therefore take turns for a while. Otherwise this only reads the
//! clock. Polls take no time in the simulation, so connections never take turns there.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

use super::{Lease, User};

/// After this time, a poll starts no further request.
const SLICE: Duration = Duration::from_millis(5);
/// A poll counts as slow if its duration, multiplied by the number of its user's connections, exceeds this.
const ROUND_MAX: Duration = Duration::from_millis(100);
/// A shorter poll is never slow.
const SLOW_MIN: Duration = Duration::from_micros(250);
/// How many quick polls end the turns.
const QUICK_POLLS: usize = 16;

/// Times the polls of one connection.
pub(crate) struct Turns<'a> {
    env: &'a Env,
    user: &'a User,
    polled_at: Mutex<Instant>,
    is_over: AtomicBool,
}

impl<'a> Turns<'a> {
    pub(crate) fn new(env: &'a Env, user: &'a User) -> Self {
        Turns { env, user, polled_at: Mutex::new(env.now()), is_over: AtomicBool::new(false) }
    }

    /// Returns whether the connection should let other tasks run.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Relaxed)
    }

    /// Notes that a request has started, and checks whether the poll has used up its time. Only new requests make a
    /// poll longer, so `is_over` need not read the clock.
    pub(crate) fn note_request(&self) {
        self.is_over.store(self.elapsed() > SLICE, Relaxed);
    }

    fn elapsed(&self) -> Duration {
        self.env.now() - *self.polled_at.lock()
    }

    /// Runs the work of the connection.
    pub(crate) async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        let User { connections, polls_in_turns, .. } = self.user;
        let mut waiting: Option<BoxFuture<'_, Lease>> = None;
        poll_fn(|task| -> Poll<F::Output> {
            let mut turn = None;
            if waiting.is_some() || polls_in_turns.load(Relaxed) > 0 {
                turn = Some(ready!(waiting.get_or_insert_with(|| Box::pin(self.turn())).as_mut().poll(task)));
                waiting = None;
            }
            *self.polled_at.lock() = self.env.now();
            self.is_over.store(false, Relaxed);
            let progress = work.as_mut().poll(task);
            let elapsed = self.elapsed();
            if elapsed > SLOW_MIN && elapsed * connections.held() as u32 > ROUND_MAX {
                polls_in_turns.store(QUICK_POLLS, Relaxed);
            } else if turn.is_some() {
                polls_in_turns.store(polls_in_turns.load(Relaxed).saturating_sub(1), Relaxed);
            }
            progress
        })
        .await
    }

    async fn turn(&self) -> Lease {
        let turn = self.user.threads.take(1).await;
        // A worker that always has a task rarely looks at the sockets.
        tokio::task::yield_now().await;
        turn
    }
}
