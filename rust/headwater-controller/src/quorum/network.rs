//! Connections to other members of the quorum, as openraft's network.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;

use super::message::{
    NO_SPACE, Request, SnapshotPiece, decode_append_response, decode_snapshot_response, decode_vote_response,
    encode_request,
};
use super::snapshot::SnapshotBytes;
use super::state_machine::Published;
use super::timeouts::{ANSWER_TIMEOUT, ElectionPause, WRITE_TIMEOUT};
use super::types::{CommittedLeaderId, Members, RaftVote, TypeConfig, Voter};
use crate::records::RecordError;
use crate::transport::{Lane, Peer, Transport, TransportError};

/// Size of a snapshot chunk in one message.
const PIECE_SIZE: usize = 1 << 20;
/// The bytes per second that the slowest link is expected to carry. Large messages get more time by this rate.
const RATE_MIN: u32 = 128 << 10;
/// The pause before a member whose disk is full gets another request.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(2);

/// Creates connections to other members.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) published: Arc<Published>,
    pub(super) election_pause: ElectionPause,
}

/// The connection to one member.
pub(super) struct Member {
    network: Network,
    raft_id: u64,
    voter: Voter,
    lane: Lane,
}

impl Network {
    fn member(&self, raft_id: u64, voter: &Voter, lane: Lane) -> Member {
        Member { network: self.clone(), raft_id, voter: voter.clone(), lane }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Member;

    async fn new_client(&mut self, target: u64, node: &Voter) -> Member {
        self.member(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Voter) -> Member {
        self.member(target, node, Lane::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Voter) -> Member {
        self.member(target, node, Lane::Snapshot)
    }
}

impl Member {
    /// Returns where the member listens: the address from its broker's last registration, or the one it joined with.
    fn peer(&self) -> Peer {
        self.network.published.peer(&self.voter)
    }

    async fn call(&self, request: &Request, timeout: Duration) -> Result<Bytes, Unreachable<TypeConfig>> {
        let message = encode_request(self.raft_id, request);
        let timeout = timeout + Duration::from_secs(message.len() as u64) / RATE_MIN;
        let called = self.network.transport.call(&self.peer(), self.lane, message, timeout).await;
        let answer = called.map_err(|error: TransportError| Unreachable::new(&error))?;
        if answer == NO_SPACE {
            tokio::time::sleep(NO_SPACE_PAUSE).await;
            return Err(Unreachable::from_string("its disk is full"));
        }
        Ok(answer)
    }

    fn malformed(error: &RecordError) -> Unreachable<TypeConfig> {
        Unreachable::new(error)
    }
}

impl RaftNetworkV2<TypeConfig> for Member {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let timeout = if request.entries.is_empty() { ANSWER_TIMEOUT } else { WRITE_TIMEOUT };
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id);
        let answer = self.call(&Request::Append(request), timeout).await?;
        Ok(decode_append_response(&answer, previous, last).map_err(|error| Self::malformed(&error))?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.call(&Request::Vote(request), WRITE_TIMEOUT).await?;
        Ok(decode_vote_response(&answer).map_err(|error| Self::malformed(&error))?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if !self.network.election_pause.is_over() {
            return Err(Unreachable::from_string("the last election may still succeed").into());
        }
        let answer = self.call(&Request::PreVote(request), ANSWER_TIMEOUT).await?;
        Ok(decode_vote_response(&answer).map_err(|error| Self::malformed(&error))?)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot<CommittedLeaderId, Members, SnapshotBytes>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Snapshot { meta, snapshot } = snapshot;
        let sending = async {
            let mut position = 0;
            loop {
                let end = snapshot.len().min(position + PIECE_SIZE);
                let piece = SnapshotPiece {
                    vote,
                    meta: meta.clone(),
                    position: position as u64,
                    size: snapshot.len() as u64,
                    bytes: snapshot.slice(position..end),
                };
                let answer = self.call(&Request::Snapshot(piece), WRITE_TIMEOUT).await?;
                let response = decode_snapshot_response(&answer).map_err(|error| Self::malformed(&error))?;
                if end == snapshot.len() || response.vote > vote {
                    return Ok(response);
                }
                position = end;
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(&Request::TransferLeader(request), ANSWER_TIMEOUT).await?;
        Ok(Ok(()))
    }
}
