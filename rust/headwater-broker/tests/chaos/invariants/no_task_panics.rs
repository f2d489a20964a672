//! No task panics. A failed assertion in a broker or in openraft would otherwise only end that task.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

use super::{Invariant, NodeState};

thread_local! {
    /// All tasks of a run share one thread.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

pub(super) struct NoTaskPanics;

impl NoTaskPanics {
    pub(super) fn new() -> NoTaskPanics {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let print = panic::take_hook();
            panic::set_hook(Box::new(move |panic| {
                HAS_PANICKED.set(true);
                print(panic);
            }));
        });
        HAS_PANICKED.set(false);
        NoTaskPanics
    }
}

impl Invariant for NoTaskPanics {
    fn on_node(&mut self, _node: &NodeState) {
        assert!(!HAS_PANICKED.get(), "a task has panicked");
    }
}
