//! Administrators. Any of their requests may be rejected during the faults.

use std::collections::BTreeMap;

use headwater_client::admin::{ConfigChange, ConfigResource};
use headwater_client::{Admin, ClientError, Destination};
use headwater_protocol::Str;
use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use headwater_record::TopicPartition;

use super::{BULK, CHANGING, COMPACTED, COPIES, Client, EVENTS, EXPIRING, Event, HELD, PAYMENTS, TEMPORARY};
use crate::milestones::Milestone;
use crate::{one_in, pick};

/// Settings that keep all records, and their values.
const TOPIC_SETTINGS: &[(&str, &[&str])] = &[
    ("compression.type", &["producer", "uncompressed", "snappy"]),
    ("follower.replication.throttled.replicas", &["*"]),
    ("index.interval.bytes", &["0", "4096"]),
    ("leader.replication.throttled.replicas", &["*"]),
    ("message.timestamp.type", &["CreateTime", "LogAppendTime"]),
    ("segment.index.bytes", &["64", "10485760"]),
    ("segment.ms", &["1000", "2500", "7000"]),
];
const BROKER_SETTINGS: &[(&str, &[&str])] = &[
    ("follower.replication.throttled.rate", &["10000"]),
    ("leader.replication.throttled.rate", &["10000"]),
    ("log.cleaner.backoff.ms", &["1000", "5000"]),
    ("log.index.interval.bytes", &["0", "100"]),
    ("message.max.bytes", &["2000000", "3000000"]),
];
const PARTITIONS_MAX: i32 = 8;

impl Client {
    /// Moves replicas, and creates and deletes a topic.
    pub(super) async fn administer(self) {
        let env = &self.env;
        let admin = self.admin();
        let mut node_ids: Vec<i32> = self.nodes.iter().map(|(id, _)| *id).collect();
        let mut topics =
            vec![EVENTS, PAYMENTS, COMPACTED, EXPIRING, "__consumer_offsets", "__transaction_state"];
        let existing = admin.list_topics(false).await.unwrap_or_default();
        topics.extend(
            [BULK, CHANGING, COPIES, HELD]
                .iter()
                .filter(|name| existing.iter().any(|topic| topic.name == **name)),
        );
        while !self.pause(8000).await {
            match env.random_below(4) {
                0 => drop(admin.create_topics(&[self.topic(TEMPORARY, &[])], false).await),
                1 => drop(admin.delete_topics(&[TEMPORARY]).await),
                _ => {
                    let partition = self.any_partition(pick(env, &topics));
                    node_ids.sort_by_cached_key(|_| env.random_u64());
                    let count = if self.plan.loses_data { 3 } else { pick(env, &[1, 2, 3, 3]) };
                    // `None` cancels a reassignment.
                    let replicas = (!one_in(env, 4)).then(|| node_ids[..count].to_vec());
                    tracing::info!(%partition, ?replicas, "reassigning");
                    drop(
                        admin
                            .client()
                            .send(&Destination::Controller, reassignment(&partition, replicas))
                            .await,
                    );
                }
            }
        }
    }

    /// Changes settings, and adds partitions to [`CHANGING`] and deletes its records.
    pub(super) async fn change_topics(self) {
        let admin = self.admin();
        let mut partitions = self.plan.partitions;
        loop {
            let is_last = self.pause(3000).await;
            let (milestone, has_succeeded) = match self.env.random_below(5) {
                0 if partitions < PARTITIONS_MAX => {
                    partitions += 1;
                    let counts = BTreeMap::from([(CHANGING.to_owned(), partitions.into())]);
                    (Milestone::PartitionAdded, succeeded(admin.create_partitions(&counts, false).await))
                }
                1 | 2 => (Milestone::RecordsDeleted, self.delete_records(&admin).await),
                _ => (Milestone::SettingChanged, self.change_setting(&admin).await),
            };
            if has_succeeded {
                self.reach(milestone);
                if is_last {
                    return;
                }
            }
        }
    }

    async fn change_setting(&self, admin: &Admin) -> bool {
        let env = &self.env;
        let topic =
            ConfigResource::Topic(pick(env, &[CHANGING, CHANGING, EVENTS, PAYMENTS, COMPACTED]).into());
        let (resource, (name, values)) = match env.random_below(8) {
            0 => (ConfigResource::Broker(None), pick(env, BROKER_SETTINGS)),
            1 => (ConfigResource::Broker(Some(pick(env, &self.nodes).0)), pick(env, BROKER_SETTINGS)),
            // The faults of such a run allow for both values.
            2 if !self.plan.flushes => (topic, ("headwater.flush", &["fsync", "none"][..])),
            // A change clears the eligible leader replicas, after which one disk may have the only trusted copy.
            3 if !self.plan.loses_data => (topic, ("min.insync.replicas", &["2", "3"][..])),
            _ => (topic, pick(env, TOPIC_SETTINGS)),
        };
        let change = match one_in(env, 4) {
            true => ConfigChange::Delete(name.into()),
            false => ConfigChange::Set(name.into(), pick(env, values).into()),
        };
        tracing::info!(%resource, ?change, "changing a setting");
        succeeded(admin.alter_configs(&BTreeMap::from([(resource, vec![change])]), false).await)
    }

    /// Keeps the last acknowledged record: without any, a new replica would not know the producer's sequence number.
    async fn delete_records(&self, admin: &Admin) -> bool {
        let partition = self.any_partition(CHANGING);
        let Some(before) = self.acknowledged.lock().get(&partition).copied() else { return false };
        tracing::info!(%partition, before, "deleting records");
        self.record_event(Event::Deleting { partition: partition.clone(), before });
        let is_deleted =
            succeeded(admin.delete_records(&BTreeMap::from([(partition.clone(), before)])).await);
        if is_deleted {
            self.record_event(Event::Deleted { partition, before });
        }
        is_deleted
    }
}

pub(super) fn succeeded<K, T>(
    outcome: Result<impl IntoIterator<Item = (K, Result<T, ClientError>)>, ClientError>,
) -> bool {
    outcome.is_ok_and(|items| items.into_iter().all(|(_, item)| item.is_ok()))
}

pub(super) fn reassignment(
    partition: &TopicPartition,
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest {
    let partitions = vec![ReassignablePartition { partition_index: partition.partition, replicas }];
    let topics = vec![ReassignableTopic { name: Str::from(&*partition.topic), partitions }];
    AlterPartitionReassignmentsRequest { topics, ..Default::default() }
}
