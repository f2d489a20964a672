//! Handles messages from other members.

use std::io;

use bytes::Bytes;
use headwater_env::is_temporary;
use headwater_env::sync::Mutex;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{SnapshotResponse, VoteResponse};
use openraft::storage::Snapshot;

use super::Quorum;
use super::frame::FRAME_HEADER_SIZE;
use super::message::{
    NO_SPACE, Request, SnapshotPiece, decode_request, encode_append_response, encode_snapshot_response,
    encode_vote_response,
};
use super::snapshot::SNAPSHOT_SIZE_MAX;
use crate::peer::PeerError;

/// How far the term of another member can be ahead of this node. Each election adds one, so a larger difference is an
/// error. Without this limit, one message could use up all terms, and there could never be another leader.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// The received part of a snapshot that the leader is sending.
#[derive(Debug, Default)]
pub(super) struct IncomingSnapshot(Mutex<Option<Partial>>);

#[derive(Debug)]
struct Partial {
    of: SnapshotPiece,
    bytes: Vec<u8>,
}

impl IncomingSnapshot {
    /// Adds a chunk. Returns the whole snapshot with the last one. A first chunk restarts the transfer.
    fn take(&self, piece: &SnapshotPiece) -> Result<Option<Bytes>, PeerError> {
        let malformed = |reason: &str| PeerError::Malformed(reason.to_owned());
        let size = usize::try_from(piece.size).ok().filter(|size| *size <= SNAPSHOT_SIZE_MAX);
        let size = size.ok_or_else(|| malformed("the snapshot is too large"))?;
        let mut current = self.0.lock();
        if piece.position == 0 {
            *current = Some(Partial { of: piece.clone(), bytes: Vec::new() });
        }
        let follows = |partial: &Partial| {
            (partial.of.vote, &partial.of.meta, partial.of.size) == (piece.vote, &piece.meta, piece.size)
                && partial.bytes.len() as u64 == piece.position
        };
        let Some(partial) = current.as_mut().filter(|partial| follows(partial)) else {
            *current = None;
            return Err(malformed("a chunk of a snapshot is missing"));
        };
        if partial.bytes.len() + piece.bytes.len() > size {
            *current = None;
            return Err(malformed("a snapshot is longer than announced"));
        }
        partial.bytes.extend_from_slice(&piece.bytes);
        let is_whole = partial.bytes.len() == size;
        Ok(if is_whole { current.take().map(|partial| partial.bytes.into()) } else { None })
    }
}

impl Quorum {
    /// Handles a request of another member.
    pub(crate) async fn receive(&self, bytes: Bytes) -> Result<Bytes, PeerError> {
        let own_vote = self.raft.server_metrics().borrow_watched().vote;
        let (target, request) =
            decode_request(&bytes, own_vote).map_err(|error| PeerError::Malformed(error.to_string()))?;
        if target != self.identity.raft_id {
            // The sender uses an outdated address: that of an earlier directory of this node, or of another node.
            return Err(PeerError::WrongMember { expected: target, found: self.identity.raft_id });
        }
        check_terms(&request, own_vote.leader_id.term)?;
        let stopped = |error: &dyn std::fmt::Display| PeerError::Stopped(error.to_string());
        self.check_leader(&request).map_err(|error| stopped(&self.published.record_defect(error)))?;
        match request {
            Request::Vote(vote) | Request::PreVote(vote) if !self.may_vote_for(&vote) => {
                let last_log_id = self.wal.status().last;
                Ok(encode_vote_response(&VoteResponse { vote: own_vote, vote_granted: false, last_log_id }))
            }
            Request::Append(append) => {
                let size = bytes.len() + append.entries.len() * FRAME_HEADER_SIZE;
                if !append.entries.is_empty() && lacks_space(self.reserve(size)) {
                    return Ok(NO_SPACE);
                }
                let response = self.raft.append_entries(append).await.map_err(|error| stopped(&error))?;
                Ok(encode_append_response(&response))
            }
            Request::Vote(vote) => {
                let response = self.raft.vote(vote).await.map_err(|error| stopped(&error))?;
                Ok(encode_vote_response(&response))
            }
            Request::PreVote(vote) => {
                let response = self.raft.pre_vote(vote).await.map_err(|error| stopped(&error))?;
                Ok(encode_vote_response(&response))
            }
            Request::Snapshot(piece) => {
                let response = match self.incoming.take(&piece)? {
                    Some(snapshot) => {
                        if lacks_space(self.snapshots.receive(&piece.meta, snapshot.clone()).await) {
                            return Ok(NO_SPACE);
                        }
                        let snapshot = Snapshot { meta: piece.meta, snapshot };
                        let installed = self.raft.install_full_snapshot(piece.vote, snapshot).await;
                        installed.map_err(|error| stopped(&error))?
                    }
                    None => SnapshotResponse { vote: self.raft.server_metrics().borrow_watched().vote },
                };
                Ok(encode_snapshot_response(&response))
            }
            Request::TransferLeader(transfer) => {
                let handled = self.raft.handle_transfer_leader(transfer).await;
                handled.map_err(|error| stopped(&error))?.map_err(|error| stopped(&error))?;
                Ok(Bytes::new())
            }
        }
    }
}

