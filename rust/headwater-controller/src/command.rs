//! All operations that change the metadata, as data.
//!
//! The leader of the metadata quorum executes commands. Any node accepts one and forwards it, so commands and their
//! replies have an encoding: a version byte, then postcard. A released variant never changes; a new format is a new
//! variant at the end.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use headwater_access::{AccessRequest, Acl};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::oneshot;

use crate::decide::access;
use crate::decide::brokers::{self, BrokerEpoch, BrokerRegistration};
use crate::decide::configs::{self, ConfigChange};
use crate::decide::demotions;
use crate::decide::election::{self, Election};
use crate::decide::features;
use crate::decide::isr::{self, AlterPartition, LostReplica};
use crate::decide::members::{self, JoiningNode, Membership};
use crate::decide::mirrors::{self, AlterMirror, MirrorStep};
use crate::decide::producer_ids;
use crate::decide::reassign::{self, Reassignment};
use crate::decide::recovery;
use crate::decide::restore::{self, TakeOver};
use crate::decide::topics::{self, NewPartitions, NewTopic, TopicRef, TopicSummary};
use crate::draft::Draft;
use crate::error::{
    AccessError, BrokerError, ConfigError, ElectionError, FeatureError, JoinError, PartitionError,
    ProducerIdError, ProposeError, TopicError,
};
use crate::records::Demotion;
use crate::records::{BrokerState, MetadataRecord};

/// The version of the encoding.
const VERSION: u8 = 1;
/// The maximum number of partitions that one command moves back to their preferred leaders.
pub(crate) const PREFERRED_AT_ONCE_MAX: usize = 500;

/// A change requested by a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    Join(JoiningNode),
    RegisterBroker(BrokerRegistration),
    SetBrokerState { node_id: i32, epoch: i64, state: BrokerState },
    UnregisterBroker { node_id: i32 },
    CreateTopics { topics: Vec<NewTopic>, validate_only: bool },
    DeleteTopics(Vec<TopicRef>),
    CreatePartitions { requests: Vec<NewPartitions>, validate_only: bool },
    Reassign(Vec<Reassignment>),
    AlterConfigs { changes: Vec<ConfigChange>, validate_only: bool },
    AllocateProducerIds { node_id: i32, broker_epoch: i64 },
    AlterPartitions(Vec<AlterPartition>),
    ReportLost { node_id: i32, broker_epoch: i64, replicas: Vec<LostReplica> },
    PreferLeaders,
    UpdateFeature { name: String, level: i16 },
    ElectLeaders { election: Election, partitions: Vec<(String, i32)> },
    Rejoin(JoiningNode),
    Activate { node_id: i32, epoch: i64, behind: BTreeSet<(Uuid, i32)> },
    TakeOver { node_id: i32, broker_epoch: i64, requests: Vec<TakeOver> },
    ElectMissingLeaders,
    AlterAccess { requests: Vec<AccessRequest>, validate_only: bool },
    AlterMirror(AlterMirror),
    CompleteMirrorSteps(Vec<MirrorStep>),
    Demote(Vec<(i32, Demotion)>),
}

/// The reply to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Joined(Result<Membership, JoinError>),
    Broker(Result<(), BrokerError>),
    Topics(Vec<Result<TopicSummary, TopicError>>),
    Configs(Vec<Result<(), ConfigError>>),
    ProducerIds(Result<Range<i64>, ProducerIdError>),
    Partitions(Vec<Result<(), PartitionError>>),
    /// How many partitions have a new leader.
    Preferred(usize),
    Feature(Result<(), FeatureError>),
    Elections(Vec<Result<(), ElectionError>>),
    /// The ACLs that each request has removed.
    Access(Vec<Result<Vec<Acl>, AccessError>>),
}

/// A queued command.
pub(crate) struct Submission {
    pub(crate) request_id: RequestId,
    pub(crate) command: Arc<Command>,
    pub(crate) answer: oneshot::Sender<Result<Decided, ProposeError>>,
}

/// The result of a command: the reply, which is valid for every image from `index` on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decided {
    pub(crate) index: u64,
    pub(crate) reply: Reply,
}

impl Command {
    /// Returns whether executing the command twice could have another result than executing it once.
    pub(crate) fn must_run_once(&self) -> bool {
        match self {
            Command::CreateTopics { validate_only, .. }
            | Command::CreatePartitions { validate_only, .. }
            | Command::AlterConfigs { validate_only, .. }
            | Command::AlterAccess { validate_only, .. } => !validate_only,
            Command::DeleteTopics(_) | Command::Reassign(_) | Command::UnregisterBroker { .. } => true,
            // The other commands are safe to repeat: they compare an epoch, an incarnation or a directory, or at worst
            // waste a block of ids. If an election is repeated, the reply is that it was not needed.
            _ => false,
        }
    }

    /// Returns the broker that is fenced, stopped or restarted by the command.
    pub(crate) fn leaving_broker(&self) -> Option<i32> {
        match self {
            Command::RegisterBroker(request) => Some(request.node_id),
            Command::SetBrokerState { node_id, state, .. } if *state != BrokerState::Active => Some(*node_id),
            _ => None,
        }
    }

