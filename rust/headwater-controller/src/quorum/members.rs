//! The members of the quorum: learners, voters, and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant};

use super::types::{TypeConfig, Voter};
use super::{Quorum, QuorumLeader, propose_error};
use crate::error::ProposeError;
use crate::image::RaftIdOwner;
use crate::peer::{MemberProgress, QuorumView};

/// How long a successor may take to take over. After that the other members elect a leader themselves.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long after its last response a member still counts as running: several heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The progress of one member of the quorum, as seen by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) node_id: i32,
    pub(crate) is_voter: bool,
    /// Number of entries that it does not have yet; `None` if unknown.
    pub(crate) lag: Option<u64>,
    /// Whether it has answered the leader just now.
    pub(crate) answers: bool,
}

impl Quorum {
    /// Returns the members by raft id. Only the leader knows their progress.
    pub(crate) fn members(&self) -> BTreeMap<u64, MemberStatus> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let membership = metrics.membership_config.membership().clone();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let lag = |raft_id: &u64| {
            if *raft_id == self.identity.raft_id {
                return Some(0);
            }
            let matched = metrics.replication.as_ref()?.get(raft_id)?.as_ref()?.index;
            Some(last.saturating_sub(matched))
        };
        let silence = |raft_id: &u64| Some(metrics.heartbeat.as_ref()?.get(raft_id)?.as_ref()?.elapsed());
        membership
            .nodes()
            .map(|(raft_id, voter)| {
                let is_voter = voters.contains(raft_id);
                let answers = *raft_id == self.identity.raft_id
                    || silence(raft_id).is_some_and(|silence| silence < SILENCE_MAX);
                (*raft_id, MemberStatus { node_id: voter.node_id, is_voter, lag: lag(raft_id), answers })
            })
            .collect()
    }

    /// Returns the state of the quorum; `None` if this node does not lead it.
    pub(crate) fn view(&self) -> Option<QuorumView> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let replicated = metrics.replication.as_ref()?;
        let heard = metrics.heartbeat.as_ref()?;
        let end = |last: Option<u64>| last.map_or(0, |index| index + 1);
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let progress = |(raft_id, voter): (&u64, &Voter)| {
            let (log_end, silent_for) = match *raft_id == self.identity.raft_id {
                true => (Some(end(metrics.last_log_index)), Some(Duration::ZERO)),
                false => (
                    replicated.get(raft_id).map(|last| end(last.as_ref().map(|id| id.index))),
                    heard.get(raft_id).and_then(|at| at.as_ref()).map(|at| at.elapsed()),
                ),
            };
            MemberProgress {
                node_id: voter.node_id,
                directory_id: voter.directory,
                is_voter: voters.contains(raft_id),
                log_end,
                silent_for,
            }
        };
        Some(QuorumView {
            leader: self.identity.node_id,
            term: metrics.current_term,
            committed_end: end(metrics.local_committed.map(|id| id.index)),
            members: membership.nodes().map(progress).collect(),
        })
    }

    /// Returns the new voters of a change that was started but not completed, for example because the leader failed.
    pub(crate) fn unfinished_change(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        match metrics.membership_config.membership().get_joint_config().as_slice() {
            [_, .., last] => Some(last.clone()),
            _ => None,
        }
    }

    /// Adds a node that has joined as a learner.
    pub(crate) async fn add_learner(&self, raft_id: u64, owner: &RaftIdOwner) -> Result<(), ProposeError> {
        // From now on this node is not alone: it needs heartbeats and elections.
        self.raft.runtime_config().tick(true);
        let voter =
            Voter { node_id: owner.node_id, directory: owner.directory, endpoints: owner.endpoints.clone() };
        self.raft.add_learner(raft_id, voter, false).await.map_err(membership_error)?;
        Ok(())
    }

    /// Changes the voters with one joint configuration change. Former voters stay as learners.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), ProposeError> {
        self.raft.change_membership(voters, true).await.map_err(membership_error)?;
        Ok(())
    }

    /// Removes a learner from the quorum.
    pub(crate) async fn remove_learner(&self, raft_id: u64) -> Result<(), ProposeError> {
        let removal = ChangeMembers::RemoveNodes(BTreeSet::from([raft_id]));
        self.raft.change_membership(removal, false).await.map_err(membership_error)?;
        Ok(())
    }

    /// Transfers leadership to a running voter, and waits until it has taken over. Prefers one that is not demoted, and
    /// then the one with the longest log.
    pub(crate) async fn hand_over_leadership(&self) {
        let leader = self.leader();
        let members = self.members();
        let others = members.iter().filter(|(id, member)| member.is_voter && **id != self.identity.raft_id);
        let image = self.published.load();
        let successor = others.min_by_key(|(_, member)| {
            (!member.answers, image.brokers.is_demoted(member.node_id), member.lag.unwrap_or(u64::MAX))
        });
        if let (QuorumLeader::Here { .. }, Some((raft_id, _))) = (&leader, successor)
            && self.raft.trigger().transfer_leader(*raft_id).await.is_ok()
        {
            let handed_over = tokio::time::timeout(HAND_OVER_TIMEOUT, self.leader_changed(&leader)).await;
            if handed_over.is_err() {
                tracing::debug!(raft_id, "leadership of the metadata quorum was not transferred in time");
            }
        }
    }
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    propose_error(error)
}
