//! Prepares a planned promotion: makes sure that the source has stopped, and copies all that remains.
//!
//! A Headwater source is made read-only, which is a guarantee. Any other source can only be observed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_client::admin::OffsetSpec;
use headwater_client::mirror::MirrorState;
use headwater_client::{Admin, IsolationLevel};
use headwater_error::Explain;
use headwater_record::TopicPartition;

use super::PromotionPlan;
use crate::cluster::{ClusterSource, cluster_id};
use crate::copy::{Role, copy_as};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::options::Options;
use crate::selection::Selection;
use crate::status::{Mirrors, Report, describe};

/// A running copier that has not advanced for this long is assumed to be gone.
const COPIER_WAIT: Duration = Duration::from_secs(1);

/// Returns when the mirrors have all that their source has. After a failure, the source is as writable as before.
pub(super) async fn drain(
    plan: &PromotionPlan,
    target: &Admin,
    mirrors: &Mirrors,
    options: &Options,
    job: &Job,
) -> Result<Report> {
    let options = options_of(plan, mirrors, options)?;
    let mut locked = Vec::new();
    let work = Box::pin(async {
        let topics = Vec::from_iter(options.rename.keys().map(String::as_str));
        check_source(&plan.source, &topics, mirrors).await?;
        let is_locked = lock(&plan.source, &topics, &mut locked, job).await?;
        let ends = stable_ends(&plan.source, &topics).await?;
        if !is_locked {
            tokio::time::sleep(plan.observe).await;
            check_unmoved(&ends, &stable_ends(&plan.source, &topics).await?)?;
        }
        wait_for_copier(target, mirrors, job).await?;
        let source = Arc::new(ClusterSource::new(plan.source.clone(), plan.registry.clone(), job));
        let report = copy_as(Role::Promoter, source, target, &options, job).await?;
        warn_of_members(&plan.source, &report.groups, job).await?;
        check_unmoved(&ends, &stable_ends(&plan.source, &topics).await?)?;
        Ok(report)
    });
    let outcome = job.stopping().run_until_cancelled(work).await.unwrap_or(Err(Error::Interrupted));
    if outcome.is_err() {
        // Someone else may have promoted a mirror meanwhile, and then only that side may be writable.
        let current = describe(target, &Vec::from_iter(mirrors.keys().cloned())).await.unwrap_or_default();
        for topic in locked {
            let mirror = current.get(&options.target_name(&topic));
            let is_promoted = mirror.is_some_and(|one| one.mirror.state != MirrorState::Mirroring);
            if !is_promoted && plan.source.make_writable(&topic).await.is_err() {
                job.warn(
                    format!("`{topic}` may still be read-only in the source")
                        .with_hint("`headwater mirror unlock` undoes that"),
                );
            }
        }
    }
    outcome
}

/// A topic that is newer than the copier's last round has no mirror, so a pattern would silently leave it behind.
pub(super) async fn warn_of_uncopied(
    source: &Admin,
    target: &Admin,
    topics: &Selection,
    mirrors: &Mirrors,
    job: &Job,
) -> Result<()> {
    let existing = target.list_topics(false).await.map_err(Error::Target)?;
    let mut known = BTreeSet::from_iter(existing.into_iter().map(|topic| topic.name));
    known.extend(mirrors.values().map(|one| one.mirror.source.topic.clone()));
    for topic in source.list_topics(false).await.map_err(Error::Source)? {
        let name = topic.name;
        if topics.matches(&name) && !known.contains(&name) && name != headwater_registry::TOPIC {
            job.warn(
                format!("`{name}` has no mirror, so it stays in the source")
                    .with_hint("`headwater clone` copies it"),
            );
        }
    }
    Ok(())
}

/// Returns the options with which the mirrors were last copied.
fn options_of(plan: &PromotionPlan, mirrors: &Mirrors, given: &Options) -> Result<Options> {
    let mut options = Options { read_only: true, skips_schemas: true, ..given.clone() };
    let mut groups = BTreeSet::new();
    for (name, description) in mirrors {
        let notes = description.mirror.notes.clone().unwrap_or_default();
        let source = &description.mirror.source;
        if notes.has_external_registry && !notes.skips_schemas && plan.registry.is_none() {
            return Err(Error::Invalid(
                format!("the schemas of `{name}` come from a separate registry")
                    .with_hint("name it with `--schema-registry`")
                    .mentions("schema-registry", None),
            ));
        }
        if let Some(other) = options.rename.insert(source.topic.clone(), name.clone()) {
            return Err(Error::Invalid(
                format!("`{other}` and `{name}` both copy `{}`", source.topic)
                    .with_hint("promote one at a time"),
            ));
        }
        options.topics.include.push(source.topic.clone());
        options.skips_schemas &= notes.skips_schemas;
        groups.extend(notes.groups);
    }
    Ok(Options { groups: Selection::of(&Vec::from_iter(groups)), ..options })
}

