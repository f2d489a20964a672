//! Decides what a restore contains: which topics, and where their partitions start and end.
//!
//! ```text
//!  last manifest before the time ── time ── next complete manifest
//!  everything                    │ its batches, up to the first one with a later timestamp in each partition
//! ```
//!
//! Settings, ACLs and group offsets are those of the earlier manifest, so groups are never ahead of the records.

use std::collections::{BTreeMap, BTreeSet};

use headwater_bucket::{At, Backup, Note, Partition, State, StoredLog, Topic};
use headwater_error::Explain;
use headwater_record::{Uuid, batches};

use crate::backup::retention::{MANIFESTS_PER_BASE, may_be_compacted};
use crate::error::{Error, Result, offsets_text};
use crate::job::Job;
use crate::selection::Selection;

/// The most manifests after a time that are searched for a complete one.
const LATER_MANIFESTS_MAX: usize = 1000;

pub(super) struct Cut {
    pub(super) state: State,
    /// The id and the partitions of each topic, by name.
    pub(super) topics: BTreeMap<String, (Uuid, Vec<StoredLog>)>,
}

impl Cut {
    pub(super) async fn at(backup: &Backup, at: At, selection: &Selection, job: &Job) -> Result<Cut> {
        let (earlier, state) = match at {
            At::Time(time_ms) => around(backup, time_ms, job).await?,
            _ => backup.state(at).await.map(|state| (state.topics.clone(), state))?,
        };
        if !state.is_complete() {
            job.warn(format!(
                "the round at manifest {} is still running or was interrupted, so the backup lacks records",
                state.number
            ));
        }
        // An earlier state is also the way around a damaged newest manifest.
        let latest = if at == At::Latest { None } else { backup.state(At::Latest).await.ok() };
        let mut topics = BTreeMap::new();
        for id in candidates(&earlier, &state, selection) {
            let topic = &state.topics[&id];
            let (name, known) = (&topic.name, earlier.get(&id));
            if topics.contains_key(name) {
                continue;
            }
            if known.is_some_and(|topic| topic.deleted_ms.is_some()) && !selection.include.contains(name) {
                job.warn(
                    format!("leaving out topic `{name}`, which was deleted")
                        .with_hint("name it to restore it"),
                );
                continue;
            }
            if topic.unselected {
                job.warn(format!(
                    "the last round of the backup has left out topic `{name}`, so \
                         its newer records are missing"
                ));
            }
            let mut logs = state.logs(id);
            for (index, log) in logs.iter_mut().enumerate() {
                let before =
                    known.and_then(|topic| topic.partitions.get(index)).filter(|one| one.copied_ms != 0);
                skip_expired(log, before, topic, latest.as_ref(), job)?;
                if let At::Time(time_ms) = at {
                    let from = before.map_or(0, |before| before.end).max(log.state.start);
                    log.state.end = end_at(backup, log, from, time_ms).await?;
                    if let Some(gap) = log.state.gaps.iter().find(|gap| gap.offsets.start == log.state.end) {
                        job.warn(format!(
                            "{}: records from before the requested time may be missing, \
                                 because the backup has a gap at {}",
                            log.partition,
                            offsets_text(&gap.offsets)
                        ));
                    }
                }
                if Note::Stopped.get(&state, id, log.partition.partition).is_some() {
                    job.warn(format!(
                        "{}: the backup had stopped at offset {}",
                        log.partition, log.state.end
                    ));
                }
            }
            if known.is_some() || logs.iter().any(|log| log.state.start < log.state.end) {
                topics.insert(name.clone(), (id, logs));
            }
        }
        Ok(Cut { state, topics })
    }
}

/// Returns the selected topics in the order in which they get a shared name: existing, new, and last deleted.
fn candidates(earlier: &BTreeMap<Uuid, Topic>, state: &State, selection: &Selection) -> Vec<Uuid> {
    let mut ids = Vec::from_iter(
        state.topics.iter().filter(|(_, topic)| selection.matches(&topic.name)).map(|(id, _)| *id),
    );
    ids.sort_by_key(|id| {
        std::cmp::Reverse(earlier.get(id).map_or(i64::MAX - 1, |topic| topic.deleted_ms.unwrap_or(i64::MAX)))
    });
    ids
}

