//! Arguments and results of the admin calls.

use std::collections::BTreeMap;

use headwater_record::{TopicPartition, Uuid};

use crate::metadata::{Node, PartitionMetadata};

/// A topic to be created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// How many partitions; `None` is the broker's default (`num.partitions`).
    pub partitions: Option<i32>,
    /// How many replicas; `None` is the broker's default.
    pub replication_factor: Option<i16>,
    /// Replicas per partition; the two fields above must be `None` then.
    pub assignment: BTreeMap<i32, Vec<i32>>,
    /// Topic settings.
    pub configs: BTreeMap<String, String>,
}

/// The new partition count of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewPartitions {
    /// The new total, including existing partitions.
    pub count: i32,
    /// Replicas of each added partition; `None` leaves the choice to the controller.
    pub assignment: Option<Vec<Vec<i32>>>,
}

impl From<i32> for NewPartitions {
    fn from(count: i32) -> Self {
        Self { count, assignment: None }
    }
}

/// A topic just created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Its id; zero from brokers before 2.8.
    pub topic_id: Uuid,
    /// How many partitions; -1 if the broker does not report it.
    pub partitions: i32,
    /// How many replicas; -1 if the broker does not report it.
    pub replication_factor: i16,
    /// Its settings, if the broker reports them.
    pub configs: Vec<ConfigEntry>,
}

/// A topic with its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    /// Its name.
    pub name: String,
    /// Its id.
    pub topic_id: Uuid,
    /// Whether it belongs to the broker itself.
    pub internal: bool,
    /// Its partitions by index.
    pub partitions: Vec<PartitionMetadata>,
}

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListing {
    /// Its name.
    pub name: String,
    /// Its id.
    pub topic_id: Uuid,
    /// Whether it belongs to the broker itself.
    pub internal: bool,
}

/// The brokers of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Node id of the controller, -1 if unknown.
    pub controller_id: i32,
    /// Brokers by node id.
    pub nodes: Vec<Node>,
    /// Ids of the nodes that are registered but not active, such as stopped ones.
    pub fenced: Vec<i32>,
}

/// A resource that has settings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResource {
    /// A topic.
    Topic(String),
    /// A broker by node id; `None` is the default of all brokers.
    Broker(Option<i32>),
    /// A consumer group.
    Group(String),
}

impl std::fmt::Display for ConfigResource {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(name) => write!(formatter, "topic {name}"),
            Self::Broker(Some(id)) => write!(formatter, "broker {id}"),
            Self::Broker(None) => formatter.write_str("all brokers"),
            Self::Group(name) => write!(formatter, "group {name}"),
        }
    }
}

/// One setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// Its value; `None` if sensitive or unset.
    pub value: Option<String>,
    /// Where the value comes from, as Kafka's number (1 topic, 2 dynamic broker, 4 static broker, 5 default, …).
    pub source: i8,
    /// Whether it cannot be changed.
    pub read_only: bool,
    /// Whether the value is secret.
    pub sensitive: bool,
    /// The type, as Kafka's number (1 boolean, 2 string, 3 int, 5 long, 7 list, …); 0 if the broker did not report it.
    pub config_type: i8,
    /// Its documentation, if requested and available.
    pub documentation: Option<String>,
    /// Values that apply if this one is removed, nearest first: name, value, source.
    pub synonyms: Vec<(String, Option<String>, i8)>,
}

impl ConfigEntry {
    /// Returns whether the value is the default.
    pub fn is_default(&self) -> bool {
        self.source == 5
    }
}

/// A change of one setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the value.
    Set(String, String),
    /// Resets the setting to its default.
    Delete(String),
    /// Adds to a list.
    Append(String, String),
    /// Removes from a list.
    Subtract(String, String),
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// Its id.
    pub group_id: String,
    /// `consumer`, `connect`, … or empty.
    pub protocol_type: String,
    /// `Stable`, `Empty`, …; empty from old brokers.
    pub state: String,
    /// `classic`, `consumer`, …; empty from old brokers.
    pub group_type: String,
}

impl GroupListing {
    /// Returns whether it is a share group.
    pub fn is_share(&self) -> bool {
        self.group_type.eq_ignore_ascii_case(GroupType::Share.name())
    }
}

/// The protocol with which the members of a group divide their work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// One member assigns the partitions.
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
    /// The members share partitions, and acknowledge single records (KIP-932).
    Share,
    /// The coordinator assigns the tasks of Kafka Streams (KIP-1071). Only Apache Kafka has these groups.
    Streams,
}

impl GroupType {
    /// Returns Kafka's name, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// A group and its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// Its id.
    pub group_id: String,
    /// Its type.
    pub group_type: GroupType,
    /// Rises when members, subscriptions or topics change; `None` for a classic group.
    pub epoch: Option<i32>,
    /// `Stable`, `Empty` or `Dead`. During a rebalance, a classic group is `PreparingRebalance` or
    /// `CompletingRebalance`, and others are `Assigning` or `Reconciling`. A streams group can be `NotReady`.
    pub state: String,
    /// `consumer`, `connect`, … or empty.
    pub protocol_type: String,
    /// The assignment strategy in use.
    pub protocol: String,
    /// The broker that coordinates it.
    pub coordinator: Option<Node>,
    /// Its members.
    pub members: Vec<MemberDescription>,
}

/// Identifies a member of a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberName {
    /// By its member id, which the coordinator assigned.
    Id(String),
    /// By the `group.instance.id` of a static member (KIP-345).
    Instance(String),
}

impl std::fmt::Display for MemberName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Id(id) => write!(formatter, "member {id}"),
            Self::Instance(id) => write!(formatter, "static member {id}"),
        }
    }
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub group_instance_id: Option<String>,
    /// Its client id.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// Its partitions, sorted; empty if the group does not assign partitions, such as one of Kafka Connect.
    pub assignment: Vec<TopicPartition>,
    /// The protocol that it uses. During a migration, groups of other types also have classic members.
    pub member_type: GroupType,
    /// The epoch of the group that it has reached; `None` in a classic group.
    pub epoch: Option<i32>,
    /// The partitions that it will have after the rebalance, sorted; `None` in classic and share groups.
    pub target_assignment: Option<Vec<TopicPartition>>,
}

/// Which offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first retained one.
    Earliest,
    /// The one after the last visible record.
    Latest,
    /// The first record at or after this time, in milliseconds since the epoch.
    AtTime(i64),
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// The first one on the leader's local disks (KIP-405).
    EarliestLocal,
    /// The last one in remote storage (KIP-1005).
    LatestTiered,
}