    /// Executes the command: adds the resulting records to the draft.
    pub(crate) fn decide(&self, draft: &mut Draft) -> Reply {
        match self {
            Command::Join(node) => joined(members::join(draft.image(), node), draft),
            Command::Rejoin(node) => joined(recovery::rejoin(draft.image(), node), draft),
            Command::RegisterBroker(request) => {
                let decided = brokers::register(draft.image(), draft.policy(), request, draft.silent());
                broker_changed(decided, draft)
            }
            Command::SetBrokerState { node_id, epoch, state } => {
                let broker = BrokerEpoch { node_id: *node_id, epoch: *epoch };
                let decided =
                    brokers::set_state(draft.image(), draft.policy(), broker, *state, draft.silent());
                broker_changed(decided, draft)
            }
            Command::UnregisterBroker { node_id } => {
                let decided = brokers::unregister(draft.image(), draft.policy(), *node_id);
                broker_changed(decided, draft)
            }
            Command::CreateTopics { topics, validate_only } => create_topics(draft, topics, *validate_only),
            Command::DeleteTopics(topics) => Reply::Topics(each(draft, topics, false, |draft, topic| {
                let (records, topic) = topics::delete(draft.image(), topic)?;
                draft.take(records);
                Ok(TopicSummary::from(&*topic))
            })),
            Command::CreatePartitions { requests, validate_only } => {
                Reply::Topics(each(draft, requests, *validate_only, |draft, request| {
                    mirrors::check_can_grow(draft.image(), &request.topic)?;
                    draft.take(topics::add_partitions(draft.image(), request)?);
                    summary(draft, &request.topic)
                }))
            }
            Command::Reassign(requests) => Reply::Topics(each(draft, requests, false, change_replicas)),
            Command::AlterConfigs { changes, validate_only } => {
                Reply::Configs(each(draft, changes, *validate_only, alter_config))
            }
            Command::AlterAccess { requests, validate_only } => {
                Reply::Access(each(draft, requests, *validate_only, alter_access))
            }
            Command::AllocateProducerIds { node_id, broker_epoch } => {
                Reply::ProducerIds(allocate_producer_ids(draft, *node_id, *broker_epoch))
            }
            Command::AlterPartitions(requests) => {
                Reply::Partitions(each(draft, requests, false, |draft, request| {
                    draft.take(isr::alter(draft.image(), request)?.into_iter().collect());
                    Ok(())
                }))
            }
            Command::ReportLost { node_id, broker_epoch, replicas } => {
                let node = BrokerEpoch { node_id: *node_id, epoch: *broker_epoch };
                Reply::Partitions(each(draft, replicas, false, |draft, lost| {
                    let change = isr::report_lost(draft.image(), draft.policy(), node, lost)?;
                    draft.take(change.into_iter().collect());
                    Ok(())
                }))
            }
            Command::AlterMirror(request) => Reply::Topics(vec![alter_mirror(draft, request)]),
            Command::CompleteMirrorSteps(steps) => complete_mirror_steps(draft, steps),
            Command::Demote(demoted) => {
                draft.take(demotions::apply(draft.image(), draft.policy(), demoted));
                Reply::Broker(Ok(()))
            }
            Command::PreferLeaders => {
                let records = election::prefer(draft.image(), draft.policy(), PREFERRED_AT_ONCE_MAX);
                let count = records.len();
                draft.take(records);
                Reply::Preferred(count)
            }
            Command::UpdateFeature { name, level } => Reply::Feature(update_feature(draft, name, *level)),
            Command::ElectLeaders { election, partitions } => {
                Reply::Elections(each(draft, partitions, false, |draft, (topic, index)| {
                    draft.take(vec![election::requested(draft.image(), *election, topic, *index)?]);
                    Ok(())
                }))
            }
            Command::ElectMissingLeaders => {
                draft.take(election::elect_missing(draft.image(), draft.policy()));
                Reply::Broker(Ok(()))
            }
            Command::Activate { node_id, epoch, behind } => {
                let broker = BrokerEpoch { node_id: *node_id, epoch: *epoch };
                let decided = restore::activate(draft.image(), draft.policy(), broker, behind);
                broker_changed(decided, draft)
            }
            Command::TakeOver { node_id, broker_epoch, requests } => {
                let broker = BrokerEpoch { node_id: *node_id, epoch: *broker_epoch };
                Reply::Partitions(each(draft, requests, false, |draft, request| {
                    draft.take(restore::take_over(draft.image(), broker, request)?.into_iter().collect());
                    Ok(())
                }))
            }
        }
    }
}

fn joined(decided: Result<(Vec<MetadataRecord>, Membership), JoinError>, draft: &mut Draft) -> Reply {
    match decided {
        Ok((records, membership)) => {
            draft.take(records);
            Reply::Joined(Ok(membership))
        }
        Err(error) => Reply::Joined(Err(error)),
    }
}

fn broker_changed(decided: Result<Vec<MetadataRecord>, BrokerError>, draft: &mut Draft) -> Reply {
    match decided {
        Ok(records) => {
            draft.take(records);
            Reply::Broker(Ok(()))
        }
        Err(error) => Reply::Broker(Err(error)),
    }
}

