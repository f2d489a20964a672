//! Writes a cluster to a bucket, in rounds.
//!
//! ```text
//!  topics ─► recovery point ─► log ends ─► records ─► schemas ─► manifest ─► merges
//! ```
//!
//! With this order, a backup has all records up to its recovery point, and the schemas of all its records. A round
//! skips the parts of the cluster that do not answer, so that one offline partition does not hold back the others. Its
//! manifest is then not marked as complete, and the next round starts at once. A topic that stays offline is left out of
//! the recovery points.

pub(crate) mod administration;
mod compare;
pub(crate) mod entries;
mod group;
mod inspect;
mod point;
mod records;
pub(crate) mod retention;
pub(crate) mod store;
mod time;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_bucket::{
    At, Bucket, Damage, Error as BucketError, LogId, Object, Partition, Round, State, Writer,
};
use headwater_client::admin::ReaderGroup;
use headwater_client::mirror::PointTopics;
use headwater_client::{Admin, Origin, counted};
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_record::{TopicPartition, Uuid};
use headwater_registry::Registry;
pub use inspect::{
    BackupCheck, BackupDescription, StoredPartition, StoredTopic, check_backup, describe_backup,
};
use time::Times;
use tokio::time::Instant;

use crate::cluster::{ClusterSource, check_found};
use crate::error::{Error, Result};
use crate::job::{BackupStatus, Job};
use crate::schemas::Schemas;
use crate::selection::Selection;
use crate::source::{Source, SourceTopic};

/// How long a backup that is asked to stop may take to commit what it has read.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3);
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How often in a row a round is repeated because compaction may have overtaken it.
const REPEATS_MAX: usize = 3;

/// What a backup stores, and for how long.
#[derive(Clone, Debug)]
pub struct BackupOptions {
    /// The topics; all by default.
    pub topics: Selection,
    /// The time between the starts of two rounds, if the job follows the cluster; one minute by default.
    pub interval: Duration,
    /// How long records stay after their upload; `None` forever.
    pub retention: Option<Duration>,
    /// The most bytes per second.
    pub rate: Option<u64>,
    /// Whether to record a gap and continue if the cluster has removed records first.
    pub accepts_loss: bool,
    /// Whether to copy a topic again if one of its partitions has stopped, or one of its objects is missing.
    pub recopies: bool,
    /// The group to which the offsets of each manifest are committed.
    pub group: Option<String>,
    /// Whether the retention of the topics waits for that group. Its default name then comes from the location.
    pub holds_retention: bool,
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self {
            topics: Selection::of(&["*"]),
            interval: Duration::from_secs(60),
            retention: None,
            rate: None,
            accepts_loss: false,
            recopies: false,
            group: None,
            holds_retention: false,
        }
    }
}

/// Adds what is new in a cluster to its backup, once or until the job is stopped. `registry` replaces the cluster's own.
///
/// # Errors
/// [`Error::Incomplete`] if partitions have stopped. Everything else is then in the backup.
#[boxed]
pub async fn backup(
    admin: &Admin,
    registry: Option<Registry>,
    bucket: Arc<dyn Bucket>,
    options: &BackupOptions,
    job: &Job,
) -> Result<BackupDescription> {
    if options.interval.is_zero() || options.retention == Some(Duration::ZERO) {
        return Err(Error::Invalid("the interval and the retention of a backup must be above zero".into()));
    }
    let mut source = ClusterSource::new(admin.clone(), registry, job);
    source.skips_offline = true;
    let mut run = unless_stopped(job, Run::start(admin, Arc::new(source), bucket, options, job)).await?;
    let deadline = async {
        job.stopping().cancelled().await;
        tokio::time::sleep(STOP_WAIT_MAX).await;
    };
    let outcome = tokio::select! {
        biased;
        outcome = run.rounds() => outcome,
        () = deadline => Err(Error::Interrupted),
    };
    match outcome {
        Err(Error::Interrupted) if job.follows() => {}
        other => other?,
    }
    Ok(BackupDescription::of(run.writer.backup().location(), &run.cluster_id, run.writer.state()))
}

