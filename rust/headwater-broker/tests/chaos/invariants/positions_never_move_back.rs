//! No answer moves a consumer back, or tells it that a committed offset does not exist. A leader that was replaced
//! during a pause would do both if it answered from its old log.

use super::{Event, Invariant};

pub(super) struct PositionsNeverMoveBack;

impl Invariant for PositionsNeverMoveBack {
    fn on_event(&mut self, event: &Event) {
        if let Event::Moved { partition, from, to, cause } = event {
            assert!(*to >= Some(*from), "{cause} moves a consumer of {partition} from {from} to {to:?}");
        }
    }
}
