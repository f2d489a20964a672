//! Describes and checks a backup. Both only read the bucket, and work while the backup is written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use headwater_bucket::{At, Audit, Backup, Bucket, Error, LogId, Round, State, StoredLog};
use headwater_client::Admin;
use headwater_client::mirror::PointSummary;
use headwater_error::{Explain, Explanation};
use headwater_record::{Uuid, batches};
use serde::Serialize;

use super::compare::compare;
use super::entries;
use super::{store, unless_stopped};
use crate::error::{Result, offsets_text};
use crate::job::Job;
use crate::selection::Selection;

/// How often a check starts again because a running backup may have merged the objects that it misses.
const AUDITS_MAX: usize = 20;

/// What a backup holds at one manifest.
#[derive(Clone, Debug, Serialize)]
pub struct BackupDescription {
    /// The directory or URL.
    pub location: String,
    /// The id of the cluster that was backed up.
    pub cluster_id: String,
    /// The number of the manifest.
    pub manifest: u64,
    /// When the cluster was in this state, in ms since 1970.
    pub time_ms: i64,
    /// Whether the manifest ends a round that has stored everything, so that no partition has stopped.
    pub complete: bool,
    /// The last recovery point that all topics have reached.
    pub recovery_point: Option<PointSummary>,
    /// The number of data objects.
    pub objects: u64,
    /// The size of all topics.
    pub size_bytes: u64,
    /// The topics by name, including deleted ones.
    pub topics: Vec<StoredTopic>,
    /// The groups with offsets.
    pub groups: Vec<String>,
    /// The number of versions of all subjects.
    pub schemas: usize,
    /// The number of ACLs.
    pub acls: usize,
    /// The number of users, client ids and addresses with quotas.
    pub quotas: usize,
}

/// A topic in a backup.
#[derive(Clone, Debug, Serialize)]
pub struct StoredTopic {
    /// Its name.
    pub topic: String,
    /// Its id in the cluster that was backed up.
    pub topic_id: String,
    /// When the backup noticed its deletion, in ms since 1970.
    pub deleted_ms: Option<i64>,
    /// Its records, including aborted ones.
    pub records: u64,
    /// The size of its batches.
    pub size_bytes: u64,
    /// Its settings.
    pub config: BTreeMap<String, String>,
    /// Its partitions, by number.
    pub partitions: Vec<StoredPartition>,
}

/// A partition in a backup.
#[derive(Clone, Debug, Serialize)]
pub struct StoredPartition {
    /// Its number.
    pub partition: i32,
    /// Its first offset.
    pub start: i64,
    /// The offset after its last batch.
    pub end: i64,
    /// The offsets whose loss was accepted.
    pub gaps: Vec<Range<i64>>,
    /// The number of transactions that a restore would abort.
    pub open_transactions: usize,
    /// Why the backup of this partition does not continue.
    pub stopped: Option<String>,
}

/// The result of [`check_backup`].
#[derive(Clone, Debug, Default, Serialize)]
pub struct BackupCheck {
    /// The newest state, unless its manifests are damaged.
    pub backup: Option<BackupDescription>,
    /// What is damaged or missing. An intact backup has no problems.
    pub problems: Vec<Explanation>,
    /// The errors in `problems`, so that each is reported once.
    #[serde(skip)]
    reported: BTreeSet<Explanation>,
    /// The end of each damaged range in `problems`.
    #[serde(skip)]
    lost: BTreeSet<(LogId, i64)>,
    /// The number of objects that no manifest lists. They are being written, or the next run deletes them.
    pub strays: usize,
}

impl BackupDescription {
    pub(super) fn of(location: &str, cluster_id: &str, state: &State) -> Self {
        let mut topics = Vec::from_iter(state.topics.keys().map(|id| describe_topic(state, *id)));
        topics.sort_by_cached_key(|topic| (topic.topic.clone(), topic.deleted_ms));
        let points = state.topics.values().filter_map(|topic| topic.last_point());
        let groups =
            BTreeSet::from_iter(points.flat_map(|part| &part.point.groups).flat_map(|group| &group.name));
        Self {
            location: location.into(),
            cluster_id: cluster_id.into(),
            manifest: state.number,
            time_ms: state.time_ms,
            complete: state.round == Round::Complete && state.skipped.is_none(),
            recovery_point: state.point,
            objects: state.objects,
            size_bytes: topics.iter().map(|topic| topic.size_bytes).fold(0, u64::saturating_add),
            topics,
            groups: groups.into_iter().cloned().collect(),
            schemas: entries::schemas(state).versions.len(),
            acls: state.cluster.acls.len(),
            quotas: state.cluster.quotas.len(),
        }
    }
}