/// Cancels `work` when the job is asked to stop.
pub(crate) async fn unless_stopped<T>(job: &Job, work: impl Future<Output = Result<T>>) -> Result<T> {
    job.stopping().run_until_cancelled(work).await.unwrap_or(Err(Error::Interrupted))
}

/// One run of a backup.
struct Run<'a> {
    admin: &'a Admin,
    source: Arc<dyn Source>,
    options: &'a BackupOptions,
    job: &'a Job,
    cluster_id: String,
    writer: Writer,
    group: Option<ReaderGroup>,
    schemas: Schemas,
    /// The last damaged records of each partition, as found at the start or by a merge.
    damaged: BTreeMap<LogId, Damage>,
    /// When the last attempt to copy a topic again has failed.
    failed_recopies: BTreeMap<Uuid, Instant>,
    /// The state of the next manifest.
    next: State,
    /// The objects with its new records.
    uploaded: Vec<Object>,
    /// What the current round has covered so far.
    coverage: Coverage,
    /// A topic that has grown during the round, and whose copy has holes. Compaction may have replaced the value of a
    /// key by a newer one beyond the round's end. The backup would then have neither, so the round is repeated.
    overtaken: Option<Arc<str>>,
}

/// Whether a round or a transfer has done all its work. Each begins as `Full`, and can only change to `Partial`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    Full,
    /// It has left something to the next round, for example a partition whose leader did not answer.
    Partial,
}

/// How a round has ended.
enum Outcome {
    /// The round has skipped nothing of this plan.
    Complete(RoundPlan),
    /// The round has skipped something, so the next one starts after [`RETRY_PAUSE`].
    Incomplete,
}

/// What a round copies.
struct RoundPlan {
    time_ms: i64,
    /// See [`Times::expiry_ms`].
    expiry_ms: i64,
    /// By their ids in the backup.
    topics: BTreeMap<Uuid, SourceTopic>,
    point: Option<PointTopics>,
    /// The logs whose leaders have answered.
    ranges: BTreeMap<TopicPartition, Range<i64>>,
}

