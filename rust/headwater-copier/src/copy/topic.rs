//! Creates or takes over a mirror in the target, and keeps its partitions and settings up to date.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::admin::{ConfigChange, ConfigResource, NewTopic, RETENTION_GROUPS};
use headwater_client::mirror::{Change, Mirror, MirrorDescription, MirrorState, Notes, Source, Start};
use headwater_client::{Admin, ClientError, ErrorCode};
use headwater_error::{Explain, Explanation};
use tokio::time::Instant;

use super::{Context, Role};
use crate::error::{Error, Result};
use crate::source::{Settings, SourceTopic, left_out};

const MIN_ISR: &str = "min.insync.replicas";

pub(super) struct Topic {
    pub(super) source: SourceTopic,
    pub(super) mirror: Mirror,
    pub(super) notes: Notes,
    /// Whether the topic existed when the run began. Later ones are copied from their start.
    pub(super) is_initial: bool,
    pub(super) progress_stored: Instant,
}

/// The ids of the source and the target cluster.
#[derive(Clone)]
pub(super) struct ClusterIds {
    pub(super) source: String,
    pub(super) target: String,
}

impl ClusterIds {
    pub(super) fn origin(&self, topic: &SourceTopic) -> Source {
        Source { cluster_id: self.source.clone(), topic: topic.name.clone(), topic_id: topic.id }
    }
}

impl Topic {
    /// Makes this run the copier of a topic. `existing` is what the target has under its name.
    pub(super) async fn claim(
        context: &Context<'_>,
        ids: &ClusterIds,
        source: SourceTopic,
        existing: Option<&MirrorDescription>,
        is_initial: bool,
    ) -> Result<Self> {
        let Context { options, job, .. } = context;
        let name = options.target_name(&source.name);
        let origin = ids.origin(&source);
        if let Some(existing) = existing {
            check_existing(context, &origin, existing)?;
        }
        let is_reversed = is_reversal(context, ids, &source, existing).await?;
        let mirror = match existing {
            Some(existing) if context.role == Role::Promoter => existing.mirror.clone(),
            _ => {
                let mut configs = source.settings.clone();
                // `update` copies the first once it knows the number of replicas, and never copies the second.
                configs.remove(MIN_ISR);
                configs.remove(RETENTION_GROUPS);
                configs.extend(options.topic_config.clone());
                let new = NewTopic {
                    name,
                    partitions: Some(source.partitions),
                    replication_factor: options.replication_factor,
                    configs,
                    ..NewTopic::default()
                };
                let start = Start { source: origin, is_continuous: job.follows(), reverses: is_reversed };
                start_mirror(context, new, start).await?
            }
        };
        let mut notes =
            mirror.notes.clone().unwrap_or(Notes { partitions: source.partitions, ..Notes::default() });
        notes.overrides.extend(options.topic_config.clone());
        notes.has_start |= options.start.offset.is_some() || options.start.time_ms.is_some();
        if let Role::Copier { has_external_registry } = context.role {
            // A run that names no groups keeps those of the last, because their offsets would otherwise become outdated.
            if !options.groups.include.is_empty() {
                notes.groups.clone_from(&options.groups.include);
            }
            let skips_schemas = options.skips_schemas;
            notes = Notes { skips_schemas, has_external_registry, is_reversed, ..notes };
        }
        Ok(Self { source, mirror, notes, is_initial, progress_stored: job.env().now() })
    }

    /// Copies new partitions and changed settings.
    pub(super) async fn update(&mut self, context: &Context<'_>) -> Result<()> {
        if self.source.partitions as usize > self.mirror.partitions.len() {
            self.alter(context, Change::Grow { count: self.source.partitions }).await?;
        }
        let mut wanted = self.source.settings.clone();
        // These groups may never read the copy, whose records would then never expire.
        if let Some(groups) = wanted.remove(RETENTION_GROUPS)
            && !groups.is_empty()
            && !self.notes.overrides.contains_key(RETENTION_GROUPS)
        {
            context.job.warn(left_out(RETENTION_GROUPS, &groups));
        }
        wanted.extend(self.notes.overrides.clone());
        if wanted != self.notes.settings {
            self.copy_settings(context, &wanted).await.map_err(Error::Target)?;
            self.notes.settings = wanted;
        }
        self.store_notes(context).await
    }

