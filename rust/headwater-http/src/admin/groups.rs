//! Groups of all types, and their offsets.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Path;
use axum::response::NoContent;
use headwater_arrow::ScanBound;
use headwater_client::admin::{GroupLag, PartitionLag};
use headwater_client::{ErrorCode, OffsetAndMetadata};
use headwater_record::TopicPartition;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Done, located, partition_list};
use crate::error::{Error, Warnings, only};
use crate::login::AdminCall;
use crate::records::range::Partitions;
use crate::request::JsonBody;
use crate::{budgets, lag, reset};

/// Returns the part of a lag that was deleted unread. A share group counts that as given up instead.
fn missed(one: &PartitionLag) -> i64 {
    match (one.committed, &one.log, one.share) {
        (Some(committed), Some(log), None) => log.start.saturating_sub(committed).max(0),
        _ => 0,
    }
}

fn summary(group: &GroupLag) -> Value {
    let total = group.total();
    let ages = group.partitions.values().map(|one| one.seconds);
    let is_age_exact = total.is_exact && ages.clone().all(|age| age.is_some());
    let oldest = ages.flatten().fold(0.0, f64::max);
    json!({
        "id": group.id,
        "type": group.type_name(),
        "state": group.state(),
        "lag": total.lag,
        "missed": group.partitions.values().map(missed).fold(0, i64::saturating_add),
        "lag_exact": total.is_exact,
        "lag_seconds": oldest,
        "lag_seconds_exact": is_age_exact,
    })
}

pub(crate) async fn list(call: AdminCall) -> Answer {
    let _slot = budgets::take(&call.app.budgets.scrapes, &call.user, 1).await?;
    let metadata = call.metadata().await?;
    let mut warnings = Warnings::default();
    let mut of_groups = metadata.topic("__consumer_offsets").into_iter().flat_map(|topic| &topic.partitions);
    if of_groups.any(|partition| partition.leader.is_none()) {
        warnings.add("groups may be missing, because a partition of __consumer_offsets has no leader");
    }
    let mut groups = lag::read_all(&call, metadata.nodes.keys().copied().collect(), &mut warnings).await;
    lag::measure(&call, &metadata, &mut groups, &mut warnings).await?;
    let groups = groups.iter().map(|group| {
        let mut row = summary(group);
        row["members"] = json!(group.description.as_ref().map(|description| description.members.len()));
        row["topics"] = json!(BTreeSet::from_iter(group.partitions.keys().map(|name| &*name.topic)));
        row
    });
    Ok(Json(json!({ "groups": Value::from_iter(groups), "warnings": warnings })))
}

pub(crate) async fn describe(call: AdminCall, Path(id): Path<String>) -> Answer {
    let (metadata, mut group) =
        tokio::try_join!(call.metadata(), async { Ok(call.admin.group_positions(id).await?) })?;
    let mut warnings = Warnings::default();
    match group.description {
        None if !group.exists() => {
            return Err(Error::kafka(ErrorCode::GroupIdNotFound, format!("there is no group {}", group.id)));
        }
        None => warnings.add("the members are unknown, because you may not describe all their topics"),
        Some(_) => {}
    }
    lag::measure(&call, &metadata, std::slice::from_mut(&mut group), &mut warnings).await?;
    let description = group.description.as_ref();
    let mut answer = summary(&group);
    let members = description.iter().flat_map(|group| &group.members).map(|member| {
        json!({
            "id": member.member_id,
            "instance_id": member.group_instance_id,
            "client_id": member.client_id,
            "host": member.client_host,
            "assignment": partition_list(&member.assignment),
            "target_assignment": member.target_assignment.as_deref().map(partition_list),
            "type": member.member_type.name(),
            "epoch": member.epoch,
        })
    });
    answer["members"] = members.collect();
    answer["protocol"] = json!(description.map_or("", |group| &group.protocol));
    answer["given_up"] = json!(group.given_up());
    answer["epoch"] = json!(description.and_then(|group| group.epoch));
    answer["coordinator"] = json!(description.and_then(|group| Some(group.coordinator.as_ref()?.id)));
    let offsets = group.partitions.iter().map(|(name, one)| {
        let row = json!({
            "committed": one.committed,
            "start_offset": one.log.as_ref().map(|log| log.start),
            "end_offset": one.end(),
            "lag": one.lag(),
            "missed": missed(one),
            "lag_seconds": one.seconds,
            "member": one.member,
            "members": one.members(),
        });
        located(name, row)
    });
    answer["offsets"] = offsets.collect();
    answer["warnings"] = json!(warnings);
    Ok(Json(answer))
}

pub(crate) async fn delete(call: AdminCall, Path(group): Path<String>) -> Done {
    only(call.admin.delete_groups(&[&group]).await?).map(|()| NoContent)
}

pub(crate) async fn offsets(call: AdminCall, Path(group): Path<String>) -> Answer {
    let offsets =
        call.admin.list_group_offsets(&group, None).await?.into_iter().filter_map(|(name, committed)| {
            committed.map(|one| located(&name, json!({ "offset": one.offset, "metadata": one.metadata })))
        });
    Ok(Json(json!({ "offsets": Value::from_iter(offsets) })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Commit {
    offsets: Vec<Offset>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    topic: String,
    partition: i32,
    offset: i64,
    #[serde(default)]
    metadata: String,
}

pub(crate) async fn commit(
    call: AdminCall,
    Path(group): Path<String>,
    JsonBody(commit): JsonBody<Commit>,
) -> Done {
    let mut offsets = BTreeMap::new();
    let mut counts = BTreeMap::new();
    for Offset { topic, partition, offset, metadata } in commit.offsets {
        if !counts.contains_key(&topic) {
            counts.insert(topic.clone(), call.topic(&topic).await?.partitions.len() as i32);
        }
        if !(0..counts[&topic]).contains(&partition) {
            return Err(Error::unknown_partition(&topic, partition));
        }
        let name = TopicPartition::new(topic, partition);
        let committed = OffsetAndMetadata { metadata, ..offset.into() };
        if offset < 0 || offsets.insert(name.clone(), committed).is_some() {
            return Err(Error::unprocessable(format!("{name} needs one offset, which is not negative")));
        }
    }
    reset::commit(&call.admin, &group, &offsets).await.map(|()| NoContent)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reset {
    topic: String,
    to: ScanBound,
    partitions: Option<Partitions>,
    #[serde(default)]
    preview: bool,
}

pub(crate) async fn reset(
    call: AdminCall,
    Path(group): Path<String>,
    JsonBody(reset): JsonBody<Reset>,
) -> Answer {
    if call.app.config.read_only && !reset.preview {
        return Err(Error::read_only());
    }
    // The search for a time reads records.
    let _slot = match reset.to.time_ms {
        Some(_) => Some(call.reserve(budgets::PAGE_BYTES).await?),
        None => None,
    };
    let topic = call.topic(&reset.topic).await?;
    let partitions = reset.partitions.map(|chosen| chosen.0);
    let moves = reset::plan(&call.admin, &group, &topic, partitions, &reset.to).await?;
    if !reset.preview {
        reset::apply(&call.admin, &group, &moves).await?;
    }
    Ok(Json(json!({ "offsets": moves })))
}
