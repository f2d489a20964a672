//! Raft's messages between nodes. They have their own format, because openraft's may change with each version.
//!
//! ```text
//!   request  := kind u8 | raft id of the receiver u64 | body
//! ```
//!
//! Requests are sent as [`peer`](crate::peer) messages, which add one byte in front.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use super::snapshot::{Meta, decode_meta_fields, encode_meta_fields};
use super::types::{
    RaftLogId, RaftVote, TypeConfig, decode_entry, decode_log_id, decode_vote, encode_entry, encode_log_id,
    encode_vote,
};
use crate::peer::QUORUM;
use crate::records::{Decoder, Encoder, RecordError};

const APPEND: u8 = 1;
const VOTE: u8 = 2;
const PRE_VOTE: u8 = 3;
const SNAPSHOT: u8 = 4;
const TRANSFER: u8 = 5;

// The responses to entries.
const ACCEPTED: u8 = 0;
const CONFLICT: u8 = 2;
const HIGHER_VOTE: u8 = 3;

/// Minimum size of an encoded entry: log id and kind.
const ENTRY_SIZE_MIN: usize = 4 + 17;

/// The response of a member that has no disk space for the entries or the snapshot of a request.
pub(super) const NO_SPACE: Bytes = Bytes::from_static(&[0xff]);

/// A chunk of a snapshot. The last chunk completes it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SnapshotPiece {
    pub(super) vote: RaftVote,
    pub(super) meta: Meta,
    /// The position of the chunk.
    pub(super) position: u64,
    /// Size of the whole snapshot in bytes.
    pub(super) size: u64,
    pub(super) bytes: Bytes,
}

/// A request to another member of the quorum.
#[derive(Debug, Clone)]
pub(super) enum Request {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    Snapshot(SnapshotPiece),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
}

impl Request {
    /// Returns the term of the sender.
    pub(super) fn term(&self) -> u64 {
        let vote = match self {
            Request::Append(append) => &append.vote,
            Request::Vote(vote) | Request::PreVote(vote) => &vote.vote,
            Request::Snapshot(piece) => &piece.vote,
            Request::TransferLeader(transfer) => transfer.from_leader(),
        };
        vote.leader_id.term
    }

    /// Returns the latest term of the log entries that the receiver would store.
    pub(super) fn last_entry_term(&self) -> Option<u64> {
        match self {
            Request::Append(append) => append.entries.iter().map(|entry| entry.log_id.leader_id.term).max(),
            Request::Snapshot(piece) => piece.meta.last_log_id.map(|id| id.leader_id.term),
            Request::Vote(_) | Request::PreVote(_) | Request::TransferLeader(_) => None,
        }
    }
}

/// Encodes a request to the member `target`, as a complete peer message.
pub(super) fn encode_request(target: u64, request: &Request) -> Bytes {
    let mut encoder = Encoder::new();
    encoder.u8(QUORUM);
    let kind = match request {
        Request::Append(_) => APPEND,
        Request::Vote(_) => VOTE,
        Request::PreVote(_) => PRE_VOTE,
        Request::Snapshot(_) => SNAPSHOT,
        Request::TransferLeader(_) => TRANSFER,
    };
    encoder.u8(kind);
    encoder.u64(target);
    match request {
        Request::Append(append) => {
            encode_vote(&mut encoder, &append.vote);
            encoder.option(append.prev_log_id.as_ref(), encode_log_id);
            encoder.option(append.leader_commit.as_ref(), encode_log_id);
            encoder.list(&append.entries, |encoder, entry| {
                let opened = encoder.open_length();
                encode_entry(encoder, entry);
                encoder.close_length(opened);
            });
        }
        Request::Vote(vote) | Request::PreVote(vote) => {
            encode_vote(&mut encoder, &vote.vote);
            encoder.option(vote.last_log_id.as_ref(), encode_log_id);
            encoder.bool(vote.leadership_transfer_from.is_some());
        }
        Request::Snapshot(piece) => {
            encode_vote(&mut encoder, &piece.vote);
            encode_meta_fields(&mut encoder, &piece.meta);
            encoder.u64(piece.position);
            encoder.u64(piece.size);
            encoder.raw(&piece.bytes);
        }
        Request::TransferLeader(transfer) => {
            encode_vote(&mut encoder, transfer.from_leader());
            encoder.u64(*transfer.to_node_id());
            encoder.option(transfer.last_log_id(), encode_log_id);
        }
    }
    encoder.into_bytes().into()
}

