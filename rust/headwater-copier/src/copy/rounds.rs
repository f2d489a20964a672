//! The rounds of a copy, which do everything except moving batches.
//!
//! ```text
//!  mirrors ─► topics ─► partitions ─► origins ─► schemas ─► positions ─► recovery point ─► groups ─► progress
//! ```
//!
//! A temporary error does not end a round. It leaves its [`Step`] pending, and the other steps still run. After the
//! positions, the round determines the [`Stage`] of the copy. Its [`Outcome`] decides when the next round starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Origin;
use headwater_client::mirror::{Change, MirrorDescription, MirrorState};
use headwater_error::{Explain, Explanation};
use headwater_record::TopicPartition;

use super::partition::{self, Goal, Partition, Phase};
use super::points::{self, Points};
use super::topic::{self, ClusterIds, Topic};
use super::{Context, Role};
use crate::cluster::{check_found, cluster_id};
use crate::error::{Error, Result, offline_reason};
use crate::options::{Beyond, Options};
use crate::promotion::make_writable;
use crate::schemas::Scope;
use crate::source::SourceTopic;
use crate::status::{Report, describe};
use crate::together::{Steps, TOPICS_AT_ONCE, together};

const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL_MS_MAX: i64 = 60_000;
/// How many refused topics the status names.
const STOPPED_TOPICS_MAX: usize = 10;

/// The result of one step of a round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The step has succeeded, or was not needed.
    Done,
    /// The next round must repeat the step, usually because of a temporary error.
    Pending,
}

impl Step {
    /// Returns `Done` if all the steps are done.
    fn all(steps: &[Step]) -> Step {
        if steps.contains(&Step::Pending) { Step::Pending } else { Step::Done }
    }
}

/// How far the copy of the records has come. Each round determines this anew.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A partition has not reached its goal, or a pending step may still add partitions or goals.
    Copying,
    /// Each partition has reached its goal or has stopped, and the job keeps following its source.
    CaughtUp,
    /// Like `CaughtUp`, but the job ends: it does not follow its source, or all its topics are promoted.
    Finishing,
}

/// How a round has ended.
enum Outcome {
    /// The job is over.
    Finished(Report),
    /// Only the pump has work left, so the next round starts after [`ROUND_INTERVAL`].
    Complete,
    /// A step is pending, or a partition needs another round. That round starts after [`RETRY_INTERVAL`].
    Incomplete,
}

/// What one round leaves to the next. The keys of all maps are topic names in the source.
pub(super) struct Rounds<'a> {
    context: &'a Context<'a>,
    /// Known after the first complete search for topics.
    ids: Option<ClusterIds>,
    topics: BTreeMap<String, Topic>,
    promoted: BTreeSet<String>,
    /// Topics that a following job cannot copy, with the reason. They must not end the copy of the others.
    refused: BTreeMap<String, Explanation>,
    points: Points,
    /// The number of the request to catch up that the current goals serve.
    pursued_goal: Option<u64>,
}

impl<'a> Rounds<'a> {
    pub(super) fn new(context: &'a Context<'a>) -> Self {
        Self {
            context,
            ids: None,
            topics: BTreeMap::new(),
            promoted: BTreeSet::new(),
            refused: BTreeMap::new(),
            points: Points::default(),
            pursued_goal: None,
        }
    }

    /// Runs rounds until the job is over or fails.
    pub(super) async fn run(&mut self) -> Result<Report> {
        let job = self.context.job;
        loop {
            let began = job.env().now();
            match self.round().await? {
                Outcome::Finished(report) => return Ok(report),
                Outcome::Complete => self.pause().await?,
                Outcome::Incomplete => job.pause(RETRY_INTERVAL).await,
            }
            tokio::time::sleep_until(began + ROUND_INTERVAL_MIN).await;
        }
    }

