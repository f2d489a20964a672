//! The transitions of mirrors; `headwater-mirror` has the diagram.
//!
//! A transition that ends somebody's right to write also raises the leader epochs. A leader appends in one epoch at a
//! time, so once it has the new one, no earlier write can follow.

use std::collections::{BTreeMap, BTreeSet};

use headwater_mirror::{
    Change, Mirror, MirrorPartition, MirrorState, NOTES_BYTES_MAX, Notes, Origin, PartitionChange, Promotion,
    RecoveryPoint, Report, Source, Start,
};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::configs::ConfigPolicy;
use super::topics::{self, NewPartitions, NewTopic, PARTITIONS_PER_REQUEST_MAX};
use crate::error::{POLICY_VIOLATION, PRODUCER_FENCED, TOPIC_ALREADY_EXISTS, TopicError};
use crate::image::{MetadataImage, TopicImage};
use crate::records::{MetadataRecord, MirrorRecord, PartitionChangeRecord};

/// The maximum length of a source's cluster id, and of its name, in bytes.
const SOURCE_BYTES_MAX: usize = 255;
/// The maximum size of one mirror, in bytes. It must fit into one entry of the metadata log.
const MIRROR_BYTES_MAX: usize = 16 << 20;

/// The highest offset in a recovery point. It leaves room for the records after a promotion.
const OFFSET_MAX: i64 = i64::MAX / 2;

type Records = Vec<MetadataRecord>;

/// A client's request to change a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterMirror {
    /// The name of the topic.
    pub topic: String,
    /// Its id; zero for whichever topic has the name.
    pub topic_id: Uuid,
    /// The generation of the copier, for the changes that it makes after its start.
    pub generation: i32,
    /// The change.
    pub change: Change,
    /// When the request arrived, in ms since 1970.
    pub now_ms: i64,
}

/// A leader's report that it has done what the state of a mirror asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStep {
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The epoch in which the sender leads.
    pub leader_epoch: i32,
    /// What it has done.
    pub kind: MirrorStepKind,
}

/// The work of a mirror's leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStepKind {
    /// Its log is truncated.
    Truncated,
    /// Its barrier is committed. The report is the last one of a copier.
    Promoted(Promotion, Option<Report>),
}

/// Returns the records for a client's request. A new topic gets `new_id`.
pub(crate) fn alter(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &AlterMirror,
    new_id: Uuid,
) -> Result<Records, TopicError> {
    let topic = image.topics.by_name(&request.topic);
    if request.topic_id != Uuid::ZERO && topic.is_none_or(|topic| topic.id != request.topic_id) {
        return Err(TopicError::UnknownId(request.topic_id));
    }
    let Some(topic) = topic else { return create(image, policy, request, new_id) };
    let known = image.mirrors.get(topic.id).map(|mirror| &**mirror);
    let not_a_mirror = || TopicError::InvalidRequest(format!("`{}` is not a mirror", topic.name));
    let copied = || {
        let mirror = known.ok_or_else(not_a_mirror)?;
        match mirror.check_copier(request.generation) {
            Ok(()) => Ok(mirror),
            Err(reason) => Err(TopicError::Mirror(PRODUCER_FENCED, reason.into())),
        }
    };
    match (&request.change, known.map(|mirror| (mirror.state, mirror))) {
        (Change::Start { start, copier, partitions, .. }, _) => {
            Ok([take_over(topic, known, start, *copier)?, grow(image, topic, *partitions)?].concat())
        }
        (Change::Partitions(changes), _) => change_partitions(copied()?, changes, request.now_ms),
        (Change::Grow { count }, _) => {
            copied()?;
            grow(image, topic, *count)
        }
        (Change::Notes(notes), _) => store_notes(copied()?, notes),
        (Change::Origins(reported), _) => {
            let mirror = copied()?;
            let source_origins = Origin::updated(&mirror.source_origins, reported);
            Ok(vec![store(Mirror { source_origins, ..mirror.clone() })])
        }
        (Change::RecoveryPoint(parts), _) => store_recovery_point(image, parts),
        (Change::Promote { topics, is_planned, discards }, _) => {
            promote_together(image, topics, *is_planned, *discards)
        }
        (Change::MakeReadOnly, None | Some((MirrorState::Promoted, _))) => {
            let mirror =
                known.cloned().unwrap_or_else(|| blank(&topic.name, topic.id, topic.partitions.len()));
            Ok(in_new_epochs(topic, Mirror { state: MirrorState::ReadOnly, ..mirror }))
        }
        (Change::MakeWritable, Some((MirrorState::ReadOnly, mirror))) => Ok(vec![match mirror.generation {
            0 => MetadataRecord::Mirror(MirrorRecord::Remove(topic.id)),
            _ => store(Mirror { state: MirrorState::Promoted, ..mirror.clone() }),
        }]),
        (Change::MakeReadOnly | Change::MakeWritable, Some((state, _))) if state.is_copy() => {
            Err(TopicError::InvalidRequest(format!("`{}` is a mirror; promote it first", topic.name)))
        }
        (Change::MakeReadOnly | Change::MakeWritable, _) => Ok(Vec::new()),
    }
}

