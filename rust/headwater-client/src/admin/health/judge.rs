//! Turns the answers of the nodes into a verdict, without any I/O.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::messages::metadata::MetadataResponsePartition;

use super::details::Details;
use super::survey::{Answer, Survey};
use super::{
    ClusterHealth, Loss, NodeHealth, NodeState, PartitionHealth, TopicHealth, Traffic, Verdict, counted,
};
use crate::metadata::Node;

/// The number of topics that a reason names.
const TOPICS_NAMED_MAX: usize = 3;

/// The nodes that can do their part for a partition.
#[derive(Default)]
struct Working {
    has_quorum: bool,
    /// The nodes that answer clients.
    serving: BTreeSet<i32>,
    /// Those of them that can also write.
    writing: BTreeSet<i32>,
    /// The nodes that cannot open their log of a partition, by the name of the partition.
    offline: BTreeMap<String, Vec<i32>>,
}

impl Working {
    /// Returns whether a node could open its log of a partition.
    fn has_log(&self, id: i32, topic: &str, partition: &MetadataResponsePartition) -> bool {
        let offline = self.offline.get(&format!("{topic}-{}", partition.partition_index));
        offline.is_none_or(|offline| !offline.contains(&id))
    }

    /// Returns whether a node can write its log of a partition.
    fn can_write(&self, id: i32, topic: &str, partition: &MetadataResponsePartition) -> bool {
        self.writing.contains(&id)
            && !partition.offline_replicas.contains(&id)
            && self.has_log(id, topic, partition)
    }
}

pub(super) fn judge(survey: &Survey<'_>, details: Details) -> ClusterHealth {
    let cluster = survey.source().and_then(|source| source.cluster.as_ref());
    let mut health = ClusterHealth {
        cluster_id: cluster.map(|cluster| cluster.cluster_id.clone()),
        controller: match &details.quorum {
            Some(quorum) => quorum.leader,
            None => cluster.map(|cluster| cluster.controller_id).filter(|id| *id >= 0),
        },
        voters: details.quorum.iter().flat_map(|quorum| quorum.voters.clone()).collect(),
        missing_permission: details.denied,
        ..ClusterHealth::default()
    };
    let has_quorum = details.quorum.as_ref().is_none_or(|quorum| quorum.leader.is_some());
    let mut working = Working { has_quorum, ..Working::default() };
    health.add_nodes(survey, &mut working);
    health.add_partitions(&details, &working);
    health.give_reasons(survey, &details, &working);
    health.moves = details.moves;
    health
}

/// Describes a quorum without a leader.
pub(super) fn missing_quorum(survey: &Survey<'_>) -> String {
    let voters = survey.voters();
    let silent = survey.silent_voters();
    let cause = match voters.len() {
        0 => "no controller answers".to_owned(),
        _ if silent.is_empty() => format!("its voters ({}) run, but cannot elect one", listed(voters)),
        _ if survey.has_majority() => {
            format!("the running voters cannot elect one without {}", nodes(&silent))
        }
        count => format!(
            "it needs {} of {}, and gets no answer from {}",
            count / 2 + 1,
            counted(count, "voter"),
            nodes(&silent)
        ),
    };
    format!("the metadata quorum has no leader: {cause}")
}

/// Returns the answer of a registered node, or its state and why there is no answer.
fn answer_of<'a>(
    survey: &'a Survey<'_>,
    node: &Node,
    cluster_id: Option<&str>,
) -> Result<&'a Answer, (NodeState, String)> {
    let unreachable = |reason| Err((NodeState::Unreachable, reason));
    let is_member = |answer: &Answer| answer.cluster_id().is_none_or(|id| Some(id) == cluster_id);
    // A node that starts has not registered its current address yet.
    let is_starting = |answer: &&Answer| {
        answer.node_id() == Some(node.id) && is_member(answer) && answer.waiting_for().is_some()
    };
    if let Some(answer) = survey.answers().find(is_starting) {
        return Ok(answer);
    }
    match survey.client.address_of(node).and_then(|address| survey.outcomes.get(&address)) {
        None => unreachable("it advertises no valid address".to_owned()),
        Some(Err(reason)) => unreachable(reason.clone()),
        Some(Ok(answer)) if !is_member(answer) => {
            let id = answer.cluster_id().unwrap_or_default();
            Err((NodeState::Foreign, format!("a broker of cluster {id} answers at its address")))
        }
        Some(Ok(answer)) => match answer.node_id().filter(|id| *id != node.id) {
            Some(other) => unreachable(format!("node {other} answers there")),
            None => Ok(answer),
        },
    }
}

