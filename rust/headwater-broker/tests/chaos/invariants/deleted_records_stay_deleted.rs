//! After a successful DeleteRecords and a quiet period, no replica has the deleted records.

use std::collections::BTreeMap;

use headwater_record::TopicPartition;

use super::{Event, Invariant, Nodes, Violation, name_of};

#[derive(Default)]
pub(super) struct DeletedRecordsStayDeleted {
    log_starts: BTreeMap<TopicPartition, i64>,
}

impl Invariant for DeletedRecordsStayDeleted {
    fn on_event(&mut self, event: &Event) {
        if let Event::Deleted { partition, before } = event {
            self.log_starts.insert(partition.clone(), *before);
        }
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        for node in nodes.observe() {
            for log in node.replicas.iter().map(|replica| &replica.log) {
                let start = log.log_start();
                let deleted = self.log_starts.get(&log.identity().topic_partition());
                if let Some(deleted) = deleted.filter(|deleted| start < **deleted) {
                    return Err(format!("{} starts at {start} instead of {deleted}", name_of(&node, log)));
                }
            }
        }
        Ok(())
    }
}
