//! Finds replication settings that the cluster has too few nodes or replicas for.

use headwater_client::admin::{ClusterHealth, ConfigEntry, ConfigResource};
use headwater_client::{Admin, ClientError};

use crate::Severity::Warning;
use crate::{CALL_TIMEOUT, Findings, counted, is_headwater, named, serving};

/// The settings of one node.
pub(crate) struct Defaults(Vec<ConfigEntry>);

impl Defaults {
    pub(crate) async fn read(admin: &Admin, health: &ClusterHealth) -> Result<Self, ClientError> {
        let answers = admin.describe_configs(&[ConfigResource::Broker(serving(health).next())]).await?;
        Ok(Self(answers.into_values().next().transpose()?.unwrap_or_default()))
    }

    /// Returns a setting unless it is missing or negative.
    pub(crate) fn count(&self, name: &str) -> Option<usize> {
        self.text(name)?.parse().ok()
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|entry| entry.name == name)?.value.as_deref()
    }
}

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    defaults: &Result<Defaults, ClientError>,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let nodes = health.nodes.iter().filter(|node| node.id.is_some()).count();
    let factor = defaults.as_ref().ok().and_then(|defaults| defaults.count("default.replication.factor"));
    if let Some(factor) = factor
        && factor > nodes
    {
        findings.push(Warning.finding(
            "default_replication_factor",
            format!(
                "topics cannot be created automatically or with default settings: `default.replication.factor` is \
                 {factor}, but the cluster has {}",
                counted(nodes, "node")
            ),
            format!("set `default.replication.factor={nodes}` in the settings file of each node and restart it, or add nodes"),
        ));
    }
    // Headwater limits the minimum to the number of replicas, and its own defaults rely on that.
    if !is_headwater(health) {
        check_min_isr(admin, findings).await?;
    }
    defaults.as_ref().map(drop).map_err(Clone::clone)
}

async fn check_min_isr(admin: &Admin, findings: &mut Findings) -> Result<(), ClientError> {
    let metadata = admin.client().refresh_all_metadata(CALL_TIMEOUT).await?;
    let topics = Vec::from_iter(metadata.topics.keys().map(|name| &**name));
    let minimums = admin.topic_setting(&topics, "min.insync.replicas").await?;
    let short = Vec::from_iter(minimums.iter().filter_map(|(topic, minimum)| {
        let replicas = metadata.topic(topic)?.partitions.iter().map(|one| one.replicas.len()).min()?;
        (replicas < minimum.parse().ok()?).then_some((topic, replicas))
    }));
    if let Some((topic, replicas)) = short.first() {
        findings.push(Warning.finding(
            "min_isr_above_replicas",
            format!(
                "`min.insync.replicas` is higher than the number of replicas in {}. Older versions of Kafka reject all \
                 writes with `acks=all` there, including those of groups; newer ones keep fewer copies than it asks for",
                named(short.iter().map(|(topic, _)| topic))
            ),
            format!("lower it for each topic, as in `headwater config alter --topic {topic} --config min.insync.replicas={replicas}`"),
        ));
    }
    Ok(())
}
