//! Decides when schemas are copied, and whether batches may follow them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Admin;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_record::TopicPartition;
use headwater_registry::{Export, Registry, SchemaId};
use tokio::time::{Instant, timeout};

use super::ids::named_in;
use super::importer::{Importer, Outcome, Scope, replacement_notice, subjects_of};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::reader::{Event, Read};

/// How long the pump waits for the registries, besides the time that reading the source usually takes.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How many unknown ids are looked up at a URL before one append.
const LOOKUPS_MAX: usize = 16;
/// The pause between two copies of the schemas, as a multiple of the time that the last copy took. There is no pause if
/// a record or the user waits for a schema.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A registry at a URL may have a quota, so the pause is at least this long for each request of a copy. That makes one
/// for each subject, and a few for the lists.
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(500);
const LIST_REQUESTS: usize = 6;
const REPORTED_PROBLEMS_MAX: usize = 5;
const PROBLEM_CHARS_MAX: usize = 500;
const ACTIVITY: &str = "registry";

/// Why batches cannot be appended.
pub(crate) enum Admission {
    /// They may need a schema that cannot be read now.
    Wait,
    /// They need a schema that cannot be copied.
    Stop(Explanation),
}

/// The schemas of one job. Its rounds and its pump share them.
pub(crate) struct Subjects {
    source: Registry,
    target: Registry,
    admin: Admin,
    job: Job,
    /// Locked during a copy.
    last: tokio::sync::Mutex<LastCopy>,
    state: Mutex<State>,
}

#[derive(Default)]
struct LastCopy {
    /// The scope of the last copy; `None` before the first copy.
    scope: Option<Scope>,
    source: Export,
    locked: BTreeSet<String>,
}

#[derive(Default)]
struct State {
    scope: Scope,
    outcome: Outcome,
    /// The source's registry was read after the records below these offsets were written.
    covered: BTreeMap<TopicPartition, i64>,
    /// Set if the source is at a URL, where reading everything takes several requests per subject.
    remote_highest_id: Option<i32>,
    /// How long the last successful copy took, and when the next one is due.
    duration: Duration,
    due: Option<Instant>,
    /// Why the last attempt has failed. Only rounds try again, so that the pump does not wait each time.
    outage: Option<Explanation>,
    /// Whether batches are waiting for the outage to end.
    is_awaited: bool,
}

