//! Consumer groups and their offsets.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Path;
use axum::response::NoContent;
use headwater_arrow::ScanBound;
use headwater_client::{ErrorCode, IsolationLevel, OffsetAndMetadata};
use headwater_record::TopicPartition;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Done, located, partition_list};
use crate::error::{Error, Warnings, only};
use crate::lag::{self, Group};
use crate::login::{AdminCall, Call};
use crate::records::range::{Partitions, Selection};
use crate::request::JsonBody;

fn summary(group: &Group) -> Value {
    let (lag, lag_seconds) = group.total();
    let state = group.description.as_ref().map_or("Unknown", |description| &description.state);
    json!({ "id": group.id, "state": state, "lag": lag, "lag_seconds": lag_seconds })
}

pub(crate) async fn list(call: AdminCall) -> Answer {
    let (metadata, mut warnings) = (call.metadata().await?, Warnings::default());
    let mut of_groups = metadata.topic("__consumer_offsets").into_iter().flat_map(|topic| &topic.partitions);
    if of_groups.any(|partition| partition.leader.is_none()) {
        warnings.add("groups may be missing, because a partition of __consumer_offsets has no leader");
    }
    let mut groups = Group::read_all(&call, metadata.nodes.keys().copied().collect(), &mut warnings).await;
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
    let (metadata, mut group) = tokio::try_join!(call.metadata(), Group::read(&call.admin, id))?;
    let mut warnings = Warnings::default();
    match group.description {
        None if group.partitions.is_empty() => {
            return Err(Error::kafka(ErrorCode::GroupIdNotFound, format!("there is no group {}", group.id)));
        }
        None => warnings.add("the members are unknown, because the group does not use the classic protocol"),
        Some(_) => {}
    }
    lag::measure(&call, &metadata, std::slice::from_mut(&mut group), &mut warnings).await?;
    let (description, mut answer) = (group.description.as_ref(), summary(&group));
    let members = description.iter().flat_map(|group| &group.members).map(|member| {
        json!({
            "id": member.member_id,
            "instance_id": member.group_instance_id,
            "client_id": member.client_id,
            "host": member.client_host,
            "assignment": partition_list(&member.assignment),
        })
    });
    answer["members"] = members.collect();
    answer["protocol"] = json!(description.map_or("", |group| &group.protocol));
    answer["coordinator"] = json!(description.and_then(|group| Some(group.coordinator.as_ref()?.id)));
    answer["offsets"] = group.partitions.iter().map(|(name, lag)| located(name, json!(lag))).collect();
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
    let (mut offsets, mut counts) = (BTreeMap::new(), BTreeMap::new());
    for Offset { topic, partition, offset, metadata } in commit.offsets {
        if !counts.contains_key(&topic) {
            counts.insert(topic.clone(), call.topic(&topic).await?.partitions.len() as i32);
        }
        if !(0..counts[&topic]).contains(&partition) {
            return Err(Error::unknown_partition(&topic, partition));
        }
        let (name, committed) =
            (TopicPartition::new(topic, partition), OffsetAndMetadata { metadata, ..offset.into() });
        if offset < 0 || offsets.insert(name.clone(), committed).is_some() {
            return Err(Error::unprocessable(format!("{name} needs one offset, which is not negative")));
        }
    }
    store(&call, &group, &offsets).await
}

async fn store(call: &Call, group: &str, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) -> Done {
    let outcomes = call.admin.alter_group_offsets(group, offsets).await?;
    let stored = outcomes.values().filter(|outcome| outcome.is_ok()).count();
    let Some(mut error) = outcomes.into_values().find_map(Result::err).map(Error::from) else {
        return Ok(NoContent);
    };
    if stored > 0 {
        error.message += &format!(" ({stored} of the {} offsets were committed)", offsets.len());
    }
    Err(error)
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
    let partitions = match (reset.to.by_partition(), reset.partitions) {
        (Some(named), chosen) => {
            let is_chosen = |index: &i32| chosen.as_ref().is_none_or(|chosen| chosen.0.contains(index));
            Some(Partitions(named.keys().copied().filter(is_chosen).collect()))
        }
        (_, chosen) => chosen,
    };
    if partitions.as_ref().is_some_and(|partitions| partitions.0.is_empty()) {
        return Err(Error::unprocessable("`to` has no offset for the chosen partitions"));
    }
    let (places, isolation) = ((&reset.to, &ScanBound::LATEST), IsolationLevel::ReadUncommitted);
    let selection =
        Selection::find(&call, &reset.topic, partitions.as_ref(), places, isolation).await?.complete()?;
    let mut previous = call.admin.list_group_offsets(&group, None).await?;
    let (mut offsets, mut rows) = (BTreeMap::new(), Vec::new());
    for (index, range) in &selection.ranges {
        let name = selection.name(*index);
        let previous = previous.remove(&name).flatten().map(|committed| committed.offset);
        rows.push(located(
            &name,
            json!({ "previous": previous, "offset": range.start, "end_offset": range.end }),
        ));
        offsets.insert(name, range.start.into());
    }
    if !reset.preview {
        store(&call, &group, &offsets).await?;
    }
    Ok(Json(json!({ "offsets": rows })))
}
