//! Cluster metadata (topics, partitions, configs, brokers, producer ids, users, ACLs and quotas), replicated by a raft
//! quorum.
//!
//! ```text
//!   command ──▶ decide ──▶ records ──▶ propose ──▶ commit ──▶ replay ──▶ image ──▶ reply
//!              (pure, on    (ours, on     (one raft   (fsync on   (the only    (immutable,
//!              the leader)   disk and      entry per    a majority)  thing that   swapped whole,
//!                            wire)         batch)                    changes it)  lock-free to read)
//! ```
//!
//! * `command` lists all operations that change the metadata, as data. Any node accepts a command and sends it to the
//!   leader.
//! * `decide` has one manager per concern. A manager takes an image and a request and returns records, or an error with
//!   a Kafka code. It changes nothing and reads no clock.
//! * `records` is the format of metadata on disk and between nodes, versioned per record. The raft library's own
//!   serialization is not used, so that upgrading the library never changes the data format.
//! * `image` is the state: small images behind `Arc`, joined in one [`MetadataImage`]. Only replaying a record creates
//!   a new one, during recovery as well as in normal operation.
//! * `quorum` is the only module that depends on openraft: log store, state machine, snapshots, members.
//! * `decider` and `cluster_monitor` are the leader's tasks: one executes commands, the other monitors the brokers.
//! * [`Controller`] is the public API. Every operation answers after its records are committed *and* replayed on the
//!   node that was called, so the caller finds the result in [`Controller::image`].
//!
//! Deliberately absent: client requests and their versions, the list of configuration keys (see [`ConfigPolicy`]),
//! partition logs, connections (see [`Transport`]), authorization.

mod cluster_monitor;
mod command;
mod controller;
mod decide;
mod decider;
mod draft;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
mod image;
mod peer;
mod quorum;
mod records;
mod transport;

pub use cluster_monitor::lease_of_leaders;
pub use controller::{Controller, ControllerOptions, METADATA_DIRECTORY, MemberView, Owner};
pub use decide::brokers::BrokerRegistration;
pub use decide::configs::{
    AcceptAnyConfig, ConfigChange, ConfigOperation, ConfigOperationKind, ConfigPolicy,
};
pub use decide::demotions::NodeReport;
pub use decide::election::Election;
pub use decide::isr::{AlterPartition, IsrMember, LostReplica};
pub use decide::members::{JoiningNode, Membership, only_copies};
pub use decide::mirrors::{AlterMirror, MirrorStep, MirrorStepKind};
pub use decide::names::check as check_topic_name;
pub use decide::producer_ids::PRODUCER_ID_BLOCK_SIZE;
pub use decide::reassign::{Reassignment, ReplicaTarget};
pub use decide::recovery::is_newly_recovered;
pub use decide::restore::{LastRun, TakeOver};
pub use decide::topics::{
    NewPartitions, NewTopic, PARTITIONS_PER_REQUEST_MAX, PartitionAssignment, TopicRef, TopicSummary,
};
pub use decide::voters::VOTERS_SETTING;
pub use decider::OnDecision;
pub use error::{
    AccessError, BrokerError, ConfigError, ElectionError, FeatureError, JoinError, OpenError, PartitionError,
    ProducerIdError, ProposeError, TopicError,
};
pub use image::{
    BrokerImage, BrokersImage, ConfigsImage, DRAINED_SETTING, FeaturesImage, METADATA_FEATURE,
    METADATA_LEVEL_FIRST, METADATA_LEVEL_FLUSH_REPORTS, METADATA_LEVEL_MAX, METADATA_LEVEL_RETENTION_GROUPS,
    MetadataImage, MirrorsImage, NO_LEADER, PartitionImage, TopicChange, TopicImage, TopicsImage,
};
pub use peer::{MemberProgress, PeerError, QuorumView};
pub use quorum::{Standing, Status, Survivor, metadata_before_recovery};
pub use records::{BrokerState, ConfigResource, ConfigResourceKind, Demotion, Endpoint};
pub use transport::{Answer, Lane, NoTransport, Peer, Transport, TransportError, probe_until_certain};
