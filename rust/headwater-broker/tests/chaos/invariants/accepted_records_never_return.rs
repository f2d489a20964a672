//! Once the broker has confirmed that a record is accepted or rejected, no later fetch of the share group returns it,
//! and no other worker gets such a confirmation.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Event, Invariant};
use crate::clients::{QueueEvent, Record};

#[derive(Default)]
pub(super) struct AcceptedRecordsNeverReturn {
    finished_at: BTreeMap<Record, Duration>,
}

impl Invariant for AcceptedRecordsNeverReturn {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Queue(QueueEvent::Finished(record, at)) => {
                assert_eq!(
                    self.finished_at.insert(record.clone(), *at),
                    None,
                    "{record:?} was finished twice"
                );
            }
            Event::Queue(QueueEvent::Delivered { record, requested_at, .. }) => {
                let earlier = self.finished_at.get(record).filter(|at| *at < requested_at);
                assert_eq!(earlier, None, "{record:?} was delivered again after it was finished");
            }
            _ => {}
        }
    }
}
