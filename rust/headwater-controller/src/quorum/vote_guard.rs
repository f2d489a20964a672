//! Keeps a directory that was restored from a backup from electing a leader that lacks committed entries.
//!
//! Raft assumes that a member never forgets what it has acknowledged. A restored member has forgotten entries, and
//! cannot detect that by itself. So a starting member asks the others what they know, until its broker has registered:
//!
//! * It only supports a candidate, including itself, that has every entry that one of them knows to be committed.
//! * If one of them knows a later registration of this node, the directory is outdated. Entries may then be committed
//!   that only one other voter has, so it waits for all voters, and supports the longest log.
//!
//! If the others have elected a leader, the member follows it at once. If the restored members are a majority and reach
//! no other node, they cannot detect the restore, and elect a leader among themselves. The other nodes then stop
//! instead of giving up committed entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_record::Uuid;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::message::Request;
use super::types::{RaftLogId, RaftVote, TypeConfig};
use super::{Quorum, QuorumLeader};
use crate::command;
use crate::decide::brokers::BrokerRegistration;
use crate::image::MetadataImage;
use crate::peer::history_message;
use crate::records::RecordError;
use crate::transport::{Lane, Transport};

/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a candidate that has not answered gets no vote. This node may not know its current address.
const UNKNOWN_CANDIDATE_DELAY: Duration = Duration::from_secs(2);
/// How long the other nodes get to start before a wait is reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// How long to wait for the other nodes if the operator has accepted a loss. Only the running voters count after that.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// The term and the index of an entry, in the order in which raft compares logs.
type Position = Option<(u64, u64)>;

fn position(id: Option<RaftLogId>) -> Position {
    id.map(|id| (id.leader_id.term, id.index))
}

/// Returns whether two leaders were elected in the same term. That can only happen if a voter has forgotten its vote.
fn are_rivals(one: RaftVote, other: RaftVote) -> bool {
    let is_same_term = one.leader_id.term == other.leader_id.term;
    one.committed && other.committed && is_same_term && one.leader_id.voted_for != other.leader_id.voted_for
}

/// What a member knows about the past of the cluster, and of the node that asks.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct History {
    raft_id: u64,
    node_id: i32,
    last: Position,
    committed: Position,
    /// The raft id, the epoch and the incarnation of the last registration of the node that asks.
    registration: Option<(u64, i64, Uuid)>,
    /// The epoch and the incarnation of the last registration of the member that answers.
    own_registration: Option<(i64, Uuid)>,
}

impl History {
    /// Returns whether the member has registered at an index at which `image` has another entry. Raft cannot see this
    /// if restored members have used a term for the second time.
    fn contradicts(&self, image: &MetadataImage) -> bool {
        let both = self.own_registration.zip(image.brokers.get(self.node_id));
        both.is_some_and(|((epoch, incarnation), known)| {
            (known.epoch..=image.index.cast_signed()).contains(&epoch) && known.incarnation != incarnation
        })
    }
}

/// The candidates that a starting member may vote for.
#[derive(Debug, Default)]
pub(super) struct VoteGuard {
    can_vote: bool,
    /// The shortest log that a candidate may have.
    required: Position,
    /// The members that have answered.
    heard: BTreeSet<u64>,
    /// When each of the other members first asked for a vote.
    unknown_since: BTreeMap<u64, Instant>,
}

/// What a starting member has learned in all rounds.
#[derive(Debug, Default)]
struct Evidence {
    is_outdated: bool,
    /// The newest committed entry, and a node that has it.
    committed: (Position, i32),
}

impl Quorum {
    /// Answers the question of the starting node `node_id`.
    pub(crate) fn history(&self, node_id: i32) -> History {
        let image = self.published.load();
        History {
            raft_id: self.identity.raft_id,
            node_id: self.identity.node_id,
            committed: position(self.wal.committed()),
            last: position(self.wal.status().last),
            registration: image
                .brokers
                .get(node_id)
                .map(|known| (known.raft_id, known.epoch, known.incarnation)),
            own_registration: image
                .brokers
                .get(self.identity.node_id)
                .map(|own| (own.epoch, own.incarnation)),
        }
    }

