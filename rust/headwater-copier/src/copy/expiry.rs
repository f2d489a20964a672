//! Looks up what [`Expiry`] needs to decide whether the start time of a copy names records that have been deleted.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_client::checkpoint::{Expiry, Loss, Retention};
use headwater_error::Explain;
use headwater_record::TopicPartition;

use super::Context;
use crate::error::{Error, Result};

/// Fails if one of these logs may lack records from the start time on, unless the user accepts that.
pub(super) async fn check_start(
    context: &Context<'_>,
    logs: &[(&TopicPartition, &Range<i64>)],
) -> Result<()> {
    let Context { options, job, .. } = context;
    // A start that also has offsets needs no check, because the offsets say what the user expects.
    let Some(start_ms) = options.start.time_ms.filter(|_| options.start.offset.is_none()) else {
        return Ok(());
    };
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (name, log) in logs {
        by_topic.entry(&name.topic).or_default().push((name.partition, Range::clone(log)));
    }
    for (topic, logs) in by_topic {
        let Some(expiry) = Expiry::begin(start_ms, logs.into_iter()) else { continue };
        for loss in losses(context, topic, expiry).await? {
            if !options.accepts_loss {
                let hint = "choose a later start, or `earliest` to copy the records that are left";
                return Err(Error::Incomplete(loss.message.with_hint(hint)));
            }
            job.warn(loss.message);
        }
    }
    Ok(())
}

async fn losses(context: &Context<'_>, topic: &str, expiry: Expiry) -> Result<Vec<Loss>> {
    let retention = match context.source.admin() {
        Some(admin) => admin.retention(topic).await.map_err(Error::Source)?,
        None => Retention::UNKNOWN,
    };
    let Some(expiry) = expiry.outside(retention) else { return Ok(Vec::new()) };
    let names =
        Vec::from_iter(expiry.partitions().into_iter().map(|index| TopicPartition::new(topic, index)));
    let mut offsets = [BTreeMap::new(), BTreeMap::new()];
    for (found, time_ms) in offsets.iter_mut().zip(expiry.times_ms()) {
        for (name, offset) in context.source.offsets_at(&names, time_ms).await? {
            found.insert(name.partition, offset?);
        }
    }
    let [oldest, later] = offsets;
    Ok(expiry.losses(topic, |partition| oldest.get(&partition) == later.get(&partition)))
}