fn allocate_producer_ids(
    draft: &mut Draft,
    node_id: i32,
    broker_epoch: i64,
) -> Result<Range<i64>, ProducerIdError> {
    let (record, block) = producer_ids::allocate(draft.image(), node_id, broker_epoch)?;
    draft.take(vec![record]);
    Ok(block)
}

fn update_feature(draft: &mut Draft, name: &str, level: i16) -> Result<(), FeatureError> {
    if let Some(record) = features::update(draft.image(), name, level)? {
        draft.take(vec![record]);
    }
    Ok(())
}

fn create_topics(draft: &mut Draft, topics: &[NewTopic], validate_only: bool) -> Reply {
    let partitions = topics.iter().map(NewTopic::partition_count).fold(0, usize::saturating_add);
    if partitions > topics::PARTITIONS_PER_REQUEST_MAX {
        return Reply::Topics(topics.iter().map(|_| Err(topics::too_many(partitions))).collect());
    }
    Reply::Topics(each(draft, topics, validate_only, |draft, request| {
        let records = topics::create(draft.image(), draft.policy(), request, draft.new_id())?;
        draft.take(records);
        summary(draft, &request.name)
    }))
}

fn change_replicas(draft: &mut Draft, request: &Reassignment) -> Result<TopicSummary, TopicError> {
    let records = reassign::reassign(draft.image(), draft.policy(), request)?;
    let has_other_minimum = records.iter().any(|record| matches!(record, MetadataRecord::MinInsync(_)));
    draft.take(records);
    if has_other_minimum {
        draft.take(reassign::complete_waiting(draft.image()));
    }
    summary(draft, &request.topic)
}

fn alter_config(draft: &mut Draft, change: &ConfigChange) -> Result<(), ConfigError> {
    let records = configs::alter(draft.image(), draft.policy(), change)?;
    draft.take(records);
    if change.operations.iter().any(|operation| operation.key == configs::MIN_INSYNC_REPLICAS) {
        draft.take(configs::refresh_min_insync(draft.image(), draft.policy(), &change.resource));
        draft.take(reassign::complete_waiting(draft.image()));
    }
    Ok(())
}

fn alter_access(draft: &mut Draft, request: &AccessRequest) -> Result<Vec<Acl>, AccessError> {
    let (records, removed) = access::alter(draft.image(), request)?;
    draft.take(records);
    Ok(removed)
}

fn alter_mirror(draft: &mut Draft, request: &AlterMirror) -> Result<TopicSummary, TopicError> {
    draft.take(mirrors::alter(draft.image(), draft.policy(), request, draft.new_id())?);
    summary(draft, &request.topic)
}

fn complete_mirror_steps(draft: &mut Draft, steps: &[MirrorStep]) -> Reply {
    for step in steps {
        draft.take(mirrors::complete(draft.image(), step).unwrap_or_default());
    }
    Reply::Broker(Ok(()))
}

fn summary(draft: &Draft, name: &str) -> Result<TopicSummary, TopicError> {
    let topic = draft.image().topics.by_name(name);
    topic.map(|topic| TopicSummary::from(&**topic)).ok_or_else(|| TopicError::UnknownName(name.to_owned()))
}

/// Handles requests one after the other, each based on the results of those before it. A failed request does not affect
/// the others.
fn each<I, T, X>(
    draft: &mut Draft,
    requests: &[I],
    validate_only: bool,
    mut decide: impl FnMut(&mut Draft, &I) -> Result<T, X>,
) -> Vec<Result<T, X>> {
    let mut scratch = validate_only.then(|| draft.scratch());
    let draft = scratch.as_mut().unwrap_or(draft);
    requests.iter().map(|request| decide(draft, request)).collect()
}

/// Encodes a command or a reply.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, ProposeError> {
    let mut bytes = vec![VERSION];
    postcard::to_extend(value, &mut bytes).map_err(|error| ProposeError::Defect(error.to_string()))?;
    Ok(bytes)
}

/// Decodes what [`encode`] returned; `None` for the encoding of a newer version.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match bytes {
        [VERSION, body @ ..] => postcard::from_bytes(body).ok(),
        _ => None,
    }
}

/// The id of one change request, which stays the same when the request is repeated.
pub(crate) type RequestId = Uuid;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_replies_round_trip() {
        let command = Command::CreateTopics { topics: vec![NewTopic::new("a", 3, 2)], validate_only: false };
        assert_eq!(decode::<Command>(&encode(&command).unwrap()), Some(command));
        let reply =
            Reply::Topics(vec![Err(TopicError::Propose(ProposeError::NotLeader { leader: Some(3) }))]);
        assert_eq!(decode::<Reply>(&encode(&reply).unwrap()), Some(reply));
        assert_eq!(decode::<Command>(&[VERSION + 1, 0]), None);
        assert_eq!(decode::<Command>(&[VERSION, 200]), None, "a variant of a newer version");
        assert_eq!(decode::<Command>(&[]), None);
    }
}