/// Decodes what [`encode_request`] returned, without its first byte: the target member, and the request.
///
/// `own` is the current vote of the receiver.
pub(super) fn decode_request(bytes: &Bytes, own: RaftVote) -> Result<(u64, Request), RecordError> {
    let mut decoder = Decoder::new(bytes);
    let kind = decoder.u8()?;
    let target = decoder.u64()?;
    let request = match kind {
        APPEND => Request::Append(AppendEntriesRequest {
            vote: decode_vote(&mut decoder)?,
            prev_log_id: decoder.option(decode_log_id)?,
            leader_commit: decoder.option(decode_log_id)?,
            entries: decoder.list(ENTRY_SIZE_MIN, |decoder| {
                let length = decoder.u32()? as usize;
                decode_entry(&mut Decoder::new(decoder.raw(length)?))
            })?,
        }),
        VOTE | PRE_VOTE => {
            let vote = decode_vote(&mut decoder)?;
            let last_log_id = decoder.option(decode_log_id)?;
            let is_transfer = decoder.bool()?;
            // A transfer overrides only the lease of the leader that started it. The message need not name that
            // leader: it is the only one of the term before the candidate's.
            let follows_own_term = own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
            let leadership_transfer_from = (is_transfer && follows_own_term).then_some(own);
            let request = VoteRequest { vote, last_log_id, leadership_transfer_from };
            if kind == VOTE { Request::Vote(request) } else { Request::PreVote(request) }
        }
        SNAPSHOT => {
            let vote = decode_vote(&mut decoder)?;
            let meta = decode_meta_fields(&mut decoder)?;
            let position = decoder.u64()?;
            let size = decoder.u64()?;
            let piece = bytes.slice_ref(decoder.raw(decoder.remaining())?);
            Request::Snapshot(SnapshotPiece { vote, meta, position, size, bytes: piece })
        }
        TRANSFER => Request::TransferLeader(TransferLeaderRequest::new(
            decode_vote(&mut decoder)?,
            decoder.u64()?,
            decoder.option(decode_log_id)?,
        )),
        other => return Err(RecordError::Malformed(format!("{other} is not a message of the quorum"))),
    };
    decoder.finish()?;
    Ok((target, request))
}

/// Encodes the response to entries. It has no log ids, because a member accepts or rejects a request as a whole.
pub(super) fn encode_append_response(response: &AppendResult<TypeConfig>) -> Bytes {
    let mut encoder = Encoder::new();
    match response {
        Ok(_) => encoder.u8(ACCEPTED),
        Err(AppendError::Conflict { .. }) => encoder.u8(CONFLICT),
        Err(AppendError::HigherVote(vote)) => {
            encoder.u8(HIGHER_VOTE);
            encode_vote(&mut encoder, vote);
        }
    }
    encoder.into_bytes().into()
}

