//! The simulated machine whose task is being polled. [`crate::ambient`] spawns on it.

use std::cell::{Cell, RefCell};

use super::SimEnv;

thread_local! {
    static MACHINE: RefCell<Option<SimEnv>> = const { RefCell::new(None) };
    static IS_BLOCKING: Cell<bool> = const { Cell::new(false) };
}

/// Returns the machine whose task is being polled, if any.
pub fn current_machine() -> Option<SimEnv> {
    MACHINE.with_borrow(Clone::clone)
}

/// Runs `work` as part of a task of `machine`. Calls can be nested.
pub(super) fn within<T>(machine: &SimEnv, work: impl FnOnce() -> T) -> T {
    let _outer = RestoreOnDrop(MACHINE.replace(Some(machine.clone())));
    work()
}

/// Runs `work` as if on a thread of the blocking pool.
pub(super) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    struct Ends;
    impl Drop for Ends {
        fn drop(&mut self) {
            IS_BLOCKING.set(false);
        }
    }
    IS_BLOCKING.set(true);
    let _ends = Ends;
    work()
}

/// Returns whether the caller is an async task of a machine, and neither blocking work nor the scenario itself.
pub(super) fn is_async_task() -> bool {
    let is_task = |machine: &SimEnv| !machine.ip().is_unspecified();
    !IS_BLOCKING.get() && MACHINE.with_borrow(|machine| machine.as_ref().is_some_and(is_task))
}

/// Restores the previous machine, even if `work` panics.
struct RestoreOnDrop(Option<SimEnv>);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        MACHINE.set(self.0.take());
    }
}
