//! The index: where the batches of each partition are. Each partition has its own tree of [`Extent`]s.
//!
//! ```text
//!  manifest                 directory of the partition     a segment's index      data objects
//!  │ all older offsets │ ─► │ one extent per segment │ ─►  │ pieces │ ──────────► batches
//!  │ recent pieces     │ ───────────────────────────────────────────────────────► batches
//! ```
//!
//! The tree nodes of all partitions are stored in shared objects, so writing needs no request per partition. A reader
//! does not depend on this layout, because each extent says where its bytes are. A merge moves batches to other
//! objects, so earlier states of the backup are also read through the newest index.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use headwater_record::{Uuid, crc32c};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

const SPARE_SUFFIX: &str = ".spare";

/// Extents by partition, in the order of their offsets.
pub(crate) type Extents = BTreeMap<LogId, Vec<Extent>>;
/// The size of each data object.
pub(crate) type Sizes = BTreeMap<ObjectId, u64>;

/// One copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    /// The id of its topic.
    pub topic: Uuid,
    /// See [`crate::Topic::copy`].
    pub copy: u64,
    /// Its number.
    pub partition: i32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Folder {
    #[default]
    Data,
    Index,
    Catalogs,
}

/// Identifies an object. It contains no free text, so a forged id cannot name a path outside of the backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectId {
    pub(crate) folder: Folder,
    /// The number of the writer's last manifest when it uploaded the object.
    pub(crate) number: u64,
    pub(crate) random: u64,
}

/// Bytes in an object, with their checksum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) object: ObjectId,
    pub(crate) position: u64,
    pub(crate) size: u64,
    pub(crate) crc: u32,
}

/// A range of a partition: a piece with its batches, or a node with smaller extents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// From the previous end of the partition to the end of the last batch. Compaction may have removed any of them.
    pub(crate) offsets: Range<i64>,
    /// With aborted records, and without markers.
    pub(crate) records: u64,
    /// `i64::MIN` if it is unknown.
    pub(crate) timestamp_min: i64,
    pub(crate) timestamp_max: i64,
    pub(crate) place: Place,
    pub(crate) content: Content,
}

/// An aborted transaction in one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aborted {
    /// Its producer.
    pub producer_id: i64,
    /// From its first record up to and including its marker.
    pub offsets: Range<i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Content {
    Piece {
        /// The transactions whose abort markers are in the piece.
        aborted: Vec<Aborted>,
        /// Reserved for a snapshot of the producer state at the end of the piece, which only a broker has.
        producers: Option<Box<Place>>,
    },
    Node {
        /// 1 if it lists pieces.
        height: u8,
        /// The size of all batches below it.
        size: u64,
        /// The first offset of any transaction that is aborted below it.
        aborted_from: Option<i64>,
    },
}

/// Describes the data objects of consecutive commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Period {
    /// When the first and the last batch came into the backup.
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    pub(crate) objects: u64,
    pub(crate) pieces: u64,
}

/// The batches of all partitions from one period. They are merged together, and expire together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// How often it was merged from other segments.
    pub(crate) level: u8,
    pub(crate) period: Period,
    /// Its whole index object, and the [`Sizes`] at the end of it.
    pub(crate) index: Place,
    pub(crate) sizes: Place,
    /// Since when the segment has expired batches, which are only kept so that running readers can finish.
    pub(crate) expired_ms: Option<i64>,
}

/// The data objects that are in no segment yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Recent {
    pub(crate) commits: u64,
    pub(crate) period: Period,
    pub(crate) sizes: Sizes,
}

/// The part of the index that is in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    /// The number of that manifest.
    #[serde(skip)]
    pub(crate) number: u64,
    pub(crate) roots: Extents,
    /// The whole object with the directories of all partitions.
    pub(crate) directories: Option<Place>,
    /// Oldest first.
    pub(crate) segments: Vec<Segment>,
    pub(crate) recent: Recent,
    /// Objects to delete, each with the first manifest that does not need it.
    pub(crate) unused: BTreeMap<ObjectId, u64>,
}

impl Folder {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Index => "index",
            Self::Catalogs => "catalogs",
        }
    }
}

impl ObjectId {
    pub(crate) fn key(&self) -> String {
        format!("{}/{:010}-{:016x}", self.folder.name(), self.number, self.random)
    }

