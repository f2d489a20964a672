//! A group never loses an offset that it has committed or read. Each group has one client, whose offsets increase.

use std::collections::BTreeMap;

use super::{Event, Invariant};

#[derive(Default)]
pub(super) struct GroupOffsetsSurvive {
    known: BTreeMap<&'static str, Option<i64>>,
}

impl Invariant for GroupOffsetsSurvive {
    fn on_event(&mut self, event: &Event) {
        let (group, offset) = match *event {
            Event::OffsetCommitted { group, offset } => (group, Some(offset)),
            Event::OffsetFetched { group, offset } => (group, offset),
            _ => return,
        };
        let before = self.known.insert(group, offset).flatten();
        assert!(before <= offset, "the offset of group `{group}` went back from {before:?} to {offset:?}");
    }
}