    async fn round(&mut self) -> Result<Outcome> {
        let context = self.context;
        let job = context.job;
        self.pursue_new_goal();
        let prepared = Box::pin(self.prepare()).await?;
        let stage = self.stage(prepared);
        let point = self.update_point(stage).await?;
        let stored = match stage {
            Stage::Copying | Stage::CaughtUp => self.store_due_progress().await,
            Stage::Finishing => self.store_all_progress().await,
        };
        let progress = context.step("progress", stored)?;
        self.publish_stops(stage)?;
        if Step::all(&[prepared, point, progress]) == Step::Pending {
            return Ok(Outcome::Incomplete);
        }

        if stage != Stage::Copying
            && let Some(goal) = self.pursued_goal.take()
        {
            job.reach(goal);
        }
        if stage == Stage::Finishing {
            let finished = Box::pin(self.finish()).await;
            if let Some(report) = job.attempted("finish", finished)? {
                return Ok(Outcome::Finished(report));
            }
        }
        let needs_round = context.partitions.lock().values().any(Partition::needs_round);
        Ok(if needs_round { Outcome::Incomplete } else { Outcome::Complete })
    }

    /// Forgets all goals if the caller has asked a following job to catch up again. The round then sets new ones.
    fn pursue_new_goal(&mut self) {
        let job = self.context.job;
        let Some(goal) = job.open_goal() else { return };
        if !job.follows() || self.pursued_goal == Some(goal) {
            return;
        }
        self.pursued_goal = Some(goal);
        self.points.renew_goal();
        for partition in self.context.partitions.lock().values_mut() {
            partition.goal = Goal::Unknown;
        }
    }

    fn stage(&self, prepared: Step) -> Stage {
        if prepared == Step::Pending || !self.context.has_caught_up() {
            Stage::Copying
        } else if self.context.job.follows() && !self.is_all_promoted() {
            Stage::CaughtUp
        } else {
            Stage::Finishing
        }
    }

    fn is_all_promoted(&self) -> bool {
        self.topics.is_empty() && !self.promoted.is_empty()
    }

    /// Gives the pump all partitions that it should have.
    async fn prepare(&mut self) -> Result<Step> {
        let context = self.context;
        let discovery = self.discover().await?;
        let partitions = context.step("partitions", Box::pin(self.update_partitions(discovery)).await)?;
        // The origins are read after the goals are set, so that they cover all records up to the goals. They are
        // stored before the first record is copied.
        let origins = match discovery {
            Step::Done => context.step("origins", Box::pin(self.copy_origins()).await)?,
            Step::Pending => Step::Pending,
        };
        // A schema is registered before a record uses it. So schemas that are copied after the goals are set cover all
        // records up to the goals, and the pump need not search these records for schema ids.
        let schemas = context.step("schemas", Box::pin(self.copy_schemas(discovery)).await)?;
        let positions = context.step("positions", Box::pin(self.attach_partitions()).await)?;
        context.publish_lag();
        Ok(Step::all(&[discovery, partitions, origins, schemas, positions]))
    }

    /// Brings the set of copied topics up to date. While this step is pending, one of the clusters is probably
    /// unreachable, so the round copies no origins and no schemas.
    async fn discover(&mut self) -> Result<Step> {
        let context = self.context;
        let mirrors = context.step("mirrors", self.check_mirrors().await)?;
        let needs_search = self.ids.is_none() || (context.job.follows() && !self.is_all_promoted());
        if !needs_search {
            return Ok(mirrors);
        }
        let topics = context.step("topics", Box::pin(self.find_topics()).await)?;
        Ok(Step::all(&[mirrors, topics]))
    }

    /// Copies new partitions and changed settings, and sets the goals that are unknown.
    async fn update_partitions(&mut self, discovery: Step) -> Result<()> {
        let context = self.context;
        let offline = context.source.offline_topics();
        let stopped = self.refused.keys().chain(&offline).take(STOPPED_TOPICS_MAX);
        let stopped = Vec::from_iter(stopped.map(|name| context.options.target_name(name)));
        let mut steps: Steps<'_> = Vec::new();
        for topic in self.topics.values_mut() {
            if discovery == Step::Done && context.role != Role::Promoter {
                topic.notes.stopped_topics.clone_from(&stopped);
            }
            steps.push(Box::pin(async move {
                topic.update(context).await?;
                topic.add_partitions(context).await
            }));
        }
        together(steps).await?;
        if !context.job.follows() && !self.topics.is_empty() {
            self.points.take(context, &self.topics).await?;
        }
        partition::set_goals(context, &self.topics, &self.points).await
    }