fn new_node(address: String, answer: Result<&Answer, (NodeState, String)>, state: NodeState) -> NodeHealth {
    let status = answer.as_ref().ok().and_then(|answer| answer.status.as_ref());
    let problems = status.iter().flat_map(|status| &status.problems).map(ToString::to_string).collect();
    let losses = status.iter().flat_map(|status| &status.losses).map(|loss| Loss {
        description: loss.description.to_string(),
        age_seconds: loss.age_seconds.cast_unsigned(),
    });
    let losses = losses.collect();
    let traffic = status.and_then(|status| status.traffic.as_ref()).map(|totals| Traffic {
        records_in: totals.records_in.cast_unsigned(),
        bytes_in: totals.bytes_in.cast_unsigned(),
        bytes_out: totals.bytes_out.cast_unsigned(),
        produce_requests: totals.produce_requests.cast_unsigned(),
        produce_micros: totals.produce_micros.cast_unsigned(),
        flushes: totals.flushes.cast_unsigned(),
        flush_micros: totals.flush_micros.cast_unsigned(),
    });
    let response_micros = answer.as_ref().ok().and_then(|answer| answer.response_micros);
    let (state, detail) = match answer.map(Answer::waiting_for) {
        Err((state, reason)) => (state, Some(reason)),
        Ok(Some(wait)) => (NodeState::Starting, Some(format!("waiting for {wait}"))),
        Ok(None) => (state, None),
    };
    NodeHealth {
        id: None,
        address,
        state,
        rack: None,
        controller: false,
        voter: false,
        drained: false,
        detail,
        problems,
        losses,
        traffic,
        response_micros,
    }
}

impl ClusterHealth {
    fn add_nodes(&mut self, survey: &Survey<'_>, working: &mut Working) {
        let source = survey.source();
        let cluster = source.and_then(|source| source.cluster.as_ref());
        let status = source.and_then(|source| source.status.as_ref());
        for node in cluster.iter().flat_map(|cluster| &cluster.nodes) {
            let answer = answer_of(survey, node, self.cluster_id.as_deref());
            let is_fenced = cluster.is_some_and(|cluster| cluster.fenced.contains(&node.id));
            let reported = answer.as_ref().ok().and_then(|answer| answer.status.as_ref());
            let rejects_writes = reported.is_some_and(|status| status.rejects_writes);
            for partition in reported.iter().flat_map(|status| &status.offline) {
                working.offline.entry(partition.to_string()).or_default().push(node.id);
            }
            let state = match &answer {
                Ok(answer) if answer.is_isolated() => NodeState::Isolated,
                _ if is_fenced => NodeState::Fenced,
                _ => NodeState::Active,
            };
            let health = NodeHealth {
                id: Some(node.id),
                rack: node.rack.clone(),
                controller: self.controller == Some(node.id),
                voter: self.voters.contains(&node.id),
                drained: status.is_some_and(|status| status.drained.contains(&node.id)),
                ..new_node(format!("{}:{}", node.host, node.port), answer, state)
            };
            // Without a quorum, nothing fences an isolated node, and it keeps its partitions.
            let keeps_serving = health.state == NodeState::Isolated && !working.has_quorum && !is_fenced;
            if health.state == NodeState::Active || keeps_serving {
                working.serving.insert(node.id);
                if !rejects_writes {
                    working.writing.insert(node.id);
                }
            }
            self.nodes.push(health);
        }
        self.add_unregistered_nodes(survey);
    }

