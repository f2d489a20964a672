//! Finds out whether retention, which begins with the promotion, will delete copied records.

use std::collections::BTreeSet;

use headwater_client::admin::OffsetSpec;
use headwater_client::mirror::Mirror;
use headwater_client::{Admin, ClientError, IsolationLevel};
use headwater_error::Explain;
use headwater_record::TopicPartition;

use crate::copy::topic::settings_of;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::options::Options;

pub(super) async fn check(target: &Admin, mirror: &Mirror, options: &Options, job: &Job) -> Result<()> {
    let topic = mirror.topic.as_str();
    let notes = mirror.notes.clone().unwrap_or_default();
    let settings = match settings_of(target, topic).await {
        Err(error) if error.is_authorization() => notes.settings,
        settings => settings.map_err(Error::Target)?,
    };
    if settings.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
        return Ok(());
    }
    let partitions =
        Vec::from_iter((0..mirror.partitions.len() as i32).map(|index| TopicPartition::new(topic, index)));
    for key in ["retention.ms", "retention.bytes"] {
        let Some(limit @ 0..) = settings.get(key).and_then(|text| text.parse::<i64>().ok()) else { continue };
        let exceeding = match key {
            "retention.ms" => {
                first_older(target, &partitions, job.env().wall_ms().saturating_sub(limit)).await
            }
            _ => first_larger(target, &partitions, limit).await,
        };
        let problem = match exceeding {
            Ok(None) => continue,
            Ok(Some(partition)) => format!("`{key}={limit}` will delete copied records of {partition}"),
            Err(error) if error.is_authorization() => {
                format!("`{key}={limit}` may delete copied records of `{topic}`")
            }
            Err(error) => return Err(Error::Target(error)),
        };
        if options.protects_expired && !notes.overrides.contains_key(key) {
            return Err(Error::Conflict(
                format!("{problem} once it is writable, so it stays read-only")
                    .with_hint(&format!(
                        "run again with `--topic-config {key}=-1` to keep them, or with `--topic-config \
                         {key}={limit}` to accept that"
                    ))
                    .mentions("topic-config", Some(&format!("{key}=-1")))
                    .mentions("topic-config", Some(&format!("{key}={limit}"))),
            ));
        }
        job.warn(
            format!("{problem} within minutes")
                .with_hint(&format!("to keep them, set it to -1 now, or use `--topic-config {key}=-1`"))
                .mentions("topic-config", Some(&format!("{key}=-1"))),
        );
    }
    Ok(())
}

type Found = std::result::Result<Option<TopicPartition>, ClientError>;

async fn first_older(target: &Admin, partitions: &[TopicPartition], time_ms: i64) -> Found {
    let specs = partitions.iter().map(|name| (name.clone(), OffsetSpec::AtTime(0))).collect();
    for (name, first) in target.list_offsets(&specs, IsolationLevel::ReadUncommitted).await? {
        if first?.is_some_and(|first| first.timestamp < time_ms) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

async fn first_larger(target: &Admin, partitions: &[TopicPartition], bytes: i64) -> Found {
    let topics = Vec::from_iter(partitions.first().map(|first| &*first.topic));
    let mut leaders = BTreeSet::new();
    for described in target.describe_topics(&topics).await?.into_values() {
        leaders.extend(described?.partitions.iter().filter_map(|partition| partition.leader));
    }
    for leader in leaders {
        let directories = target.describe_log_dirs(leader, Some(partitions)).await?;
        if let Some((name, _)) =
            directories.into_iter().flat_map(|one| one.sizes).find(|(_, size)| *size > bytes)
        {
            return Ok(Some(name));
        }
    }
    Ok(None)
}
