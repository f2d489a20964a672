//! Cluster metadata: an immutable image that is replaced as a whole.
//!
//! One task per client refreshes the image: on request (after an error that indicates a moved leader, or for a new
//! topic), and when it is older than `metadata.max.age.ms`. The task starts with the first tracked topic or request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;
use tokio::sync::{Notify, watch};

use crate::error::ClientError;

/// A broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its node id.
    pub id: i32,
    /// Host name or address that it advertises.
    pub host: String,
    /// Port that it advertises.
    pub port: i32,
    /// Its rack.
    pub rack: Option<String>,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// Its index.
    pub partition: i32,
    /// Node id of the leader; `None` while there is none.
    pub leader: Option<i32>,
    /// The leader's epoch, -1 if unknown.
    pub leader_epoch: i32,
    /// Node ids of the replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// Node ids of the in-sync replicas.
    pub isr: Vec<i32>,
    /// Node ids of the replicas that are offline.
    pub offline: Vec<i32>,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetadata {
    /// Its name.
    pub name: Arc<str>,
    /// Its id; zero from brokers before 2.8.
    pub id: Uuid,
    /// Whether it belongs to the broker itself.
    pub internal: bool,
    /// Its partitions; element `i` is partition `i`.
    pub partitions: Vec<PartitionMetadata>,
}

/// The cluster and the topics that this client has requested.
#[derive(Debug, Clone, Default)]
pub struct ClusterMetadata {
    /// Id of the cluster.
    pub cluster_id: Option<String>,
    /// Node id of the controller.
    pub controller: Option<i32>,
    /// Brokers by node id.
    pub nodes: BTreeMap<i32, Node>,
    /// Requested topics: their metadata, or the error that the broker returned.
    pub topics: BTreeMap<Arc<str>, Result<Arc<TopicMetadata>, ClientError>>,
    /// Number of responses received so far.
    pub(crate) version: u64,
    /// Set while the brokers reject this client, so that calls which wait for metadata fail at once.
    pub(crate) authentication_error: Option<ClientError>,
}

impl ClusterMetadata {
    /// Returns a topic, if it is known and has no error.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicMetadata>> {
        self.topics.get(name)?.as_ref().ok()
    }

    /// Returns the error of a topic that this client is not allowed to see.
    pub(crate) fn authorization_error(&self, topic: &str) -> Option<&ClientError> {
        self.topics.get(topic)?.as_ref().err().filter(|error| error.is_authorization())
    }

    /// Returns a partition, if its topic is known and has no error.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionMetadata> {
        self.topic(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// Returns the node id of a partition's leader, if it is known.
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.partition(topic, partition)?.leader
    }
}

/// What a metadata request covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All topics.
    All,
    /// These topics; none means only the cluster.
    Topics(BTreeSet<Arc<str>>),
}

impl Scope {
    pub(crate) fn request(&self, version: i16, allow_auto_creation: bool) -> MetadataRequest {
        let topics = match self {
            // Version 0 has no null: there, the empty list means all.
            Self::All => (version == 0).then(Vec::new),
            Self::Topics(names) => {
                let topic = |name: &Arc<str>| MetadataRequestTopic {
                    name: Some(Str::from(&**name)),
                    ..Default::default()
                };
                Some(names.iter().map(topic).collect())
            }
        };
        MetadataRequest {
            topics,
            allow_auto_topic_creation: allow_auto_creation || version < 4,
            ..Default::default()
        }
    }
}

/// The metadata image, and the topics to keep up to date.
pub(crate) struct MetadataCache {
    image: ArcSwap<ClusterMetadata>,
    version: watch::Sender<u64>,
    interest: Mutex<TrackedTopics>,
    pub(crate) refresh_requested: Notify,
    /// Set for a new topic: refresh without waiting for the retry backoff.
    pub(crate) urgent: AtomicBool,
}

#[derive(Default)]
struct TrackedTopics {
    topics: BTreeSet<Arc<str>>,
    /// The subset of `topics` that has appeared in the metadata at least once while being tracked.
    seen: BTreeSet<Arc<str>>,
    all: bool,
    creation: Creation,
}

/// Which missing topics a metadata request may create.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Creation {
    #[default]
    None,
    /// Topics that have never existed so far: a topic deleted while it is read is not recreated.
    NeverSeen,
    /// All missing topics. As in Kafka, producing to a deleted topic recreates it.
    Missing,
}

impl MetadataCache {
    pub(crate) fn new() -> Self {
        Self {
            image: ArcSwap::default(),
            version: watch::Sender::new(0),
            interest: Mutex::default(),
            refresh_requested: Notify::new(),
            urgent: AtomicBool::new(false),
        }
    }

