//! Decides where the partitions of a restore start and end, and which offsets its groups get.
//!
//! ```text
//!  ─── recovery point ─────────────── requested time ─── end of the backup
//!      the groups, and the records    the records with `--beyond keep`: up to the first batch with a later timestamp
//! ```

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use headwater_bucket::{At, Backup, Round, State, StoredLog, Topic, TopicPoint};
use headwater_client::mirror::PointSummary;
use headwater_error::Explain;
use headwater_record::Uuid;

use super::choice::choose;
use crate::backup::retention::may_be_compacted;
use crate::error::{Error, Result, offsets_text, stop_reason};
use crate::job::Job;
use crate::options::{Beyond, Options};
use crate::status::Mirrors;

/// The most manifests after a time that are searched for the end of a round.
const LATER_MANIFESTS_MAX: usize = 1000;
const COUNTS_IN_FLIGHT_MAX: usize = 16;

pub(super) struct Cut {
    pub(super) state: State,
    /// The id and the partitions of each topic, by name.
    pub(super) topics: BTreeMap<String, (Uuid, Vec<StoredLog>)>,
    /// The parts of the recovery point, with the offsets of the groups.
    pub(super) parts: BTreeMap<Uuid, TopicPoint>,
    pub(super) point: Option<PointSummary>,
    /// Whether the records beyond the point are restored.
    pub(super) keeps: bool,
    /// The number of records beyond the point. With `keeps`, it counts those that are restored, and otherwise all that
    /// the backup has.
    pub(super) records_beyond: u64,
}

impl Cut {
    pub(super) async fn at(
        backup: &Backup,
        at: At,
        mirrors: &Mirrors,
        options: &Options,
        job: &Job,
    ) -> Result<Cut> {
        let mut state = match (backup.state(at).await, at) {
            (Err(headwater_bucket::Error::Invalid(_)), At::Time(_)) => State::default(),
            (state, _) => state?,
        };
        let latest = if at == At::Latest { state.clone() } else { backup.state(At::Latest).await? };
        if let Some(damage) = &state.skipped {
            job.warn(damage.context(&format!("restoring manifest {} instead of a later one", state.number)));
        }
        let earlier = state.topics.clone();
        let mut keeps = options.beyond == Some(Beyond::Keep);
        if let At::Time(time_ms) = at
            && (keeps
                || state.round == Round::None
                || shared_point(&state, &choose(&state.topics, mirrors, options, job)?).0.is_none())
        {
            state = extended(backup, state, &latest, time_ms, job).await?;
            keeps = true;
        }
        let ids = choose(&state.topics, mirrors, options, job)?;
        let (point, parts) = shared_point(&state, &ids);
        if point.is_none() {
            keeps = true;
        }
        if keeps && !state.ends_round() {
            job.warn(format!(
                "the round at manifest {} is still running or was interrupted, so the backup lacks records",
                state.number
            ));
        }
        let mut topics = BTreeMap::new();
        let mut beyond = Vec::new();
        for id in ids {
            let topic = &state.topics[&id];
            let part = parts.get(&id);
            let mut logs = state.logs(id);
            warn_of_missing(topic, job);
            if part.zip(point).is_some_and(|(part, point)| part.point.time_ms != point.time_ms) {
                job.warn(
                    format!(
                        "`{}` has another recovery point than the other topics, so groups may skip work",
                        topic.name
                    )
                    .with_hint("for one common point, choose a time at which all were backed up with `--at`")
                    .mentions("at", None),
                );
            }
            let mut newest = latest.logs(id).into_iter();
            for (index, log) in logs.iter_mut().enumerate() {
                let before = earlier.get(&id).and_then(|topic| topic.partitions.get(index));
                let before = before.filter(|partition| partition.copied_ms != 0);
                skip_expired(log, before.map_or(log.state.start, |one| one.start), topic, &latest, job)?;
                let point_end = end_of(part, log);
                if !keeps {
                    if at == At::Latest && topic.last_point() != part {
                        check_not_expired(part, log)?;
                    }
                    let whole = newest.next().filter(|newest| newest.id == log.id);
                    beyond.push((whole.unwrap_or_else(|| log.clone()), point_end));
                    log.state.end = point_end;
                    continue;
                }
                if let At::Time(time_ms) = at {
                    let is_own = part.is_some_and(|part| part.point.time_ms == state.time_ms);
                    let earlier_end = match before {
                        Some(before) if !is_own => before.end,
                        _ => 0,
                    };
                    let from = earlier_end.max(point_end);
                    cut_at_time(backup, log, from, time_ms, job).await?;
                }
                beyond.push((log.clone(), point_end));
            }
            if earlier.contains_key(&id) || logs.iter().any(|log| log.state.start < log.state.end) {
                topics.insert(topic.name.clone(), (id, logs));
            }
        }
        let records_beyond = if point.is_some() { count_records(backup, &beyond).await? } else { 0 };
        Ok(Cut { state, topics, parts, point, keeps, records_beyond })
    }
}