    pub(super) async fn store_notes(&mut self, context: &Context<'_>) -> Result<()> {
        if self.mirror.notes.as_ref() != Some(&self.notes) {
            self.alter(context, Change::Notes(self.notes.clone())).await?;
        }
        Ok(())
    }

    pub(super) async fn alter(&mut self, context: &Context<'_>, change: Change) -> Result<()> {
        self.mirror = context.target.alter_mirror(&self.mirror, change).await.map_err(Error::Target)?;
        Ok(())
    }

    async fn copy_settings(
        &self,
        context: &Context<'_>,
        wanted: &Settings,
    ) -> std::result::Result<(), ClientError> {
        let target = context.target;
        let name = self.mirror.topic.as_str();
        let current = match settings_of(target, name).await {
            Err(error) if error.is_authorization() => Settings::new(),
            current => current?,
        };
        let mut changes = Vec::new();
        for (key, value) in wanted {
            if [&current, &self.notes.settings].iter().any(|known| known.get(key) == Some(value)) {
                continue;
            }
            if key == MIN_ISR
                && !self.notes.overrides.contains_key(key)
                && value.parse().unwrap_or(0) > replicas_of(target, name).await?
            {
                context.job.warn(format!(
                    "`{key}={value}` of `{name}` is not copied, because it has fewer replicas"
                ));
            } else {
                changes.push((key, ConfigChange::Set(key.clone(), value.clone())));
            }
        }
        for key in
            self.notes.settings.keys().filter(|key| !wanted.contains_key(*key) && current.contains_key(*key))
        {
            changes.push((key, ConfigChange::Delete(key.clone())));
        }
        for (key, change) in changes {
            match change_settings(target, name, vec![change]).await {
                Err(error) if error.retriable() || context.options.topic_config.contains_key(key) => {
                    return Err(error);
                }
                Err(error) => context.job.warn(error.context(&format!("the setting `{key}` is not copied"))),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

/// Returns the topics that only match a pattern, and are mirrors of the target or have already got this copier's prefix.
/// Sites that mirror each other would otherwise create copies of copies without end.
pub(super) async fn circular(
    context: &Context<'_>,
    ids: &ClusterIds,
    topics: &[SourceTopic],
) -> Result<BTreeSet<String>> {
    let selection = &context.options.topics;
    let prefix = context.options.prefix.as_str();
    let matched = topics.iter().filter(|topic| !selection.include.contains(&topic.name));
    let names = Vec::from_iter(matched.map(|topic| topic.name.as_str()));
    if names.is_empty() {
        return Ok(BTreeSet::new());
    }
    let Some(source) = context.source.admin() else { return Ok(BTreeSet::new()) };
    let mut described = source.describe_mirrors(Some(&names)).await.map_err(Error::Source)?;
    described.retain(|name, one| {
        let has_prefix = !prefix.is_empty() && name.contains(prefix);
        one.mirror.state.is_copy() && (one.mirror.source.cluster_id == ids.target || has_prefix)
    });
    Ok(described.into_keys().collect())
}

fn check_existing(context: &Context<'_>, origin: &Source, existing: &MirrorDescription) -> Result<()> {
    let Mirror { topic, source, state, is_continuous, .. } = &existing.mirror;
    if !state.is_copy() {
        return Ok(());
    }
    let ends = existing
        .logs
        .iter()
        .enumerate()
        .filter_map(|(index, log)| Some(format!("{index}:{}", log.as_ref()?.end)));
    let conflict = if (&source.cluster_id, &source.topic) != (&origin.cluster_id, &origin.topic) {
        format!(
            "`{topic}` is a copy of `{}` in the cluster {}, not of `{}` in {}",
            source.topic, source.cluster_id, origin.topic, origin.cluster_id
        )
        .with_hint("check the source, or choose another name")
    } else if source.topic_id != origin.topic_id {
        format!(
            "the source of `{topic}` was recreated when the copy was at the offsets {}",
            Vec::from_iter(ends).join(",")
        )
        .with_hint("delete the copy, or choose another name")
    } else if *is_continuous && context.promotes() {
        format!("`{topic}` is a mirror, which a clone would end")
            .with_hint("promote it, or choose another name")
    } else {
        return Ok(());
    };
    Err(Error::Conflict(conflict))
}

/// Returns whether the source is a promoted copy of the existing topic, and began with exactly its records.
async fn is_reversal(
    context: &Context<'_>,
    ids: &ClusterIds,
    topic: &SourceTopic,
    existing: Option<&MirrorDescription>,
) -> Result<bool> {
    let (Some(source), Some(MirrorDescription { mirror, logs })) = (context.source.admin(), existing) else {
        return Ok(false);
    };
    let described = source.describe_mirrors(Some(&[topic.name.as_str()])).await.map_err(Error::Source)?;
    let ours =
        Source { cluster_id: ids.target.clone(), topic: mirror.topic.clone(), topic_id: mirror.topic_id };
    let Some(promoted) = described.get(&topic.name).map(|one| &one.mirror).filter(|one| one.source == ours)
    else {
        return Ok(false);
    };
    if mirror.state != MirrorState::ReadOnly {
        return Ok(mirror.state == MirrorState::Mirroring);
    }
    let ends = context.target.make_read_only(&mirror.topic).await.map_err(Error::Target)?;
    for ((index, end), log) in (0..).zip(ends).zip(logs) {
        let copied_from = promoted.partition(index).and_then(|one| one.start).unwrap_or(0);
        if log.map_or(0, |log| log.start) < copied_from {
            return Err(Error::Conflict(
                format!(
                    "the records of {}-{index} before offset {copied_from} were never copied, and a \
                     mirror would delete them",
                    mirror.topic
                )
                .with_hint("save and delete them first"),
            ));
        }
        if promoted.partition(index).and_then(|one| Some(one.promotion.as_ref()?.end)) != Some(end) {
            return Err(Error::Conflict(
                format!("{}-{index} ends at offset {end}, and its copy was not promoted there", mirror.topic)
                    .with_hint("complete a planned promotion, or delete the topic and copy it again"),
            ));
        }
    }
    Ok(true)
}

/// Leaves out the source's settings that the target rejects. `update` tries them again, and reports them.
async fn start_mirror(context: &Context<'_>, mut topic: NewTopic, start: Start) -> Result<Mirror> {
    let target = context.target;
    let mut outcome = target.start_mirror(&topic, start.clone()).await;
    if outcome.as_ref().is_err_and(|error| error.is(ErrorCode::InvalidConfig)) {
        for (key, value) in std::mem::take(&mut topic.configs) {
            let trial = [NewTopic { configs: [(key.clone(), value.clone())].into(), ..topic.clone() }];
            let results = target.create_topics(&trial, true).await.map_err(Error::Target)?;
            if results.values().all(|result| result.is_ok())
                || context.options.topic_config.contains_key(&key)
            {
                topic.configs.insert(key, value);
            }
        }
        outcome = target.start_mirror(&topic, start).await;
    }
    outcome.map_err(|error| match error {
        ClientError::Rejected { code: ErrorCode::TopicAlreadyExists, message: Some(reason), .. } => {
            let hint = "delete it, or copy under another name with `--prefix` or `--rename`";
            let reason = Explanation::received(&reason).message().with_hint(hint);
            Error::Conflict(reason.mentions("prefix", None).mentions("rename", None))
        }
        error => Error::Target(error),
    })
}

async fn replicas_of(admin: &Admin, topic: &str) -> std::result::Result<usize, ClientError> {
    let described = admin.describe_topics(&[topic]).await?.remove(topic).transpose()?;
    Ok(described.and_then(|topic| Some(topic.partitions.first()?.replicas.len())).unwrap_or(1))
}

/// Returns all settings that apply to a topic.
pub(crate) async fn settings_of(admin: &Admin, topic: &str) -> std::result::Result<Settings, ClientError> {
    let described = admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
    let entries = described.into_values().next().transpose()?.unwrap_or_default();
    Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

pub(crate) async fn change_settings(
    admin: &Admin,
    topic: &str,
    changes: Vec<ConfigChange>,
) -> std::result::Result<(), ClientError> {
    let changes = BTreeMap::from([(ConfigResource::Topic(topic.to_owned()), changes)]);
    admin.alter_configs(&changes, false).await?.into_values().collect()
}
