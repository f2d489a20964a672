//! Copies topics from a source into a Headwater cluster. A clone, a mirror and a restore are the same two loops:
//!
//! - The pump moves batches.
//! - Rounds do everything else: they find topics, copy schemas, settings and group offsets, and give the pump its
//!   partitions. Each step can be repeated, so the next round makes up for one that has failed.

pub(crate) mod groups;
mod partition;
mod points;
mod pump;
pub(crate) mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_client::mirror::{Change, MirrorDescription, MirrorState};
use headwater_client::{Admin, ErrorCode, Origin};
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use headwater_registry::Registry;
use partition::{Goal, Partition, Phase};
use points::Points;
use tokio::sync::watch;
use topic::{ClusterIds, Topic};

use crate::cluster::{ClusterSource, check_found, cluster_id};
use crate::error::{Error, Result, offline_reason};
use crate::job::Job;
use crate::options::{Beyond, Options};
use crate::promotion::make_writable;
use crate::schemas::{Scope, Subjects};
use crate::source::{Answer, Source, SourceTopic};
use crate::status::{Report, describe};

const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL_MS_MAX: i64 = 60_000;
/// How many refused topics the status names.
const STOPPED_TOPICS_MAX: usize = 10;
/// How long a stopped job tries to store its progress and to describe its topics.
const STOP_WAIT: Duration = Duration::from_secs(3);

/// Copies topics from one cluster to another. `registry` replaces the source's topic `_schemas`.
///
/// A job that follows its source ends when it is stopped, or when all its topics are promoted. Any other job copies
/// what exists when it begins, and then makes the topics writable.
#[boxed]
pub async fn copy(
    source: &Admin,
    registry: Option<Registry>,
    target: &Admin,
    options: &Options,
    job: &Job,
) -> Result<Report> {
    if !job.follows() {
        // A source that has never answered is more likely a wrong address than an outage.
        let answer = job.stopping().run_until_cancelled(Box::pin(cluster_id(source))).await;
        answer.ok_or(Error::Interrupted)?.map_err(Error::Source)?;
    }
    let role = Role::Copier { has_external_registry: registry.is_some() };
    copy_as(role, Arc::new(ClusterSource::new(source.clone(), registry, job)), target, options, job).await
}

/// Like [`copy`], from any source.
pub(crate) async fn copy_from(
    source: Arc<dyn Source>,
    target: &Admin,
    options: &Options,
    job: &Job,
) -> Result<Report> {
    copy_as(Role::Copier { has_external_registry: false }, source, target, options, job).await
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    /// Replaces any other copier of its topics.
    Copier { has_external_registry: bool },
    /// Copies the rest for a planned promotion. It uses the generation of the mirror's copier, which therefore continues
    /// if the promotion fails. Both may append, because each request names the end that it expects.
    Promoter,
}

pub(crate) fn copy_as<'a>(
    role: Role,
    source: Arc<dyn Source>,
    target: &'a Admin,
    options: &'a Options,
    job: &'a Job,
) -> Answer<'a, Report> {
    Box::pin(async move {
        let context = Context {
            role,
            subjects: Subjects::new(source.registry(), target, job),
            source,
            target,
            options,
            job,
            partitions: Mutex::default(),
            attached: watch::Sender::new(()),
        };
        let mut rounds = Rounds::new(&context);
        tokio::select! {
            biased;
            () = job.stopping().cancelled() => {}
            outcome = Box::pin(rounds.run()) => return outcome,
            Err(error) = Box::pin(pump::run(&context)) => return Err(error),
        }
        let last_steps = Box::pin(async {
            rounds.store_progress(true).await?;
            rounds.report().await
        });
        let report = tokio::time::timeout(STOP_WAIT, last_steps).await.ok().and_then(Result::ok);
        if job.follows() { Ok(report.unwrap_or_default()) } else { Err(Error::Interrupted) }
    })
}

/// What the rounds and the pump share.
struct Context<'a> {
    role: Role,
    source: Arc<dyn Source>,
    target: &'a Admin,
    options: &'a Options,
    job: &'a Job,
    subjects: Subjects,
    /// By their names in the source.
    partitions: Mutex<BTreeMap<TopicPartition, Partition>>,
    /// Tells the pump that partitions are ready, or were given up.
    attached: watch::Sender<()>,
}