/// Returns the last point of these topics with its parts. Without one, the groups get their last known offsets.
fn shared_point(state: &State, ids: &[Uuid]) -> (Option<PointSummary>, BTreeMap<Uuid, TopicPoint>) {
    let mut parts = state.shared_point(ids);
    let is_active = |id: &Uuid| state.topics[id].is_active();
    let newest = parts.iter().max_by_key(|(id, part)| (is_active(id), part.point.time_ms));
    // The point of a deleted topic says nothing about existing ones.
    let newest = newest.filter(|(id, _)| is_active(id) || !ids.iter().any(is_active));
    let point = newest.map(|(_, part)| part.point.summary()).map(|point| {
        let is_one = parts
            .iter()
            .all(|(id, part)| part.point.summary() == point && part.copy == state.topics[id].copy);
        PointSummary { exact: point.exact && is_one, ..point }
    });
    if point.is_none() {
        parts.extend(ids.iter().filter_map(|id| Some((*id, state.topics[id].last_point()?))));
    }
    (point, parts.into_iter().map(|(id, part)| (id, part.clone())).collect())
}

/// Fails if the backup only has records after the point, because a stopped partition has held it back for too long.
fn check_not_expired(part: Option<&TopicPoint>, log: &StoredLog) -> Result<()> {
    let end = part.filter(|part| part.copy == log.id.copy).and_then(|part| part.end(log.id.partition));
    match end {
        Some(end) if end < log.state.start && log.state.start < log.state.end => Err(Error::Conflict(
            format!("the last recovery point is older than all records of {} in the backup", log.partition)
                .with_hint("leave out the topics whose backup has stopped, or restore all records with `--beyond keep`")
                .mentions("beyond", Some("keep")),
        )),
        _ => Ok(()),
    }
}

/// Returns the end offset of a partition at a recovery point. A partition that was created later is empty.
fn end_of(part: Option<&TopicPoint>, log: &StoredLog) -> i64 {
    let end = match part {
        // Cutting a later copy would lose the keys whose earlier values it no longer has.
        Some(part) if part.copy != log.id.copy => log.state.full_copy_end,
        _ => part.and_then(|part| part.end(log.id.partition)).unwrap_or(0),
    };
    end.clamp(log.state.start, log.state.end)
}

fn warn_of_missing(topic: &Topic, job: &Job) {
    let name = &topic.name;
    if topic.unselected {
        job.warn(format!(
            "the last round of the backup has left out topic `{name}`, so its newer records are missing"
        ));
    }
    if topic.offline {
        job.warn(format!(
            "topic `{name}` was offline in the last round of the backup, so its newer records may be missing"
        ));
    }
    let starts_earlier =
        |starts: &[i64]| starts.iter().zip(&topic.partitions).any(|(start, one)| *start < one.start);
    if !may_be_compacted(topic) && topic.replaced.iter().any(|earlier| starts_earlier(&earlier.starts)) {
        job.warn(
            format!("topic `{name}` was copied again, and only its earlier copy has the oldest records")
                .with_hint(&format!(
                    "to get those, restore it under another name from manifest {}",
                    topic.copy
                )),
        );
    }
    for (index, partition) in topic.partitions.iter().enumerate() {
        if let Some(stop) = &partition.stopped {
            let stopped = format!("{name}-{index}: the backup had stopped at offset {}", partition.end);
            job.warn(format!("{stopped}, because of {}", stop_reason(stop).message()));
        }
    }
}

