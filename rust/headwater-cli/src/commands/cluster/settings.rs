//! The settings with which `rebalance` drains nodes and throttles moves. They have Kafka's names, so Kafka's tools can
//! read and change them, too.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::Admin;
use headwater_client::admin::{
    ClusterDescription, ConfigChange, ConfigEntry, ConfigResource, TopicDescription,
};
use headwater_record::TopicPartition;

use crate::failure::{Failure, all_or_failure};

const DRAINED: &str = "cordoned.log.dirs";
const VOTERS: &str = "headwater.quorum.voters";
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const SOURCES: &str = "leader.replication.throttled.replicas";
const DESTINATIONS: &str = "follower.replication.throttled.replicas";

/// What the running nodes are configured to do.
pub(crate) struct NodeSettings {
    /// The nodes that get no new replicas.
    pub(crate) drained: BTreeSet<i32>,
    /// Whether the cluster moves votes by itself. Apache Kafka does not.
    pub(crate) moves_votes: bool,
}

impl NodeSettings {
    pub(crate) async fn read(admin: &Admin, cluster: &ClusterDescription) -> Result<NodeSettings, Failure> {
        let running = cluster.nodes.iter().filter(|node| !cluster.fenced.contains(&node.id));
        let resources: Vec<_> = running.map(|node| ConfigResource::Broker(Some(node.id))).collect();
        let mut settings = NodeSettings { drained: BTreeSet::new(), moves_votes: false };
        for (resource, entries) in admin.describe_configs(&resources).await? {
            let entries = entries?;
            if value(&entries, VOTERS).is_some() {
                settings.moves_votes = true;
            }
            if let (ConfigResource::Broker(Some(id)), Some("*")) = (resource, value(&entries, DRAINED)) {
                settings.drained.insert(id);
            }
        }
        Ok(settings)
    }
}

/// Returns the value of a setting, unless it is empty.
fn value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    let entry = entries.iter().find(|entry| entry.name == name)?;
    entry.value.as_deref().map(str::trim).filter(|value| !value.is_empty())
}

/// Marks nodes as drained, or removes that mark.
pub(super) async fn set_drained(
    admin: &Admin,
    cluster: &ClusterDescription,
    nodes: &[i32],
    is_drained: bool,
) -> Result<(), Failure> {
    let change = if is_drained {
        ConfigChange::Set(DRAINED.to_owned(), "*".to_owned())
    } else {
        ConfigChange::Delete(DRAINED.to_owned())
    };
    change_nodes(admin, cluster, |id| nodes.contains(&id), &[change]).await
}

/// Limits the rate at which the replicas in `targets` that are not in sync copy their partitions.
pub(super) async fn throttle(
    admin: &Admin,
    cluster: &ClusterDescription,
    topics: &[TopicDescription],
    targets: &BTreeMap<TopicPartition, Vec<i32>>,
    bytes_per_second: u64,
) -> Result<(), Failure> {
    let mut changes = BTreeMap::new();
    for topic in topics {
        let mut sources = Vec::new();
        let mut destinations = Vec::new();
        for partition in &topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), partition.partition);
            let Some(target) = targets.get(&name) else { continue };
            let replica = |id: &i32| format!("{}:{id}", partition.partition);
            sources.extend(partition.replicas.iter().map(replica));
            destinations.extend(target.iter().filter(|id| !partition.isr.contains(id)).map(replica));
        }
        if !destinations.is_empty() {
            let set =
                |name: &str, replicas: Vec<String>| ConfigChange::Set(name.to_owned(), replicas.join(","));
            let lists = vec![set(SOURCES, sources), set(DESTINATIONS, destinations)];
            changes.insert(ConfigResource::Topic(topic.name.clone()), lists);
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    // Set the lists before the rates, because `unthrottle` recognizes an interrupted attempt by the lists.
    change(admin, &changes).await?;
    let rates = RATES.map(|name| ConfigChange::Set(name.to_owned(), bytes_per_second.to_string()));
    change_nodes(admin, cluster, |_| true, &rates).await
}

/// Removes the throttles of moves that have ended, also of earlier runs. Returns whether there were any. A topic that
/// throttles all its replicas with `*` keeps that setting.
pub(super) async fn unthrottle(admin: &Admin) -> Result<bool, Failure> {
    let moving = admin.list_partition_reassignments().await?;
    let moving: BTreeSet<_> =
        moving.keys().map(|name| ConfigResource::Topic(name.topic.to_string())).collect();
    let topics = admin.list_topics(true).await?;
    let topics: Vec<_> = topics.into_iter().map(|topic| ConfigResource::Topic(topic.name)).collect();
    let mut changes = BTreeMap::<_, Vec<_>>::new();
    let mut is_needed = false;
    for (topic, entries) in admin.describe_configs(&topics).await? {
        // The topic may have been deleted in the meantime.
        let entries = entries.unwrap_or_default();
        for name in [SOURCES, DESTINATIONS] {
            match value(&entries, name) {
                Some(replicas) if replicas == "*" || moving.contains(&topic) => is_needed = true,
                Some(_) => {
                    changes.entry(topic.clone()).or_default().push(ConfigChange::Delete(name.to_owned()))
                }
                None => {}
            }
        }
    }
    if !changes.is_empty() && !is_needed {
        let cluster = admin.describe_cluster_with_fenced().await?;
        change_nodes(admin, &cluster, |_| true, &RATES.map(|name| ConfigChange::Delete(name.to_owned())))
            .await?;
    }
    change(admin, &changes).await?;
    Ok(!changes.is_empty())
}

async fn change(admin: &Admin, changes: &BTreeMap<ConfigResource, Vec<ConfigChange>>) -> Result<(), Failure> {
    let outcomes = admin.alter_configs(changes, false).await?.into_values();
    all_or_failure(outcomes.map(|outcome| outcome.map_err(Failure::from)).collect()).map(drop)
}

/// Changes the settings of the registered nodes that `is_selected` accepts, whether they run or not.
async fn change_nodes(
    admin: &Admin,
    cluster: &ClusterDescription,
    is_selected: impl Fn(i32) -> bool,
    changes: &[ConfigChange],
) -> Result<(), Failure> {
    for id in cluster.nodes.iter().map(|node| node.id).filter(|id| is_selected(*id)) {
        if cluster.fenced.contains(&id) {
            admin.alter_configs_of_fenced(id, changes).await?;
        } else {
            change(admin, &BTreeMap::from([(ConfigResource::Broker(Some(id)), changes.to_vec())])).await?;
        }
    }
    Ok(())
}
