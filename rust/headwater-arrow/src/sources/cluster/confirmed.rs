//! Remembers the last record that was seen in each partition, so that a running reader need not fetch it again.
//!
//! A reader notices a rollback by comparing the last record of its checkpoint with the log. That takes a whole batch of
//! each partition, which is often more than the new records. But a log only loses its end if its broker restarts or
//! another replica takes over. So a record stays confirmed until there is a sign of that: a new connection, another
//! leader epoch, or an end that has moved back.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_client::{Client, ClusterMetadata};
use headwater_env::sync::Mutex;
use headwater_record::{RecordId, TopicPartition, Uuid};

/// At this many partitions, all are forgotten. Otherwise those of deleted topics would accumulate.
const PARTITIONS_MAX: usize = 100_000;

/// What a client knew about its cluster at one moment.
#[derive(Clone)]
pub(super) struct Observation {
    reconnects: u64,
    metadata: Arc<ClusterMetadata>,
}

/// Changes whenever the log of a partition may have been rolled back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LogVersion {
    reconnects: u64,
    topic_id: Uuid,
    leader_epoch: i32,
}

impl Observation {
    pub(super) fn now(client: &Client) -> Observation {
        Observation { reconnects: client.reconnects(), metadata: client.metadata() }
    }

    /// Returns `None` if the client did not know the partition.
    pub(super) fn version_of(&self, name: &TopicPartition) -> Option<LogVersion> {
        let topic = self.metadata.topic(&name.topic)?;
        let partition = topic.partitions.get(usize::try_from(name.partition).ok()?)?;
        Some(LogVersion {
            reconnects: self.reconnects,
            topic_id: topic.id,
            leader_epoch: partition.leader_epoch,
        })
    }
}

/// One record for each partition.
#[derive(Default)]
pub(super) struct ConfirmedRecords(Mutex<HashMap<TopicPartition, Confirmed>>);

struct Confirmed {
    record: RecordId,
    version: LogVersion,
    /// The highest end that the partition has had since.
    end: i64,
}

impl ConfirmedRecords {
    /// Notes a record that was fetched after the log had this `version`.
    pub(super) fn insert(&self, name: TopicPartition, record: RecordId, version: LogVersion) {
        let mut records = self.0.lock();
        if records.len() >= PARTITIONS_MAX {
            records.clear();
        }
        records.insert(name, Confirmed { record, version, end: record.offset + 1 });
    }

    /// Returns whether a log that now has this `version` and this `end` must still have `record`.
    pub(super) fn contains(
        &self,
        name: &TopicPartition,
        record: RecordId,
        version: LogVersion,
        end: i64,
    ) -> bool {
        let mut records = self.0.lock();
        let Some(known) = records.get_mut(name) else { return false };
        if known.version != version || end < known.end {
            records.remove(name);
            return false;
        }
        known.end = end;
        known.record == record
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sign_of_a_rollback_ends_the_confirmation() {
        let name = TopicPartition::new("t", 0);
        let record = RecordId { offset: 9, checksum: 1, trace: Default::default() };
        let version = LogVersion { reconnects: 0, topic_id: Uuid::default(), leader_epoch: 3 };
        let signs = [
            (LogVersion { reconnects: 1, ..version }, 20),
            (LogVersion { leader_epoch: 4, ..version }, 20),
            (version, 19),
        ];
        for (later_version, later_end) in signs {
            let confirmed = ConfirmedRecords::default();
            assert!(!confirmed.contains(&name, record, version, 10));
            confirmed.insert(name.clone(), record, version);
            assert!(confirmed.contains(&name, record, version, 20));
            assert!(!confirmed.contains(&name, RecordId { checksum: 2, ..record }, version, 20));

            assert!(!confirmed.contains(&name, record, later_version, later_end));
            assert!(!confirmed.contains(&name, record, version, 20));
        }
    }
}