/// Rejects terms that no member can have. They would be saved and could not be reverted.
fn check_terms(request: &Request, own_term: u64) -> Result<(), PeerError> {
    let term = request.term();
    if term.saturating_sub(own_term) > TERMS_AHEAD_MAX || request.last_entry_term() > Some(term) {
        return Err(PeerError::Malformed(format!("invalid term {term}, the own term is {own_term}")));
    }
    Ok(())
}

/// Returns whether an attempt to reserve disk space has failed because the disk is full. openraft must not see such a
/// message, because it would stop; the leader sends it again. Other errors do stop openraft when it writes.
fn lacks_space(reserved: io::Result<()>) -> bool {
    match reserved {
        Err(error) if is_temporary(&error) => {
            tracing::warn!(%error, "no disk space for new metadata: this node falls behind until there is some");
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::EntryPayload;
    use openraft::raft::AppendEntriesRequest;

    use super::super::snapshot::Meta;
    use super::super::types::{LeaderId, RaftEntry, RaftVote, log_id};
    use super::*;

    fn piece(position: u64, size: u64, bytes: &'static [u8]) -> SnapshotPiece {
        let vote = RaftVote { leader_id: LeaderId { term: 1, voted_for: 2 }, committed: true };
        SnapshotPiece { vote, meta: Meta::default(), position, size, bytes: Bytes::from_static(bytes) }
    }

    #[test]
    fn impossible_terms_are_rejected() {
        let append = |term, entry_term| {
            Request::Append(AppendEntriesRequest {
                vote: RaftVote { leader_id: LeaderId { term, voted_for: 2 }, committed: true },
                prev_log_id: None,
                leader_commit: None,
                entries: vec![RaftEntry { log_id: log_id(entry_term, 1), payload: EntryPayload::Blank }],
            })
        };
        for (term, entry_term) in [(7, 7), (7, 3), (3, 3), (7 + TERMS_AHEAD_MAX, 0)] {
            check_terms(&append(term, entry_term), 7).unwrap();
        }
        for (term, entry_term) in [(u64::MAX, 1), (8 + TERMS_AHEAD_MAX, 1), (7, 8)] {
            assert!(check_terms(&append(term, entry_term), 7).is_err(), "{term} {entry_term}");
        }
    }

    #[test]
    fn snapshot_chunks_must_arrive_in_order() {
        let incoming = IncomingSnapshot::default();
        assert_eq!(incoming.take(&piece(0, 6, b"abc")).unwrap(), None);
        assert_eq!(incoming.take(&piece(3, 6, b"def")).unwrap(), Some(Bytes::from_static(b"abcdef")));
        assert!(incoming.take(&piece(3, 6, b"def")).is_err(), "without its beginning");
        assert_eq!(incoming.take(&piece(0, 4, b"abc")).unwrap(), None);
        assert!(incoming.take(&piece(3, 4, b"def")).is_err(), "too long");
        assert!(incoming.take(&piece(0, u64::MAX, b"abc")).is_err(), "larger than any snapshot");
    }
}