async fn cut_at_time(backup: &Backup, log: &mut StoredLog, from: i64, time_ms: i64, job: &Job) -> Result<()> {
    log.state.end = backup.reader(log.clone()).end_at(from, time_ms).await?;
    if let Some(gap) = log.state.gaps.iter().find(|gap| gap.offsets.start == log.state.end) {
        job.warn(format!(
            "{}: records from before the requested time may be missing, because the backup has a gap at {}",
            log.partition,
            offsets_text(&gap.offsets)
        ));
    }
    Ok(())
}

/// Counts the records of each log from an offset on.
async fn count_records(backup: &Backup, logs: &[(StoredLog, i64)]) -> Result<u64> {
    let mut total = 0;
    for logs in logs.chunks(COUNTS_IN_FLIGHT_MAX) {
        let counts = Vec::from_iter(logs.iter().map(|(log, offset)| count(backup, log, *offset)));
        total = try_join_all(counts).await?.into_iter().fold(total, u64::saturating_add);
    }
    Ok(total)
}

async fn count(backup: &Backup, log: &StoredLog, offset: i64) -> Result<u64> {
    match backup.reader(log.clone()).records_from(offset.max(log.state.start)).await {
        // Damage beyond the point must not prevent the restore, so each offset counts as a record.
        Err(error) if error.is_damage() => Ok(log.state.end.abs_diff(offset)),
        count => Ok(count?),
    }
}

/// Adds the records of the next round to the last state before a time.
async fn extended(
    backup: &Backup,
    mut state: State,
    latest: &State,
    time_ms: i64,
    job: &Job,
) -> Result<State> {
    let is_before_first_round = state.round == Round::None;
    let mut numbers = backup.manifests().await?;
    numbers.retain(|number| (state.number + 1..=latest.number).contains(number));
    state.use_index_of(latest);
    let mut later = state.clone();
    for number in numbers.into_iter().take(LATER_MANIFESTS_MAX) {
        later = match backup.other_state(&later, number).await {
            Err(error) if error.is_damage() => continue,
            other => other?,
        };
        extend(&mut state, &later);
        if later.time_ms > time_ms && later.ends_round() {
            break;
        }
    }
    if later.time_ms < time_ms {
        job.warn(format!(
            "the backup ends {} s before the requested time",
            time_ms.abs_diff(later.time_ms).div_ceil(1000)
        ));
    }
    state.round = later.round;
    if is_before_first_round {
        job.warn("the requested time is before the oldest round of the backup: groups get no offsets, settings are those of \
             that round, and records that the cluster had removed by then are missing");
        state.number = later.number;
        state.time_ms = later.time_ms;
        state.cluster = later.cluster;
    }
    Ok(state)
}

/// Adds the topics, records and schemas of a later state, except for topics that were copied or created again.
fn extend(state: &mut State, later: &State) {
    let existing = state.topics.values().filter(|topic| topic.deleted_ms.is_none());
    let names = BTreeSet::from_iter(existing.map(|topic| topic.name.clone()));
    for (id, topic) in &later.topics {
        match state.topics.get_mut(id) {
            Some(known) if known.copy == topic.copy => {
                known.partitions.clone_from(&topic.partitions);
                known.origins.clone_from(&topic.origins);
                known.unselected = topic.unselected;
                known.offline = topic.offline;
            }
            None if !names.contains(&topic.name) => {
                state.topics.insert(*id, Topic { point: None, partial_point: None, ..topic.clone() });
            }
            _ => {}
        }
    }
    for (key, value) in &later.schemas {
        state.schemas.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

/// Moves the start of a log past the records from `start` on that have expired since.
fn skip_expired(log: &mut StoredLog, start: i64, topic: &Topic, latest: &State, job: &Job) -> Result<()> {
    let expired = start..latest.start_of(log.id).unwrap_or(i64::MAX).clamp(log.state.start, log.state.end);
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
