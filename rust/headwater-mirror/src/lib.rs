//! The state of a mirror, which is a topic that receives the batches of another topic. Clients, brokers and the
//! controller share these types. `docs/explanations/copies.md` explains the design.
//!
//! ```text
//!   no topic ──Start──▶ Mirroring ──Promote──▶ Promoting ──all barriers──▶ Promoted    ordinary topic
//!                           ▲                                                 ▲ │           ▲ │
//!                           │                                    MakeWritable │ ▼           │ │ MakeReadOnly
//!                           └────────────── Start, reversed ──────────────── ReadOnly ──────┘◀┘
//! ```
//!
//! Requests and metadata records contain these types as postcard. So a released type never changes: a new variant goes
//! at the end, and a new field needs new versions of the requests and the records.
//!
//! Deliberately absent: I/O, clocks, and the transitions above, which the controller decides.

mod origin;
mod partition;
mod recovery;

use std::collections::BTreeMap;

use headwater_error::{Explain, Explanation};
use headwater_record::Uuid;
pub use origin::Origin;
pub use partition::{
    ABORTED_MAX, Aborted, Gap, MirrorPartition, PartitionChange, Promotion, Report, StopKind, Stopped,
};
pub use recovery::{PointGroup, PointPartition, PointSummary, RecoveryPoint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The maximum size of all notes of a mirror, in bytes.
pub const NOTES_BYTES_MAX: usize = 64 << 10;
/// The memory of a string in the notes, besides its text.
const STRING_BYTES: usize = 32;

/// The topic that a mirror copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its name.
    pub topic: String,
    /// Its id; zero if its cluster has no topic ids.
    pub topic_id: Uuid,
}

/// Who may write to a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// Only the current copier.
    #[default]
    Mirroring,
    /// No client, while the leaders abort open transactions and write their barriers.
    Promoting,
    /// Producers, as in any other topic.
    Promoted,
    /// No client, but open transactions can end. A source is in this state during a planned switch.
    ReadOnly,
}

impl MirrorState {
    /// Returns the name in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            MirrorState::Mirroring => "mirroring",
            MirrorState::Promoting => "promoting",
            MirrorState::Promoted => "promoted",
            MirrorState::ReadOnly => "read_only",
        }
    }

    /// Returns whether the producer ids and the log start are still those of the source.
    pub fn is_copy(self) -> bool {
        matches!(self, MirrorState::Mirroring | MirrorState::Promoting)
    }
}

/// What the cluster's metadata says about a topic that is or was a mirror, or is read-only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The name of the topic.
    pub topic: String,
    /// The id of the topic.
    pub topic_id: Uuid,
    /// What it copies; empty for a read-only topic that never was a mirror.
    pub source: Source,
    /// Who may write to it.
    pub state: MirrorState,
    /// The number of copiers that have started. Only the latest one may write.
    pub generation: i32,
    /// A random id of the latest start, so that repeating its request does not count as another one.
    pub copier: Uuid,
    /// Whether a copier should be running at all times.
    pub is_continuous: bool,
    /// Whether its promotion has proved that no record is missing.
    pub is_planned: bool,
    /// `None` until the first copier has stored them.
    pub notes: Option<Notes>,
    /// All partitions of the topic, by index.
    pub partitions: Vec<MirrorPartition>,
    /// The origins of the source when a copier last asked for them, nearest first.
    pub source_origins: Vec<Origin>,
    /// The last recovery point whose records were all copied.
    pub recovery_point: Option<RecoveryPoint>,
}

impl Mirror {
    /// Returns the partition with this index.
    pub fn partition(&self, index: i32) -> Option<&MirrorPartition> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// Returns an estimate of its memory.
    pub fn bytes_in_memory(&self) -> usize {
        let partitions: usize = self.partitions.iter().map(MirrorPartition::bytes_in_memory).sum();
        let origins: usize = self.source_origins.iter().map(Origin::bytes_in_memory).sum();
        let point = self.recovery_point.as_ref().map_or(0, RecoveryPoint::bytes_in_memory);
        size_of::<Mirror>()
            + self.notes.as_ref().map_or(0, Notes::bytes_in_memory)
            + partitions
            + origins
            + point
    }