impl Context<'_> {
    fn promotes(&self) -> bool {
        !self.job.follows() && !self.options.read_only
    }

    fn partition(&self, name: &TopicPartition) -> Option<Partition> {
        self.partitions.lock().get(name).cloned()
    }

    fn partitions_where(
        &self,
        topic: Option<&str>,
        is_wanted: &dyn Fn(&Partition) -> bool,
    ) -> BTreeMap<TopicPartition, Partition> {
        let all = self.partitions.lock();
        let rest = all.range(TopicPartition::new(topic.unwrap_or_default(), 0)..);
        let of_topic = rest.take_while(|(name, _)| topic.is_none_or(|topic| *topic == *name.topic));
        of_topic.filter(|(_, one)| is_wanted(one)).map(|(name, one)| (name.clone(), one.clone())).collect()
    }

    fn change(&self, name: &TopicPartition, change: &mut dyn FnMut(&mut Partition)) {
        if let Some(partition) = self.partitions.lock().get_mut(name) {
            change(partition);
        }
    }

    fn has_caught_up(&self) -> bool {
        self.partitions.lock().values().all(Partition::has_caught_up)
    }

    fn publish_lag(&self) {
        let lag = self
            .partitions
            .lock()
            .values()
            .filter_map(|one| one.lag(self.job.follows()))
            .reduce(u64::saturating_add);
        self.job.update(|progress| progress.lag = lag);
    }

    /// Like `Job::blocked`. If the target has fenced this copier, the next round finds out why.
    fn blocked(&self, activity: &str, error: Error) -> Result<()> {
        match error {
            Error::Target(error) if error.is(ErrorCode::ProducerFenced) => Ok(()),
            error => self.job.blocked(activity, error),
        }
    }

    fn succeeded(&self, activity: &str, outcome: Result<()>) -> Result<bool> {
        match outcome {
            Ok(()) => self.job.unblocked(activity),
            Err(error) => return self.blocked(activity, error).map(|()| false),
        }
        Ok(true)
    }
}

/// The keys of all maps are names in the source.
struct Rounds<'a> {
    context: &'a Context<'a>,
    /// Known after the first complete search for topics.
    ids: Option<ClusterIds>,
    topics: BTreeMap<String, Topic>,
    promoted: BTreeSet<String>,
    /// Topics that a following job cannot copy, with the reason. They must not end the copy of the others.
    refused: BTreeMap<String, Explanation>,
    points: Points,
}

impl<'a> Rounds<'a> {
    fn new(context: &'a Context<'a>) -> Self {
        Self {
            context,
            ids: None,
            topics: BTreeMap::new(),
            promoted: BTreeSet::new(),
            refused: BTreeMap::new(),
            points: Points::default(),
        }
    }

    async fn run(&mut self) -> Result<Report> {
        let context = self.context;
        let job = self.context.job;
        let mut pursued = None;
        loop {
            let began = job.env().now();
            if let Some(goal) = job.open_goal().filter(|goal| job.follows() && pursued != Some(*goal)) {
                pursued = Some(goal);
                self.points.renew_goal();
                context.partitions.lock().values_mut().for_each(|partition| partition.goal = Goal::Unknown);
            }
            let mut is_complete = Box::pin(self.prepare()).await?;
            let has_caught_up = is_complete && context.has_caught_up();
            if !self.topics.is_empty() && (has_caught_up || job.follows()) {
                is_complete &= self.advance_point().await? && (!has_caught_up || self.points.has_caught_up());
            }
            let is_over = !job.follows() || self.is_all_promoted();
            is_complete &=
                context.succeeded("progress", self.store_progress(has_caught_up && is_over).await)?;
            self.publish_stops(has_caught_up && is_over)?;
            if has_caught_up && is_complete {
                pursued.take().into_iter().for_each(|goal| job.reach(goal));
                if is_over && let Some(report) = job.attempted("finish", Box::pin(self.finish()).await)? {
                    return Ok(report);
                }
            }
            let is_waiting = |one: &Partition| one.phase == Phase::Detached || one.goal == Goal::Unknown;
            is_complete &=
                !context.partitions.lock().values().any(|one| is_waiting(one) && !one.is_stopped());
            if is_complete {
                self.pause().await?
            } else {
                job.pause(RETRY_INTERVAL).await
            }
            tokio::time::sleep_until(began + ROUND_INTERVAL_MIN).await;
        }
    }

    fn is_all_promoted(&self) -> bool {
        self.topics.is_empty() && !self.promoted.is_empty()
    }