    fn interest(&self) -> MutexGuard<'_, TrackedTopics> {
        self.interest.lock()
    }

    pub(crate) fn image(&self) -> Arc<ClusterMetadata> {
        self.image.load_full()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Requests a refresh soon.
    pub(crate) fn request_refresh(&self) {
        self.refresh_requested.notify_one();
    }

    fn request_urgent_refresh(&self) {
        self.urgent.store(true, Ordering::Release);
        self.request_refresh();
    }

    /// Adds a producer's topic to the topics that are refreshed.
    pub(crate) fn add_topic(&self, name: &Arc<str>, allow_auto_creation: bool) {
        let mut interest = self.interest();
        interest.creation = if allow_auto_creation { Creation::Missing } else { Creation::None };
        if interest.topics.insert(Arc::clone(name)) {
            drop(interest);
            self.request_urgent_refresh();
        }
    }

    /// Replaces the refreshed topics with those that a consumer reads.
    pub(crate) fn set_scope(&self, scope: Scope, allow_auto_creation: bool) {
        {
            let mut interest = self.interest();
            interest.creation = if allow_auto_creation { Creation::NeverSeen } else { Creation::None };
            match scope {
                Scope::All => interest.all = true,
                Scope::Topics(topics) => {
                    interest.all = false;
                    interest.seen.retain(|topic| topics.contains(topic));
                    interest.topics = topics;
                }
            }
        }
        self.request_urgent_refresh();
    }

    /// Returns the scope of the next refresh.
    pub(crate) fn scope(&self) -> Scope {
        let interest = self.interest();
        if interest.all { Scope::All } else { Scope::Topics(interest.topics.clone()) }
    }

    /// Returns the topics that the broker may create if they are missing. They need a separate request, because the
    /// permission applies to all topics of a request.
    pub(crate) fn to_create(&self) -> BTreeSet<Arc<str>> {
        let TrackedTopics { topics, seen, creation, .. } = &*self.interest();
        match creation {
            Creation::None => BTreeSet::new(),
            Creation::NeverSeen => topics.difference(seen).cloned().collect(),
            Creation::Missing => topics.clone(),
        }
    }

    /// Publishes a response. With `replace` its topics replace all others; otherwise they are merged into the image.
    pub(crate) fn publish(&self, answer: &MetadataResponse, replace: bool) -> Arc<ClusterMetadata> {
        let mut version = 0;
        self.image.rcu(|old| {
            let image = next_image(old, answer, replace);
            version = image.version;
            image
        });
        let image = self.image.load_full();
        {
            let TrackedTopics { topics, seen, .. } = &mut *self.interest();
            seen.extend(topics.iter().filter(|topic| image.topic(topic).is_some()).cloned());
        }
        self.version.send_replace(version);
        image
    }

    /// Publishes why a refresh has failed, if the application must act on it.
    pub(crate) fn publish_failure(&self, error: ClientError) {
        if error.is_authentication() {
            let authentication_error = Some(error);
            self.image.rcu(|old| ClusterMetadata {
                authentication_error: authentication_error.clone(),
                ..(**old).clone()
            });
            self.version.send_modify(|_| {});
        }
    }

    /// Adds a broker that was found in another response.
    pub(crate) fn add_node(&self, node: &Node) {
        if self.image.load().nodes.get(&node.id) == Some(node) {
            return;
        }
        self.image.rcu(|old| {
            let mut image = ClusterMetadata::clone(old);
            image.nodes.insert(node.id, node.clone());
            image
        });
    }
}

fn next_image(old: &ClusterMetadata, answer: &MetadataResponse, replace: bool) -> ClusterMetadata {
    let mut topics = if replace { BTreeMap::new() } else { old.topics.clone() };
    for topic in &answer.topics {
        let Some(name) = topic.name.as_deref() else { continue };
        let before = old.topics.get(name);
        // Share the name with the old image.
        let name: Arc<str> = match old.topics.get_key_value(name) {
            Some((key, _)) => Arc::clone(key),
            None => name.into(),
        };
        let known = before.and_then(|topic| topic.as_ref().ok());
        topics.insert(Arc::clone(&name), read_topic(name, topic, known));
    }
    let nodes = answer.brokers.iter().map(|broker| {
        let rack = broker.rack.as_deref().map(str::to_owned);
        (broker.node_id, Node { id: broker.node_id, host: broker.host.to_string(), port: broker.port, rack })
    });
    ClusterMetadata {
        cluster_id: answer.cluster_id.as_deref().map(str::to_owned),
        controller: Some(answer.controller_id).filter(|id| *id >= 0),
        nodes: nodes.collect(),
        topics,
        version: old.version + 1,
        authentication_error: None,
    }
}

