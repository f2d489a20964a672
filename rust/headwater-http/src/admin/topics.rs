//! Topics and their partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::NoContent;
use futures_util::future::join_all;
use headwater_client::admin::{NewTopic, RetentionHold};
use headwater_client::mirror::MirrorDescription;
use headwater_client::{ClientError, PartitionMetadata};
use headwater_record::TopicPartition;
use serde::Deserialize;
use serde_json::{Value, json};

use super::configs::Setting;
use super::{Answer, Done};
use crate::callers::{LogRanges, log_ranges};
use crate::error::{Error, Result, Warnings, only};
use crate::login::{AdminCall, Call};
use crate::request::JsonBody;

/// What the leaders report about their logs.
struct Logs {
    ranges: LogRanges,
    sizes: BTreeMap<TopicPartition, i64>,
    /// What each group holds in all these logs.
    holds: Vec<RetentionHold>,
    mirrors: BTreeMap<String, MirrorDescription>,
    warnings: Warnings,
}

impl Logs {
    async fn read(call: &Call, topics: Vec<(&Arc<str>, &[PartitionMetadata])>) -> Result<Self> {
        let names: Vec<&str> = topics.iter().map(|&(name, _)| &**name).collect();
        let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
        let mut warnings = Warnings::default();
        for (name, partition) in topics.into_iter().flat_map(|(topic, partitions)| named(topic, partitions)) {
            match partition.leader {
                Some(leader) => by_leader.entry(leader).or_default().push(name),
                None => warnings.add(format_args!("{name} has no leader")),
            }
        }
        let admin = call.briefly();
        let led = by_leader.values().flatten().cloned().collect();
        let directories =
            join_all(by_leader.iter().map(|(leader, names)| admin.describe_log_dirs(*leader, Some(names))));
        let mirrors = admin.describe_mirrors(Some(&names));
        let (ranges, directories, mirrors) =
            tokio::join!(log_ranges(&admin, led, &mut warnings), directories, mirrors);
        let mut known = Vec::new();
        for outcome in directories {
            // Most users may not see sizes, so a denial is not worth a warning.
            if outcome.as_ref().is_err_and(ClientError::is_authorization) {
                continue;
            }
            if let Some(found) = warnings.known("sizes", outcome) {
                known.extend(found);
            }
        }
        Ok(Self {
            holds: RetentionHold::of_topics(&known, |_| true),
            sizes: known.into_iter().flat_map(|directory| directory.sizes).collect(),
            ranges: ranges?,
            mirrors: warnings.known("mirrors", mirrors).unwrap_or_default(),
            warnings,
        })
    }
}

fn named<'a>(
    topic: &'a Arc<str>,
    partitions: &'a [PartitionMetadata],
) -> impl Iterator<Item = (TopicPartition, &'a PartitionMetadata)> {
    partitions
        .iter()
        .map(|partition| (TopicPartition::new(Arc::clone(topic), partition.partition), partition))
}

fn replicas(PartitionMetadata { partition, leader, replicas, isr, .. }: &PartitionMetadata) -> Value {
    json!({ "partition": partition, "leader": leader, "replicas": replicas, "isr": isr })
}

pub(crate) async fn list(call: AdminCall) -> Answer {
    let metadata = call.metadata().await?;
    let all = metadata.topics.values().flatten().map(|topic| (&topic.name, &topic.partitions[..])).collect();
    let Logs { ranges, sizes, mirrors, warnings, .. } = Logs::read(&call, all).await?;
    let topics = metadata.topics.values().flatten().map(|topic| {
        let sum = |of: &dyn Fn(&TopicPartition) -> Option<i64>| -> Option<i64> {
            named(&topic.name, &topic.partitions).map(|(name, _)| of(&name)).sum()
        };
        let count = |is: fn(&&PartitionMetadata) -> bool| topic.partitions.iter().filter(is).count();
        json!({
            "name": *topic.name,
            "internal": topic.internal,
            "partitions": topic.partitions.len(),
            "replication_factor": topic.partitions.iter().map(|one| one.replicas.len()).min().unwrap_or_default(),
            "under_replicated": count(|one| one.leader.is_some() && one.isr.len() < one.replicas.len()),
            "leaderless": count(|one| one.leader.is_none()),
            "records": sum(&|name| ranges.get(name).map(|range| range.end - range.start)),
            "written": sum(&|name| ranges.get(name).map(|range| range.end)),
            "bytes": sum(&|name| sizes.get(name).copied()),
            "mirror": mirrors.get(&*topic.name).map(MirrorDescription::status),
        })
    });
    Ok(Json(json!({ "topics": Value::from_iter(topics), "warnings": warnings })))
}

