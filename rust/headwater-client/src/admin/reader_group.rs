//! The group in which an export, a backup or a sink shows its position, and for which retention can wait.
//!
//! The reader has its own checkpoint, and never reads these offsets. So nothing here fails: each call returns the
//! warnings for the user, and a later call repeats what has not worked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_record::{TopicPartition, Uuid};
use tokio::time::Instant;

use super::{Admin, ConfigChange, ConfigResource, RETENTION_GROUPS};
use crate::offsets::Pending;
use crate::partitioner::murmur2;
use crate::{ClientError, OffsetAndMetadata, counted};

/// The longest time for which a request delays the reader.
const WAIT_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// How often unchanged offsets are committed again. Those of a group without members expire.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// The most characters of a location in the name of a group.
const LABEL_LENGTH_MAX: usize = 40;

/// How far a reader has durably stored a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOffsets {
    /// The id of the topic that these offsets belong to; zero if it is unknown.
    pub topic_id: Uuid,
    /// The next offset of each partition.
    pub offsets: BTreeMap<i32, i64>,
}

/// The group of a reader that stores its own position.
pub struct ReaderGroup {
    env: Env,
    admin: Admin,
    name: String,
    commits: Mutex<Commits>,
    holds: Mutex<Holds>,
}

#[derive(Default)]
struct Commits {
    committed: BTreeMap<String, StoredOffsets>,
    refresh_at: Option<Instant>,
    /// Set from a failed commit until the next one that succeeds.
    retry_at: Option<Instant>,
}

#[derive(Default)]
struct Holds {
    /// The topics that have the setting, with their ids.
    held: BTreeMap<String, Uuid>,
    /// When to try each of the other topics again.
    retry_at: BTreeMap<String, Instant>,
    has_explained: bool,
    is_unsupported: bool,
}

impl ReaderGroup {
    /// Creates a handle, without a request.
    pub fn new(env: &Env, admin: &Admin, name: &str) -> Self {
        Self {
            env: env.clone(),
            admin: admin.within(WAIT_MAX),
            name: name.to_owned(),
            commits: Mutex::default(),
            holds: Mutex::default(),
        }
    }

