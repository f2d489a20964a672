//! Copies topics from a source into a Headwater cluster. A clone, a mirror and a restore are the same two loops:
//!
//! - The pump moves batches.
//! - Rounds do everything else: they find topics, copy schemas, settings and group offsets, and give the pump its
//!   partitions. Each step can be repeated, so the next round makes up for one that has failed.

mod expiry;
pub(crate) mod groups;
mod partition;
mod points;
mod pump;
mod rounds;
pub(crate) mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::{Admin, ErrorCode};
use headwater_env::sync::Mutex;
use headwater_macros::boxed;
use headwater_record::TopicPartition;
use headwater_registry::Registry;
use partition::Partition;
use rounds::Rounds;
use tokio::sync::watch;

use crate::cluster::{ClusterSource, cluster_id};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::options::Options;
use crate::schemas::Subjects;
use crate::source::{Answer, Source};
use crate::status::Report;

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
    let source = Arc::new(ClusterSource::new(source.clone(), registry, job));
    copy_as(role, source, target, options, job).await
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
            rounds.store_all_progress().await?;
            rounds.report().await
        });
        let report = match tokio::time::timeout(STOP_WAIT, last_steps).await {
            Ok(Ok(report)) => report,
            Ok(Err(_)) | Err(_) => Report::default(),
        };
        if job.follows() { Ok(report) } else { Err(Error::Interrupted) }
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
    /// Returns whether the job makes its topics writable when it ends.
    fn promotes(&self) -> bool {
        !self.job.follows() && !self.options.read_only
    }

    fn partition(&self, name: &TopicPartition) -> Option<Partition> {
        self.partitions.lock().get(name).cloned()
    }

    /// Returns a snapshot of the matching partitions of one topic, or of all topics.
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
        let partitions = self.partitions.lock();
        let lags = partitions.values().filter_map(|one| one.lag(self.job.follows()));
        let lag = lags.reduce(u64::saturating_add);
        drop(partitions);
        self.job.update(|progress| progress.lag = lag);
    }

    /// Like `Job::blocked`. If the target has fenced this copier, the next round finds out why.
    fn blocked(&self, activity: &str, error: Error) -> Result<()> {
        match error {
            Error::Target(error) if error.is(ErrorCode::ProducerFenced) => Ok(()),
            error => self.job.blocked(activity, error),
        }
    }
}
