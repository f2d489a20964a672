//! Restores a backup: a copy whose source is a bucket.

mod cut;
mod source;

use std::sync::Arc;

use headwater_bucket::{At, Bucket};
use headwater_client::Admin;
use headwater_client::mirror::MirrorState;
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
use crate::status::describe;
use crate::{Options, Report};

/// What a restore has done.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    /// The manifest whose settings and group offsets were restored.
    pub manifest: u64,
    /// Its time, in ms since 1970.
    pub time_ms: i64,
    /// The topics, groups and schemas.
    #[serde(flatten)]
    pub copy: Report,
    /// The rest of a whole cluster.
    #[serde(flatten)]
    pub administration: Administration,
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
    let planning =
        async { Ok((backup.cluster_id().await?, Cut::at(&backup, at, &options.topics, job).await?)) };
    let (cluster_id, cut) = unless_stopped(job, planning).await?;
    let missing = options.topics.names().find(|name| !cut.topics.contains_key(*name));
    let is_empty_cluster = is_whole && cut.state.is_complete() && !matches!(at, At::Time(_));
    if missing.is_some() || (cut.topics.is_empty() && !is_empty_cluster) {
        let which = missing.map_or("to restore".into(), |name| format!("`{name}`"));
        let when = if at == At::Latest { "" } else { " at that time" };
        return Err(Error::UnknownTopic(
            format!("the backup has no topic {which}{when}")
                .with_hint("`headwater backup describe` lists its topics"),
        ));
    }
    unless_stopped(job, check_target(target, &cut, &options, job)).await?;
    let source = Arc::new(BackupSource::new(backup, cluster_id, cut));
    let copy = copy_from(source.clone(), target, &options, job).await?;
    let state = &source.cut.state;
    let administration = if is_whole {
        unless_stopped(job, administration::restore(target, state, job)).await?
    } else {
        Administration::default()
    };
    Ok(RestoreReport { manifest: state.number, time_ms: state.time_ms, copy, administration })
}

/// Fails if an earlier restore has left a topic that cannot reach the end of this one: it is longer, or already writable.
async fn check_target(target: &Admin, cut: &Cut, options: &Options, job: &Job) -> Result<()> {
    let names = Vec::from_iter(cut.topics.keys().map(|name| options.target_name(name)));
    let mirrors = loop {
        match job.attempted("mirrors", describe(target, &names).await)? {
            Some(mirrors) => break mirrors,
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    };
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