    /// Returns a name such as `export-lake-1f3a9c02` for a reader that writes to an absolute `location`.
    ///
    /// Readers with different targets must not share a group: the faster one would release the records of both.
    pub fn default_name(reader: &str, location: &str) -> String {
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter);
        let label = location.split(is_separator).rfind(|word| !word.is_empty()).unwrap_or_default();
        let label = &label[..label.len().min(LABEL_LENGTH_MAX)];
        format!("{reader}-{label}-{:08x}", murmur2(location.as_bytes()))
    }

    /// Returns what is wrong with the name of a group, if anything.
    pub fn problem_with_name(name: &str, holds_retention: bool) -> Option<&'static str> {
        if name.trim().is_empty() {
            return Some("must not be empty");
        }
        let fits_list = !name.contains(',') && name.trim() == name;
        if holds_retention && !fits_list {
            return Some("cannot hold the retention if it has a comma, or begins or ends with a space");
        }
        None
    }

    /// Commits the offsets that have changed. Returns a warning for the first of several failures in a row.
    ///
    /// After a failure, calls do nothing for a while, except for the one that `is_last`.
    #[boxed]
    pub async fn commit(
        &self,
        stored: &BTreeMap<String, StoredOffsets>,
        is_last: bool,
    ) -> Option<Explanation> {
        let changed = self.commits.lock().due(stored, self.env.now(), is_last);
        if changed.is_empty() {
            return None;
        }
        let outcome = self.send(&changed).await;
        let mut commits = self.commits.lock();
        let Err(error) = outcome else {
            commits.committed.extend(changed);
            commits.retry_at = None;
            return None;
        };
        let was_failing = commits.retry_at.replace(self.env.now() + RETRY_PAUSE).is_some();
        if was_failing {
            return None;
        }
        let context = format!("continuing without committing offsets to the group `{}`", self.name);
        let hint = "use a group that has no consumers, and allow Read on it";
        Some(error.context(&context).and_hint((!error.retriable()).then_some(hint)))
    }

    /// Returns whether the last commit has failed.
    pub fn is_failing(&self) -> bool {
        self.commits.lock().retry_at.is_some()
    }

    async fn send(&self, stored: &BTreeMap<String, StoredOffsets>) -> Result<(), ClientError> {
        // A commit names its topic. The offsets of a deleted topic would release the records of its successor.
        let names = Vec::from_iter(stored.keys().map(String::as_str));
        let committed = self.admin.committed(&self.name, None, Pending::Ignore).await?;
        let mut offsets = BTreeMap::new();
        let mut outcome = Ok(());
        for (name, described) in self.admin.describe_topics(&names).await? {
            let Some(topic) = stored.get(&name) else { continue };
            match described {
                Ok(found) if is_same_topic(found.topic_id, topic.topic_id) => {
                    for info in &found.partitions {
                        let Some(&offset) = topic.offsets.get(&info.partition) else { continue };
                        let partition = TopicPartition::new(name.as_str(), info.partition);
                        let position = with_epoch(offset, info.leader_epoch, committed.get(&partition));
                        offsets.insert(partition, position);
                    }
                }
                Err(error) if !error.is(ErrorCode::UnknownTopicOrPartition) => outcome = Err(error),
                _ => {}
            }
        }
        if !offsets.is_empty() {
            let outcomes = self.admin.alter_group_offsets(&self.name, &offsets).await?;
            outcomes.into_values().collect::<Result<(), _>>()?;
        }
        outcome
    }

    /// Adds the group to `retention.groups` of the `topics` that are new, and returns what the user should know.
    ///
    /// `topics` has all topics of the reader, with their ids. `expects_more` says that it also picks up later ones.
    #[boxed]
    pub async fn hold_retention(
        &self,
        topics: &BTreeMap<String, Uuid>,
        expects_more: bool,
    ) -> Vec<Explanation> {
        let due = self.holds.lock().due(topics, self.env.now());
        // A reader that has no topic yet must also learn what happens to later ones.
        let must_explain = topics.is_empty() && !self.holds.lock().has_explained;
        let mut errors = BTreeMap::new();
        let mut has_changed = false;
        if !due.is_empty() || must_explain {
            match self.read_settings(&due).await {
                Ok(Some(settings)) => has_changed = self.add_to_all(&due, &settings, &mut errors).await,
                Ok(None) => {
                    let mut holds = self.holds.lock();
                    holds.is_unsupported = true;
                    holds.has_explained = true;
                    return vec![self.unsupported()];
                }
                Err(error) => errors.extend(due.iter().map(|topic| (*topic, error.clone()))),
            }
        }

        let mut holds = self.holds.lock();
        let mut new_failures = Vec::new();
        for topic in due {
            match errors.remove(topic) {
                None => {
                    holds.retry_at.remove(topic);
                    holds.held.insert(topic.to_owned(), topics[topic]);
                }
                // The reader reports a missing topic itself.
                Some(error) if error.is(ErrorCode::UnknownTopicOrPartition) => {}
                Some(error) => {
                    if holds.retry_at.insert(topic.to_owned(), self.env.now() + RETRY_PAUSE).is_none() {
                        new_failures.push((topic, error));
                    }
                }
            }
        }
        let mut warnings = Vec::from_iter(unprotected(&new_failures));
        if !holds.has_explained && (has_changed || must_explain) {
            holds.has_explained = true;
            warnings.push(self.explanation(holds.held.len(), expects_more));
        }
        warnings
    }

    /// Returns the setting of the topics that reveal it; `None` if the cluster is not Headwater.
    async fn read_settings(&self, topics: &[&str]) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        if !self.admin.has_mirrors().await? {
            return Ok(None);
        }
        self.admin.topic_setting(topics, RETENTION_GROUPS).await.map(Some)
    }

    /// Returns whether it has changed a topic.
    async fn add_to_all<'a>(
        &self,
        topics: &[&'a str],
        settings: &BTreeMap<String, String>,
        errors: &mut BTreeMap<&'a str, ClientError>,
    ) -> bool {
        let mut has_changed = false;
        let mut outage: Option<ClientError> = None;
        for &topic in topics {
            let listed = settings.get(topic).map_or("", String::as_str);
            let mut groups =
                BTreeSet::from_iter(listed.split(',').map(str::trim).filter(|name| !name.is_empty()));
            if !groups.insert(self.name.as_str()) {
                continue;
            }
            // During an outage, each further topic would delay the reader again.
            let outcome = match &outage {
                Some(error) => Err(error.clone()),
                None => self.append(topic, Vec::from_iter(groups).join(",")).await,
            };
            match outcome {
                Ok(()) => has_changed = true,
                Err(error) => {
                    if error.retriable() && !error.is(ErrorCode::UnknownTopicOrPartition) {
                        outage = Some(error.clone());
                    }
                    errors.insert(topic, error);
                }
            }
        }
        has_changed
    }

    /// `groups` includes those of the cluster's default, which a setting of the topic replaces.
    async fn append(&self, topic: &str, groups: String) -> Result<(), ClientError> {
        let change = ConfigChange::Append(RETENTION_GROUPS.to_owned(), groups);
        self.admin.alter_configs_checked(ConfigResource::Topic(topic.to_owned()), vec![change], false).await
    }

    fn explanation(&self, topics: usize, expects_more: bool) -> Explanation {
        let held = if topics == 0 { "each topic".to_owned() } else { counted(topics, "topic") };
        let mut message = format!("the retention of {held} now waits for the group `{}`", self.name);
        if expects_more {
            message += ". A later topic is only protected once this export or backup has seen it, unless the cluster's \
                        `log.retention.groups` names the group";
        }
        message.with_hint(
            "if you stop reading for good, remove the group from `retention.groups`, or the disk fills",
        )
    }

    fn unsupported(&self) -> Explanation {
        format!(
            "this cluster cannot make retention wait for a group, so records can expire before they are read. \
             The group `{}` only shows the lag",
            self.name
        )
        .with_hint("on Apache Kafka, set `retention.ms` above your longest outage, and alert on that lag")
    }
}

