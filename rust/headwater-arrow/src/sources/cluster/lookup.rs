//! Looks up the bounds of partitions, and their offsets for a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_client::admin::OffsetSpec;
use headwater_client::{Admin, ClientError, Consumer, IsolationLevel};
use headwater_record::TopicPartition;

use crate::sources::source::Bounds;

/// Returns the bounds of these partitions. Takes one round trip, and a second one if a transaction seems to be open.
pub(super) async fn bounds(
    consumer: &Consumer,
    topic: &Arc<str>,
    partitions: &[i32],
) -> Result<Vec<Bounds>, ClientError> {
    let names =
        Vec::from_iter(partitions.iter().map(|partition| TopicPartition::new(topic.clone(), *partition)));
    bounds_of_all(consumer, &names).await
}

/// Like [`bounds`], for partitions of any topics.
pub(super) async fn bounds_of_all(
    consumer: &Consumer,
    names: &[TopicPartition],
) -> Result<Vec<Bounds>, ClientError> {
    let stable_ends = || async {
        let is_committed = consumer.config().isolation_level == IsolationLevel::ReadCommitted;
        consumer.end_offsets(if is_committed { names } else { &[] }).await
    };
    let (starts, high_watermarks, mut ends) = tokio::try_join!(
    biased;
    consumer.beginning_offsets(names),
    consumer.high_watermarks(names),
    stable_ends(),
    )?;
    if ends
        .iter()
        .any(|(name, end)| high_watermarks.get(name).is_some_and(|high_watermark| end < high_watermark))
    {
        // Ask again, now that the high watermarks are known. Then only an open transaction can leave an end below its
        // high watermark, and not a record that was appended between the two requests.
        ends = stable_ends().await?;
    }
    // The client returns every requested partition.
    let bounds = |name| {
        let start = starts[name];
        let high_watermark = high_watermarks[name];
        let end = ends.get(name).map_or(high_watermark, |end| *end).max(start);
        Bounds { start, end, high_watermark: high_watermark.max(end) }
    };
    Ok(names.iter().map(bounds).collect())
}

/// Where the first record with at least some timestamp is.
pub(super) enum FirstAtTime {
    /// Its offset; `None` if there is no such record.
    Known(Option<i64>),
    /// Only the records at these offsets can tell.
    Within(Range<i64>),
}

/// Looks up the first record of each partition with a timestamp of at least `time_ms`.
///
/// Apache Kafka only searches the first segment that has had such a record. If `DeleteRecords` has removed that record,
/// it finds none, whatever the later segments have. Its largest timestamp then contradicts that answer.
pub(super) async fn firsts_at_time(
    consumer: &Consumer,
    admin: &Admin,
    names: &[TopicPartition],
    time_ms: i64,
) -> Result<Vec<FirstAtTime>, ClientError> {
    let at_time = |names: &[TopicPartition]| names.iter().map(|name| (name.clone(), time_ms)).collect();
    let mut found = consumer.offsets_for_times(&at_time(names)).await?;
    let without_record = found.iter().filter(|(_, first)| first.is_none()).map(|(name, _)| name.clone());
    let doubtful = reaching_time(consumer, admin, without_record.collect(), time_ms).await;
    let mut unsearched = BTreeMap::new();
    if !doubtful.is_empty() {
        let bounds = bounds_of_all(consumer, &doubtful).await?;
        // The record with the largest timestamp may also have arrived after the first lookup.
        found.extend(consumer.offsets_for_times(&at_time(&doubtful)).await?);
        unsearched.extend(doubtful.iter().zip(bounds).filter(|(_, bounds)| bounds.start > 0));
    }
    let first = |name| match (found.get(name).copied().flatten(), unsearched.get(name)) {
        (None, Some(bounds)) => FirstAtTime::Within(bounds.start..bounds.end),
        (first, _) => FirstAtTime::Known(first.map(|first| first.offset)),
    };
    Ok(names.iter().map(first).collect())
}

/// Returns the partitions whose largest timestamp is at least `time_ms`. Kafka before 3.0 cannot tell, and has none.
async fn reaching_time(
    consumer: &Consumer,
    admin: &Admin,
    names: Vec<TopicPartition>,
    time_ms: i64,
) -> Vec<TopicPartition> {
    if names.is_empty() {
        return names;
    }
    let specs = names.into_iter().map(|name| (name, OffsetSpec::MaxTimestamp)).collect();
    let newest = admin.list_offsets(&specs, consumer.config().isolation_level).await.unwrap_or_default();
    let reaching =
        newest.into_iter().filter(|(_, newest)| matches!(newest, Ok(Some(one)) if one.timestamp >= time_ms));
    reaching.map(|(name, _)| name).collect()
}