/// Makes sure that a wrong address does not lock the topics of another cluster.
async fn check_source(source: &Admin, topics: &[&str], mirrors: &Mirrors) -> Result<()> {
    let id = cluster_id(source).await.map_err(Error::Source)?;
    let mut described = source.describe_topics(topics).await.map_err(Error::Source)?;
    for (name, description) in mirrors {
        let origin = &description.mirror.source;
        if origin.cluster_id != id {
            return Err(Error::Conflict(
                format!("`{name}` is a mirror of the cluster {}, not of {id}", origin.cluster_id)
                    .with_hint("check the address of the source"),
            ));
        }
        let topic = described.remove(&origin.topic).transpose().map_err(Error::Source)?;
        if topic.is_none_or(|topic| topic.topic_id != origin.topic_id) {
            return Err(Error::Conflict(
                format!("the source of `{name}` was recreated")
                    .with_hint("only a forced promotion is possible"),
            ));
        }
    }
    Ok(())
}

/// Makes the topics read-only in the source, and returns whether all of them are now. Adds the topics that were
/// writable before to `locked`.
async fn lock(source: &Admin, topics: &[&str], locked: &mut Vec<String>, job: &Job) -> Result<bool> {
    if !source.has_mirrors().await.map_err(Error::Source)? {
        return Ok(false);
    }
    let described = source.describe_mirrors(Some(topics)).await.map_err(Error::Source)?;
    let mut are_all_locked = true;
    for &topic in topics {
        match described.get(topic).map(|one| one.mirror.state) {
            Some(MirrorState::Mirroring | MirrorState::Promoting) => {
                are_all_locked = false;
                continue;
            }
            Some(MirrorState::ReadOnly) => {}
            _ => locked.push(topic.to_owned()),
        }
        match source.make_read_only(topic).await {
            Ok(_) => {}
            Err(error) if error.retriable() => return Err(Error::Source(error)),
            Err(error) => {
                job.warn(error.context(&format!(
                    "`{topic}` stays writable in the source, and the mirror cannot be reversed"
                )));
                locked.retain(|other| other != topic);
                are_all_locked = false;
            }
        }
    }
    Ok(are_all_locked)
}

type Ends = BTreeMap<TopicPartition, i64>;

/// Returns the ends of all partitions. Fails if one has an open transaction.
async fn stable_ends(source: &Admin, topics: &[&str]) -> Result<Ends> {
    let mut specs = BTreeMap::new();
    for (name, topic) in source.describe_topics(topics).await.map_err(Error::Source)? {
        for partition in topic.map_err(Error::Source)?.partitions {
            specs.insert(TopicPartition::new(name.as_str(), partition.partition), OffsetSpec::Latest);
        }
    }
    let mut ends = Ends::new();
    for isolation in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
        for (name, found) in source.list_offsets(&specs, isolation).await.map_err(Error::Source)? {
            let offset = found.map_err(Error::Source)?.map_or(0, |found| found.offset);
            // The first pass stores the log end, and the second compares the last stable offset with it.
            let end = *ends.entry(name.clone()).or_insert(offset);
            if offset < end {
                return Err(Error::Conflict(
                    format!("{name} has an open transaction at offset {offset} in the source")
                        .with_hint("stop its producer, and wait until the transaction has ended"),
                ));
            }
        }
    }
    Ok(ends)
}

fn check_unmoved(before: &Ends, after: &Ends) -> Result<()> {
    match after.iter().find(|(name, end)| before.get(name) != Some(end)) {
        Some((name, end)) => Err(Error::Conflict(
            format!(
                "the source still receives records: {name} has moved from offset {} to {end}",
                before.get(name).unwrap_or(&0)
            )
            .with_hint("stop its producers first"),
        )),
        None => Ok(()),
    }
}

/// Leaves a backlog to the running copier, so that it is not transferred twice.
async fn wait_for_copier(target: &Admin, mirrors: &Mirrors, job: &Job) -> Result<()> {
    let names = Vec::from_iter(mirrors.keys().cloned());
    let mut before = u64::MAX;
    loop {
        let current = describe(target, &names).await?;
        let lag = current.values().filter_map(|one| one.lag()).fold(0, i64::saturating_add) as u64;
        job.update(|progress| progress.lag = Some(lag));
        if lag == 0 || lag == before {
            return Ok(());
        }
        before = lag;
        tokio::time::sleep(COPIER_WAIT).await;
    }
}

async fn warn_of_members(source: &Admin, groups: &[String], job: &Job) -> Result<()> {
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    for group in source.describe_groups(&names).await.map_err(Error::Source)?.into_values().flatten() {
        if !group.members.is_empty() {
            job.warn(format!(
                "the group `{}` still has members in the source, and their later commits are not copied",
                group.group_id
            ));
        }
    }
    Ok(())
}