    /// Gives the pump all partitions that it should have. Returns whether every step has succeeded.
    async fn prepare(&mut self) -> Result<bool> {
        let context = self.context;
        let mut is_complete = context.succeeded("mirrors", self.check_mirrors().await)?;
        if self.ids.is_none() || (context.job.follows() && !self.is_all_promoted()) {
            is_complete &= context.succeeded("topics", Box::pin(self.find_topics()).await)?;
        }
        let is_reachable = is_complete;
        let updated = async {
            let offline = context.source.offline_topics();
            let refused = self.refused.keys().chain(&offline).take(STOPPED_TOPICS_MAX);
            let refused = Vec::from_iter(refused.map(|name| context.options.target_name(name)));
            for topic in self.topics.values_mut() {
                if is_reachable && context.role != Role::Promoter {
                    topic.notes.stopped_topics.clone_from(&refused);
                }
                topic.update(context).await?;
                topic.add_partitions(context).await?;
            }
            if !context.job.follows() && !self.topics.is_empty() {
                self.points.take(context, &self.topics).await?;
            }
            partition::set_goals(context, &self.topics, &self.points).await
        };
        is_complete &= context.succeeded("partitions", Box::pin(updated).await)?;
        // After the goals, so that the origins cover them, and before the first record is copied.
        if is_reachable {
            is_complete &= context.succeeded("origins", Box::pin(self.copy_origins()).await)?;
        }
        // After the goals, so that the records up to them need no search for schema ids.
        is_complete &= context.succeeded("schemas", Box::pin(self.copy_schemas(is_reachable)).await)?;
        let attached = async {
            for topic in self.topics.values_mut() {
                topic.attach(context).await?;
            }
            Ok(())
        };
        is_complete &= context.succeeded("positions", Box::pin(attached).await)?;
        context.publish_lag();
        Ok(is_complete)
    }

    async fn mirrors_of(&self, topics: Vec<&String>) -> Result<BTreeMap<String, MirrorDescription>> {
        let names = Vec::from_iter(topics.into_iter().map(|name| self.context.options.target_name(name)));
        describe(self.context.target, &names).await
    }

    /// Gives up the topics that were promoted, and fails if another copier has taken over.
    async fn check_mirrors(&mut self) -> Result<()> {
        let context = self.context;
        let mut promoted = Vec::new();
        let mut deleted = Vec::new();
        let described = self.mirrors_of(self.topics.keys().collect()).await?;
        for (name, Topic { mirror: own, .. }) in &self.topics {
            let has_stopped = || context.partitions_where(Some(name), &|one| !one.is_stopped()).is_empty();
            match described.get(&own.topic).map(|one| &one.mirror).filter(|one| one.topic_id == own.topic_id)
            {
                // This is the remedy for a source that was deleted or recreated.
                None if context.job.follows() && has_stopped() => deleted.push(name.clone()),
                None => {
                    return Err(Error::Conflict(
                        format!("`{}` was deleted in the target", own.topic)
                            .with_hint("run again for a new copy"),
                    ));
                }
                Some(found) if found.state != MirrorState::Mirroring && context.job.follows() => {
                    promoted.push(name.clone())
                }
                Some(found) => {
                    found.check_copier(own.generation.min(found.generation)).map_err(Error::Conflict)?
                }
            }
        }
        deleted.iter().for_each(|name| self.forget(name));
        for name in promoted {
            context.subjects.release(&context.options.target_name(&name)).await?;
            self.forget(&name);
            self.promoted.insert(name);
        }
        Ok(())
    }

    fn forget(&mut self, topic: &str) {
        for partition in self.context.partitions_where(Some(topic), &|_| true).keys() {
            self.context.partitions.lock().remove(partition);
            self.context.job.unblocked(&partition.to_string());
        }
        self.topics.remove(topic);
        self.context.attached.send_replace(());
    }