impl Subjects {
    pub(crate) fn new(source: Registry, target: &Admin, job: &Job) -> Self {
        let admin = target.clone();
        let job = job.clone();

        Self {
            source,
            target: Registry::in_cluster(admin.clone()),
            admin,
            job,
            last: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Returns the number of copied versions.
    pub(crate) fn count(&self) -> usize {
        self.state.lock().outcome.count
    }

    /// Returns what the status of a mirror shows.
    pub(crate) fn problems(&self) -> Vec<String> {
        let state = self.state.lock();
        let mut problems = Vec::new();
        if state.is_awaited
            && let Some(reason) = &state.outage
        {
            problems.push(reason.context("records wait for their schemas"));
        }
        problems.extend(state.outcome.problems.iter().cloned());
        problems.extend(state.outcome.replaced.iter().map(|subject| replacement_notice(subject)));
        let lines = summary(problems);
        let line =
            |problem: &Explanation| format!("{:.PROBLEM_CHARS_MAX$}", problem.to_string().replace('\n', " "));
        lines.iter().map(line).collect()
    }

    /// Makes the batches of these topics wait for their schemas, in a round that cannot call `copy`.
    pub(crate) fn guard(&self, topics: BTreeMap<String, String>) {
        let mut state = self.state.lock();
        state.scope.topics = topics;
        if state.due.is_none() {
            state.outage.get_or_insert_with(|| "the schema registry has not been read yet".into());
        }
    }

    /// Copies what has changed. `ends` are offsets that the partitions of the source have already reached.
    ///
    /// If the job follows its source, every error of a registry after the first successful copy counts as temporary.
    pub(crate) async fn copy(&self, scope: Scope, ends: BTreeMap<TopicPartition, i64>) -> Result<()> {
        let is_first = {
            let mut state = self.state.lock();
            let can_wait = self.job.open_goal().is_none() && state.outage.is_none();
            if can_wait && state.scope == scope && state.due.is_some_and(|due| self.job.env().now() < due) {
                return Ok(());
            }
            state.covered.retain(|name, _| ends.contains_key(name));
            state.scope = scope;
            state.due.is_none()
        };
        if let Err(error) = self.update(true).await {
            self.state.lock().outage = Some(error.explain());
            return Err(match error {
                Error::Registry(error) if self.job.follows() && !is_first => {
                    Error::Registry(headwater_registry::Error { code: 503, ..error })
                }
                error => error,
            });
        }
        self.state.lock().covered = ends;
        if is_first && self.state.lock().scope.has_live_source {
            self.compare_levels().await;
        }
        Ok(())
    }

    /// Reads the source, and imports it if it has changed. Only a round reads all settings, and retries what has failed.
    async fn update(&self, is_round: bool) -> Result<()> {
        let mut last = self.last.lock().await;
        let began = self.job.env().now();
        let scope = self.state.lock().scope.clone();
        let exported = if is_round {
            self.source.export(&last.source).await
        } else {
            self.source.export_versions(&last.source).await
        };
        let (read, denial) = match exported {
            // Kafka also denies a topic that does not exist, so this source may have no schemas at all.
            Err(error) if error.status() == 403 && last.source.versions.is_empty() => {
                (None, Some(error.context("schemas are not copied")))
            }
            read => (read?, None),
        };
        let retries = is_round && !self.state.lock().outcome.problems.is_empty();
        if read.is_some() || retries || last.scope.as_ref() != Some(&scope) {
            let LastCopy { source: previous, locked, .. } = &mut *last;
            let Self { target, admin, job, .. } = self;
            let source = read.as_ref().unwrap_or(previous);
            let outcome = Outcome { problems: Vec::from_iter(denial), ..Outcome::default() };
            let importer = Importer { target, admin, job, scope: &scope, source, previous, locked, outcome };
            let outcome = Box::pin(importer.run()).await?;
            job.warn_all(summary(outcome.problems.clone()));
            self.state.lock().outcome = outcome;
            last.scope = Some(scope);
            if let Some(read) = read {
                last.source = read;
            }
        }
        let now = self.job.env().now();
        let mut state = self.state.lock();
        // A round can hold the lock while a record waits, and it takes longer.
        state.duration = if is_round { now - began } else { state.duration.max(now - began) };
        state.outage = None;
        state.is_awaited = false;
        let highest = || last.source.versions.iter().map(|one| one.id).max().unwrap_or(0);
        state.remote_highest_id = last.source.revision.is_empty().then(highest);
        if is_round {
            let subjects = last.source.versions.chunk_by(|one, next| one.subject == next.subject).count();
            let requests = if state.remote_highest_id.is_some() { subjects + LIST_REQUESTS } else { 0 };
            let pause = (state.duration * PAUSE_FACTOR).min(PAUSE_MAX);
            state.due = Some(now + pause.max(PAUSE_PER_REQUEST * requests as u32));
        }
        self.job.unblocked(ACTIVITY);
        Ok(())
    }

    /// Copies the schemas that the events need. Returns the partitions whose batches must not be appended.
    pub(crate) async fn admit(
        &self,
        events: &[(TopicPartition, Event)],
    ) -> BTreeMap<TopicPartition, Admission> {
        let reads = Vec::from_iter(events.iter().filter_map(|(name, event)| match event {
            Event::Read(read) if self.state.lock().scope.topics.contains_key(&*name.topic) => {
                Some((name, read))
            }
            _ => None,
        }));
        // `None` means that a batch cannot be decoded, so it may name any id.
        let mut unknown = Some(BTreeSet::new());
        let mut held = BTreeMap::new();
        for &(name, read) in &reads {
            let ids = self.unknown_ids(name, read);
            if ids.as_ref().is_none_or(|ids| !ids.is_empty()) {
                unknown = match (unknown, ids) {
                    (Some(all), Some(ids)) => Some(&all | &ids),
                    _ => None,
                };
                held.insert(name.clone(), Admission::Wait);
            }
        }
        if !held.is_empty() && Box::pin(self.obtain(unknown, &reads)).await {
            held.clear();
        }
        for (name, read) in reads {
            if let Some(reason) = self.obstacle(name, read) {
                held.insert(name.clone(), Admission::Stop(reason));
            }
        }
        held
    }

    /// Returns the ids that the source may have assigned since it was read; `None` for any.
    fn unknown_ids(&self, name: &TopicPartition, read: &Read) -> Option<BTreeSet<SchemaId>> {
        if self.state.lock().covered.get(name).is_some_and(|end| read.next.offset <= *end) {
            return Some(BTreeSet::new());
        }
        let mut ids = named_in(&read.batches)?;
        let state = self.state.lock();
        ids.retain(|id| !state.outcome.copied.contains(id) && !state.outcome.failed.contains_key(id));
        Some(ids)
    }

    /// Copies the schemas with these ids, if there are any. Returns whether the registries have answered.
    async fn obtain(&self, ids: Option<BTreeSet<SchemaId>>, reads: &[(&TopicPartition, &Read)]) -> bool {
        let attempt = async {
            let highest = self.state.lock().remote_highest_id;
            let mut found = Vec::new();
            if let Some((ids, highest)) = ids.zip(highest) {
                found = self.look_up(ids, highest).await?;
                if found.is_empty() {
                    return Ok(());
                }
            }
            self.update(false).await?;
            self.warn_of_unlisted(found);
            self.state.lock().covered.extend(reads.iter().map(|&(name, read)| (name.clone(), read.log.end)));
            Ok::<(), Error>(())
        };
        let (outage, duration) = {
            let state = self.state.lock();
            (state.outage.clone(), state.duration)
        };
        let reason = match outage {
            Some(reason) => reason,
            // The limit allows for more than one read, because this attempt may have to wait for that of a round.
            None => match timeout(WAIT_MAX + 3 * duration, attempt).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => error.explain(),
                Err(_) => "the schema registry is slow or does not answer".into(),
            },
        };
        self.job.retrying(ACTIVITY, reason.clone());
        let mut state = self.state.lock();
        state.outage = Some(reason);
        if !state.is_awaited {
            state.is_awaited = true;
            self.job.wake();
        }
        false
    }

    /// Returns those of `ids` that the source has. Binary data can look like many ids, so only a few are looked up.
    /// GUIDs come first, and then the numbers from `highest` on, where the ids of new schemas are.
    async fn look_up(&self, ids: BTreeSet<SchemaId>, highest: i32) -> Result<Vec<SchemaId>> {
        let guids = SchemaId::Guid([0; 16]);
        let next = SchemaId::Number(highest);
        let likely = ids.range(guids..).chain(ids.range(next..guids)).chain(ids.range(..next));
        let lookups =
            likely.take(LOOKUPS_MAX).map(|&id| async move { (id, self.source.text_of_id(id).await) });
        let mut found = Vec::new();
        for (id, answer) in join_all(Vec::from_iter(lookups)).await {
            match answer {
                Err(error) if error.status() == 404 => {}
                Err(error) if error.status() != 403 => return Err(error.into()),
                _ => found.push(id),
            }
        }
        Ok(found)
    }

    fn warn_of_unlisted(&self, ids: Vec<SchemaId>) {
        let Outcome { copied, failed, problems, .. } = &mut self.state.lock().outcome;
        for id in ids {
            // It then counts as copied, so that the registry is not read again for each of its records.
            let is_new = !failed.contains_key(&id) && copied.insert(id);
            if is_new && problems.is_empty() {
                let problem = format!(
                    "records seem to use the schema {id}, which is not copied because the source lists no subject for it"
                );
                self.job.warn(problem.with_hint("allow reading all subjects"));
            }
        }
    }

    /// Returns why readers of the target could not decode the batches, or would use the wrong schema.
    fn obstacle(&self, name: &TopicPartition, read: &Read) -> Option<Explanation> {
        let state = self.state.lock();
        let Outcome { failed, failed_by_topic, .. } = &state.outcome;
        let failures = || [Some(failed), failed_by_topic.get(&*name.topic)].into_iter().flatten();
        let any = failures().flat_map(BTreeMap::values).next()?;
        let reason = match named_in(&read.batches) {
            Some(ids) => ids.iter().find_map(|id| failures().find_map(|failed| failed.get(id)))?,
            None => any,
        };
        let hint = format!(
            "{}, and run again; or copy with `--no-schemas` and keep the source's registry",
            reason.hint().unwrap_or("resolve that in the registry")
        );
        Some(format!("{name}: its next records need a schema: {}", reason.message()).with_hint(&hint))
    }

    /// Like [`release`], for a topic of this job. An import may have overlapped with its promotion.
    pub(crate) async fn release(&self, topic: &str) -> Result<()> {
        let _last = self.last.lock().await;
        if self.count() > 0 { release(&self.target, topic, &self.job).await } else { Ok(()) }
    }

    /// Warns if the copied subjects inherit another compatibility level in the target.
    async fn compare_levels(&self) {
        if self.count() > 0
            && let Some(source) = level(&self.source).await
            && let Some(target) = level(&self.target).await
            && source != target
        {
            self.job.warn(
                format!(
                    "the default compatibility level is {source} in the source's registry, but {target} in the target's"
                )
                .with_hint("`headwater schema compatibility` changes it"),
            );
        }
    }
}

/// Lets producers register schemas for a promoted topic.
pub(crate) async fn release(registry: &Registry, topic: &str, job: &Job) -> Result<()> {
    for subject in subjects_of(topic) {
        match registry.set_importing(&subject, false).await.map_err(Error::Registry) {
            Err(error) if !error.is_temporary() => {
                job.warn(error.context(&format!("the subjects of `{topic}` may still be in IMPORT mode")));
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

async fn level(registry: &Registry) -> Option<serde_json::Value> {
    registry.compatibility(None, None, None).await.ok()?.value.remove("compatibilityLevel")
}

fn summary(mut problems: Vec<Explanation>) -> Vec<Explanation> {
    if problems.len() > REPORTED_PROBLEMS_MAX + 1 {
        let rest = problems.split_off(REPORTED_PROBLEMS_MAX);
        problems.push(format!("{} more problems with schemas", rest.len()).into());
    }
    problems
}