fn store_recovery_point(
    image: &MetadataImage,
    parts: &[(Uuid, i32, RecoveryPoint)],
) -> Result<Records, TopicError> {
    let mut records = Records::new();
    for (id, generation, point) in parts {
        let mirror = image.mirrors.get(*id).ok_or(TopicError::UnknownId(*id))?;
        mirror
            .check_copier(*generation)
            .map_err(|reason| TopicError::Mirror(PRODUCER_FENCED, reason.into()))?;
        if point.partitions.iter().any(|one| !(0..=one.end).contains(&one.stable) || one.end > OFFSET_MAX) {
            return Err(TopicError::InvalidRequest("the recovery point has an invalid offset".into()));
        }
        records.push(store_point(mirror, Some(point)));
    }
    Ok(records)
}

fn promote_together(
    image: &MetadataImage,
    topics: &[Uuid],
    is_planned: bool,
    discards: bool,
) -> Result<Records, TopicError> {
    let mut records = Records::new();
    for &id in BTreeSet::from_iter(topics) {
        let (topic, mirror) =
            image.topics.by_id(id).zip(image.mirrors.get(id)).ok_or(TopicError::UnknownId(id))?;
        if mirror.state == MirrorState::Mirroring {
            records.extend(promote(topic, &Mirror { is_planned, ..(**mirror).clone() }, discards));
        }
    }
    Ok(records)
}

fn promote(topic: &TopicImage, mirror: &Mirror, discards: bool) -> Records {
    let mut mirror = Mirror { state: MirrorState::Promoting, ..mirror.clone() };
    for (index, (partition, assigned)) in mirror.partitions.iter_mut().zip(&topic.partitions).enumerate() {
        partition.promotion_epoch = assigned.leader_epoch.wrapping_add(1);
        if discards && let Some(point) = &mirror.recovery_point {
            partition.truncation.get_or_insert(point.partition(index).end);
        }
    }
    in_new_epochs(topic, mirror)
}

fn create(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &AlterMirror,
    id: Uuid,
) -> Result<Records, TopicError> {
    let Change::Start { start, copier, partitions, replication_factor, configs } = &request.change else {
        return Err(TopicError::UnknownName(request.topic.clone()));
    };
    let configs = configs.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    let new = NewTopic { configs, ..NewTopic::new(request.topic.clone(), *partitions, *replication_factor) };
    if new.partition_count() > PARTITIONS_PER_REQUEST_MAX {
        return Err(topics::too_many(new.partition_count()));
    }
    let mut records = topics::create(image, policy, &new, id)?;
    records.push(store(started(blank(&new.name, id, new.partition_count()), start, *copier)?));
    Ok(records)
}

