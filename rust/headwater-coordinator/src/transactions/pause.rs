//! Pauses commits while a recovery point is taken. Transactions still begin, grow and abort.
//!
//! A pause is not stored. It is forgotten when the shard is loaded again, when another one begins, and when a commit is
//! decided after it has expired. So a shard that still has a pause has decided no commit since it began.

use super::{Timer, TransactionReply, TransactionShard};

/// The time after which commits continue, even if the pause was not ended.
pub const COMMIT_PAUSE_MS_MAX: i64 = 1_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Pause {
    id: u64,
    pub(super) until_ms: i64,
}

impl TransactionShard {
    pub(super) fn pause_commits(&mut self, id: u64) -> TransactionReply {
        self.pause = Some(Pause { id, until_ms: self.now_ms.saturating_add(COMMIT_PAUSE_MS_MAX) });
        self.check_commits(id)
    }

    pub(super) fn check_commits(&self, id: u64) -> TransactionReply {
        TransactionReply::Paused(
            self.pause.is_some_and(|pause| pause.id == id) && !self.durable.is_committing(),
        )
    }

    pub(super) fn resume_commits(&mut self, id: u64) -> TransactionReply {
        let reply = self.check_commits(id);
        if self.pause.take_if(|pause| pause.id == id).is_some() {
            for waiting in self.waiting.keys() {
                self.timers.schedule(Timer::Waiting(waiting.clone()), self.now_ms);
            }
        }
        reply
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pause.is_some_and(|pause| self.now_ms < pause.until_ms)
    }
}
