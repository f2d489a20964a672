//! Replies to recently executed commands.
//!
//! A node that forwards a command may not get the reply, because the connection breaks or the leader changes after the
//! entry was committed. It then retries with the same request id, and gets the first reply instead of "already exists".
//! The list is part of the image, so every later leader has it.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_record::Uuid;

use crate::records::{CompletedRecord, MetadataRecord};

/// Maximum number of stored replies. A node stops retrying a command long before its reply is evicted.
const REQUESTS_MAX: usize = 512;
/// Maximum size of stored replies in bytes; the newest one is always kept.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The newest completed requests, oldest first. Images share the replies, because each command copies the list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CompletedRequests {
    requests: VecDeque<Arc<CompletedRecord>>,
    reply_bytes: usize,
}

impl CompletedRequests {
    /// Returns the reply to an executed request.
    pub(crate) fn reply(&self, request_id: Uuid) -> Option<&[u8]> {
        let completed = self.requests.iter().rfind(|known| known.request_id == request_id)?;
        Some(&completed.reply)
    }

    pub(super) fn replay(&mut self, record: &CompletedRecord) {
        self.reply_bytes += record.reply.len();
        self.requests.push_back(Arc::new(record.clone()));
        while self.requests.len() > REQUESTS_MAX
            || (self.reply_bytes > REPLY_BYTES_MAX && self.requests.len() > 1)
        {
            let Some(oldest) = self.requests.pop_front() else { break };
            self.reply_bytes -= oldest.reply.len();
        }
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.requests.iter().map(|known| MetadataRecord::Completed(known.as_ref().clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: u16, reply_bytes: usize) -> CompletedRecord {
        let mut id = [0; 16];
        id[..2].copy_from_slice(&number.to_be_bytes());
        CompletedRecord { request_id: Uuid::from_bytes(id), reply: vec![1; reply_bytes] }
    }

    #[test]
    fn only_the_newest_are_remembered() {
        let mut completed = CompletedRequests::default();
        for number in 0..1000 {
            completed.replay(&record(number, 1));
        }
        assert_eq!(completed.requests.len(), REQUESTS_MAX);
        assert_eq!(completed.reply(record(999, 1).request_id), Some(&[1][..]));
        assert_eq!(completed.reply(record(1, 1).request_id), None);
        completed.replay(&record(1000, 2 * REPLY_BYTES_MAX));
        assert_eq!(completed.requests.len(), 1);
        completed.replay(&record(1001, 1));
        assert_eq!((completed.requests.len(), completed.reply_bytes), (1, 1));
    }
}