/// Reads one topic of a response: its metadata, or the broker's error.
pub(crate) fn read_topic(
    name: Arc<str>,
    topic: &MetadataResponseTopic,
    known: Option<&Arc<TopicMetadata>>,
) -> Result<Arc<TopicMetadata>, ClientError> {
    let code = ErrorCode::from_wire(topic.error_code);
    // LEADER_NOT_AVAILABLE with partitions means that the topic exists, but some partitions have no leader yet.
    if code != ErrorCode::None && (code != ErrorCode::LeaderNotAvailable || topic.partitions.is_empty()) {
        return Err(ClientError::rejected(code, format!("topic {name}")));
    }
    let known = known.filter(|known| known.id == topic.topic_id);
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let read = PartitionMetadata {
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes.clone(),
            isr: partition.isr_nodes.clone(),
            offline: partition.offline_replicas.clone(),
        };
        // A lagging broker may still report an older leader; the newer epoch wins (KIP-320).
        let before = known.and_then(|known| known.partitions.get(usize::try_from(read.partition).ok()?));
        match before {
            Some(before) if before.leader_epoch > read.leader_epoch && read.leader_epoch >= 0 => {
                partitions.push(before.clone());
            }
            _ => partitions.push(read),
        }
    }
    partitions.sort_by_key(|partition| partition.partition);
    if partitions.iter().enumerate().any(|(index, partition)| partition.partition != index as i32) {
        return Err(ClientError::Malformed {
            node: "the cluster".into(),
            api: "Metadata",
            reason: format!("the partitions of {name} are not numbered from 0"),
        });
    }
    // A lagging broker may not know the newest partitions. Without an id, the topic may have been created again.
    if let Some(known) = known.filter(|known| known.id != Uuid::ZERO) {
        partitions.extend(known.partitions.iter().skip(partitions.len()).cloned());
    }
    Ok(Arc::new(TopicMetadata { name, id: topic.topic_id, internal: topic.is_internal, partitions }))
}

#[cfg(test)]
mod tests {
    use headwater_protocol::messages::metadata::{MetadataResponseBroker, MetadataResponsePartition};

    use super::*;

    fn answer(topic: &str, leaders: &[(i32, i32)]) -> MetadataResponse {
        let partition = |(index, (leader, epoch)): (usize, &(i32, i32))| MetadataResponsePartition {
            partition_index: index as i32,
            leader_id: *leader,
            leader_epoch: *epoch,
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: "h".into(),
                port: 9,
                ..Default::default()
            }],
            controller_id: 1,
            topics: vec![MetadataResponseTopic {
                name: Some(topic.into()),
                partitions: leaders.iter().enumerate().map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn an_older_leader_epoch_is_ignored() {
        let cache = MetadataCache::new();
        cache.publish(&answer("t", &[(1, 5), (2, 5)]), true);
        let image = cache.publish(&answer("t", &[(3, 4), (3, 6)]), true);
        assert_eq!((image.leader("t", 0), image.leader("t", 1)), (Some(1), Some(3)));
        assert_eq!(image.version, 2);
        assert_eq!(image.leader("t", 2), None);
        assert_eq!(image.leader("t", -1), None);
    }

    #[test]
    fn a_topic_with_the_same_id_never_loses_partitions() {
        let cache = MetadataCache::new();
        let count = |id, partitions| {
            let mut answer = answer("t", &vec![(1, 0); partitions]);
            answer.topics[0].topic_id = Uuid::from_bytes([id; 16]);
            cache.publish(&answer, true).topic("t").unwrap().partitions.len()
        };
        assert_eq!([count(1, 3), count(1, 2), count(2, 2)], [3, 3, 2]);
        assert_eq!([count(0, 3), count(0, 2)], [3, 2], "an old broker reports no id");
    }

    #[test]
    fn partial_responses_are_merged_and_full_ones_replace_the_image() {
        let cache = MetadataCache::new();
        cache.publish(&answer("a", &[(1, 0)]), true);
        let image = cache.publish(&answer("b", &[(-1, 0)]), false);
        assert!(image.topic("a").is_some() && image.topic("b").is_some());
        assert_eq!(image.leader("b", 0), None, "-1 means that there is no leader");
        assert!(cache.publish(&answer("c", &[(1, 0)]), true).topic("a").is_none());
    }

    #[test]
    fn topic_errors_and_missing_partitions_are_reported() {
        let cache = MetadataCache::new();
        let mut bad = answer("t", &[(1, 0), (1, 0)]);
        bad.topics[0].partitions.remove(0);
        assert!(matches!(cache.publish(&bad, true).topics["t"], Err(ClientError::Malformed { .. })));
        let mut unknown = answer("t", &[]);
        unknown.topics[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
        let image = cache.publish(&unknown, true);
        assert!(image.topics["t"].as_ref().unwrap_err().is(ErrorCode::UnknownTopicOrPartition));
    }
}
