//! The metadata records. Every change is written to disk, sent to other nodes and applied to the image as records.
//!
//! ```text
//!   batch  := version u8 (1) | count u32 | record*
//!   record := type u16 | version u8 | length u32 | body
//! ```
//!
//! All integers are big-endian. A raft entry contains one batch; a snapshot contains several. Types and versions are
//! never reused. An unknown type or version was written by a newer version of this program. It is rejected
//! ([`RecordError::Newer`]) and never skipped, because skipping a record would make the image wrong.
//! A new type may only be written at a new metadata level; see `image/features.rs`.

mod access;
pub(crate) mod codec;
pub(crate) mod format;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use codec::{Decoder, Encoder};
use headwater_access::Change;
use headwater_mirror::{Mirror, MirrorPartition, RecoveryPoint};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};
pub use values::{BrokerState, ConfigResource, ConfigResourceKind, Demotion, Endpoint};

/// The version of the batch frame.
const BATCH_VERSION: u8 = 1;

/// Why a record from disk or from another node cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    /// Written by a newer version of this program.
    #[error(
        "metadata record type {record_type} version {version} was written by a newer version of this program"
    )]
    Newer {
        /// Its type.
        record_type: u16,
        /// Its version.
        version: u8,
    },
    /// The bytes are not a record.
    #[error("malformed metadata: {0}")]
    Malformed(String),
    /// The record does not match the image on which it is replayed.
    #[error("metadata record does not match the image: {0}")]
    Mismatch(String),
    /// This node's image differs from the leader's at the same index, so one of them is wrong.
    #[error("the metadata at index {index} has checksum {own:08x} here and {leaders:08x} at the leader")]
    Diverged {
        /// Index of the entry with the leader's checksum.
        index: u64,
        /// The checksum of this node's image.
        own: u32,
        /// The checksum of the leader's image.
        leaders: u32,
    },
    /// The leader of the quorum lacks an entry that is committed here.
    #[error(
        "this node has committed metadata up to index {0} that the leader of the metadata quorum lacks, probably \
         because other nodes were restored from older backups: to keep it, stop all nodes and run `headwater cluster \
         recover` on this data directory; otherwise keep the directory, and start the node with a new one"
    )]
    LeaderIsBehind(u64),
}

/// Creates a topic; its partitions follow in [`PartitionRecord`]s.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicRecord {
    pub(crate) name: String,
    pub(crate) id: Uuid,
    /// The effective `min.insync.replicas`, regardless of the level at which it was configured.
    pub(crate) min_insync_replicas: i32,
}

/// Changes the effective `min.insync.replicas` of a topic. This clears the eligible leader replicas, because they were
/// selected according to the old value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MinInsyncRecord {
    pub(crate) topic_id: Uuid,
    pub(crate) min_insync_replicas: i32,
}

/// Creates a partition (or, in a snapshot, contains its current state).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionRecord {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
    pub(crate) elr: Vec<i32>,
    pub(crate) last_known_elr: Vec<i32>,
    pub(crate) adding: Vec<i32>,
    pub(crate) removing: Vec<i32>,
    /// `NO_LEADER` when there is none.
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) partition_epoch: i32,
    /// One per replica, in the order of `replicas`; zero if the broker has not selected one yet.
    pub(crate) directories: Vec<Uuid>,
    pub(crate) unclean_epoch: Option<i32>,
}

/// Changes a partition: fields that are `None` stay the same. The partition epoch increases by one. The leader epoch
/// also increases if `leader` is set, even to the same broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionChangeRecord {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) replicas: Option<Vec<i32>>,
    pub(crate) isr: Option<Vec<i32>>,
    pub(crate) elr: Option<Vec<i32>>,
    pub(crate) last_known_elr: Option<Vec<i32>>,
    pub(crate) adding: Option<Vec<i32>>,
    pub(crate) removing: Option<Vec<i32>>,
    pub(crate) leader: Option<i32>,
    pub(crate) directories: Option<Vec<Uuid>>,
    pub(crate) unclean_epoch: Option<i32>,
}

impl PartitionChangeRecord {
    /// Returns a change that only increases the partition epoch.
    pub(crate) fn of(topic_id: Uuid, partition: i32) -> PartitionChangeRecord {
        PartitionChangeRecord {
            topic_id,
            partition,
            replicas: None,
            isr: None,
            elr: None,
            last_known_elr: None,
            adding: None,
            removing: None,
            leader: None,
            directories: None,
            unclean_epoch: None,
        }
    }
}

