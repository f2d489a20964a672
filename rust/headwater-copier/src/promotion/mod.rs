//! Makes mirrors writable. The target does the promotion itself; this module decides when, and reports what it costs.

mod planned;
mod retention;

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_client::admin::ConfigChange;
use headwater_client::mirror::{Change, Mirror, MirrorState, MirrorStatus, PLANNED_NOTE};
use headwater_client::{Admin, counted};
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_registry::Registry;

use crate::copy::subjects;
use crate::copy::topic::{Memo, change_settings};
use crate::error::{Error, Result, offsets_text};
use crate::job::Job;
use crate::options::Options;
use crate::selection::Selection;
use crate::status::{Mirrors, Report, describe, select};

/// How many aborted transactions of a partition a warning names.
const NAMED_TRANSACTIONS_MAX: usize = 5;

/// The source of a planned promotion.
pub struct Plan {
    /// Its cluster.
    pub source: Admin,
    /// Its registry, if that is not the topic `_schemas`.
    pub registry: Option<Registry>,
    /// How long its ends must not move, if it cannot be made read-only.
    pub observe: Duration,
}

/// Makes the selected mirrors writable, after it has changed the settings in `topic_config`. Safe to repeat.
///
/// With a plan, it first copies all that remains, and fails if the source still receives records. Without one, it warns
/// of what may be missing.
#[boxed]
pub async fn promote(
    target: &Admin,
    topics: &Selection,
    plan: Option<Plan>,
    topic_config: BTreeMap<String, String>,
    job: &Job,
) -> Result<Report> {
    let mut mirrors = select(target, topics).await?;
    mirrors.retain(|_, one| one.mirror.state != MirrorState::ReadOnly);
    if mirrors.is_empty() {
        return Err(Error::Invalid(
            "no mirror is selected".with_hint("`headwater mirror status` lists the mirrors"),
        ));
    }
    let changes =
        Vec::from_iter(topic_config.clone().into_iter().map(|(key, value)| ConfigChange::Set(key, value)));
    let mut pending = mirrors.clone();
    pending.retain(|_, one| one.mirror.state == MirrorState::Mirroring);
    if !changes.is_empty() {
        for name in pending.keys() {
            change_settings(target, name, changes.clone()).await.map_err(Error::Target)?;
        }
    }
    let options = Options { topic_config, ..Options::default() };
    let copied = match &plan {
        Some(plan) if !pending.is_empty() => {
            Box::pin(planned::warn_of_uncopied(&plan.source, target, topics, &mirrors, job)).await?;
            Box::pin(planned::drain(plan, target, &pending, &options, job)).await?
        }
        _ => Report::default(),
    };
    make_writable(target, &mirrors, plan.is_some(), &options, job).await?;
    if plan.is_none() {
        subjects::warn_of_missing(&Registry::in_cluster(target.clone()), pending.keys(), job).await;
    }
    let promoted = describe(target, &Vec::from_iter(mirrors.into_keys())).await?;
    let report = Report { topics: Report::of(&promoted).topics, ..copied };
    if plan.is_none() {
        report
            .topics
            .iter()
            .filter(|one| pending.contains_key(&one.topic))
            .for_each(|one| warn_of_missing(one, job));
    }
    Ok(report)
}

/// Makes the selected topics writable again that a planned promotion has made read-only. Returns their names.
#[boxed]
pub async fn unlock(admin: &Admin, topics: &Selection) -> Result<Vec<String>> {
    let mut locked = admin.describe_mirrors(None).await.map_err(Error::Target)?;
    locked.retain(|name, one| topics.matches(name) && one.mirror.state == MirrorState::ReadOnly);
    if let Some(name) = topics.names().find(|name| !locked.contains_key(*name)) {
        return Err(Error::Invalid(
            format!("`{name}` is not the read-only source of a promotion")
                .with_hint("a mirror becomes writable when it is promoted"),
        ));
    }
    for name in locked.keys() {
        admin.make_writable(name).await.map_err(Error::Target)?;
    }
    Ok(locked.into_keys().collect())
}

/// Promotes mirrors as they are.
pub(crate) async fn make_writable(
    target: &Admin,
    mirrors: &Mirrors,
    is_planned: bool,
    options: &Options,
    job: &Job,
) -> Result<()> {
    job.update(|progress| progress.state = "promoting");
    for description in mirrors.values() {
        if description.mirror.state == MirrorState::Mirroring {
            Box::pin(retention::check(target, &description.mirror, options, job)).await?;
        }
    }
    let registry = Registry::in_cluster(target.clone());
    for (name, description) in mirrors {
        if job.stopping().is_cancelled() {
            return Err(Error::Interrupted);
        }
        // A note can also remain from an interrupted promotion, or from before the direction was reversed.
        let mirror = &description.mirror;
        if mirror.state == MirrorState::Mirroring && mirror.notes.contains_key(PLANNED_NOTE) != is_planned {
            let note = Change::Note { key: PLANNED_NOTE.into(), value: is_planned.then(String::new) };
            target.alter_mirror(mirror, note).await.map_err(Error::Target)?;
        }
        warn_of_aborted(&target.promote_mirror(name).await.map_err(Error::Target)?, job);
        if !Memo::of(&description.mirror).is_some_and(|memo| memo.skips_schemas) {
            subjects::release(&registry, name, job).await?;
        }
    }
    Ok(())
}

fn warn_of_aborted(mirror: &Mirror, job: &Job) {
    for (index, partition) in mirror.partitions.iter().enumerate() {
        let Some(promotion) = partition.promotion.as_ref().filter(|one| one.aborted_count > 0) else {
            continue;
        };
        let named = promotion.aborted.iter().take(NAMED_TRANSACTIONS_MAX);
        let named = named.map(|one| format!("producer {} from offset {}", one.producer_id, one.first_offset));
        job.warn(format!(
            "{}-{index}: aborted {} ({}), which may be committed in the source and in other partitions",
            mirror.topic,
            counted(promotion.aborted_count, "open transaction"),
            Vec::from_iter(named).join(", ")
        ));
    }
}

fn warn_of_missing(MirrorStatus { topic, partitions, .. }: &MirrorStatus, job: &Job) {
    for partition in partitions {
        if let Some((end, source_end)) =
            partition.end.zip(partition.source_end).filter(|(own, other)| own < other)
        {
            job.warn(format!(
                "{topic}-{} lacks {} of the source",
                partition.partition,
                offsets_text(&(end..source_end))
            ));
        }
    }
    let age_ms = partitions.iter().try_fold(0, |oldest: i64, one| Some(oldest.max(one.report_age_ms?)));
    let age = age_ms.map(|age_ms| format!(", {} s ago", age_ms / 1000)).unwrap_or_default();
    job.warn(format!(
        "`{topic}` lacks any records that the source received after the copier's last report{age}"
    ));
}
