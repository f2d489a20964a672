//! The topic settings.

use super::key::{Key, Unit, Valid};

const MAX: &str = "9223372036854775807";

/// Every topic setting, sorted by name.
pub(super) const TOPIC_KEYS: &[Key] = &[
    Key::list("cleanup.policy", "delete", "What happens to old segments: `delete` removes them by age and size, `compact` keeps the last record of each key.")
        .valid(Valid::ListOf(&["compact", "delete"]))
        .synonyms(&[("log.cleanup.policy", Unit::Same)]),
    Key::int("compression.gzip.level", "-1", "The gzip level for batches that the broker compresses itself.")
        .valid(Valid::BetweenOr { least: 1, most: 9, other: -1 })
        .synonyms(&[("compression.gzip.level", Unit::Same)]),
    Key::int("compression.lz4.level", "9", "The lz4 level for batches that the broker compresses itself. Headwater always uses the fastest level.")
        .valid(Valid::Between { least: 1, most: 17 })
        .synonyms(&[("compression.lz4.level", Unit::Same)])
        .ignored(),
    Key::string("compression.type", "producer", "The codec of stored batches. `producer` keeps the codec of the producer; with any other value the broker recompresses batches that use another codec.")
        .valid(Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
        .synonyms(&[("compression.type", Unit::Same)]),
    Key::int("compression.zstd.level", "3", "The zstd level for batches that the broker compresses itself.")
        .valid(Valid::Between { least: -131_072, most: 22 })
        .synonyms(&[("compression.zstd.level", Unit::Same)]),
    Key::long("delete.retention.ms", "86400000", "How long tombstones of a compacted topic are kept, in milliseconds.")
        .at_least(0)
        .synonyms(&[("log.cleaner.delete.retention.ms", Unit::Same)]),
    Key::boolean("errors.deadletterqueue.group.enable", "false", "Whether share groups may write their dead letters to this topic (KIP-1191)."),
    Key::long("file.delete.delay.ms", "60000", "How long the files of a deleted segment stay on disk, in milliseconds. Headwater removes them immediately.")
        .at_least(0)
        .synonyms(&[("log.segment.delete.delay.ms", Unit::Same)])
        .ignored(),
    Key::long("flush.messages", MAX, "With `headwater.flush=none`: the number of unflushed records of a partition at which an fsync starts. Producers wait for it only if the value is 1.")
        .at_least(1)
        .synonyms(&[("log.flush.interval.messages", Unit::Same)]),
    Key::long("flush.ms", MAX, "With `headwater.flush=none`: how long after a write an fsync starts at the latest, in milliseconds. Producers wait for it only if the value is 0.")
        .at_least(0)
        .synonyms(&[("log.flush.interval.ms", Unit::Same), ("log.flush.scheduler.interval.ms", Unit::Same)]),
    Key::list("follower.replication.throttled.replicas", "", "The replicas that copy records at `follower.replication.throttled.rate` while they are not in sync.").valid(Valid::Replicas),
    Key::string("headwater.flush", "fsync", "When a record counts as committed. `fsync`: when it is on stable storage. `none`: when it is in the page cache, as in Kafka.")
        .valid(Valid::OneOf(&["fsync", "none"]))
        .synonyms(&[("headwater.flush", Unit::Same)]),
    Key::boolean("headwater.verify.reads", "true", "Whether the broker checks batches against their checksums when they are read: always at the first read after a restart, and otherwise at a limited rate.")
        .synonyms(&[("headwater.verify.reads", Unit::Same)]),
    Key::int("index.interval.bytes", "4096", "The number of bytes between two entries of an offset index.")
        .at_least(0)
        .synonyms(&[("log.index.interval.bytes", Unit::Same)]),
    Key::list("leader.replication.throttled.replicas", "", "The replicas that, as leaders, send records at `leader.replication.throttled.rate` to followers that are not in sync.").valid(Valid::Replicas),
    Key::long("local.retention.bytes", "-2", "The size to keep on local disk when segments are also in remote storage, in bytes.")
        .at_least(-2)
        .synonyms(&[("log.local.retention.bytes", Unit::Same)])
        .ignored(),
    Key::long("local.retention.ms", "-2", "The time to keep segments on local disk when they are also in remote storage, in milliseconds.")
        .at_least(-2)
        .synonyms(&[("log.local.retention.ms", Unit::Same)])
        .ignored(),
    Key::long("max.compaction.lag.ms", MAX, "The longest time that a record of a compacted topic can stay uncompacted, in milliseconds. The newest segment is compacted only after a later write.")
        .at_least(1)
        .synonyms(&[("log.cleaner.max.compaction.lag.ms", Unit::Same)]),
    Key::int("max.decompressed.message.bytes", "2147483639", "The largest decompressed size of a single record, in bytes.")
        .synonyms(&[("max.decompressed.message.bytes", Unit::Same)])
        .only_default("only whole batches have a limit, so use `headwater.decompressed.bytes.max`"),
    Key::int("max.message.bytes", "1048588", "The largest record batch that the broker accepts, in bytes, after compression.")
        .at_least(0)
        .synonyms(&[("message.max.bytes", Unit::Same)]),
    Key::long("message.timestamp.after.max.ms", "3600000", "How far ahead of the broker's clock a record's timestamp may be, in milliseconds.")
        .at_least(0)
        .synonyms(&[("log.message.timestamp.after.max.ms", Unit::Same)]),
    Key::long("message.timestamp.before.max.ms", MAX, "How far behind the broker's clock a record's timestamp may be, in milliseconds.")
        .at_least(0)
        .synonyms(&[("log.message.timestamp.before.max.ms", Unit::Same)]),
    Key::string("message.timestamp.type", "CreateTime", "Whether records keep the timestamp of the producer or get the time of the append.")
        .valid(Valid::OneOf(&["CreateTime", "LogAppendTime"]))
        .synonyms(&[("log.message.timestamp.type", Unit::Same)]),
    Key::double("min.cleanable.dirty.ratio", "0.5", "The uncompacted share of a log at which compaction starts.")
        .valid(Valid::Fraction)
        .synonyms(&[("log.cleaner.min.cleanable.ratio", Unit::Same)]),
    Key::long("min.compaction.lag.ms", "0", "The shortest time that a record of a compacted topic stays uncompacted, in milliseconds.")
        .at_least(0)
        .synonyms(&[("log.cleaner.min.compaction.lag.ms", Unit::Same)]),
    Key::int("min.insync.replicas", "1", "How many replicas must be in sync for a write with `acks=all` to be accepted; all of them if the partition has fewer. If it is not set: 2 for topics with three or more replicas, otherwise 1. In Kafka, the default is always 1.")
        .at_least(1)
        .synonyms(&[("min.insync.replicas", Unit::Same)]),
    Key::boolean("preallocate", "false", "Whether Kafka allocates the disk space of a segment when it is created.")
        .synonyms(&[("log.preallocate", Unit::Same)])
        .ignored(),
    Key::long("remote.copy.lag.bytes", "-1", "How many newer bytes a partition has before a segment is copied to remote storage.").at_least(-1).ignored(),
    Key::long("remote.copy.lag.ms", "0", "The age at which a segment is copied to remote storage, in milliseconds.").at_least(-1).ignored(),
    Key::boolean("remote.log.copy.disable", "false", "Whether copying to remote storage is suspended.").ignored(),
    Key::boolean("remote.log.delete.on.disable", "false", "Whether remote data is deleted when remote storage is disabled.").ignored(),
    Key::boolean("remote.storage.enable", "false", "Whether segments are copied to remote storage.")
        .only_default("there is no tiered storage, so use `false`"),
    Key::long("retention.bytes", "-1", "The size of a partition above which its oldest segments are deleted, in bytes; -1 for no limit.")
        .synonyms(&[("log.retention.bytes", Unit::Same)]),
    Key::list("retention.groups", "", "The groups that retention by time waits for: a record only expires once all of them have committed an offset after it. Their offsets in the topic do not expire. `retention.bytes` and compaction do not wait.")
        .valid(Valid::Groups)
        .synonyms(&[("log.retention.groups", Unit::Same)]),
    Key::long("retention.ms", "604800000", "The age, by record timestamp, at which segments are deleted, in milliseconds; -1 for no limit, which is the default with `headwater.initial.retention.unlimited`.")
        .at_least(-1)
        .synonyms(&[
            ("log.retention.ms", Unit::Same),
            ("log.retention.minutes", Unit::Minutes),
            ("log.retention.hours", Unit::Hours),
        ]),
    Key::int("segment.bytes", "1073741824", "The size at which a new segment is started, in bytes.")
        .at_least(1_048_576)
        .synonyms(&[("log.segment.bytes", Unit::Same)]),
    Key::int("segment.index.bytes", "10485760", "The largest size of a segment's index files, in bytes.")
        .at_least(4)
        .synonyms(&[("log.index.size.max.bytes", Unit::Same)]),
    Key::long("segment.jitter.ms", "0", "The largest random reduction of `segment.ms`, so that segments do not all roll at the same time, in milliseconds.")
        .at_least(0)
        .synonyms(&[("log.roll.jitter.ms", Unit::Same), ("log.roll.jitter.hours", Unit::Hours)]),
    Key::long("segment.ms", "604800000", "The age at which a new segment is started, in milliseconds.")
        .at_least(1)
        .synonyms(&[("log.roll.ms", Unit::Same), ("log.roll.hours", Unit::Hours)]),
    Key::boolean("unclean.leader.election.enable", "false", "Whether a replica that is not in sync may become leader, which can lose records.")
        .synonyms(&[("unclean.leader.election.enable", Unit::Same)]),
];