/// Sets or removes one configuration key of one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigRecord {
    pub(crate) resource: ConfigResource,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
}

/// Registers a broker, for the first time or after a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokerRecord {
    pub(crate) node_id: i32,
    /// The raft id of the metadata directory on its machine.
    pub(crate) raft_id: u64,
    /// Random id of the broker's process: distinguishes a restart from a repeated request.
    pub(crate) incarnation: Uuid,
    /// `None` means the raft index of the entry that carries this record.
    pub(crate) epoch: Option<i64>,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) rack: Option<String>,
    pub(crate) directories: Vec<Uuid>,
    pub(crate) state: BrokerState,
    /// The newest metadata level that its version supports.
    pub(crate) metadata_level_max: i16,
}

/// Fences or unfences a broker, or starts its controlled shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokerStateRecord {
    pub(crate) node_id: i32,
    pub(crate) epoch: i64,
    pub(crate) state: BrokerState,
}

/// Assigns a block of producer ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerIdsRecord {
    pub(crate) node_id: i32,
    pub(crate) broker_epoch: i64,
    /// The first id of the next block.
    pub(crate) next: i64,
}

/// Assigns a raft id to one directory of one node. It is never assigned to another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RaftIdRecord {
    pub(crate) raft_id: u64,
    pub(crate) node_id: i32,
    pub(crate) directory: Uuid,
    /// The address of the node when it joined.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The node was removed from the cluster. The id is not reused.
    pub(crate) retired: bool,
}

/// Stores the reply to an executed command, in case the sender did not receive it and retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CompletedRecord {
    pub(crate) request_id: Uuid,
    pub(crate) reply: Vec<u8>,
}

/// Changes the state of a mirror. It has the encoding of `headwater-mirror`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MirrorRecord {
    /// Sets the whole state.
    Topic(Box<Mirror>),
    /// Sets the state of one partition, given by topic id and index.
    Partition(Uuid, i32, Box<MirrorPartition>),
    /// Makes the topic an ordinary one.
    Remove(Uuid),
    /// Sets or removes the recovery point.
    RecoveryPoint(Uuid, Option<Box<RecoveryPoint>>),
}

/// All types of metadata records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MetadataRecord {
    /// Has no effect. Used where an entry without a change is needed.
    NoOp,
    /// Finalizes a feature at a level; zero removes it.
    FeatureLevel {
        name: String,
        level: i16,
    },
    RaftId(RaftIdRecord),
    Broker(BrokerRecord),
    RemoveBroker {
        node_id: i32,
        epoch: i64,
    },
    BrokerState(BrokerStateRecord),
    Topic(TopicRecord),
    MinInsync(MinInsyncRecord),
    Partition(PartitionRecord),
    PartitionChange(PartitionChangeRecord),
    /// Deletes a topic with its partitions and configurations.
    RemoveTopic {
        id: Uuid,
    },
    /// Remembers that a topic was deleted, for nodes that still have its folders.
    DeletedTopic {
        id: Uuid,
    },
    Config(ConfigRecord),
    ProducerIds(ProducerIdsRecord),
    /// Replaces the list of demoted brokers.
    Demotions(Vec<(i32, Demotion)>),
    Completed(CompletedRecord),
    /// The checksum of the image before this record; see `MetadataImage::checksum`.
    Checksum {
        crc: u32,
    },
    /// Changes a user, an ACL or a quota.
    Access(Change),
    Mirror(MirrorRecord),
}

/// Encodes records as one batch.
pub(crate) fn encode_batch(records: &[MetadataRecord]) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.u8(BATCH_VERSION);
    encoder.list(records, |encoder, record| record.encode(encoder));
    encoder.into_bytes()
}

/// Decodes what [`encode_batch`] returned.
///
/// # Errors
/// `Newer` for an unknown version of a batch or record, `Malformed` for invalid bytes.
pub(crate) fn decode_batch(bytes: &[u8]) -> Result<Vec<MetadataRecord>, RecordError> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.u8()?;
    if version != BATCH_VERSION {
        return Err(RecordError::Newer { record_type: 0, version });
    }
    let records = decoder.list(format::RECORD_SIZE_MIN, MetadataRecord::decode)?;
    decoder.finish()?;
    Ok(records)
}