    /// Returns the key of the second copy. All but data objects have one, because many records depend on each.
    pub(crate) fn spare_key(&self) -> Option<String> {
        (self.folder != Folder::Data).then(|| self.key() + SPARE_SUFFIX)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = String> + use<> {
        [self.key()].into_iter().chain(self.spare_key())
    }

    pub(crate) fn parse(folder: Folder, key: &str) -> Option<ObjectId> {
        let (_, name) = key.split_once('/')?;
        let (number, random) = name.trim_end_matches(SPARE_SUFFIX).split_once('-')?;
        let id =
            ObjectId { folder, number: number.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        id.keys().any(|own| own == key).then_some(id)
    }
}

impl Place {
    pub(crate) fn of(object: ObjectId, position: usize, bytes: &[u8]) -> Place {
        Place { object, position: position as u64, size: bytes.len() as u64, crc: crc32c(bytes) }
    }

    pub(crate) fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.size)
    }

    /// Returns the part of this place that lies within `bytes`, which begin at `position` of the object.
    pub(crate) fn within(&self, bytes: &Bytes, position: u64) -> Bytes {
        let at = |absolute: u64| absolute.saturating_sub(position).min(bytes.len() as u64) as usize;
        bytes.slice(at(self.position)..at(self.range().end))
    }
}

impl Period {
    pub(crate) fn and(self, other: Period) -> Period {
        if self.objects == 0 {
            return other;
        }
        Period {
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
            objects: self.objects.saturating_add(other.objects),
            pieces: self.pieces.saturating_add(other.pieces),
        }
    }
}

impl Extent {
    pub(crate) fn height(&self) -> u8 {
        if let Content::Node { height, .. } = self.content { height } else { 0 }
    }

    pub(crate) fn is_node(&self) -> bool {
        matches!(self.content, Content::Node { .. })
    }

    /// Returns the size of its batches.
    pub(crate) fn size(&self) -> u64 {
        if let Content::Node { size, .. } = self.content { size } else { self.place.size }
    }

    pub(crate) fn aborted(&self) -> &[Aborted] {
        if let Content::Piece { aborted, .. } = &self.content { aborted } else { &[] }
    }

    pub(crate) fn aborted_from(&self) -> Option<i64> {
        match &self.content {
            Content::Piece { aborted, .. } => aborted.iter().map(|one| one.offsets.start).min(),
            Content::Node { aborted_from, .. } => *aborted_from,
        }
    }

    /// Extends the offsets, the count and the timestamps by those of a later extent.
    pub(crate) fn cover(&mut self, later: &Extent) {
        self.offsets.end = later.offsets.end;
        self.records = self.records.saturating_add(later.records);
        self.timestamp_min = self.timestamp_min.min(later.timestamp_min);
        self.timestamp_max = self.timestamp_max.max(later.timestamp_max);
    }

    /// Decodes the bytes of a node.
    pub(crate) fn children(&self, bytes: &[u8]) -> Result<Vec<Extent>> {
        let children: Vec<Extent> = decode(&self.place, bytes)?;
        let ends = children.first().zip(children.last());
        if ends.is_some_and(|(first, last)| self.offsets == (first.offsets.start..last.offsets.end))
            && are_ordered(&children)
            && children.iter().all(|child| child.height() < self.height())
        {
            return Ok(children);
        }
        Err(Error::damaged(&self.place.object.key(), "a node does not match its parent"))
    }
}

pub(crate) fn are_ordered(extents: &[Extent]) -> bool {
    let mut end = 0;
    for Extent { offsets, .. } in extents {
        if offsets.start < end || offsets.is_empty() {
            return false;
        }
        end = offsets.end;
    }
    true
}

pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_vec(value).expect("all lengths are known")
}

pub(crate) fn decode<T: DeserializeOwned>(place: &Place, bytes: &[u8]) -> Result<T> {
    postcard::from_bytes(bytes).map_err(|error| Error::damaged(&place.object.key(), error))
}

/// Collects the nodes of an index object.
pub(crate) struct IndexBuilder {
    pub(crate) id: ObjectId,
    pub(crate) bytes: Vec<u8>,
}

impl IndexBuilder {
    pub(crate) fn add(&mut self, bytes: &[u8]) -> Place {
        let place = Place::of(self.id, self.bytes.len(), bytes);
        self.bytes.extend_from_slice(bytes);
        place
    }

    /// Adds a node, unless it would be empty.
    pub(crate) fn add_node(&mut self, children: &[Extent]) -> Option<Extent> {
        let (first, others) = children.split_first()?;
        let content = Content::Node {
            height: first.height().saturating_add(1),
            size: children.iter().map(Extent::size).fold(0, u64::saturating_add),
            aborted_from: children.iter().filter_map(Extent::aborted_from).min(),
        };
        let mut node =
            Extent { offsets: first.offsets.clone(), place: self.add(&encode(children)), content, ..*first };
        for child in others {
            node.cover(child);
        }
        Some(node)
    }
}
