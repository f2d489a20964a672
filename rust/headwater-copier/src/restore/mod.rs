//! Restores a backup: a copy whose source is a bucket.

mod choice;
mod cut;
mod source;

use std::sync::Arc;

use headwater_bucket::{At, Bucket};
use headwater_client::mirror::{MirrorState, PointSummary};
use headwater_client::{Admin, counted};
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use serde::Serialize;

use self::cut::Cut;
use self::source::BackupSource;
use crate::backup::administration::{self, Administration};
use crate::backup::{RETRY_PAUSE, store, unless_stopped};
use crate::copy::copy_from;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::status::Mirrors;
use crate::{Options, Report};

/// What a restore has done.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    /// The manifest whose settings were restored.
    pub manifest: u64,
    /// Its time, in ms since 1970.
    pub time_ms: i64,
    /// The recovery point, if the restored topics have one.
    pub recovery_point: Option<RestoredPoint>,
    /// The topics, groups and schemas.
    #[serde(flatten)]
    pub copy: Report,
    /// The rest of a whole cluster.
    #[serde(flatten)]
    pub administration: Administration,
}

/// The recovery point to which a restore has returned.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RestoredPoint {
    /// When it was taken, in ms since 1970.
    pub time_ms: i64,
    /// Its age at the start of the restore.
    pub age_ms: i64,
    /// Whether it splits no transaction.
    pub exact: bool,
    /// Whether records beyond it were restored too.
    pub kept: bool,
    /// The number of records beyond the point, including aborted ones. With `kept`, it counts those that were restored,
    /// and otherwise all that the backup has.
    pub records_beyond: u64,
    /// Whether groups may process records again whose results are restored.
    pub may_repeat: bool,
}

/// Restores topics with their schemas and the offsets of their groups, which are all groups unless `options` name some.
///
/// If `options` name no topics, it restores the whole cluster: all topics and subjects, settings, quotas and ACLs.
///
/// # Errors
/// Those of a copy. Topics also stay read-only if their retention would delete restored records.
#[boxed]
pub async fn restore(
    bucket: Arc<dyn Bucket>,
    at: At,
    target: &Admin,
    options: &Options,
    job: &Job,
) -> Result<RestoreReport> {
    let is_whole = options.topics.include.is_empty();
    if is_whole && !(options.rename.is_empty() && options.prefix.is_empty()) {
        return Err(Error::Invalid(
            "a whole cluster keeps its names, because its ACLs refer to them"
                .with_hint("name the topics, or select all with `*`"),
        ));
    }
    let mut options = Options { protects_expired: true, ..options.clone() };
    for selection in [&mut options.topics, &mut options.groups] {
        if selection.include.is_empty() {
            selection.include.push("*".into());
        }
    }
    let backup = store::open(bucket, job);
    let planning = async {
        let cluster_id = backup.cluster_id().await?;
        let mirrors = mirrors_in(target, job).await?;
        let cut = Cut::at(&backup, at, &mirrors, &options, job).await?;
        check_target(&mirrors, &cut, &options)?;
        Ok((cluster_id, cut))
    };
    let (cluster_id, cut) = unless_stopped(job, planning).await?;
    let missing = options.topics.names().find(|name| !cut.topics.contains_key(*name));
    let is_empty_cluster = is_whole && cut.state.ends_round() && !matches!(at, At::Time(_));
    if missing.is_some() || (cut.topics.is_empty() && !is_empty_cluster) {
        let which = missing.map_or("to restore".into(), |name| format!("`{name}`"));
        let when = if at == At::Latest { "" } else { " at that time" };
        return Err(Error::UnknownTopic(
            format!("the backup has no topic {which}{when}")
                .with_hint("`headwater backup describe` lists its topics"),
        ));
    }
    let point = report_point(&cut, at, job);
    let source = Arc::new(BackupSource::new(backup, cluster_id, cut));
    let copy = copy_from(source.clone(), target, &options, job).await?;
    if !copy.groups.is_empty() && point.is_some_and(|point| point.may_repeat) {
        job.warn(
            "groups may repeat work, because the topics can have results of records after their offsets",
        );
    }
    let state = &source.cut.state;
    let administration = if is_whole {
        unless_stopped(job, administration::restore(target, state, job)).await?
    } else {
        Administration::default()
    };
    Ok(RestoreReport {
        manifest: state.number,
        time_ms: state.time_ms,
        recovery_point: point,
        copy,
        administration,
    })
}

/// Describes the point, and warns if the restore is not what the user expects without options.
fn report_point(cut: &Cut, at: At, job: &Job) -> Option<RestoredPoint> {
    let Cut { point, keeps: kept, records_beyond, .. } = *cut;
    if point.is_none() && !cut.topics.is_empty() {
        job.warn(
            "the backup has no recovery point for these topics, so all their records are restored: \
             transactions may be split, and groups may repeat or skip work",
        );
    }
    let PointSummary { time_ms, exact } = point?;
    let age_ms = job.env().wall_ms().saturating_sub(time_ms).max(0);
    if at == At::Latest && !kept && records_beyond > 0 {
        let records = counted(records_beyond as usize, "record");
        let age = age_ms / 1000;
        job.warn(
            format!("leaving out {records} beyond the last recovery point, which is {age} s old")
                .with_hint("they stay in the backup, and a restore into new topics with `--beyond keep` has them too")
                .mentions("beyond", Some("keep")),
        );
    }
    let may_repeat = !exact || (kept && records_beyond > 0);
    Some(RestoredPoint { time_ms, age_ms, exact, kept, records_beyond, may_repeat })
}

async fn mirrors_in(target: &Admin, job: &Job) -> Result<Mirrors> {
    loop {
        match job.attempted("mirrors", target.describe_mirrors(None).await.map_err(Error::Target))? {
            Some(mirrors) => return Ok(mirrors),
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

/// Fails if an earlier restore has left a topic that cannot end where this restore does, because it is already longer
/// or already writable.
fn check_target(mirrors: &Mirrors, cut: &Cut, options: &Options) -> Result<()> {
    let names = Vec::from_iter(cut.topics.keys().map(|name| options.target_name(name)));
    for (name, (id, logs)) in names.iter().zip(cut.topics.values()) {
        let Some(found) = mirrors.get(name).filter(|found| found.mirror.source.topic_id == *id) else {
            continue;
        };
        for ((log, stored), status) in logs.iter().zip(&found.mirror.partitions).zip(&found.logs) {
            let end = match &stored.promotion {
                Some(promotion) => promotion.end,
                // The log may already end with the markers of an interrupted promotion.
                None if found.mirror.state == MirrorState::Promoting => continue,
                None => status.map_or(0, |status| status.end).max(log.state.end),
            };
            if end != log.state.end {
                return Err(other_end(
                    &TopicPartition::new(name.as_str(), log.partition.partition),
                    end,
                    log.state.end,
                ));
            }
        }
    }
    Ok(())
}

fn other_end(partition: &TopicPartition, restored: i64, wanted: i64) -> Error {
    Error::Conflict(
        format!(
            "{partition} is already restored up to offset {restored}, but this state of the \
             backup ends at {wanted}"
        )
        .with_hint(
            "continue with the manifest of the first run, leave the topic out, delete it, or \
             choose another name",
        ),
    )
}