    async fn attach_partitions(&mut self) -> Result<()> {
        together(self.topics.values_mut().map(|topic| Box::pin(topic.attach(self.context)) as _).collect())
            .await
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
            let found = described.get(&own.topic).map(|one| &one.mirror);
            match found.filter(|found| found.topic_id == own.topic_id) {
                // If the source topic was deleted or recreated, the user is told to delete the stopped copy. So this
                // deletion is expected.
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
        for name in &deleted {
            self.forget(name);
        }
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

    /// Lists the selected topics of the source, and claims the new ones in the target.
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
        for topic in &found {
            // A recreated topic has another id. It is left as it is here, because the reader reports it.
            if let Some(known) = self.topics.get_mut(&topic.name)
                && known.source.id == topic.id
            {
                known.source = topic.clone();
            }
        }
        found.retain(|topic| !self.topics.contains_key(&topic.name) && !self.promoted.contains(&topic.name));
        let existing = self.mirrors_of(found.iter().map(|topic| &topic.name).collect()).await?;
        let circular = Box::pin(topic::circular(context, &ids, &found)).await?;
        self.refused.clear();
        let mut claims = Vec::new();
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
            let claim = Topic::claim(context, &ids, topic, existing, is_first);
            claims.push(Box::pin(async move { (name, is_restart, claim.await) }));
        }
        for chunk in claims.chunks_mut(TOPICS_AT_ONCE) {
            let mut failure = None;
            for (name, is_restart, claimed) in join_all(chunk).await {
                match claimed {
                    Ok(topic) => drop(self.topics.insert(name, topic)),
                    Err(Error::Conflict(reason)) if is_restart => drop(self.refused.insert(name, reason)),
                    Err(error) if is_first || error.is_temporary() => failure = failure.or(Some(error)),
                    Err(error) => drop(self.refused.insert(name, error.explain())),
                }
            }
            failure.map_or(Ok(()), Err)?;
        }
        drop(claims);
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
        let mut steps: Steps<'_> = Vec::new();
        for topic in self.topics.values_mut() {
            let Some(reported) = found.get(&topic.source.id) else { continue };
            let origins = Origin::updated(&topic.mirror.source_origins, reported);
            if origins != topic.mirror.source_origins {
                steps.push(Box::pin(topic.alter(self.context, Change::Origins(origins))));
            }
        }
        together(steps).await
    }

    async fn copy_schemas(&mut self, discovery: Step) -> Result<()> {
        let context = self.context;
        let Context { role, source, options, subjects, .. } = context;
        let copied = self.topics.iter().filter(|(_, topic)| !topic.notes.skips_schemas);
        let topics =
            BTreeMap::from_iter(copied.map(|(name, topic)| (name.clone(), topic.mirror.topic.clone())));
        let copies_schemas = discovery == Step::Done && !options.skips_schemas && !self.is_all_promoted();
        let outcome = if copies_schemas && let Some(ids) = &self.ids {
            let is_external = *role == Role::Copier { has_external_registry: true };
            let other_cluster_id = (is_external || ids.source != ids.target).then(|| ids.target.clone());
            let has_live_source = source.admin().is_some();
            let is_mirror = has_live_source && !context.promotes();
            let scope = Scope { topics, other_cluster_id, has_live_source, is_mirror };
            subjects.copy(scope, context.source_ends()).await
        } else {
            subjects.guard(topics);
            Ok(())
        };
        let problems = subjects.problems();
        if discovery == Step::Done {
            let mut steps: Steps<'_> = Vec::new();
            for topic in self.topics.values_mut() {
                topic.notes.schema_problems.clone_from(&problems);
                steps.push(Box::pin(topic.store_notes(context)));
            }
            together(steps).await?;
        }
        outcome
    }