fn describe_topic(state: &State, id: Uuid) -> StoredTopic {
    let topic = &state.topics[&id];
    let partitions = topic.partitions.iter().zip(0..).map(|(stored, partition)| StoredPartition {
        partition,
        start: stored.start,
        end: stored.end,
        gaps: stored.gaps.iter().map(|gap| gap.offsets.clone()).collect(),
        open_transactions: stored.open.len(),
        stopped: stored.stopped.as_ref().map(|stop| stop.reason().into()),
    });
    StoredTopic {
        topic: topic.name.clone(),
        topic_id: id.to_string(),
        deleted_ms: topic.deleted_ms,
        records: topic.partitions.iter().map(|one| one.records).fold(0, u64::saturating_add),
        size_bytes: topic.partitions.iter().map(|one| one.size).fold(0, u64::saturating_add),
        config: topic.settings.clone(),
        partitions: partitions.collect(),
    }
}

/// Returns what a backup holds.
pub fn describe_backup(
    bucket: Arc<dyn Bucket>,
    at: At,
    job: &Job,
) -> BoxFuture<'_, Result<BackupDescription>> {
    let backup = store::open(bucket, job);
    Box::pin(unless_stopped(job, async move {
        let state = backup.state(at).await?;
        if let Some(damage) = &state.skipped {
            job.warn(damage.context("showing an earlier manifest"));
        }
        Ok(BackupDescription::of(backup.location(), &backup.cluster_id().await?, &state))
    }))
}

/// Checks that the objects of the newest manifest exist with their sizes. A full check also verifies their checksums,
/// that their offsets connect, and all earlier manifests. With a `source`, it also checks that each partition there
/// still has the history that was backed up.
///
/// # Errors
/// Only if there is no backup, or the store or the source fails. Damage is part of the result.
pub fn check_backup(
    bucket: Arc<dyn Bucket>,
    is_full: bool,
    source: Option<Admin>,
    job: &Job,
) -> BoxFuture<'_, Result<BackupCheck>> {
    let backup = store::open(bucket, job);
    Box::pin(unless_stopped(job, async move {
        let cluster_id = backup.cluster_id().await?;
        let mut check = BackupCheck::default();
        job.update(|progress| progress.state = "running");
        let Some((state, audit)) = check.unless_damaged(audit(&backup, is_full).await)? else {
            return Ok(check);
        };
        check.backup = Some(BackupDescription::of(backup.location(), &cluster_id, &state));
        if !state.ends_round() {
            job.warn("the last round is still running or was interrupted, so the backup lacks records");
        }
        check.problems.extend(entries::stopped(&state, &Selection::of(&["*"])));
        check.manifests(&backup, &state, &audit, is_full).await?;
        check.objects(&state, audit, job);
        if let Some(source) = &source {
            check.problems.extend(compare(source, &cluster_id, &state, job).await?);
        }
        let logs = Vec::from_iter(state.topics.keys().flat_map(|id| state.logs(*id)));
        for log in &logs {
            for gap in &log.state.gaps {
                let offsets = offsets_text(&gap.offsets);
                job.warn(format!("{}: the backup has an accepted gap at {offsets}", log.partition));
            }
        }
        if is_full {
            let lag =
                logs.iter().map(|log| log.state.end.abs_diff(log.state.start)).fold(0, u64::saturating_add);
            job.update(|progress| progress.lag = Some(lag));
            for log in &logs {
                check.records(&backup, log, job).await?;
            }
        }
        Ok(check)
    }))
}