/// Returns the topics of the last manifest before a time, and its state with the records of the next round added.
async fn around(backup: &Backup, time_ms: i64, job: &Job) -> Result<(BTreeMap<Uuid, Topic>, State)> {
    let numbers = backup.manifests().await?;
    let (mut state, mut later) = match backup.state(At::Time(time_ms)).await {
        Err(error @ headwater_bucket::Error::Invalid(_)) => {
            let first = *numbers.iter().find(|number| **number % MANIFESTS_PER_BASE == 0).ok_or(error)?;
            (State::default(), backup.state(At::Manifest(first)).await?)
        }
        state => state.map(|state| (state.clone(), state))?,
    };
    let (earlier, is_before_first_round) = (state.topics.clone(), state.cluster.is_empty());
    for _ in 0..LATER_MANIFESTS_MAX {
        extend(&mut state, &later);
        if numbers.last() <= Some(&later.number) || (later.time_ms > time_ms && later.is_complete()) {
            break;
        }
        later = backup.next_state(later).await?;
    }
    if later.time_ms < time_ms {
        job.warn(format!(
            "the backup ends {} s before the requested time",
            time_ms.abs_diff(later.time_ms).div_ceil(1000)
        ));
    }
    state.set_complete(later.is_complete());
    if is_before_first_round {
        job.warn("the requested time is before the oldest round of the backup: groups get no offsets, settings are those of \
             that round, and records that the cluster had removed by then are missing");
        (state.number, state.time_ms) = (later.number, later.time_ms);
        state.cluster.extend(later.cluster.into_iter().filter(|(key, _)| !key.contains('/')));
    }
    Ok((earlier, state))
}

/// Adds the topics, records and schemas of a later state, except for topics that were copied again.
fn extend(state: &mut State, later: &State) {
    let mut continued = BTreeSet::new();
    for (id, topic) in &later.topics {
        let known = state.topics.entry(*id).or_insert_with(|| topic.clone());
        if known
            .partitions
            .iter()
            .zip(&topic.partitions)
            .all(|(old, new)| [0, new.copied_ms].contains(&old.copied_ms))
        {
            known.partitions.clone_from(&topic.partitions);
            known.origins.clone_from(&topic.origins);
            known.unselected = topic.unselected;
            continued.insert(Some(*id));
            for partition in 0..topic.partitions.len() as i32 {
                Note::Stopped.set(state, *id, partition, Note::Stopped.get(later, *id, partition).cloned());
            }
        }
    }
    for (key, object) in &later.objects {
        if !state.objects.contains_key(key) && continued.contains(&object.topic()) {
            state.objects.insert(key.clone(), object.clone());
        }
    }
    for (key, value) in &later.schemas {
        state.schemas.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

/// Moves the start of a log past the objects that the backup's retention has deleted since.
fn skip_expired(
    log: &mut StoredLog,
    before: Option<&Partition>,
    topic: &Topic,
    latest: Option<&State>,
    job: &Job,
) -> Result<()> {
    let is_gone = |key: &String| {
        latest.is_some_and(|state| !state.objects.contains_key(key) && !state.expired.contains_key(key))
    };
    let last = log.spans().filter(|(object, _)| is_gone(&object.key)).map(|(_, span)| span.offsets.end).max();
    let expired = before.unwrap_or(&log.state).start..last.unwrap_or(log.state.start);
    if !expired.is_empty() {
        let problem =
            format!("{}: the retention of the backup has removed {}", log.partition, offsets_text(&expired));
        if may_be_compacted(topic) {
            return Err(Error::Conflict(
                format!("{problem}, so keys would be missing").with_hint("choose a later time"),
            ));
        }
        job.warn(problem);
        log.state.start = expired.end;
    }
    Ok(())
}

/// Returns the end of the batches from `offset` on that have no timestamp after `time_ms`.
async fn end_at(backup: &Backup, log: &StoredLog, mut offset: i64, time_ms: i64) -> Result<i64> {
    let is_early = |timestamp: i64| (0..=time_ms).contains(&timestamp);
    let mut reader = backup.reader(log.clone());
    let spans = Vec::from_iter(log.spans().map(|(_, span)| span));
    for span in spans {
        if is_early(span.timestamp_max) {
            offset = offset.max(span.offsets.end);
        } else if offset < span.offsets.end && span.timestamp_min > time_ms {
            break;
        }
        while offset < span.offsets.end {
            let read = reader.read(offset.max(span.offsets.start)..span.offsets.end).await?;
            for batch in batches(&read.bytes).flatten() {
                if batch.header().max_timestamp > time_ms || (span.timestamp_max < 0 && span.records > 0) {
                    return Ok(offset);
                }
                offset = batch.header().next_offset();
            }
        }
    }
    Ok(offset)
}