    /// Advances the recovery point, if the stage calls for that.
    async fn update_point(&mut self, stage: Stage) -> Result<Step> {
        // A job that does not follow its source has only one point, which it stores after all records.
        if self.topics.is_empty() || (stage == Stage::Copying && !self.context.job.follows()) {
            return Ok(Step::Done);
        }
        let advanced = self.advance_point().await?;
        // Once the records have caught up, the goal is only reached when their point is stored too.
        if stage != Stage::Copying && !self.points.has_caught_up() {
            return Ok(Step::Pending);
        }
        Ok(advanced)
    }

    /// Takes a new recovery point if one is due, and stores the newest one whose records are copied.
    async fn advance_point(&mut self) -> Result<Step> {
        let context = self.context;
        let taken =
            context.step("recovery point", Box::pin(self.points.take(context, &self.topics)).await)?;
        // Even if the source has given no new point, the copy may have reached an earlier one.
        let stored = context.step("groups", Box::pin(self.points.store(context, &self.topics)).await)?;
        Ok(Step::all(&[taken, stored]))
    }

    /// Waits for the next round. A mirror also advances its recovery point during the wait, because the age of that
    /// point is what the loss of the source would cost.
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

    /// Stores the progress of the topics for which that is due.
    async fn store_due_progress(&mut self) -> Result<()> {
        let now = self.context.job.env().now();
        let is_due = |topic: &Topic| {
            let interval_ms = (topic.source.delete_retention_ms() / 4).clamp(0, PROGRESS_INTERVAL_MS_MAX);
            now - topic.progress_stored >= Duration::from_millis(interval_ms as u64)
        };
        self.store_progress(&is_due).await
    }

    /// Stores the progress of all topics, before the job ends.
    pub(super) async fn store_all_progress(&mut self) -> Result<()> {
        self.store_progress(&|_| true).await
    }

    async fn store_progress(&mut self, is_due: &(dyn Fn(&Topic) -> bool + Sync)) -> Result<()> {
        let mut steps: Steps<'_> = Vec::new();
        for topic in self.topics.values_mut() {
            if is_due(topic) {
                steps.push(Box::pin(topic.store_progress(self.context)));
            }
        }
        together(steps).await
    }

    /// Reports the stopped partitions. They fail the job when it has nothing else to do.
    fn publish_stops(&self, stage: Stage) -> Result<()> {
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
        if reasons.is_empty() {
            return Ok(());
        }

        let is_stopped = |name: TopicPartition| partitions.get(&name).is_some_and(Partition::is_stopped);
        let mut names = self.topics.values().flat_map(|topic| topic.source.partition_names());
        if stage == Stage::Finishing || (self.ids.is_some() && names.all(is_stopped)) {
            let first = reasons.remove(0);
            job.warn_all(reasons);
            return Err(Error::Incomplete(first));
        }
        if job.follows() {
            job.warn_all(reasons);
        }
        Ok(())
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

    pub(super) async fn report(&self) -> Result<Report> {
        let mirrors = self.mirrors_of(self.topics.keys().chain(&self.promoted).collect()).await?;
        Ok(Report {
            groups: self.points.groups.copied(),
            schemas: self.context.subjects.count(),
            ..Report::of(&mirrors)
        })
    }
}

impl Context<'_> {
    /// Reports the result of a step to the job. Fails if the job cannot continue after the error.
    fn step(&self, activity: &str, result: Result<()>) -> Result<Step> {
        match result {
            Ok(()) => {
                self.job.unblocked(activity);
                Ok(Step::Done)
            }
            Err(error) => {
                self.blocked(activity, error)?;
                Ok(Step::Pending)
            }
        }
    }

    /// Returns the known ends of the source's partitions.
    fn source_ends(&self) -> BTreeMap<TopicPartition, i64> {
        let partitions = self.partitions.lock();
        partitions.iter().filter_map(|(name, one)| Some((name.clone(), one.source_end?))).collect()
    }
}

/// Removes the topics that are copies made by this job. If source and target are one cluster, a pattern can match them.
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
    for topic in found {
        if let Some(name) = names.replace(options.target_name(&topic.name)) {
            return Err(Error::Invalid(format!("two topics would get the name `{name}`").into()));
        }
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