pub(crate) async fn all_partitions(call: AdminCall) -> Answer {
    let metadata = call.metadata().await?;
    let topics = metadata.topics.values().flatten().map(|topic| {
        let partitions: Value = topic.partitions.iter().map(replicas).collect();
        json!({ "name": *topic.name, "internal": topic.internal, "partitions": partitions })
    });
    Ok(Json(json!({ "topics": Value::from_iter(topics) })))
}

/// Not part of [`list`], which is polled often: brokers log each topic whose settings a user may not see.
pub(crate) async fn cleanup_policies(call: AdminCall) -> Answer {
    let metadata = call.metadata().await?;
    let names = Vec::from_iter(metadata.topics.keys().map(|name| &**name));
    Ok(Json(json!({ "topics": call.admin.topic_setting(&names, "cleanup.policy").await? })))
}

pub(crate) async fn describe(call: AdminCall, Path(name): Path<String>) -> Answer {
    let topic = call.topic(&name).await?;
    let name = name.into();
    let Logs { ranges, sizes, holds, mirrors, warnings } =
        Logs::read(&call, vec![(&name, &topic.partitions)]).await?;
    let partitions = named(&name, &topic.partitions).map(|(name, partition)| {
        let mut row = replicas(partition);
        row["start_offset"] = json!(ranges.get(&name).map(|range| range.start));
        row["end_offset"] = json!(ranges.get(&name).map(|range| range.end));
        row["bytes"] = json!(sizes.get(&name));
        row
    });
    Ok(Json(json!({
        "name": topic.name,
        "id": topic.topic_id.to_string(),
        "internal": topic.internal,
        "partitions": Value::from_iter(partitions),
        "retention_holds": holds,
        "mirror": mirrors.get(&topic.name).map(MirrorDescription::status),
        "warnings": warnings,
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, Setting>,
}

pub(crate) async fn create(
    call: AdminCall,
    JsonBody(creation): JsonBody<Creation>,
) -> Result<(StatusCode, Json<Value>)> {
    let Creation { name, partitions, replication_factor, configs } = creation;
    if [partitions, replication_factor.map(i32::from)].into_iter().flatten().any(|count| count < 1) {
        return Err(Error::unprocessable("`partitions` and `replication_factor` must be at least 1"));
    }
    let configs = configs.into_iter().map(|(name, setting)| (name.clone(), setting.value(&name))).collect();
    let topic =
        NewTopic { name: name.clone(), partitions, replication_factor, configs, ..NewTopic::default() };
    let created = only(call.admin.create_topics(&[topic], false).await?)?;
    let body = json!({ "name": name, "partitions": created.partitions, "replication_factor": created.replication_factor });
    Ok((StatusCode::CREATED, Json(body)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Growth {
    partitions: i32,
}

pub(crate) async fn add_partitions(
    call: AdminCall,
    Path(topic): Path<String>,
    JsonBody(growth): JsonBody<Growth>,
) -> Done {
    only(call.admin.create_partitions(&[(topic.clone(), growth.partitions.into())].into(), false).await?)?;
    call.writer.lock().forget(&topic);
    Ok(NoContent)
}

pub(crate) async fn delete(call: AdminCall, Path(topic): Path<String>) -> Done {
    if call.topic(&topic).await?.internal {
        return Err(Error::invalid(format!("topic {topic} belongs to the brokers"))
            .hint("delete single groups instead"));
    }
    only(call.admin.delete_topics(&[&topic]).await?)?;
    call.writer.lock().forget(&topic);
    Ok(NoContent)
}