impl<'a> Run<'a> {
    async fn start(
        admin: &'a Admin,
        source: Arc<dyn Source>,
        bucket: Arc<dyn Bucket>,
        options: &'a BackupOptions,
        job: &'a Job,
    ) -> Result<Self> {
        let group = group::open(admin, bucket.location(), options, job)?;
        let (cluster_id, found) = loop {
            let answers = tokio::try_join!(source.cluster_id(), source.topics(&options.topics));
            match job.attempted("topics", answers)? {
                Some(answers) => break answers,
                None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        };
        let backup = store::open(bucket.clone(), job);
        let mut required = options.topics.clone();
        // The deletion of a topic must not keep its backup from restarting.
        if check_found(&required, &found, job).is_err() {
            let known = backup.state(At::Latest).await.unwrap_or_default();
            required.include.retain(|name| known.topic(name).is_none());
            check_found(&required, &found, job)?;
        }
        let writer = Writer::start(backup, &cluster_id).await?;
        if let Some(warning) = bucket.exclusion_warning().await {
            job.warn(warning);
        }
        let next = writer.state().clone();
        if let Some(damage) = &next.skipped {
            job.warn(damage.context("continuing from an earlier manifest"));
        }
        let audit = writer.delete_strays().await?;
        job.warn_all(audit.copies.iter().map(inspect::lost_copy));
        let schemas = entries::schemas(&next);

        let mut run = Self {
            admin,
            source,
            options,
            job,
            cluster_id,
            writer,
            group,
            schemas,
            damaged: BTreeMap::new(),
            failed_recopies: BTreeMap::new(),
            next,
            uploaded: Vec::new(),
            coverage: Coverage::Full,
            overtaken: None,
        };
        run.add_damage(audit.damage);
        run.publish_status();
        Ok(run)
    }

    fn add_damage(&mut self, found: Vec<Damage>) {
        for damage in found {
            if self.damaged.get(&damage.log).is_none_or(|known| known.offsets.end < damage.offsets.end) {
                self.damaged.insert(damage.log, damage);
            }
        }
        self.forget_old_damage();
    }

    /// Keeps only the damage that a new copy can repair.
    fn forget_old_damage(&mut self) {
        self.damaged.retain(|log, damage| {
            self.next.holds(*log, &damage.offsets)
                && self.next.topics.get(&log.topic).is_some_and(|topic| {
                    topic.copy == log.copy
                        && topic.deleted_ms.is_none()
                        && self.options.topics.matches(&topic.name)
                })
        });
    }

    async fn rounds(&mut self) -> Result<()> {
        let job = self.job;
        let mut pruned = None;
        while !job.stopping().is_cancelled() {
            let goal = job.open_goal();
            let began = job.env().now();
            let outcome = match self.round().await {
                Err(Error::Bucket(BucketError::Full(_))) if self.free_space().await? => continue,
                outcome => outcome?,
            };
            self.publish_status();
            let stopped = self.problems();
            job.update(|progress| progress.stopped.clone_from(&stopped));
            let Outcome::Complete(plan) = outcome else {
                job.pause(RETRY_PAUSE).await;
                continue;
            };
            self.delete_manifests(&plan, &mut pruned).await;
            if !job.follows() {
                return match &stopped[..] {
                    [] => Ok(()),
                    [only] => Err(Error::Incomplete(only.clone())),
                    [first, others @ ..] => {
                        job.warn_all(others.iter().cloned());
                        let count = counted(stopped.len(), "partition");
                        Err(Error::Incomplete(
                            first.clone().between(&format!("{count} lack records, among them "), ""),
                        ))
                    }
                };
            }
            job.warn_all(stopped);
            if let Some(goal) = goal {
                job.reach(goal);
            }
            job.pause(self.options.interval.saturating_sub(job.env().now() - began)).await;
        }
        Err(Error::Interrupted)
    }

    fn publish_status(&self) {
        let state = self.writer.state();
        let partitions = state.topics.values().flat_map(|topic| &topic.partitions);
        let size_bytes = partitions.map(|partition| partition.size).fold(0, u64::saturating_add);
        let status = BackupStatus { recovery_point_ms: state.point.map(|point| point.time_ms), size_bytes };
        self.job.update(|progress| progress.backup = Some(status));
    }

    /// Returns why the backup lacks records, without the losses that the user accepts.
    fn problems(&mut self) -> Vec<Explanation> {
        let mut problems = entries::stopped(&self.next, &self.options.topics);
        self.forget_old_damage();
        for damage in self.damaged.values() {
            let problem = damage
                .error
                .with_hint("put the object back, or copy the topic again with `--recopy`")
                .mentions("recopy", None);
            if self.options.accepts_loss { self.job.warn(problem) } else { problems.push(problem) }
        }
        problems
    }

    async fn round(&mut self) -> Result<Outcome> {
        self.coverage = Coverage::Full;
        // Merge before uploading. After a long pause, old records would otherwise share a segment with the new ones,
        // and expire too late.
        self.merge().await?;
        let mut repeats = 0;
        let plan = loop {
            let Some(mut plan) = self.plan().await? else { return Ok(Outcome::Incomplete) };
            self.copy_records(&plan).await?;
            let Some(topic) = self.overtaken.take() else { break plan };
            if self.coverage == Coverage::Partial {
                break plan;
            }
            if repeats == REPEATS_MAX {
                self.job.warn(
                    format!(
                        "topic `{topic}` is compacted faster than it is backed up, so keys that change often \
                         may be missing"
                    )
                    .with_hint("raise its `min.compaction.lag.ms`"),
                );
                if let Some(point) = &mut plan.point {
                    for (_, part) in point.values_mut() {
                        part.is_exact = false;
                    }
                }
                break plan;
            }
            repeats += 1;
            self.commit(None).await?;
        };
        if let Some(retention) = self.options.retention {
            self.expire(&plan, retention);
        }
        self.commit(Some(&plan)).await?;
        match self.coverage {
            Coverage::Full => Ok(Outcome::Complete(plan)),
            Coverage::Partial => Ok(Outcome::Incomplete),
        }
    }

    /// Reads everything but the records and the schemas. Returns `None` if the cluster does not answer.
    async fn plan(&mut self) -> Result<Option<RoundPlan>> {
        // The point comes first, so that the round covers all its topics and records.
        let point = self.source.recovery_point(&self.options.topics, &Selection::of(&["*"])).await;
        let mut point = self.unless_unavailable("recovery point", point)?.flatten();
        let found = self.source.topics(&self.options.topics).await;
        let Some(found) = self.unless_unavailable("topics", found)? else { return Ok(None) };
        self.hold_retention(&found).await;
        let times = self.check_time(&found).await;
        let Some(Times { now_ms: time_ms, expiry_ms }) = self.unless_unavailable("time", times)? else {
            return Ok(None);
        };
        if let Some(point) = &mut point {
            for (_, part) in point.values_mut() {
                part.time_ms = part.time_ms.saturating_add(self.writer.clock_correction_ms).min(time_ms);
            }
        }
        let topics = self.update_topics(found, time_ms);
        let ranges = self.ranges(&topics).await?;
        // After the ranges, so that the origins cover all records of the round.
        self.update_origins(&topics).await?;
        let saved = administration::save(self.admin, &mut self.next.cluster, self.job).await;
        self.unless_unavailable("administration", saved)?;
        // The manifest gets the time of its point. A restore that picks the last manifest before a time then also gets
        // the last point before that time.
        let point_ms = point.as_ref().and_then(point::time_of).unwrap_or(time_ms);
        self.next.time_ms = self.next.time_ms.max(point_ms);
        Ok(Some(RoundPlan { time_ms, expiry_ms, topics, point, ranges }))
    }

    /// Asks each leader separately, because one that does not answer fails the whole call.
    async fn ranges(
        &mut self,
        topics: &BTreeMap<Uuid, SourceTopic>,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>> {
        let mut queues = BTreeMap::<i32, Vec<_>>::new();
        for (id, topic) in topics {
            for partition in topic.partition_names() {
                let queue = self.source.queue(&partition);
                if queue >= 0 || !self.next.topics[id].offline {
                    queues.entry(queue).or_default().push(partition);
                }
            }
        }
        let calls = Vec::from_iter(queues.values().map(|partitions| self.source.ranges(partitions)));
        let mut ranges = BTreeMap::new();
        let mut outcome = Ok(());
        for answers in join_all(calls).await {
            let answers = match answers {
                Ok(answers) => answers,
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };
            for (partition, range) in answers {
                match range {
                    Ok(range) => _ = ranges.insert(partition, range),
                    Err(error) => outcome = Err(error),
                }
            }
        }
        self.unless_unavailable("log ends", outcome)?;
        Ok(ranges)
    }

    async fn update_origins(&mut self, topics: &BTreeMap<Uuid, SourceTopic>) -> Result<()> {
        let names = Vec::from_iter(topics.values().map(|topic| topic.name.as_str()));
        let found = self.source.origins(&names).await;
        for (id, reported) in self.unless_unavailable("origins", found)?.unwrap_or_default() {
            if let Some(stored) = self.next.topics.get_mut(&id) {
                stored.origins = Origin::updated(&stored.origins, &reported);
            }
        }
        Ok(())
    }

    /// Stores new, changed and deleted topics. Returns the existing ones by id.
    fn update_topics(&mut self, found: Vec<SourceTopic>, now_ms: i64) -> BTreeMap<Uuid, SourceTopic> {
        let env = self.job.env();
        let offline = self.source.offline_topics();
        let mut topics = BTreeMap::new();
        for topic in found {
            let id = if topic.id.is_zero() {
                let known = self.next.topic(&topic.name).filter(|(_, stored)| stored.deleted_ms.is_none());
                known.map_or_else(|| Uuid::random(|bytes| env.fill_random(bytes)), |(id, _)| id)
            } else {
                topic.id
            };
            let stored = self.next.topics.entry(id).or_default();
            stored.name = topic.name.clone();
            stored.settings = topic.settings.clone();
            stored.replication_factor = topic.replication_factor;
            stored.deleted_ms = None;
            stored.unselected = false;
            stored.offline = offline.contains(&topic.name);
            let count = stored.partitions.len().max(topic.partitions as usize);
            // All records of a partition that was added since the last round belong to the backup.
            let added = if stored.partitions.iter().any(|partition| partition.copied_ms != 0) {
                Partition { copied_ms: now_ms, caught_up_ms: self.next.time_ms, ..Partition::default() }
            } else {
                Partition::default()
            };
            stored.partitions.resize(count, added);
            topics.insert(id, topic);
        }
        for (id, stored) in &mut self.next.topics {
            let name = &stored.name;
            if topics.contains_key(id) || stored.deleted_ms.is_some() {
                continue;
            }
            if self.options.topics.matches(name) {
                // Use no time before the last manifest. With a clock that is behind, the topic would expire early.
                stored.deleted_ms = Some(now_ms.max(self.next.time_ms));
                self.job.warn(format!(
                    "the cluster no longer lists topic `{name}` with the id {id}: \
                         it stays in the backup until it expires"
                ));
            } else {
                stored.unselected = true;
                self.job.warn(format!("topic `{name}` is not selected: it stays in the backup as it is"));
            }
        }
        topics
    }

    /// Reads the schemas, and creates a manifest. All records of `next` must be uploaded. `ended` is the plan of a
    /// round that ends with it.
    async fn commit(&mut self, ended: Option<&RoundPlan>) -> Result<()> {
        let registry = self.source.registry();
        let refreshed = self.schemas.refresh(&registry, &Selection::of(&["*"]), self.job).await;
        if self.unless_unavailable("schemas", refreshed)?.is_some() {
            entries::set_schemas(&mut self.next, &self.schemas);
            let saved = administration::save_compatibility(&registry, &mut self.next, self.job).await;
            self.unless_unavailable("compatibility", saved)?;
        }
        self.next.round = match (ended, self.coverage) {
            (Some(plan), Coverage::Full) => {
                let has_reached_point = self.store_point(plan);
                if has_reached_point && self.problems().is_empty() {
                    Round::Complete
                } else {
                    Round::Degraded
                }
            }
            // A partial round stores no point, because it may lack schemas, or the groups of a coordinator that is down.
            (Some(_), Coverage::Partial) | (None, _) => Round::Unfinished,
        };
        self.writer.commit(self.next.clone(), std::mem::take(&mut self.uploaded)).await?;
        self.commit_to_group(ended.is_some()).await;
        self.merge().await
    }

    async fn merge(&mut self) -> Result<()> {
        if self.job.stopping().is_cancelled() {
            return Ok(());
        }
        let mut damage = Vec::new();
        match self.writer.merge(self.options.retention, &mut damage).await {
            // The store may still have room for new records.
            Err(error @ (BucketError::Failed(_) | BucketError::Full(_))) => {
                self.job.warn(error.context("cannot merge objects"))
            }
            outcome => outcome?,
        }
        self.add_damage(damage);
        Ok(())
    }

    /// Returns `None` after a temporary error, which leaves `part` to the next round.
    fn unless_unavailable<T>(&mut self, part: &str, outcome: Result<T>) -> Result<Option<T>> {
        let value = self.job.attempted(part, outcome)?;
        if value.is_none() {
            self.coverage = Coverage::Partial;
        }
        Ok(value)
    }
}
