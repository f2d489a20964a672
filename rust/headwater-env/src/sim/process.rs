//! The process on a simulated machine: a set of tasks that are paused and dropped together.

use std::task::Waker;

use tokio::task::AbortHandle;

use crate::sync::{Mutex, MutexGuard};

#[derive(Debug, Default)]
pub(super) struct Process(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    tasks: Vec<AbortHandle>,
    phase: Phase,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Running,
    /// Contains the tasks that were woken during the pause, without duplicates, in order.
    Paused(Vec<Waker>),
    Ended,
}

impl Process {
    /// Adds a task. If the process has ended, the task is dropped without being run.
    pub(super) fn add(&self, task: AbortHandle) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Ended) {
            return task.abort();
        }
        if state.tasks.len() == state.tasks.capacity() {
            state.tasks.retain(|task| !task.is_finished());
        }
        state.tasks.push(task);
    }

    pub(super) fn pause(&self) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Running) {
            state.phase = Phase::Paused(Vec::new());
        }
    }

    pub(super) fn resume(&self) {
        let mut state = self.state();
        if let Phase::Paused(woken) = &mut state.phase {
            let woken = std::mem::take(woken);
            state.phase = Phase::Running;
            drop(state);
            for waker in woken {
                waker.wake();
            }
        }
    }

    /// Returns whether the task of `waker` must not run now. [`Process::resume`] wakes it again.
    pub(super) fn is_held(&self, waker: &Waker) -> bool {
        match &mut self.state().phase {
            Phase::Running => false,
            Phase::Paused(woken) => {
                if !woken.iter().any(|other| other.will_wake(waker)) {
                    woken.push(waker.clone());
                }
                true
            }
            Phase::Ended => true,
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        matches!(self.state().phase, Phase::Paused(_))
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.state().phase, Phase::Ended)
    }

    /// Drops all tasks and waits until they are gone. Must not be called from one of them.
    pub(super) async fn end(&self) {
        let tasks = {
            let mut state = self.state();
            state.phase = Phase::Ended;
            std::mem::take(&mut state.tasks)
        };
        for task in &tasks {
            task.abort();
        }
        while !tasks.iter().all(AbortHandle::is_finished) {
            tokio::task::yield_now().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
