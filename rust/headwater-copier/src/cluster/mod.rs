//! A Kafka cluster as the source of a copy. Nothing is written to it, and the only required permission is to read the
//! records.

mod fetch;
mod recovery_point;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::admin::{ConfigEntry, ConfigResource, OffsetSpec};
use headwater_client::mirror::PointTopics;
use headwater_client::{Admin, ClientError, ConnectionId, ErrorCode, IsolationLevel, OffsetAndMetadata};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_record::TopicPartition;
use headwater_registry::Registry;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::job::Job;
use crate::selection::{Selection, matches};
use crate::source::{
    Answer, Each, Fetched, GroupOffsets, Origins, ReadRequest, Settings, Source, SourceGroup, SourceTopic,
};

const METADATA_WAIT: Duration = Duration::from_secs(10);
/// How long a copy that ends waits for a transaction that has offsets of a group.
const COMMIT_WAIT: Duration = Duration::from_secs(2);
const GROUPS_IN_FLIGHT_MAX: usize = 32;
/// The value of `ConfigEntry::source` for a setting of the topic itself.
const SET_ON_TOPIC: i8 = 1;
/// These decide which records remain, so the target's defaults must not replace those of the source.
const ALWAYS_COPIED: [&str; 5] =
    ["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];
/// Producers rely on these, so they are also copied if the topic inherits them from its brokers.
const INHERITED: [&str; 3] = ["message.timestamp.type", "max.message.bytes", "compression.type"];

pub(crate) struct ClusterSource {
    admin: Admin,
    registry: Registry,
    job: Job,
    is_headwater: OnceCell<bool>,
    /// The next recovery point, while it waits for open transactions.
    early: Mutex<Option<recovery_point::EarlyGroups>>,
    /// The connection on which each partition is known to have the copied history.
    checked: Mutex<BTreeMap<TopicPartition, ConnectionId>>,
    doubts: Mutex<fetch::Doubts>,
    /// Since when each topic has had a partition without a leader.
    offline: Mutex<BTreeMap<String, Instant>>,
    /// Whether recovery points continue without such topics. A copy that ends must have all.
    pub(crate) skips_offline: bool,
}

impl ClusterSource {
    /// Without a `registry`, the schemas come from the cluster's topic `_schemas`.
    pub(crate) fn new(admin: Admin, registry: Option<Registry>, job: &Job) -> Self {
        let registry = registry.unwrap_or_else(|| Registry::in_cluster(admin.clone()));

        Self {
            admin,
            registry,
            job: job.clone(),
            is_headwater: OnceCell::new(),
            early: Mutex::default(),
            checked: Mutex::default(),
            doubts: Mutex::default(),
            offline: Mutex::default(),
            skips_offline: job.follows(),
        }
    }

    async fn is_headwater(&self) -> Result<bool> {
        self.is_headwater.get_or_try_init(|| self.admin.has_mirrors()).await.copied().map_err(Error::Source)
    }

    async fn topic_names(&self, selection: &Selection) -> Result<BTreeSet<String>> {
        let mut existing = Vec::new();
        if selection.has_patterns() {
            existing = self.admin.list_topics(false).await.map_err(Error::Source)?;
        }
        Ok(selection.topics(existing.into_iter().map(|topic| topic.name)))
    }

    async fn find_topics(&self, selection: &Selection) -> Result<Vec<SourceTopic>> {
        let names = self.topic_names(selection).await?;
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let image =
            self.admin.client().refresh_metadata(&names, METADATA_WAIT).await.map_err(Error::Source)?;
        let resources = Vec::from_iter(names.iter().map(|name| ConfigResource::Topic((*name).to_owned())));
        let mut configs = self.admin.describe_configs(&resources).await.map_err(Error::Source)?;
        let mut topics = Vec::new();
        for (name, resource) in names.into_iter().zip(&resources) {
            let topic = match image.topics.get(name) {
                Some(Ok(topic)) if !topic.internal => topic,
                Some(Err(error)) if !error.is(ErrorCode::UnknownTopicOrPartition) => {
                    return Err(Error::Source(error.clone()));
                }
                _ => continue,
            };
            let settings = match configs.remove(resource) {
                Some(Ok(entries)) => copied_settings(entries),
                Some(Err(error)) if !error.is_authorization() => return Err(Error::Source(error)),
                _ => self.unknown_settings(name),
            };
            topics.push(SourceTopic {
                name: name.to_owned(),
                id: topic.id,
                partitions: topic.partitions.len() as i32,
                replication_factor: topic.partitions.first().map_or(1, |first| first.replicas.len() as i16),
                settings,
            });
        }
        Ok(topics)
    }

    fn unknown_settings(&self, topic: &str) -> Settings {
        self.job.warn(
            format!("the source denies reading the settings of `{topic}`, so its copy keeps all records")
                .with_hint("allow DescribeConfigs on the topic"),
        );
        let unlimited = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
        unlimited.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Returns the selected groups, each with whether it is a share group.
    async fn group_names(&self, selection: &Selection) -> Result<BTreeMap<String, bool>> {
        let mut names = BTreeMap::from_iter(selection.names().map(|name| (name.to_owned(), false)));
        if selection.include.is_empty() {
            return Ok(names);
        }
        let listed = match self.admin.list_groups().await {
            Err(error) if error.is_authorization() => Vec::new(),
            listed => listed.map_err(Error::Source)?,
        };
        let selected = listed.iter().filter(|group| selection.matches(&group.group_id));
        names.extend(selected.map(|group| (group.group_id.clone(), group.is_share())));
        Ok(names)
    }

    fn warn_of_denied(&self, group: &str) {
        self.job.warn(
            format!("the source denies reading the offsets of the group `{group}`")
                .with_hint("allow Describe on the group"),
        );
    }

    async fn read_groups(&self, names: BTreeMap<String, bool>) -> Result<BTreeMap<String, SourceGroup>> {
        let mut found = BTreeMap::new();
        for names in Vec::from_iter(names).chunks(GROUPS_IN_FLIGHT_MAX) {
            let calls = Vec::from_iter(names.iter().map(|(name, _)| self.read_offsets(name)));
            for (outcome, (name, is_share)) in join_all(calls).await.into_iter().zip(names) {
                match outcome {
                    Ok(offsets) => {
                        let committed =
                            offsets.into_iter().filter_map(|(partition, one)| Some((partition, one?)));
                        let mut group = SourceGroup { is_share: *is_share, offsets: committed.collect() };
                        if group.is_share {
                            // A failure is harmless: the group then gets some finished records again.
                            Box::pin(self.skip_finished(name, &mut group.offsets)).await.ok();
                        }
                        found.insert(name.clone(), group);
                    }
                    Err(error) if error.is_authorization() => self.warn_of_denied(name),
                    Err(error) if error.is(ErrorCode::GroupIdNotFound) => {}
                    Err(error) => return Err(Error::Source(error)),
                }
            }
        }
        Ok(found)
    }

    /// Returns the committed offsets of a group. Those before an open transaction are right until it commits.
    async fn read_offsets(
        &self,
        group: &str,
    ) -> std::result::Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        // Apache Kafka confirms a commit before its offsets count. No later round corrects them in a copy that ends.
        if !self.job.follows()
            && let Ok(offsets) = self.admin.within(COMMIT_WAIT).stable_group_offsets(group).await
        {
            return Ok(offsets);
        }
        self.admin.list_group_offsets(group, None).await
    }

    /// Moves the start offsets of a share group to the end where it has no lag. Apache Kafka reports an older start
    /// until the group's next acknowledgement, so a queue that is done would be delivered again.
    async fn skip_finished(
        &self,
        group: &str,
        offsets: &mut GroupOffsets,
    ) -> std::result::Result<(), ClientError> {
        // The ends are read first, so that the lag covers all records before them.
        let specs = offsets.keys().map(|name| (name.clone(), OffsetSpec::Latest)).collect();
        let ends = self.admin.list_offsets(&specs, IsolationLevel::ReadCommitted).await?;
        for (name, position) in self.admin.group_positions(group.to_owned()).await?.partitions {
            let unfinished = position.share.and_then(|share| share.unfinished);
            if unfinished == Some(0)
                && let Some(Ok(Some(end))) = ends.get(&name)
                && let Some(start) = offsets.get_mut(&name)
            {
                start.offset = start.offset.max(end.offset);
            }
        }
        Ok(())
    }
}

impl Source for ClusterSource {
    fn cluster_id(&self) -> Answer<'_, String> {
        Box::pin(async { cluster_id(&self.admin).await.map_err(Error::Source) })
    }

    fn topics<'a>(&'a self, selection: &'a Selection) -> Answer<'a, Vec<SourceTopic>> {
        Box::pin(self.find_topics(selection))
    }

    fn origins<'a>(&'a self, topics: &'a [&'a str]) -> Answer<'a, Origins> {
        Box::pin(async move {
            let described = self.admin.describe_mirrors(Some(topics)).await.map_err(Error::Source)?;
            Ok(described.values().map(|one| (one.mirror.topic_id, one.origins())).collect())
        })
    }

    fn ranges<'a>(&'a self, partitions: &'a [TopicPartition]) -> Answer<'a, Each<Range<i64>>> {
        Box::pin(async move {
            let ranges = self.admin.log_ranges(partitions).await.map_err(Error::Source)?;
            Ok(ranges.into_iter().map(|(name, range)| (name, range.map_err(Error::Source))).collect())
        })
    }

    fn offsets_at<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        time_ms: i64,
    ) -> Answer<'a, Each<Option<i64>>> {
        Box::pin(async move {
            let specs = partitions.iter().map(|name| (name.clone(), OffsetSpec::AtTime(time_ms))).collect();
            let found = self.admin.list_offsets(&specs, IsolationLevel::ReadUncommitted).await;
            let found = found.map_err(Error::Source)?.into_iter();
            Ok(found.map(|(name, at)| (name, at.map(|at| Some(at?.offset)).map_err(Error::Source))).collect())
        })
    }

    fn queue(&self, partition: &TopicPartition) -> i32 {
        self.admin.client().metadata().leader(&partition.topic, partition.partition).unwrap_or(-1)
    }

    fn read<'a>(&'a self, request: &'a ReadRequest) -> Answer<'a, Each<Fetched>> {
        Box::pin(self.fetch(request))
    }

    fn recovery_point<'a>(
        &'a self,
        topics: &'a Selection,
        groups: &'a Selection,
    ) -> Answer<'a, Option<PointTopics>> {
        Box::pin(self.take_point(topics, groups))
    }

    fn offline_topics(&self) -> BTreeSet<String> {
        let now = self.job.env().now();
        let wait = self.offline_wait();
        self.offline
            .lock()
            .iter()
            .filter(|(_, since)| now - **since >= wait)
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn registry(&self) -> Registry {
        self.registry.clone()
    }

    fn admin(&self) -> Option<&Admin> {
        Some(&self.admin)
    }
}

