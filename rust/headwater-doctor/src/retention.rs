//! Finds groups whose unread records are deleted, or soon will be.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use headwater_client::IsolationLevel::ReadUncommitted;
use headwater_client::admin::{ClusterHealth, ConfigResource, GroupListing, OffsetSpec, RETENTION_GROUPS};
use headwater_client::{Admin, ClientError};
use headwater_record::TopicPartition;

use crate::Severity::{Error, Warning};
use crate::{CALLS_MAX, Findings, counted, led_partitions, named, offsets};

/// A record is about to be deleted after this share of `retention.ms`.
const OLD_PERCENT: i64 = 80;

type Offsets = BTreeMap<TopicPartition, i64>;

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    now_ms: i64,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let groups = admin.list_groups().await?;
    let led = led_partitions(health);
    let positions = committed(admin, &groups, &led).await?;
    let partitions: BTreeSet<_> = positions.iter().flat_map(Offsets::keys).cloned().collect();
    let each = |spec| partitions.iter().map(move |partition| (partition.clone(), spec));
    let starts = offsets(admin, each(OffsetSpec::Earliest), ReadUncommitted).await?;
    let ends = offsets(admin, each(OffsetSpec::Latest), ReadUncommitted).await?;
    for (group, positions) in groups.iter().zip(&positions) {
        let is_ahead =
            |(partition, position): &(_, &i64)| ends.get(*partition).is_some_and(|end| *position > end);
        let ahead = named(positions.iter().filter(is_ahead).map(|(partition, _)| partition));
        if !ahead.is_empty() {
            findings.push(Warning.finding(
                "offset_after_end",
                format!("group {} has committed an offset after the end of {ahead}", group.group_id),
                "stop its consumers and run `headwater group reset`, or it can skip new records. \
                 The log may have lost records, or a wrong offset was committed",
            ));
        }
    }
    let young = first_young_offsets(admin, &ends, now_ms).await;
    let is_behind =
        |positions| young.iter().chain([&starts]).any(|limits| unread_before(positions, limits).is_some());
    let behind: Vec<_> =
        groups.into_iter().zip(&positions).filter_map(|(group, at)| is_behind(at).then_some(group)).collect();
    // Read again, because a group that keeps up may have passed these offsets meanwhile.
    let positions = committed(admin, &behind, &led).await?;
    let topics =
        BTreeSet::from_iter(positions.iter().flat_map(Offsets::keys).map(|partition| &*partition.topic));
    let waits_for = if topics.is_empty() {
        BTreeMap::new()
    } else {
        admin.topic_setting(&Vec::from_iter(topics), RETENTION_GROUPS).await?
    };
    for (group, positions) in behind.iter().zip(positions) {
        let id = &group.group_id;
        // Records do not expire while their topic waits for the group.
        let mut unprotected = positions.clone();
        unprotected.retain(|partition, _| {
            !waits_for
                .get(&*partition.topic)
                .is_some_and(|groups| groups.split(',').any(|named| named == id.as_str()))
        });
        if let Some(records) = unread_before(&positions, &starts) {
            let (severity, remedy) = match group.state.as_str() {
                "Empty" => (
                    Warning,
                    "Choose another position with `headwater group reset`, or delete the group if it is no longer used",
                ),
                _ => (Error, "To miss no more, make them faster, or raise the retention of the topic"),
            };
            let next =
                if group.is_share() { "at the oldest record" } else { "according to `auto.offset.reset`" };
            findings.push(severity.finding(
                "records_missed",
                format!("group {id} has missed {records}, deleted before it read them"),
                format!("its consumers continue {next}. {remedy}"),
            ));
        } else if let Some(records) = young.as_ref().ok().and_then(|young| unread_before(&unprotected, young))
        {
            findings.push(Warning.finding(
                "behind_retention",
                format!("group {id} has not read {records}, past {OLD_PERCENT} % of their `retention.ms`"),
                "raise `retention.ms` of the topic before they are deleted, then start the consumers or make them faster",
            ));
        }
    }
    young.map(drop)
}

/// Returns the offsets that each group has committed in `partitions`.
async fn committed(
    admin: &Admin,
    groups: &[GroupListing],
    partitions: &BTreeSet<TopicPartition>,
) -> Result<Vec<Offsets>, ClientError> {
    let mut all = Vec::new();
    for some in groups.chunks(CALLS_MAX) {
        for outcome in
            join_all(some.iter().map(|group| admin.list_group_offsets(&group.group_id, None))).await
        {
            let known = outcome?.into_iter().filter(|(partition, _)| partitions.contains(partition));
            all.push(
                known.filter_map(|(partition, committed)| Some((partition, committed?.offset))).collect(),
            );
        }
    }
    Ok(all)
}

/// Returns the offset after the records that are about to be deleted, for the partitions with retention by time.
async fn first_young_offsets(admin: &Admin, ends: &Offsets, now_ms: i64) -> Result<Offsets, ClientError> {
    let topics: BTreeSet<_> =
        ends.keys().map(|partition| ConfigResource::Topic(partition.topic.to_string())).collect();
    let mut young_since = BTreeMap::new();
    for (resource, entries) in admin.describe_configs(&Vec::from_iter(topics)).await? {
        let entries = entries?;
        let value = |name| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
        let deletes = value("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
        let retention_ms = value("retention.ms").and_then(|text| text.parse::<i64>().ok());
        if let (ConfigResource::Topic(topic), true, Some(retention_ms @ 0..)) =
            (resource, deletes, retention_ms)
        {
            young_since.insert(topic, now_ms.saturating_sub(retention_ms / 100 * OLD_PERCENT));
        }
    }
    let mut young = ends.clone();
    young.retain(|partition, _| young_since.contains_key(&*partition.topic));
    let specs =
        young.keys().map(|partition| (partition.clone(), OffsetSpec::AtTime(young_since[&*partition.topic])));
    let found = offsets(admin, specs, ReadUncommitted).await?;
    young.extend(found);
    Ok(young)
}

/// Describes the records between the positions of a group and `limits`, if there are any. Offsets can have gaps, so
/// their number is an upper bound.
fn unread_before(positions: &Offsets, limits: &Offsets) -> Option<String> {
    let unread = |(partition, position): (&TopicPartition, &i64)| {
        Some((partition.to_string(), limits.get(partition)?.saturating_sub(*position)))
            .filter(|(_, count)| *count > 0)
    };
    let (partitions, counts): (Vec<_>, Vec<_>) = positions.iter().filter_map(unread).unzip();
    let count = counts.into_iter().reduce(i64::saturating_add)?;
    Some(format!("up to {} of {}", counted(count, "record"), named(partitions)))
}
