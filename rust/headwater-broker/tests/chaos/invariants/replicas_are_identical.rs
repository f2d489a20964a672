//! After a quiet period, the replicas of a partition hold the same bytes, above what retention and compaction have
//! changed. Temporary topics are exempt: if compaction is turned off, a new replica cannot know how far it had come.

use std::collections::BTreeMap;

use super::{Invariant, Nodes, Violation, id_of, name_of, read_batches};
use crate::clients::TEMPORARY;

pub(super) struct ReplicasAreIdentical;

impl Invariant for ReplicasAreIdentical {
    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        let mut partitions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for node in nodes.observe() {
            let logs = node.replicas.iter().map(|replica| &replica.log);
            for log in logs.filter(|log| !log.identity().topic.starts_with(TEMPORARY)) {
                partitions.entry(id_of(log)).or_default().push((name_of(&node, log), log.clone()));
            }
        }
        for replicas in partitions.values() {
            let from = replicas.iter().map(|(_, log)| log.log_start().max(log.cleaned())).max().unwrap();
            let mut first = None;
            for (name, log) in replicas {
                let mut bytes = Vec::new();
                if read_batches(log, from, |batch| bytes.extend_from_slice(batch.bytes())) < log.log_end() {
                    return Err(format!("{name} cannot be read to its end"));
                }
                if *first.get_or_insert_with(|| bytes.clone()) != bytes {
                    return Err(format!("{name} differs from {} above offset {from}", replicas[0].0));
                }
            }
        }
        Ok(())
    }
}