pub(crate) async fn cluster_id(admin: &Admin) -> std::result::Result<String, ClientError> {
    Ok(admin.client().refresh_metadata(&[], METADATA_WAIT).await?.cluster_id.clone().unwrap_or_default())
}

fn copied_settings(entries: Vec<ConfigEntry>) -> Settings {
    let is_copied = |entry: &ConfigEntry| match entry.name.as_str() {
        // These name brokers of the source.
        name if name.ends_with(".throttled.replicas") => false,
        name if INHERITED.contains(&name) => !entry.is_default(),
        name => entry.source == SET_ON_TOPIC || ALWAYS_COPIED.contains(&name),
    };
    entries.into_iter().filter(is_copied).filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

/// Fails if a topic that is selected by name was not found, and warns of patterns without a match.
pub(crate) fn check_found(selection: &Selection, found: &[SourceTopic], job: &Job) -> Result<()> {
    if let Some(name) = selection.names().find(|name| found.iter().all(|topic| topic.name != *name)) {
        let hint = if name.starts_with('_') { "internal topics are never copied" } else { "check its name" };
        return Err(Error::UnknownTopic(format!("the source has no topic `{name}` to copy").with_hint(hint)));
    }
    for pattern in selection.include.iter().filter(|pattern| pattern.contains('*')) {
        if !found.iter().any(|topic| matches(pattern, &topic.name)) {
            job.warn(
                format!("no topic matches `{pattern}`")
                    .with_hint("only `*` is special, and stands for any text"),
            );
        }
    }
    Ok(())
}