/// Audits the newest state. A running backup can merge objects meanwhile, which looks like damage. So the audit is
/// repeated until it finds no damage, or the same damage twice in a row.
async fn audit(backup: &Backup, is_full: bool) -> headwater_bucket::Result<(State, Audit)> {
    let mut suspected = None;
    let mut attempts = 0;
    loop {
        let state = backup.state(At::Latest).await?;
        let audit = backup.audit(&state, is_full).await;
        let found = match &audit {
            Ok(audit) => audit.damage.iter().map(|one| &one.error).chain(&audit.copies).cloned().collect(),
            Err(error) => vec![error.clone()],
        };
        attempts += 1;
        if !found.iter().any(Error::is_damage) || suspected.as_ref() == Some(&found) || attempts == AUDITS_MAX
        {
            return Ok((state, audit?));
        }
        suspected = Some(found);
    }
}

/// Explains the damage of an object that is stored twice.
pub(super) fn lost_copy(damage: &Error) -> Explanation {
    damage.with_hint("replace it with its second copy, which has the same name with or without `.spare`")
}

impl BackupCheck {
    fn report(&mut self, damage: &Error) {
        if self.reported.insert(damage.explain()) {
            self.problems.push(damage.explain());
        }
    }

    async fn manifests(
        &mut self,
        backup: &Backup,
        state: &State,
        audit: &Audit,
        is_full: bool,
    ) -> Result<()> {
        if let Some(damage) = &state.skipped {
            self.report(damage);
        }
        let numbers = backup.manifests().await?;
        for pair in numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]) {
            self.problems
                .push(format!("the manifests between {} and {} are missing", pair[0], pair[1]).into());
        }
        if audit.strays.iter().any(|(_, number)| Some(number) > numbers.last()) {
            self.problems.push(
                format!("the manifests after {} are missing, and with them the newest records", state.number)
                    .into(),
            );
        }
        if !is_full {
            return Ok(());
        }
        let mut known = state.clone();
        for number in numbers.into_iter().filter(|number| *number < state.number) {
            match backup.other_state(&known, number).await {
                // It has expired since the listing.
                Err(Error::Missing { .. }) if !backup.manifests().await?.contains(&number) => {}
                other => known = self.unless_damaged(other)?.unwrap_or(known),
            }
        }
        Ok(())
    }

    fn objects(&mut self, state: &State, audit: Audit, job: &Job) {
        self.strays = audit.strays.len();
        for damage in audit.damage {
            if state.topics[&damage.log.topic].copy == damage.log.copy {
                self.lost.insert((damage.log, damage.offsets.end));
                self.report(&damage.error);
            } else {
                job.warn(damage.error.context("only a restore of an earlier time is affected"));
            }
        }
        self.problems.extend(audit.copies.iter().map(lost_copy));
    }

    async fn records(&mut self, backup: &Backup, log: &StoredLog, job: &Job) -> Result<()> {
        let mut reader = backup.reader(log.clone());
        let mut offset = log.state.start;
        while offset < log.state.end {
            let next = match log.state.gaps.iter().find(|gap| gap.offsets.contains(&offset)) {
                Some(gap) => gap.offsets.end,
                None => match reader.read(offset..log.state.end).await {
                    Ok(read) => {
                        let data =
                            batches(&read.bytes).flatten().filter(|batch| !batch.header().is_control());
                        let records: u64 = data.map(|batch| batch.header().record_count.max(0) as u64).sum();
                        job.update(|progress| {
                            progress.records += records;
                            progress.bytes += read.bytes.len() as u64;
                        });
                        read.end_offset
                    }
                    Err(error) => self.unreadable(backup, log.id, error).await?,
                },
            };
            job.update(|progress| {
                progress.lag = progress.lag.map(|lag| lag.saturating_sub(next.abs_diff(offset)))
            });
            offset = next;
        }
        Ok(())
    }

    /// Reports unreadable records, unless they have expired during the check. Returns the offset after them.
    async fn unreadable(&mut self, backup: &Backup, log: LogId, error: Error) -> Result<i64> {
        let (end, has_expired) = match &error {
            Error::Records { offsets, .. } => (offsets.end, false),
            Error::Gap { offsets, .. } => (offsets.end, !backup.state(At::Latest).await?.holds(log, offsets)),
            _ => return Err(error.into()),
        };
        if !has_expired && self.lost.insert((log, end)) {
            self.report(&error);
        }
        Ok(end)
    }

    /// Records damage as a problem, and passes other errors on.
    fn unless_damaged<T>(&mut self, outcome: headwater_bucket::Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(damage) if damage.is_damage() => {
                self.report(&damage);
                Ok(None)
            }
            other => Ok(Some(other?)),
        }
    }
}