impl Commits {
    /// Returns the offsets to commit now.
    fn due(
        &mut self,
        stored: &BTreeMap<String, StoredOffsets>,
        now: Instant,
        is_last: bool,
    ) -> BTreeMap<String, StoredOffsets> {
        if !is_last && self.retry_at.is_some_and(|at| now < at) {
            return BTreeMap::new();
        }
        if self.refresh_at.is_none_or(|at| now >= at) {
            self.refresh_at = Some(now + REFRESH_INTERVAL);
            self.committed.clear();
        }
        let changed = stored.iter().filter(|(name, topic)| self.committed.get(*name) != Some(*topic));
        changed.map(|(name, topic)| (name.clone(), topic.clone())).collect()
    }
}

impl Holds {
    /// Forgets the topics that are gone, and returns those to try now.
    fn due<'a>(&mut self, topics: &'a BTreeMap<String, Uuid>, now: Instant) -> Vec<&'a str> {
        if self.is_unsupported {
            return Vec::new();
        }
        self.held.retain(|name, id| topics.get(name) == Some(&*id));
        self.retry_at.retain(|name, _| topics.contains_key(name));
        let is_due = |name: &&str| {
            !self.held.contains_key(*name) && self.retry_at.get(*name).is_none_or(|at| now >= *at)
        };
        topics.keys().map(String::as_str).filter(is_due).collect()
    }
}

/// Returns an offset with the leader epoch in which it was first committed.
///
/// If a later leader loses records and the log grows past the offset again, only that epoch tells the broker that the
/// reader has not seen the new records. So committing the same offset again must not renew it.
fn with_epoch(offset: i64, current_epoch: i32, committed: Option<&OffsetAndMetadata>) -> OffsetAndMetadata {
    let first_epoch =
        committed.filter(|committed| committed.offset == offset).and_then(|same| same.leader_epoch);
    let leader_epoch = first_epoch.or((current_epoch >= 0).then_some(current_epoch));
    OffsetAndMetadata { leader_epoch, ..offset.into() }
}

fn is_same_topic(one: Uuid, other: Uuid) -> bool {
    one == other || one.is_zero() || other.is_zero()
}

/// Returns one warning for all topics whose setting could not be changed.
fn unprotected(failures: &[(&str, ClientError)]) -> Option<Explanation> {
    let ((first, error), others) = failures.split_first()?;
    let others = match others.len() {
        0 => String::new(),
        count => format!(" and {}", counted(count, "other topic")),
    };
    let context =
        format!("records of `{first}`{others} can still expire, because `{RETENTION_GROUPS}` cannot be set");
    let hint = "allow AlterConfigs on the topics, or ask an administrator to add the group to this setting";
    Some(error.context(&context).and_hint(error.is_authorization().then_some(hint)))
}