    /// Checks that the copier of `generation` may still write.
    ///
    /// # Errors
    /// Why it must stop.
    pub fn check_copier(&self, generation: i32) -> Result<(), Explanation> {
        let topic = &self.topic;
        match self.state {
            MirrorState::Mirroring if generation == self.generation => Ok(()),
            MirrorState::Mirroring => {
                Err(format!("another copier has taken over `{topic}`").with_hint("run only one"))
            }
            MirrorState::ReadOnly => Err(format!("`{topic}` is not a mirror").into()),
            _ => Err(format!("`{topic}` was promoted and accepts no more copied records").into()),
        }
    }
}

/// What a copier tells later runs, the promotion and the status. It has no addresses or credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// The names and patterns of the selected groups.
    pub groups: Vec<String>,
    /// Whether schemas are left out.
    pub skips_schemas: bool,
    /// Whether the schemas come from a registry other than the source's topic `_schemas`.
    pub has_external_registry: bool,
    /// How the registry differs from that of the source.
    pub schema_problems: Vec<String>,
    /// Some of the copier's topics that its recovery points leave out: those that are offline in the source, and those
    /// that the target has refused, for example because their names are taken.
    pub stopped_topics: Vec<String>,
    /// The topic settings that the user has chosen.
    pub overrides: BTreeMap<String, String>,
    /// The settings that were last copied. Only changes are applied, so an operator's own changes last.
    pub settings: BTreeMap<String, String>,
    /// The number of partitions when the copy began.
    pub partitions: i32,
    /// Whether the user has chosen a start, so that the copy may lack records that groups have not read.
    pub has_start: bool,
    /// Whether the topic was the source before a planned promotion.
    pub is_reversed: bool,
}

impl Notes {
    /// Returns an estimate of their memory, which [`NOTES_BYTES_MAX`] limits.
    pub fn bytes_in_memory(&self) -> usize {
        let settings = self.overrides.iter().chain(&self.settings).flat_map(|(key, value)| [key, value]);
        let lists = [&self.groups, &self.schema_problems, &self.stopped_topics].into_iter().flatten();
        settings.chain(lists).map(|text| STRING_BYTES + text.len()).sum()
    }
}

/// What a starting copier is going to do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// What it copies.
    pub source: Source,
    /// Whether it keeps following the source.
    pub is_continuous: bool,
    /// Whether a read-only topic may become the mirror. The copier must have checked that the source continues its logs.
    pub reverses: bool,
}

/// A change of a mirror. Each is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates the topic as a mirror, or replaces the copier of an existing one.
    Start {
        /// What the copier is going to do.
        start: Start,
        /// See [`Mirror::copier`].
        copier: Uuid,
        /// The minimum number of partitions.
        partitions: i32,
        /// The replication factor of a new topic; -1 for the default.
        replication_factor: i16,
        /// The settings of a new topic.
        configs: BTreeMap<String, String>,
    },
    /// Changes partitions by index, all or none.
    Partitions(Vec<(i32, PartitionChange)>),
    /// Adds partitions if there are fewer.
    Grow {
        /// The minimum number of partitions.
        count: i32,
    },
    /// Replaces [`Mirror::notes`].
    Notes(Notes),
    /// Makes a writable topic read-only.
    MakeReadOnly,
    /// Makes a read-only topic writable.
    MakeWritable,
    /// Updates [`Mirror::source_origins`].
    Origins(Vec<Origin>),
    /// Stores a recovery point in all its mirrors or in none. Each part has the topic id and the copier's generation.
    RecoveryPoint(Vec<(Uuid, i32, RecoveryPoint)>),
    /// Begins a promotion, which the cluster completes. It changes all its mirrors at once, so that no newer recovery
    /// point reaches only some of them.
    Promote {
        /// Their topic ids.
        topics: Vec<Uuid>,
        /// See [`Mirror::is_planned`].
        is_planned: bool,
        /// Whether to delete the records beyond their recovery points.
        discards: bool,
    },
}

impl Change {
    /// Returns the topics of a change that affects several.
    pub fn topic_ids(&self) -> Vec<Uuid> {
        match self {
            Change::RecoveryPoint(parts) => parts.iter().map(|part| part.0).collect(),
            Change::Promote { topics, .. } => topics.clone(),
            _ => Vec::new(),
        }
    }
}

/// Encodes a type of this crate.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    // Only sequences of unknown length can fail, and these types have none.
    postcard::to_vec(value).unwrap_or_default()
}

/// Decodes what [`encode`] returned; `None` for invalid bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes).ok()
}