    /// Adds the bootstrap servers that run, but do not belong to the cluster.
    fn add_unregistered_nodes(&mut self, survey: &Survey<'_>) {
        for (address, outcome) in &survey.outcomes {
            let Ok(answer) = outcome else { continue };
            let address = address.to_string();
            let other_cluster = answer.cluster_id().filter(|id| Some(*id) != self.cluster_id.as_deref());
            let is_listed = |node: &NodeHealth| {
                node.address == address
                    || other_cluster.is_none() && node.id.is_some() && node.id == answer.node_id()
            };
            if self.nodes.iter().any(is_listed) || other_cluster.is_none() && answer.waiting_for().is_none() {
                continue;
            }
            let mut node = new_node(address, Ok(answer), NodeState::Foreign);
            node.detail = node.detail.or(other_cluster.map(|id| format!("it belongs to cluster {id}")));
            self.nodes.push(node);
        }
    }

    fn add_partitions(&mut self, details: &Details, working: &Working) {
        let adding: BTreeMap<(&str, i32), &[i32]> =
            details.moves.iter().map(|one| ((one.topic.as_str(), one.partition), &one.adding[..])).collect();
        let mut topics: Vec<_> =
            details.topics.iter().filter_map(|one| Some((one.name.as_deref()?, one))).collect();
        topics.sort_by_key(|(name, _)| *name);
        for (name, topic) in topics {
            let min_isr = details.min_isr.get(name).copied().unwrap_or(1);
            let mut sum = TopicHealth {
                name: name.to_owned(),
                partitions: topic.partitions.len(),
                ..TopicHealth::default()
            };
            for partition in &topic.partitions {
                let adding = adding.get(&(name, partition.partition_index)).copied();
                let condition = Condition::of(name, partition, adding.unwrap_or_default(), min_isr, working);
                let is_unwritable =
                    |id: &i32| working.serving.contains(id) && !working.can_write(*id, name, partition);
                let add = |count: &mut usize, list: &mut Vec<PartitionHealth>| {
                    *count += 1;
                    list.push(PartitionHealth {
                        topic: name.to_owned(),
                        partition: partition.partition_index,
                        leader: Some(partition.leader_id).filter(|id| *id >= 0),
                        replicas: partition.replica_nodes.clone(),
                        isr: partition.isr_nodes.clone(),
                        unwritable: partition.replica_nodes.iter().copied().filter(is_unwritable).collect(),
                    });
                };
                match condition {
                    Condition::InSync => {}
                    Condition::Leaderless => add(&mut sum.leaderless, &mut self.leaderless),
                    Condition::UnderReplicated => add(&mut sum.under_replicated, &mut self.under_replicated),
                    Condition::BelowMinIsr => {
                        add(&mut sum.below_min_isr, &mut self.below_min_isr);
                        add(&mut sum.under_replicated, &mut self.under_replicated);
                    }
                }
                if adding.is_some() {
                    sum.moving += 1;
                }
            }
            self.partitions += sum.partitions;
            self.topics.push(sum);
        }
    }