    async fn find_topics(&mut self) -> Result<()> {
        let context = self.context;
        let is_first = self.ids.is_none();
        let Context { source, options, job, .. } = context;
        let mut found = source.topics(&options.topics).await?;
        let ids = match self.ids.clone() {
            Some(ids) => ids,
            None => check_start(context, &found).await?,
        };
        if ids.source == ids.target && source.admin().is_some() {
            remove_own_copies(&mut found, options);
        }
        found.retain(|topic| match self.topics.get_mut(&topic.name) {
            // The reader reports a recreated topic.
            Some(known) if known.source.id != topic.id => false,
            Some(known) => {
                known.source = topic.clone();
                false
            }
            None => !self.promoted.contains(&topic.name),
        });
        let existing = self.mirrors_of(found.iter().map(|topic| &topic.name).collect()).await?;
        let circular = Box::pin(topic::circular(context, &ids, &found)).await?;
        self.refused.clear();
        for topic in found {
            let name = topic.name.clone();
            let existing = existing.get(&options.target_name(&topic.name));
            if let Some(MirrorDescription { mirror, .. }) = existing
                && matches!(mirror.state, MirrorState::Promoting | MirrorState::Promoted)
                && mirror.source == ids.origin(&topic)
            {
                job.warn(
                    format!("`{}` is already a writable copy, and gets no more records", mirror.topic)
                        .with_hint("for a new copy, delete it or choose another name"),
                );
                self.promoted.insert(name);
                continue;
            }
            if circular.contains(&name) {
                job.warn(
                    format!("`{name}` is left out, because it is a mirror that would be copied in a circle")
                        .with_hint("name it to copy it"),
                );
                continue;
            }
            // A recreated topic must not keep a restarted mirror from copying the others.
            let is_restart =
                job.follows() && existing.is_some_and(|one| one.mirror.source.cluster_id == ids.source);
            match Box::pin(Topic::claim(context, &ids, topic, existing, is_first)).await {
                Ok(topic) => drop(self.topics.insert(name, topic)),
                Err(Error::Conflict(reason)) if is_restart => drop(self.refused.insert(name, reason)),
                Err(error) if is_first || error.is_temporary() => return Err(error),
                Err(error) => drop(self.refused.insert(name, error.explain())),
            }
        }
        if is_first {
            job.update(|progress| progress.state = "running");
        }
        self.points.note_search();
        self.ids = Some(ids);
        Ok(())
    }

    async fn copy_origins(&mut self) -> Result<()> {
        if self.topics.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(self.topics.keys().map(String::as_str));
        let found = self.context.source.origins(&names).await?;
        for topic in self.topics.values_mut() {
            let Some(reported) = found.get(&topic.source.id) else { continue };
            let origins = Origin::updated(&topic.mirror.source_origins, reported);
            if origins != topic.mirror.source_origins {
                topic.alter(self.context, Change::Origins(origins)).await?;
            }
        }
        Ok(())
    }

    async fn copy_schemas(&mut self, is_reachable: bool) -> Result<()> {
        let context @ Context { role, source, options, subjects, .. } = self.context;
        let copied = self.topics.iter().filter(|(_, topic)| !topic.notes.skips_schemas);
        let topics =
            BTreeMap::from_iter(copied.map(|(name, topic)| (name.clone(), topic.mirror.topic.clone())));
        let is_external = *role == Role::Copier { has_external_registry: true };
        let has_live_source = source.admin().is_some();
        let mut outcome = Ok(());
        match self.ids.as_ref().filter(|_| is_reachable && !options.skips_schemas && !self.is_all_promoted())
        {
            Some(ids) => {
                let other_cluster_id = (is_external || ids.source != ids.target).then(|| ids.target.clone());
                let is_mirror = has_live_source && !context.promotes();
                let ends = context
                    .partitions
                    .lock()
                    .iter()
                    .filter_map(|(name, one)| Some((name.clone(), one.source_end?)))
                    .collect();
                outcome =
                    subjects.copy(Scope { topics, other_cluster_id, has_live_source, is_mirror }, ends).await;
            }
            None => subjects.guard(topics),
        }
        let problems = subjects.problems();
        for topic in self.topics.values_mut().filter(|_| is_reachable) {
            topic.notes.schema_problems.clone_from(&problems);
            topic.store_notes(context).await?;
        }
        outcome
    }

    /// Returns whether every step has succeeded.
    async fn advance_point(&mut self) -> Result<bool> {
        let context = self.context;
        // While the source gives no new point, the copy can still reach an earlier one.
        let is_taken =
            context.succeeded("recovery point", Box::pin(self.points.take(context, &self.topics)).await)?;
        Ok(context.succeeded("groups", Box::pin(self.points.store(context, &self.topics)).await)? && is_taken)
    }

