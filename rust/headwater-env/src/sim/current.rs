//! The simulated machine whose task is being polled. [`crate::ambient`] spawns on it.

use std::cell::RefCell;

use super::SimEnv;

thread_local! {
    static MACHINE: RefCell<Option<SimEnv>> = const { RefCell::new(None) };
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

/// Restores the previous machine, even if `work` panics.
struct RestoreOnDrop(Option<SimEnv>);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        MACHINE.set(self.0.take());
    }
}
