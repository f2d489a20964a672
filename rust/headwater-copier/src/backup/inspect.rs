//! Describes and checks a backup. Both only read the bucket, and work while the backup is written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use headwater_bucket::{At, Backup, Bucket, Error, Object, Span, State, StoredLog};
use headwater_error::{Explain, Explanation};
use headwater_record::{Uuid, batches};
use serde::Serialize;

use super::administration::{ACLS, QUOTAS, items};
use super::entries;
use super::retention::MANIFESTS_PER_BASE;
use super::{store, unless_stopped};
use crate::error::{Result, offsets_text};
use crate::job::Job;
use crate::selection::Selection;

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
    /// Whether the manifest ends a round that reached all parts of the cluster.
    pub complete: bool,
    /// The number of data objects.
    pub objects: usize,
    /// Their size.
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
    /// The errors in `problems`, and their causes, so that each is reported once.
    #[serde(skip)]
    reported: BTreeSet<Explanation>,
    /// The number of objects that no manifest lists. They are being written, or the next run deletes them.
    pub strays: usize,
}

impl BackupDescription {
    pub(super) fn of(location: &str, cluster_id: &str, state: &State) -> Self {
        let mut topics = Vec::from_iter(state.topics.keys().map(|id| describe_topic(state, *id)));
        topics.sort_by_cached_key(|topic| (topic.topic.clone(), topic.deleted_ms));
        Self {
            location: location.into(),
            cluster_id: cluster_id.into(),
            manifest: state.number,
            time_ms: state.time_ms,
            complete: state.is_complete(),
            objects: state.objects.len(),
            size_bytes: state.objects.values().map(|object| object.size).fold(0, u64::saturating_add),
            topics,
            groups: entries::group_names(state).into_iter().map(str::to_owned).collect(),
            schemas: entries::schemas(state).versions.len(),
            acls: items(state, ACLS).len(),
            quotas: items(state, QUOTAS).len(),
        }
    }
}

fn describe_topic(state: &State, id: Uuid) -> StoredTopic {
    let (topic, logs) = (&state.topics[&id], state.logs(id));
    let spans = || logs.iter().flat_map(StoredLog::spans).map(|(_, span)| span);
    let partitions = topic.partitions.iter().zip(0..).map(|(stored, partition)| StoredPartition {
        partition,
        start: stored.start,
        end: stored.end,
        gaps: stored.gaps.iter().map(|gap| gap.offsets.clone()).collect(),
        open_transactions: stored.open.len(),
        stopped: entries::stop(state, id, partition).map(|stop| stop.reason().into()),
    });
    StoredTopic {
        topic: topic.name.clone(),
        topic_id: id.to_string(),
        deleted_ms: topic.deleted_ms,
        records: spans().map(|span| span.records).fold(0, u64::saturating_add),
        size_bytes: spans().map(|span| span.size).fold(0, u64::saturating_add),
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
        Ok(BackupDescription::of(backup.location(), &backup.cluster_id().await?, &backup.state(at).await?))
    }))
}

/// Checks that the objects of the newest manifest exist with their sizes, and that their offsets connect. A full check
/// also verifies their checksums, and all earlier manifests.
///
/// # Errors
/// Only if there is no backup, or the store fails. Damage is part of the result.
pub fn check_backup(bucket: Arc<dyn Bucket>, is_full: bool, job: &Job) -> BoxFuture<'_, Result<BackupCheck>> {
    let backup = store::open(bucket, job);
    Box::pin(unless_stopped(job, async move {
        let (cluster_id, mut check) = (backup.cluster_id().await?, BackupCheck::default());
        job.update(|progress| progress.state = "running");
        check.manifests(&backup, is_full).await?;
        let Some(state) = check.unless_damaged(backup.state(At::Latest).await)? else { return Ok(check) };
        check.backup = Some(BackupDescription::of(backup.location(), &cluster_id, &state));
        if !state.is_complete() {
            job.warn("the last round is still running or was interrupted, so the backup lacks records");
        }
        check.problems.extend(entries::stopped(&state, &Selection::of(&["*"])));
        let logs = Vec::from_iter(state.topics.keys().flat_map(|id| state.logs(*id)));
        let sizes = sizes(&backup).await?;
        // A writer creates a manifest before its first object. It may have started during this check.
        let generation = sizes.keys().filter_map(|key| Object::generation_of(key)).max();
        if generation > Some(state.number) && generation > backup.manifests().await?.pop() {
            check.problems.push(
                format!("the manifests after {} are missing, and with them the newest records", state.number)
                    .into(),
            );
        }
        check.listing(&state, &logs, &sizes, job);
        if is_full {
            let lag =
                logs.iter().map(|log| log.state.end.abs_diff(log.state.start)).fold(0, u64::saturating_add);
            job.update(|progress| progress.lag = Some(lag));
            for log in &logs {
                check.records(&backup, log, &sizes, job).await?;
            }
            for object in state.objects.values() {
                if sizes.get(&object.key) == Some(&object.size) {
                    check.unless_damaged(backup.check_index(object).await)?;
                }
            }
        }
        Ok(check)
    }))
}