    /// Waits for the next round. Recovery points are more frequent, because they limit what a disaster costs.
    async fn pause(&mut self) -> Result<()> {
        let job = self.context.job;
        if tokio::time::timeout(points::INTERVAL, job.pause(ROUND_INTERVAL)).await.is_err() {
            if job.follows() && !self.topics.is_empty() {
                self.advance_point().await?;
            }
            job.pause(ROUND_INTERVAL - points::INTERVAL).await;
        }
        Ok(())
    }

    async fn store_progress(&mut self, is_last: bool) -> Result<()> {
        for topic in self.topics.values_mut() {
            let interval_ms = (topic.source.delete_retention_ms() / 4).clamp(0, PROGRESS_INTERVAL_MS_MAX);
            let age = self.context.job.env().now() - topic.progress_stored;
            if is_last || age >= Duration::from_millis(interval_ms as u64) {
                topic.store_progress(self.context).await?;
            }
        }
        Ok(())
    }

    /// Reports the stopped partitions. They fail the job when it has nothing else to do.
    fn publish_stops(&self, is_last: bool) -> Result<()> {
        let job = self.context.job;
        let partitions = self.context.partitions.lock();
        let mut reasons = Vec::from_iter(self.refused.values().cloned());
        reasons.extend(self.context.source.offline_topics().iter().map(|name| offline_reason(name)));
        for partition in partitions.values() {
            if let Phase::Stopped(reason) = &partition.phase {
                reasons.push(reason.clone());
            }
        }
        job.update(|progress| progress.stopped.clone_from(&reasons));
        let is_stuck = |topic: &Topic| {
            topic
                .source
                .partition_names()
                .all(|name| partitions.get(&name).is_some_and(Partition::is_stopped))
        };
        let fails =
            !reasons.is_empty() && (is_last || (self.ids.is_some() && self.topics.values().all(is_stuck)));
        let failure = fails.then(|| Error::Incomplete(reasons.remove(0)));
        if fails || job.follows() {
            reasons.into_iter().for_each(|reason| job.warn(reason));
        }
        failure.map_or(Ok(()), Err)
    }

    async fn finish(&mut self) -> Result<Report> {
        let Context { target, options, job, .. } = self.context;
        if self.context.promotes() {
            self.promoted.extend(std::mem::take(&mut self.topics).into_keys());
            let mirrors = self.mirrors_of(self.promoted.iter().collect()).await?;
            make_writable(target, &mirrors, Some(Beyond::Keep), options, job).await?;
        }
        self.report().await
    }

    async fn report(&self) -> Result<Report> {
        let mirrors = self.mirrors_of(self.topics.keys().chain(&self.promoted).collect()).await?;
        Ok(Report {
            groups: self.points.groups.copied(),
            schemas: self.context.subjects.count(),
            ..Report::of(&mirrors)
        })
    }
}

/// Within one cluster, a pattern can match the copies themselves.
fn remove_own_copies(found: &mut Vec<SourceTopic>, options: &Options) {
    let renamed = found.iter().map(|topic| (options.target_name(&topic.name), &topic.name));
    let copies = BTreeSet::from_iter(renamed.filter(|(new, old)| new != *old).map(|(new, _)| new));
    found.retain(|topic| !copies.contains(&topic.name));
}

/// Checks the options and the target before anything is changed.
async fn check_start(context: &Context<'_>, found: &[SourceTopic]) -> Result<ClusterIds> {
    let Context { source, target, options, job, .. } = context;
    check_found(&options.topics, found, job)?;
    if found.is_empty() && source.admin().is_some() && !(job.follows() && options.topics.has_patterns()) {
        return Err(Error::Invalid(
            "no topic is selected".with_hint("give names, or patterns such as `orders*`"),
        ));
    }
    if let Some(name) = options.rename.keys().find(|name| !options.topics.matches(name)) {
        return Err(Error::Invalid(format!("cannot rename `{name}`, because it is not selected").into()));
    }
    let mut names = BTreeSet::new();
    if let Some(name) = found.iter().find_map(|topic| names.replace(options.target_name(&topic.name))) {
        return Err(Error::Invalid(format!("two topics would get the name `{name}`").into()));
    }
    if !target.has_mirrors().await.map_err(Error::Target)? {
        return Err(Error::Invalid(
            "the target cannot keep offsets, which only Headwater can"
                .with_hint("check that source and target are not swapped"),
        ));
    }
    Ok(ClusterIds {
        source: source.cluster_id().await?,
        target: cluster_id(target).await.map_err(Error::Target)?,
    })
}
