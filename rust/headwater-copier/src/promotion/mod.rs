//! Makes mirrors writable. The target does the promotion itself; this module decides when, and reports what it costs.

mod forced;
mod planned;
mod retention;

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_client::admin::ConfigChange;
use headwater_client::mirror::{Change, Mirror, MirrorState};
use headwater_client::{Admin, counted};
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_registry::Registry;

use crate::copy::topic::change_settings;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::options::{Beyond, Options};
use crate::schemas;
use crate::selection::Selection;
use crate::status::{Mirrors, Report, describe, select};
use crate::together::{Steps, together};

/// How many aborted transactions of a partition a warning names.
const NAMED_TRANSACTIONS_MAX: usize = 5;

/// The source of a planned promotion.
pub struct PromotionPlan {
    /// Its cluster.
    pub source: Admin,
    /// Its registry, if that is not the topic `_schemas`.
    pub registry: Option<Registry>,
    /// How long its ends must not move, if it cannot be made read-only.
    pub observe: Duration,
}

/// Makes the selected mirrors writable, after it has changed the settings in `topic_config`. Safe to repeat.
///
/// With a plan, it first copies all that remains, and fails if the source still receives records. Without one, groups
/// continue at the last recovery point, and warnings say what may be missing. If that point is exact and later records
/// were copied, `beyond` must say what happens to them.
#[boxed]
pub async fn promote(
    target: &Admin,
    topics: &Selection,
    plan: Option<PromotionPlan>,
    beyond: Option<Beyond>,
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
    let pending = pending(&mirrors);
    for topic in pending.values().flat_map(|one| one.status().stopped_topics) {
        job.warn(format!(
            "`{topic}` was not copied or was offline, so groups that write to it may be ahead of their results"
        ));
    }
    let beyond = if plan.is_none() { Some(forced::decide(&pending, beyond, job)?) } else { None };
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
        _ => Report {
            groups: Box::pin(forced::complete_groups(target, &pending, job)).await?,
            ..Report::default()
        },
    };
    make_writable(target, &mirrors, beyond, &options, job).await?;
    let mut promoted = describe(target, &Vec::from_iter(mirrors.keys().cloned())).await?;
    let mut report = Report { topics: Report::of(&promoted).topics, ..copied };
    if plan.is_none() {
        // A copier that still reaches the source can store points until the promotion begins.
        if mirrors.values().any(|one| one.mirror.state.is_copy()) {
            promoted.retain(|name, _| mirrors[name].mirror.state.is_copy());
            if forced::points(&promoted).ne(forced::points(&pending)) {
                report.groups = Box::pin(forced::complete_groups(target, &promoted, job)).await?;
            }
        } else {
            // An earlier run has promoted all topics. It may have ended before it moved the groups, or reported them.
            promoted.retain(|_, one| !one.mirror.is_planned);
            Box::pin(forced::warn_of_groups_behind(target, &promoted, job)).await?;
        }
        forced::report(&pending, &promoted, job);
        let all = select(target, &Selection::of(&["*"])).await?;
        forced::warn_of_other_mirrors(&promoted, &all, job);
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

/// Promotes mirrors. `beyond` is `None` if a planned promotion has proved that no record is missing.
pub(crate) async fn make_writable(
    target: &Admin,
    mirrors: &Mirrors,
    beyond: Option<Beyond>,
    options: &Options,
    job: &Job,
) -> Result<()> {
    job.update(|progress| progress.state = "promoting");
    let pending = pending(mirrors);
    let mut checks: Steps<'_> = Vec::new();
    for description in pending.values() {
        checks.push(Box::pin(retention::check(target, &description.mirror, options, job)));
    }
    together(checks).await?;
    if job.stopping().is_cancelled() {
        return Err(Error::Interrupted);
    }
    // Before the promotion, so that a crash in between makes groups repeat records instead of skipping them.
    if beyond == Some(Beyond::Discard) && !pending.is_empty() {
        Box::pin(forced::rewind_groups(target, &pending, job)).await;
    }
    if let Some(first) = mirrors.values().next() {
        let topics = mirrors.values().map(|one| one.mirror.topic_id).collect();
        let change = Change::Promote {
            topics,
            is_planned: beyond.is_none(),
            discards: beyond == Some(Beyond::Discard),
        };
        target.alter_mirror(&first.mirror, change).await.map_err(Error::Target)?;
    }
    let registry = Registry::in_cluster(target.clone());
    for (name, description) in mirrors {
        let promoted = target.wait_for_promotion(name).await.map_err(Error::Target)?;
        warn_of_aborted(&promoted, job);
        if !description.mirror.notes.as_ref().is_some_and(|notes| notes.skips_schemas) {
            schemas::release(&registry, name, job).await?;
        }
    }
    Ok(())
}

/// Returns the mirrors whose promotion has not begun.
fn pending(mirrors: &Mirrors) -> Mirrors {
    let mut pending = mirrors.clone();
    pending.retain(|_, one| one.mirror.state == MirrorState::Mirroring);
    pending
}

fn warn_of_aborted(mirror: &Mirror, job: &Job) {
    let split = if mirror.is_exact() { "" } else { " and in other partitions" };
    for (index, partition) in mirror.partitions.iter().enumerate() {
        let Some(promotion) = partition.promotion.as_ref().filter(|one| one.aborted_count > 0) else {
            continue;
        };
        let named = promotion.aborted.iter().take(NAMED_TRANSACTIONS_MAX);
        let named = named.map(|one| format!("producer {} from offset {}", one.producer_id, one.first_offset));
        job.warn(format!(
            "{}-{index}: aborted {} ({}), which may be committed in the source{split}",
            mirror.topic,
            counted(promotion.aborted_count, "open transaction"),
            Vec::from_iter(named).join(", ")
        ));
    }
}
