//! A topic whose retention waits for two groups, which commit arbitrary offsets.

use std::collections::BTreeMap;

use headwater_client::{Admin, OffsetAndMetadata};
use headwater_record::TopicPartition;

use super::admin::succeeded;
use super::producers::send;
use super::{Client, Event, HELD};
use crate::{one_in, pick};

/// The groups in the `retention.groups` of [`HELD`].
pub(crate) const HOLDING_GROUPS: [&str; 2] = ["archive", "lake"];
/// An offset that no log reaches.
const BEYOND_THE_END: i64 = 1 << 40;

impl Client {
    /// Writes records, and moves the groups forward, back, and beyond the end. At last, both pass all records.
    pub(super) async fn hold_records(self) {
        let producer = self.producer(&[("enable.idempotence", "false")]);
        let admin = self.admin();
        let mut ends = BTreeMap::new();
        while !self.pause(600).await {
            let partition = self.any_partition(HELD);
            let sent = send(&producer, HELD, partition.partition, "held").await.unwrap();
            let end = sent.wait().await.unwrap().offset + 1;
            ends.insert(partition.clone(), end);
            if one_in(&self.env, 3) {
                let earlier = self.env.random_below(end as u64) as i64;
                let offset = pick(&self.env, &[end, end, earlier, BEYOND_THE_END]);
                self.move_group(&admin, pick(&self.env, &HOLDING_GROUPS), &partition, offset).await;
            }
        }
        for (partition, end) in ends {
            for group in HOLDING_GROUPS {
                while !self.move_group(&admin, group, &partition, end).await {
                    self.pause(600).await;
                }
            }
        }
    }

    /// Commits an offset, and returns whether that has succeeded.
    async fn move_group(
        &self,
        admin: &Admin,
        group: &'static str,
        partition: &TopicPartition,
        offset: i64,
    ) -> bool {
        if offset != BEYOND_THE_END {
            self.record_event(Event::Passing { group, partition: partition.clone(), offset });
        }
        let offsets = BTreeMap::from([(partition.clone(), OffsetAndMetadata::from(offset))]);
        succeeded(admin.alter_group_offsets(group, &offsets).await)
    }
}
