//! `headwater topic describe`

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::Args;
use headwater_client::admin::{
    ConfigResource, LogDirDescription, OffsetSpec, RetentionHold, TopicDescription,
};
use headwater_client::mirror::{MirrorDescription, MirrorState, MirrorStatus};
use headwater_client::{Admin, IsolationLevel};
use headwater_record::TopicPartition;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, comma_separated, or_dash};

/// Show partitions, replicas, offsets and settings of topics
///
/// Shows only settings that were set for the topic; `headwater config describe --topic` shows all.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater topic describe flights",
    "headwater topic describe flights --json | jq '.[0].partitions[].end_offset'",
))]
pub(crate) struct Describe {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Described {
    name: String,
    id: String,
    internal: bool,
    configs: BTreeMap<String, Option<String>>,
    partitions: Vec<Row>,
    /// The expired records that wait for the groups in `retention.groups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    retention_holds: Vec<RetentionHold>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<MirrorStatus>,
}

#[derive(Serialize)]
struct Row {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline: Vec<i32>,
    /// First retained offset.
    start_offset: Option<i64>,
    /// The offset after the last visible record.
    end_offset: Option<i64>,
}

impl Describe {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let described = admin.describe_topics(&names).await?;
        let found = names.iter().filter_map(|name| described.get(*name).cloned());
        let found = all_or_failure(found.map(|outcome| outcome.map_err(Failure::from)).collect())?;
        let starts = offsets(&admin, &found, OffsetSpec::Earliest).await?;
        let ends = offsets(&admin, &found, OffsetSpec::Latest).await?;
        let mirrors = match admin.describe_mirrors(Some(&names)).await {
            Ok(mirrors) => mirrors,
            Err(error) => {
                tracing::warn!(%error, "could not describe mirrors");
                BTreeMap::new()
            }
        };
        let directories = leader_directories(&admin, &found).await;
        let mut topics = Vec::with_capacity(found.len());
        for topic in found {
            let configs = changed_configs(&admin, &topic.name).await?;
            let mirror = mirrors.get(&topic.name).map(MirrorDescription::status);
            let retention_holds = RetentionHold::of_topics(&directories, |name| name == topic.name);
            topics.push(Described {
                mirror,
                retention_holds,
                ..Described::new(topic, configs, &starts, &ends)
            });
        }
        let text = if self.json { table::json(&topics) } else { show(&topics) };
        session.print(text).await
    }
}

/// Returns offsets by partition. Skips partitions without a leader and those whose offsets could not be listed.
async fn offsets(
    admin: &Admin,
    topics: &[TopicDescription],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let specs = topics.iter().flat_map(|topic| {
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        led.map(|partition| (TopicPartition::new(topic.name.as_str(), partition.partition), spec))
    });
    let specs: BTreeMap<_, _> = specs.collect();
    if specs.is_empty() {
        return Ok(BTreeMap::new());
    }
    let outcomes = admin.list_offsets(&specs, IsolationLevel::ReadUncommitted).await?;
    let mut known = BTreeMap::new();
    for (partition, outcome) in outcomes {
        match outcome {
            Ok(Some(found)) => {
                known.insert(partition, found.offset);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%partition, %error, "could not list offsets"),
        }
    }
    Ok(known)
}

/// Describes the partitions in the data directories of their leaders, if the user may describe the cluster.
async fn leader_directories(admin: &Admin, topics: &[TopicDescription]) -> Vec<LogDirDescription> {
    let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for topic in topics {
        for partition in &topic.partitions {
            let Some(leader) = partition.leader else { continue };
            by_leader
                .entry(leader)
                .or_default()
                .push(TopicPartition::new(topic.name.as_str(), partition.partition));
        }
    }
    let mut directories = Vec::new();
    for (leader, partitions) in by_leader {
        match admin.describe_log_dirs(leader, Some(&partitions)).await {
            Ok(found) => directories.extend(found),
            Err(error) if error.is_authorization() => break,
            Err(error) => tracing::warn!(%error, "could not find out what groups hold"),
        }
    }
    directories
}

