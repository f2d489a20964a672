//! The group settings. Those of streams groups are absent because these groups do not exist here.

use super::key::{Key, Unit, Valid};

/// Every group setting, sorted by name.
pub(super) const GROUP_KEYS: &[Key] = &[
    Key::int("consumer.assignment.interval.ms", "0", "The shortest time between two assignments of a group with the consumer protocol, in milliseconds. Kafka's default is 1000.")
        .at_least(0)
        .synonyms(&[("group.consumer.assignment.interval.ms", Unit::Same)]),
    Key::boolean("consumer.assignor.offload.enable", "true", "Whether Kafka computes assignments on a background thread.")
        .synonyms(&[("group.consumer.assignor.offload.enable", Unit::Same)])
        .ignored(),
    Key::int("consumer.heartbeat.interval.ms", "5000", "How often the members of a group with the consumer protocol send heartbeats, in milliseconds.")
        .at_least(1)
        .synonyms(&[("group.consumer.heartbeat.interval.ms", Unit::Same)]),
    Key::int("consumer.session.timeout.ms", "45000", "How long a member of a group with the consumer protocol may go without heartbeats before it is removed, in milliseconds.")
        .at_least(1)
        .synonyms(&[("group.consumer.session.timeout.ms", Unit::Same)]),
    Key::boolean("errors.deadletterqueue.copy.record.enable", "false", "Whether a dead letter contains the key and the value of its record. Otherwise its headers only say where the record is."),
    Key::string("errors.deadletterqueue.topic.name", "", "The topic that gets a dead letter for each record that a share group rejects or delivers too often (KIP-1191); empty for none. It needs the prefix `errors.deadletterqueue.topic.name.prefix` and the topic setting `errors.deadletterqueue.group.enable`."),
    Key::int("headwater.retry.backoff.max.ms", "900000", "The limit up to which the wait of `headwater.retry.backoff.ms` grows, in milliseconds. Experimental.")
        .at_least(0),
    Key::int("headwater.retry.backoff.ms", "0", "How long a record of a share group waits after its first failed delivery, in milliseconds. Each further wait is four times as long. Headwater's `ShareConsumer` sets 1000 for a new group. Experimental.")
        .at_least(0),
    Key::int("share.assignment.interval.ms", "0", "The shortest time between two assignments of a share group in Kafka, in milliseconds. Here each member gets its assignment at once.")
        .at_least(0)
        .synonyms(&[("group.share.assignment.interval.ms", Unit::Same)])
        .ignored(),
    Key::boolean("share.assignor.offload.enable", "true", "Whether Kafka computes assignments on a background thread.")
        .synonyms(&[("group.share.assignor.offload.enable", Unit::Same)])
        .ignored(),
    Key::string("share.auto.offset.reset", "latest", "Where a share group starts in a topic that it has not read yet.")
        .valid(Valid::OffsetReset),
    Key::int("share.delivery.count.limit", "5", "How often a record is delivered at most before it is archived.")
        .valid(Valid::Between { least: 2, most: 25 })
        .synonyms(&[("group.share.delivery.count.limit", Unit::Same)]),
    Key::int("share.heartbeat.interval.ms", "5000", "How often the members of a share group send heartbeats, in milliseconds.")
        .at_least(1)
        .synonyms(&[("group.share.heartbeat.interval.ms", Unit::Same)]),
    Key::string("share.isolation.level", "read_uncommitted", "Whether a share group also gets the records of open and aborted transactions.")
        .valid(Valid::OneOf(&["read_committed", "read_uncommitted"])),
    Key::int("share.partition.max.record.locks", "2000", "How many records of one partition may be delivered but unfinished. Kafka also counts the finished records between them.")
        .valid(Valid::Between { least: 100, most: 10_000 })
        .synonyms(&[("group.share.partition.max.record.locks", Unit::Same)]),
    Key::int("share.record.lock.duration.ms", "30000", "How long a member may hold a record without renewing its lock, in milliseconds. The record is then delivered again.")
        .valid(Valid::Between { least: 1, most: 3_600_000 })
        .synonyms(&[("group.share.record.lock.duration.ms", Unit::Same)]),
    Key::boolean("share.renew.acknowledge.enable", "true", "Whether members may renew their locks (KIP-1222)."),
    Key::int("share.session.timeout.ms", "45000", "How long a member of a share group may go without heartbeats before it is removed, in milliseconds.")
        .at_least(1)
        .synonyms(&[("group.share.session.timeout.ms", Unit::Same)]),
];
