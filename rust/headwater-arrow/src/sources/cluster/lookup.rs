//! Looks up the bounds of partitions.

use std::sync::Arc;

use headwater_client::{ClientError, Consumer, IsolationLevel};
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
    let (starts, high_watermarks, mut ends) = tokio::try_join!(biased; consumer.beginning_offsets(names), consumer.high_watermarks(names), stable_ends())?;
    if ends
        .iter()
        .any(|(name, end)| high_watermarks.get(name).is_some_and(|high_watermark| end < high_watermark))
    {
        // Requested afterwards, so that only an open transaction, and no new record, leaves an end below them.
        ends = stable_ends().await?;
    }
    // The client returns every requested partition.
    let bounds = |name| {
        let (start, high_watermark) = (starts[name], high_watermarks[name]);
        let end = ends.get(name).map_or(high_watermark, |end| *end).max(start);
        Bounds { start, end, high_watermark: high_watermark.max(end) }
    };
    Ok(names.iter().map(bounds).collect())
}
