//! The task that executes commands while this node leads the quorum.
//!
//! Commands that queue up while an entry is being written are executed together and become the next entry. So only one
//! entry is in flight at a time, every decision is based on all earlier ones, and concurrent commands share an fsync.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::cluster_monitor::BrokerLiveness;
use crate::command::{self, Command, Decided, Reply, RequestId, Submission};
use crate::decide::configs::ConfigPolicy;
use crate::draft::{Draft, IdSource};
use crate::error::ProposeError;
use crate::image::MetadataImage;
use crate::quorum::{Quorum, QuorumLeader};
use crate::records::{CompletedRecord, MetadataRecord};

/// Number of entries between two checksums of the image.
const CHECKSUM_INTERVAL: u64 = 1_000;

/// Receives the metadata before and after a change. The next change waits for it.
pub type OnDecision = Arc<dyn Fn(&MetadataImage, &MetadataImage) + Send + Sync>;

pub(crate) struct Decider {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) policy: Arc<dyn ConfigPolicy>,
    pub(crate) new_id: IdSource,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) on_decision: OnDecision,
}

impl Decider {
    /// Runs until the controller stops.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Submission>, stop: CancellationToken) {
        loop {
            let first = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                first = queue.recv() => match first {
                    Some(first) => first,
                    None => return,
                },
            };
            tokio::select! {
                biased;
                // Without a quorum the entry is never committed. Waiting callers get the error that the controller has
                // stopped.
                () = stop.cancelled() => return,
                () = self.decide(first, &mut queue) => {}
            }
        }
    }

    /// Executes `first` and all other queued commands, and answers them when their entry is committed.
    async fn decide(&self, first: Submission, queue: &mut mpsc::Receiver<Submission>) {
        let base = match self.quorum.leader() {
            QuorumLeader::Here { term } => self.quorum.image_of_leader(term).await,
            QuorumLeader::At(peer) => Err(ProposeError::NotLeader { leader: Some(peer.node_id) }),
            QuorumLeader::Unknown => Err(ProposeError::NotLeader { leader: None }),
        };
        let base = match base {
            Ok(base) => base,
            // The sender may no longer wait for the reply; that does not matter.
            Err(error) => return drop(first.answer.send(Err(error))),
        };
        let silent = self.liveness.silent();
        let mut draft = Draft::new(&base, self.policy.clone(), self.new_id.clone(), silent);
        if base.index % CHECKSUM_INTERVAL == CHECKSUM_INTERVAL - 1 {
            draft.take(vec![MetadataRecord::Checksum { crc: base.checksum() }]);
        }
        let mut decided = Vec::new();
        let mut next = Some(first);
        while let Some(Submission { request_id, command, answer }) = next {
            decided.push((decide_once(&mut draft, request_id, &command), answer));
            next = if draft.has_room() { queue.try_recv().ok() } else { None };
        }
        let committed = match draft.finish() {
            Ok(records) if records.is_empty() => Ok(base.index),
            Ok(records) => match self.quorum.propose(base.term, &records).await {
                Ok(image) => {
                    (self.on_decision)(&base, &image);
                    Ok(image.index)
                }
                Err(error) => Err(error),
            },
            Err(defect) => Err(defect),
        };
        for (reply, answer) in decided {
            let outcome = match &committed {
                Ok(index) => reply.map(|reply| Decided { index: *index, reply }),
                Err(error) => Err(error.clone()),
            };
            drop(answer.send(outcome));
        }
    }
}

/// Executes a command. If it was executed before, returns the first reply.
fn decide_once(draft: &mut Draft, request_id: RequestId, command: &Command) -> Result<Reply, ProposeError> {
    if !command.must_run_once() {
        return Ok(command.decide(draft));
    }
    if let Some(reply) = draft.image().completed.reply(request_id) {
        return command::decode(reply)
            .ok_or_else(|| ProposeError::Defect("the reply to a completed request cannot be read".into()));
    }
    let before = draft.record_count();
    let reply = command.decide(draft);
    // Executing a command without effect again is harmless. In a cluster of one, no reply can be lost.
    if draft.record_count() > before && draft.image().raft_ids.len() > 1 {
        let record = CompletedRecord { request_id, reply: command::encode(&reply)? };
        draft.take(vec![MetadataRecord::Completed(record)]);
    }
    Ok(reply)
}