    fn give_reasons(&mut self, survey: &Survey<'_>, details: &Details, working: &Working) {
        let mut fatal = Vec::new();
        if survey.answers().next().is_none() {
            let failures = survey.outcomes.iter().filter_map(|(address, outcome)| {
                outcome.as_ref().err().map(|reason| format!("{address} ({reason})"))
            });
            fatal.push(format!("no server answers at {}", failures.collect::<Vec<_>>().join(", ")));
        } else if !working.has_quorum {
            fatal.push(missing_quorum(survey));
        } else if working.serving.is_empty() {
            fatal.push("no node serves clients".to_owned());
        }
        fatal.extend(self.partition_reason("without a leader", |topic| topic.leaderless));
        fatal.extend(
            self.partition_reason("with too few in-sync replicas for writes", |topic| topic.below_min_isr),
        );
        let mut minor = self.node_reasons(working);
        let is_broker = |id: &&i32| {
            self.nodes.iter().any(|node| node.id == Some(**id) && node.state != NodeState::Active)
        };
        let silent = details.quorum.iter().flat_map(|quorum| &quorum.silent).filter(|id| !is_broker(id));
        minor.extend(silent.map(|id| format!("voter {id} does not follow the metadata quorum")));
        minor.extend(
            self.partition_reason("under-replicated", |topic| topic.under_replicated - topic.below_min_isr),
        );
        if let Some(error) = &details.failure {
            minor.push(format!("the state of the partitions is unknown: {error}"));
        }
        self.verdict = match (fatal.is_empty(), minor.is_empty()) {
            (false, _) => Verdict::Unavailable,
            (true, false) => Verdict::Degraded,
            (true, true) if details.denied.is_some() => Verdict::Unknown,
            (true, true) => Verdict::Healthy,
        };
        if let Some(permission) = details.denied {
            minor.push(format!("the check is incomplete without the permission `{permission}`"));
        }
        self.reasons = [fatal, minor].concat();
    }

    fn node_reasons(&self, working: &Working) -> Vec<String> {
        let mut reasons = Vec::new();
        for node in &self.nodes {
            let name = node.name();
            let state = node.state;
            reasons.extend(node.problems.iter().map(|problem| format!("{name}: {problem}")));
            match (state, &node.detail) {
                (NodeState::Active, _) => {}
                (NodeState::Isolated, _) if !working.has_quorum => {}
                (NodeState::Isolated, _) => {
                    reasons.push(format!("{name} is cut off from the metadata quorum"))
                }
                (NodeState::Unreachable, _) | (_, None) => reasons.push(format!("{name} is {state}")),
                (_, Some(detail)) => reasons.push(format!("{name} is {state} ({detail})")),
            }
        }
        reasons
    }

    /// Describes the partitions that `count` counts, if there are any.
    fn partition_reason(&self, condition: &str, count: impl Fn(&TopicHealth) -> usize) -> Option<String> {
        let mut affected: Vec<&TopicHealth> = self.topics.iter().filter(|topic| count(topic) > 0).collect();
        // The topics of users come before the internal ones.
        affected.sort_by_key(|topic| topic.name.starts_with('_'));
        let topics = match affected.len() {
            0 => return None,
            1..=TOPICS_NAMED_MAX => listed(affected.iter().map(|topic| &topic.name)),
            topics => counted(topics, "topic"),
        };
        let partitions: usize = affected.into_iter().map(count).sum();
        Some(format!("{partitions} of {} {condition} ({topics})", counted(self.partitions, "partition")))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    InSync,
    UnderReplicated,
    BelowMinIsr,
    Leaderless,
}

impl Condition {
    fn of(
        topic: &str,
        partition: &MetadataResponsePartition,
        adding: &[i32],
        min_isr: usize,
        working: &Working,
    ) -> Condition {
        let works = |id: &i32| working.can_write(*id, topic, partition);
        let in_sync: Vec<i32> = partition.isr_nodes.iter().copied().filter(works).collect();
        let fails_over = partition.leader_id >= 0 && working.has_quorum && !in_sync.is_empty();
        let expected =
            partition.replica_nodes.iter().filter(|id| !adding.contains(id) || in_sync.contains(id));
        let expected = expected.count();
        let is_led = working.serving.contains(&partition.leader_id)
            && working.has_log(partition.leader_id, topic, partition);
        if !is_led && !fails_over {
            Condition::Leaderless
        } else if in_sync.len() < min_isr.min(expected) {
            Condition::BelowMinIsr
        } else if in_sync.len() < expected {
            Condition::UnderReplicated
        } else {
            Condition::InSync
        }
    }
}

fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn nodes(ids: &[i32]) -> String {
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, listed(ids))
}