fn take_over(
    topic: &TopicImage,
    known: Option<&Mirror>,
    start: &Start,
    copier: Uuid,
) -> Result<Records, TopicError> {
    let reason = match known.map(|mirror| (mirror.state, mirror)) {
        Some((MirrorState::Mirroring, mirror)) if mirror.copier == copier => return Ok(Vec::new()),
        Some((MirrorState::Mirroring, mirror)) if mirror.source == start.source => {
            return Ok(vec![store(started(mirror.clone(), start, copier)?)]);
        }
        Some((MirrorState::ReadOnly, mirror)) if start.reverses => {
            let mirror = Mirror {
                generation: mirror.generation,
                // The new source is a copy of this topic, so it has the same origins.
                source_origins: Origin::updated(&[], &mirror.origins(&[])),
                ..blank(&topic.name, topic.id, topic.partitions.len())
            };
            return Ok(in_new_epochs(topic, started(mirror, start, copier)?));
        }
        Some((MirrorState::Mirroring, Mirror { source: Source { cluster_id, topic, topic_id }, .. })) => {
            format!("mirrors another topic: `{topic}` with the id {topic_id} in cluster {cluster_id}")
        }
        Some((MirrorState::Promoting | MirrorState::Promoted, _)) => {
            "was promoted, and may have new records".into()
        }
        Some((MirrorState::ReadOnly, _)) | None => "already exists and is not a mirror".into(),
    };
    let message = format!("`{}` {reason}; delete it, or copy under another name", topic.name);
    Err(TopicError::Mirror(TOPIC_ALREADY_EXISTS, message))
}

fn started(mirror: Mirror, start: &Start, copier: Uuid) -> Result<Mirror, TopicError> {
    let Start { source, is_continuous, .. } = start.clone();
    let is_invalid = |text: &str| text.len() > SOURCE_BYTES_MAX || text.contains(char::is_control);
    if is_invalid(&source.cluster_id) || is_invalid(&source.topic) {
        return Err(TopicError::InvalidRequest("the source has an invalid cluster id or name".into()));
    }
    Ok(Mirror { source, is_continuous, copier, generation: mirror.generation.wrapping_add(1), ..mirror })
}

fn grow(image: &MetadataImage, topic: &TopicImage, count: i32) -> Result<Records, TopicError> {
    if usize::try_from(count).unwrap_or(0) <= topic.partitions.len() {
        return Ok(Vec::new());
    }
    topics::add_partitions(image, &NewPartitions { topic: topic.name.to_string(), count, assignment: None })
}

/// Rejects new partitions that do not come from the copier.
pub(crate) fn check_can_grow(image: &MetadataImage, name: &str) -> Result<(), TopicError> {
    let mirror = image.topics.by_name(name).and_then(|topic| image.mirrors.get(topic.id));
    let reason = match mirror.map(|mirror| mirror.state) {
        None | Some(MirrorState::Promoted) => return Ok(()),
        Some(MirrorState::ReadOnly) => "read-only",
        Some(_) => "a mirror; add the partitions to its source",
    };
    Err(TopicError::Mirror(POLICY_VIOLATION, format!("`{name}` is {reason}")))
}

fn store_notes(mirror: &Mirror, notes: &Notes) -> Result<Records, TopicError> {
    if notes.bytes_in_memory() > NOTES_BYTES_MAX {
        return Err(TopicError::TooMany(format!("the notes of a mirror exceed {NOTES_BYTES_MAX} bytes")));
    }
    Ok(vec![store(Mirror { notes: Some(notes.clone()), ..mirror.clone() })])
}