impl BackupCheck {
    fn report(&mut self, damage: Error) {
        if self.reported.insert(damage.explain()) {
            self.problems.push(damage.explain());
        }
        if let Error::Records { cause, .. } = damage {
            self.reported.insert(cause.explain());
        }
    }

    async fn manifests(&mut self, backup: &Backup, is_full: bool) -> Result<()> {
        let numbers = backup.manifests().await?;
        for pair in numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]) {
            self.problems
                .push(format!("the manifests between {} and {} are missing", pair[0], pair[1]).into());
        }
        if !is_full {
            return Ok(());
        }
        let mut last: Option<State> = None;
        for number in numbers {
            last = match last {
                _ if number % MANIFESTS_PER_BASE == 0 => {
                    self.unless_damaged(backup.state(At::Manifest(number)).await)?
                }
                Some(state) => self.unless_damaged(backup.next_state(state).await)?,
                None => None,
            };
        }
        Ok(())
    }

    fn listing(&mut self, state: &State, logs: &[StoredLog], sizes: &BTreeMap<String, u64>, job: &Job) {
        self.strays = sizes
            .keys()
            .filter(|key| !state.objects.contains_key(*key) && !state.expired.contains_key(*key))
            .count();
        for key in state.expired.keys().filter(|key| !sizes.contains_key(*key)) {
            if state.cluster.contains_key(&entries::replaced(key)) {
                job.warn(format!(
                    "the object `{key}` is missing, which only a restore of an earlier time needs"
                ));
            }
        }
        for log in logs {
            let partition = &log.partition;
            for gap in &log.state.gaps {
                job.warn(format!(
                    "{partition}: the backup has an accepted gap at {}",
                    offsets_text(&gap.offsets)
                ));
            }
            for offsets in log.holes() {
                self.report(Error::Gap { partition: partition.clone(), offsets });
            }
            log.spans()
                .filter_map(|(object, span)| unlisted(log, object, span, sizes))
                .for_each(|damage| self.report(damage));
        }
    }

    /// Reads the spans in which the listing has shown no problem.
    async fn records(
        &mut self,
        backup: &Backup,
        log: &StoredLog,
        sizes: &BTreeMap<String, u64>,
        job: &Job,
    ) -> Result<()> {
        let mut reader = backup.reader(log.clone());
        let listed = Vec::from_iter(
            log.spans()
                .filter(|(object, _)| sizes.get(&object.key) == Some(&object.size))
                .map(|(_, span)| span.offsets.clone()),
        );
        for Range { start: mut offset, end } in listed {
            while offset < end {
                let read = reader.read(offset..log.state.end).await;
                let next = match &read {
                    Ok(read) => read.end_offset,
                    Err(Error::Records { offsets, .. }) if offsets.end > offset => offsets.end,
                    Err(_) => end,
                };
                let bytes = self.unless_damaged(read)?.map(|read| read.bytes).unwrap_or_default();
                job.update(|progress| {
                    let data = batches(&bytes).flatten().filter(|batch| !batch.header().is_control());
                    progress.records +=
                        data.map(|batch| batch.header().record_count.max(0) as u64).sum::<u64>();
                    progress.bytes += bytes.len() as u64;
                    progress.lag = progress.lag.map(|lag| lag.saturating_sub(next.abs_diff(offset)));
                });
                offset = next;
            }
        }
        Ok(())
    }

    /// Records damage as a problem, and passes other errors on.
    fn unless_damaged<T>(&mut self, outcome: headwater_bucket::Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(
                damage @ (Error::Missing { .. }
                | Error::Damaged { .. }
                | Error::Records { .. }
                | Error::Gap { .. }),
            ) => {
                self.report(damage);
                Ok(None)
            }
            other => Ok(Some(other?)),
        }
    }
}

/// Returns the size of each data object in the bucket.
pub(super) async fn sizes(backup: &Backup) -> Result<BTreeMap<String, u64>> {
    Ok(backup.data_objects().await?.into_iter().map(|entry| (entry.key, entry.size)).collect())
}

/// Describes the loss of a span if its object is missing or has another size.
pub(super) fn unlisted(
    log: &StoredLog,
    object: &Object,
    span: &Span,
    sizes: &BTreeMap<String, u64>,
) -> Option<Error> {
    let key = object.key.clone();
    let cause = Box::new(match sizes.get(&key) {
        Some(size) if *size == object.size => return None,
        Some(size) => {
            Error::Damaged { key, reason: format!("it has {size} bytes instead of {}", object.size) }
        }
        None => Error::Missing { key },
    });
    Some(Error::Records { partition: log.partition.clone(), offsets: span.offsets.clone(), cause })
}