/// Decodes the response to a request whose entries follow `previous` and end with `last`.
pub(super) fn decode_append_response(
    bytes: &[u8],
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> Result<AppendResult<TypeConfig>, RecordError> {
    let mut decoder = Decoder::new(bytes);
    let response = match (decoder.u8()?, previous) {
        (ACCEPTED, _) => Ok(last.or(previous)),
        (CONFLICT, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
        (HIGHER_VOTE, _) => Err(AppendError::HigherVote(decode_vote(&mut decoder)?)),
        (other, _) => {
            return Err(RecordError::Malformed(format!("{other} is not an answer to these entries")));
        }
    };
    decoder.finish()?;
    Ok(response)
}

pub(super) fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> Bytes {
    let mut encoder = Encoder::new();
    encode_vote(&mut encoder, &response.vote);
    encoder.bool(response.vote_granted);
    encoder.option(response.last_log_id.as_ref(), encode_log_id);
    encoder.into_bytes().into()
}

pub(super) fn decode_vote_response(bytes: &[u8]) -> Result<VoteResponse<TypeConfig>, RecordError> {
    let mut decoder = Decoder::new(bytes);
    let vote = decode_vote(&mut decoder)?;
    let vote_granted = decoder.bool()?;
    let last_log_id = decoder.option(decode_log_id)?;
    decoder.finish()?;
    Ok(VoteResponse { vote, vote_granted, last_log_id })
}

pub(super) fn encode_snapshot_response(response: &SnapshotResponse<TypeConfig>) -> Bytes {
    let mut encoder = Encoder::new();
    encode_vote(&mut encoder, &response.vote);
    encoder.into_bytes().into()
}

pub(super) fn decode_snapshot_response(bytes: &[u8]) -> Result<SnapshotResponse<TypeConfig>, RecordError> {
    let mut decoder = Decoder::new(bytes);
    let vote = decode_vote(&mut decoder)?;
    decoder.finish()?;
    Ok(SnapshotResponse { vote })
}

#[cfg(test)]
mod tests {
    use openraft::impls::EntryPayload;
    use proptest::prelude::*;

    use super::super::types::{LeaderId, Proposal, RaftEntry, log_id};
    use super::*;

    fn vote(term: u64) -> RaftVote {
        RaftVote { leader_id: LeaderId { term, voted_for: 2 }, committed: true }
    }

    #[test]
    fn requests_round_trip() {
        let entry = |index| RaftEntry {
            log_id: log_id(3, index),
            payload: EntryPayload::Normal(Proposal(vec![1, 2, 3].into())),
        };
        let append = AppendEntriesRequest {
            vote: vote(3),
            prev_log_id: Some(log_id(2, 6)),
            entries: vec![entry(7), entry(8)],
            leader_commit: None,
        };
        let (target, decoded) =
            decode_request(&encode_request(9, &Request::Append(append.clone())).slice(1..), vote(1)).unwrap();
        let Request::Append(decoded) = decoded else { panic!("{decoded:?}") };
        assert_eq!((target, decoded.entries), (9, append.entries));
        let piece = SnapshotPiece {
            vote: vote(1),
            meta: Meta::default(),
            position: 5,
            size: 100,
            bytes: Bytes::from_static(b"piece"),
        };
        let (_, decoded) =
            decode_request(&encode_request(9, &Request::Snapshot(piece.clone())).slice(1..), vote(1))
                .unwrap();
        assert!(matches!(decoded, Request::Snapshot(found) if found == piece));
    }

    #[test]
    fn responses_round_trip() {
        let previous = log_id(1, 2);
        let last = log_id(3, 4);
        for response in [
            Ok(Some(last)),
            Err(AppendError::Conflict { log_id: previous, hint: None }),
            Err(AppendError::HigherVote(vote(4))),
        ] {
            let bytes = encode_append_response(&response);
            assert_eq!(decode_append_response(&bytes, Some(previous), Some(last)), Ok(response));
        }
        let response = VoteResponse { vote: vote(4), vote_granted: true, last_log_id: None };
        assert_eq!(decode_vote_response(&encode_vote_response(&response)), Ok(response));
    }

    #[test]
    fn a_response_refers_to_the_entries_of_its_request() {
        let previous = Some(log_id(1, 2));
        assert_eq!(decode_append_response(&[ACCEPTED], previous, None), Ok(Ok(previous)), "a heartbeat");
        assert!(
            decode_append_response(&[CONFLICT], None, None).is_err(),
            "the start of a log always matches"
        );
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_started_it() {
        let received = |leadership_transfer_from, own| {
            let request = VoteRequest { vote: vote(4), last_log_id: None, leadership_transfer_from };
            let bytes = encode_request(9, &Request::Vote(request)).slice(1..);
            let Ok((_, Request::Vote(decoded))) = decode_request(&bytes, own) else { panic!("not a vote") };
            decoded.leadership_transfer_from
        };
        assert_eq!(received(Some(vote(3)), vote(3)), Some(vote(3)));
        assert_eq!(received(Some(vote(3)), vote(2)), None, "an earlier leader");
        assert_eq!(received(Some(vote(3)), vote(4)), None, "a later leader");
        assert_eq!(received(None, vote(3)), None, "an ordinary election");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_request(&bytes.clone().into(), vote(1));
            let _ = decode_append_response(&bytes, None, None);
            let _ = decode_vote_response(&bytes);
            let _ = decode_snapshot_response(&bytes);
        }
    }
}