    /// See `Controller::guard_vote`. Returns why this node cannot follow the quorum.
    pub(crate) async fn guard_vote(
        &self,
        transport: &dyn Transport,
        registration: &BrokerRegistration,
        report: impl Fn(String),
    ) -> String {
        let BrokerRegistration { node_id, raft_id, ref last_run, accepts_data_loss, .. } = *registration;
        let give_up_at = self.env.now() + GIVE_UP_AFTER;
        let report_at = if accepts_data_loss { give_up_at } else { self.env.now() + REPORT_AFTER };
        let has_lost_entries =
            self.wal.status().last.is_some_and(|last| last.index < last_run.metadata_index);
        let mut evidence = Evidence { is_outdated: has_lost_entries, ..Evidence::default() };
        loop {
            if let Some(defect) = self.published.defect() {
                return defect.to_string();
            }
            let mut answers = self.ask_members(transport).await;
            let image = self.published.load();
            if answers.iter().any(|answer| answer.contradicts(&image)) {
                return RecordError::LeaderIsBehind(image.index).to_string();
            }
            answers.push(self.history(node_id));
            for answer in &answers {
                evidence.committed = evidence.committed.max((answer.committed, answer.node_id));
                evidence.is_outdated |= answer.registration.is_some_and(|(member, epoch, incarnation)| {
                    member == raft_id && last_run.precedes(epoch, incarnation)
                });
            }
            if accepts_data_loss && self.env.now() >= give_up_at {
                let members = self.members();
                let votes =
                    |answer: &&History| members.get(&answer.raft_id).is_some_and(|member| member.is_voter);
                let newest =
                    answers.iter().filter(votes).map(|answer| (answer.committed, answer.node_id)).max();
                evidence = Evidence { is_outdated: false, committed: newest.unwrap_or_default() };
            }
            if let Some(wait) = self.restrict_vote(&evidence, &answers).await
                && self.env.now() >= report_at
                && self.leader() == QuorumLeader::Unknown
            {
                report(wait);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn ask_members(&self, transport: &dyn Transport) -> Vec<History> {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = members.nodes().filter(|(_, member)| member.node_id != self.identity.node_id);
        let peers: Vec<_> = others.map(|(_, member)| self.published.peer(member)).collect();
        let Ok(message) = history_message(self.identity.node_id) else { return Vec::new() };
        let calls = peers.iter().map(|peer| {
            let call = transport.call(peer, Lane::Heartbeat, message.clone(), ANSWER_TIMEOUT);
            tokio::time::timeout(ANSWER_TIMEOUT, call)
        });
        let answers = join_all(calls).await.into_iter();
        let answers = answers.filter_map(|answer| command::decode::<History>(&answer.ok()?.ok()?));
        // Ignore answers from raft ids that are not members, such as that of a node with a new directory.
        answers.filter(|answer| members.membership().get_node(&answer.raft_id).is_some()).collect()
    }

    /// Decides which candidates this node supports. Returns what the operator must do if there can be none.
    async fn restrict_vote(&self, evidence: &Evidence, answers: &[History]) -> Option<String> {
        let mut voters = self.members();
        voters.retain(|_, member| member.is_voter);
        let heard: BTreeSet<u64> = answers.iter().map(|answer| answer.raft_id).collect();
        let missing = voters.iter().filter(|(raft_id, _)| !heard.contains(raft_id));
        let missing: Vec<String> = missing.map(|(_, member)| format!("node {}", member.node_id)).collect();
        let of_voters = answers.iter().filter(|answer| voters.contains_key(&answer.raft_id));
        let longest = of_voters.map(|answer| answer.last).max().flatten();
        let (committed, holder) = evidence.committed;
        let required = if evidence.is_outdated { committed.max(longest) } else { committed };
        let can_vote = !evidence.is_outdated || missing.is_empty();
        let can_lead = can_vote && position(self.wal.status().last) >= required;
        let is_first_round = {
            let mut guard = self.vote_guard.lock();
            let guard = guard.as_mut()?;
            let is_first_round = guard.heard.is_empty();
            guard.can_vote = can_vote;
            guard.required = required;
            guard.heard.extend(heard);
            self.raft.runtime_config().elect(can_lead);
            is_first_round
        };
        let votes_alone = voters.keys().eq([&self.identity.raft_id]);
        if is_first_round && can_lead && votes_alone && self.leader() == QuorumLeader::Unknown {
            // Start the election now instead of at the next tick. If this fails, the tick starts it.
            let _ = self.raft.trigger().elect(false).await;
        }
        match missing.is_empty() {
            false if !can_vote || longest < required => Some(format!(
                "this data directory may lack committed metadata, as after a restore from a backup, so the metadata \
                 quorum needs its other voters: start {}, or if that is impossible, start this node once with \
                 `headwater.accept.data.loss=true`",
                missing.join(" and ")
            )),
            true if longest < required => Some(format!(
                "node {holder} has newer metadata than the voters of the metadata quorum, which were probably restored \
                 from a backup: stop all nodes and restore node {holder} from the same backup, or keep its metadata \
                 with `headwater cluster recover`"
            )),
            _ => None,
        }
    }

    /// Ends all restrictions: this node has applied an entry that was committed after its start.
    pub(crate) fn release_vote(&self) {
        let mut guard = self.vote_guard.lock();
        *guard = None;
        self.raft.runtime_config().elect(true);
    }

    /// Returns whether raft may decide about a request for this node's vote.
    pub(super) fn may_vote_for(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let mut guard = self.vote_guard.lock();
        let Some(guard) = guard.as_mut() else { return true };
        let candidate = request.vote.leader_id.voted_for;
        let now = self.env.now();
        let was_asked = guard.heard.contains(&candidate)
            || now - *guard.unknown_since.entry(candidate).or_insert(now) >= UNKNOWN_CANDIDATE_DELAY;
        guard.can_vote && was_asked && position(request.last_log_id) >= guard.required
    }

    /// Checks that the entries of a leader agree with the last one that is committed here. Terms never decrease within
    /// a log.
    pub(super) fn check_leader(&self, request: &Request) -> Result<(), RecordError> {
        let Some(committed) = self.wal.committed() else { return Ok(()) };
        let contradicts = |id: &RaftLogId| {
            let term = id.leader_id.term;
            let own = committed.leader_id.term;
            (id.index <= committed.index && term > own) || (id.index >= committed.index && term < own)
        };
        let is_behind = match request {
            Request::Append(append) if self.wal.vote().is_some_and(|own| are_rivals(own, append.vote)) => {
                true
            }
            Request::Append(append) => append
                .prev_log_id
                .iter()
                .chain(append.entries.iter().map(|entry| &entry.log_id))
                .any(contradicts),
            Request::Snapshot(piece) => piece.meta.last_log_id.iter().any(contradicts),
            Request::Vote(_) | Request::PreVote(_) | Request::TransferLeader(_) => false,
        };
        // Ignore conflicts with the leader of an older term, because raft rejects its entries anyway.
        match is_behind && request.term() >= self.wal.status().term {
            true => Err(RecordError::LeaderIsBehind(committed.index)),
            false => Ok(()),
        }
    }
}