async fn changed_configs(admin: &Admin, topic: &str) -> Result<BTreeMap<String, Option<String>>, Failure> {
    let mut answers = admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
    let entries = match answers.pop_first().map(|(_, outcome)| outcome).transpose() {
        Err(error) if error.is_authorization() => {
            print_to_stderr(&format!(
                "warning: the settings of `{topic}` are missing; they need the permission `describe-configs`"
            ));
            Vec::new()
        }
        outcome => outcome?.unwrap_or_default(),
    };
    let own = entries.into_iter().filter(|entry| entry.source == super::super::config::SOURCE_TOPIC);
    Ok(own.map(|entry| (entry.name, entry.value)).collect())
}

impl Described {
    fn new(
        topic: TopicDescription,
        configs: BTreeMap<String, Option<String>>,
        starts: &BTreeMap<TopicPartition, i64>,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Self {
        let rows = topic.partitions.into_iter().map(|partition| {
            let name = TopicPartition::new(topic.name.as_str(), partition.partition);
            Row {
                partition: partition.partition,
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replicas,
                isr: partition.isr,
                offline: partition.offline,
                start_offset: starts.get(&name).copied(),
                end_offset: ends.get(&name).copied(),
            }
        });
        let partitions = rows.collect();
        Self {
            id: topic.topic_id.to_string(),
            internal: topic.internal,
            configs,
            partitions,
            name: topic.name,
            retention_holds: Vec::new(),
            mirror: None,
        }
    }
}

fn show_mirror(mirror: &MirrorStatus) -> String {
    let source = format!("{} in cluster {}", mirror.source_topic, mirror.source_cluster_id);
    let mut text = match (mirror.state, mirror.lag.zip(mirror.report_age_ms)) {
        (MirrorState::Mirroring, Some((lag, age_ms))) => {
            format!("read-only mirror of {source}: lag {lag}, reported {} s ago\n", age_ms / 1000)
        }
        (MirrorState::Mirroring, None) => format!("read-only mirror of {source}: lag unknown\n"),
        (MirrorState::Promoting, _) => format!("mirror of {source}: being promoted\n"),
        (MirrorState::Promoted, _) => format!("copied from {source}\n"),
        (MirrorState::ReadOnly, _) => "read-only since a switch to another cluster\n".to_owned(),
    };
    for one in &mirror.partitions {
        for gap in &one.gaps {
            let last = gap.end.saturating_sub(1);
            let _ = writeln!(
                text,
                "partition {} has a gap from {} to {last}: {}",
                one.partition, gap.start, gap.reason
            );
        }
        if let Some(reason) = &one.stopped {
            let _ = writeln!(text, "copying to partition {} has stopped: {reason}", one.partition);
        }
    }
    text
}

fn show(topics: &[Described]) -> String {
    let mut text = String::new();
    for (index, topic) in topics.iter().enumerate() {
        let gap = if index == 0 { "" } else { "\n" };
        let _ = writeln!(text, "{gap}{}  {}", topic.name, topic.id);
        if let Some(mirror) = &topic.mirror {
            text += &show_mirror(mirror);
        }
        for (key, value) in &topic.configs {
            let _ = writeln!(text, "{key}={}", value.as_deref().unwrap_or_default());
        }
        for hold in &topic.retention_holds {
            let _ = writeln!(text, "{hold}; {}", RetentionHold::REMEDY);
        }
        let mut table = Table::new(&["PARTITION", "LEADER", "REPLICAS", "ISR", "START", "END"]);
        for row in &topic.partitions {
            table.row([
                row.partition.to_string(),
                or_dash(row.leader),
                comma_separated(&row.replicas),
                comma_separated(&row.isr),
                or_dash(row.start_offset),
                or_dash(row.end_offset),
            ]);
        }
        text.push_str(&table.render());
    }
    text
}