fn change_partitions(
    mirror: &Mirror,
    changes: &[(i32, PartitionChange)],
    now_ms: i64,
) -> Result<Records, TopicError> {
    let name = &mirror.topic;
    let mut changed = BTreeMap::new();
    let only_clears = changes.iter().all(|(_, change)| *change == PartitionChange::Clear);
    if mirror.bytes_in_memory() > MIRROR_BYTES_MAX && !only_clears {
        return Err(TopicError::TooMany(format!(
            "the state of the mirror `{name}` exceeds {MIRROR_BYTES_MAX} bytes"
        )));
    }
    for (index, change) in changes {
        let known =
            mirror.partition(*index).ok_or_else(|| TopicError::UnknownPartition(name.clone(), *index))?;
        let partition: &mut MirrorPartition = changed.entry(*index).or_insert_with(|| known.clone());
        partition
            .apply(change, now_ms)
            .map_err(|reason| TopicError::InvalidRequest(format!("{name}-{index}: {reason}")))?;
    }
    changed.retain(|index, partition| mirror.partition(*index) != Some(&*partition));
    let loses_point = changed.values().any(|partition| partition.truncation.is_some());
    let mut records: Records =
        changed.into_iter().map(|(index, partition)| store_partition(mirror, index, partition)).collect();
    if loses_point {
        records.push(store_point(mirror, None));
    }
    Ok(records)
}

/// Returns the records for a leader's report; `None` if it is outdated. The next leader then repeats the step.
pub(crate) fn complete(image: &MetadataImage, step: &MirrorStep) -> Option<Records> {
    let mirror = image.mirrors.get(step.topic_id)?;
    let index = step.partition;
    let assigned = image.topics.by_id(step.topic_id)?.partition(index)?;
    if assigned.leader_epoch != step.leader_epoch {
        return None;
    }
    let mut partition = mirror.partition(index)?.clone();
    match &step.kind {
        MirrorStepKind::Truncated if partition.truncation.is_some() => {
            partition.truncation = None;
            // As after an unclean election, the other replicas give up their records, and cannot lead before that.
            let change = PartitionChangeRecord {
                leader: Some(assigned.leader),
                isr: Some(vec![assigned.leader]),
                elr: Some(Vec::new()),
                unclean_epoch: Some(assigned.leader_epoch.wrapping_add(1)),
                ..PartitionChangeRecord::of(step.topic_id, index)
            };
            Some(vec![MetadataRecord::PartitionChange(change), store_partition(mirror, index, partition)])
        }
        MirrorStepKind::Promoted(promotion, report)
            if mirror.state == MirrorState::Promoting && partition.promotion.is_none() =>
        {
            partition.promotion = Some(promotion.clone());
            partition.report = *report;
            // Leaders report in ascending order, so a search from the end soon finds another partition that is not done.
            let mut unpromoted = mirror.partitions.iter().rev().filter(|one| one.promotion.is_none());
            let is_last = unpromoted.nth(1).is_none();
            let mut records = Records::new();
            if is_last {
                records.push(store(Mirror { state: MirrorState::Promoted, ..(**mirror).clone() }));
            }
            records.push(store_partition(mirror, index, partition));
            Some(records)
        }
        _ => None,
    }
}

fn blank(topic: &str, topic_id: Uuid, partitions: usize) -> Mirror {
    let partitions = vec![MirrorPartition::default(); partitions];
    Mirror { topic: topic.to_owned(), topic_id, partitions, ..Mirror::default() }
}

fn store(mirror: Mirror) -> MetadataRecord {
    MetadataRecord::Mirror(MirrorRecord::Topic(Box::new(mirror)))
}

fn store_partition(mirror: &Mirror, index: i32, partition: MirrorPartition) -> MetadataRecord {
    MetadataRecord::Mirror(MirrorRecord::Partition(mirror.topic_id, index, Box::new(partition)))
}

fn store_point(mirror: &Mirror, point: Option<&RecoveryPoint>) -> MetadataRecord {
    MetadataRecord::Mirror(MirrorRecord::RecoveryPoint(mirror.topic_id, point.cloned().map(Box::new)))
}

fn in_new_epochs(topic: &TopicImage, mirror: Mirror) -> Records {
    let changes = (0..).zip(&topic.partitions).map(|(index, partition)| PartitionChangeRecord {
        leader: Some(partition.leader),
        ..PartitionChangeRecord::of(topic.id, index)
    });
    changes.map(MetadataRecord::PartitionChange).chain([store(mirror)]).collect()
}
