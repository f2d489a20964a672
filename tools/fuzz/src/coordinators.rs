//! Fuzz targets for the coordinators: records of `__consumer_offsets` and `__transaction_state`, and the consumer
//! protocol.

use headwater_coordinator::groups::{GroupConfig, GroupRequest, GroupShard, ListRequest};
use headwater_coordinator::transactions::{self, TransactionConfig, TransactionRequest, TransactionShard};
use headwater_coordinator::{EndTransaction, RecordPosition, ReplyToken, Shard};

use crate::Feed;

const NOW_MS: i64 = 1_700_000_000_000;
/// Maximum number of timers to fire per input, because a group without heartbeats sets new ones indefinitely.
const TIMERS_MAX: usize = 50;
/// Maximum size of a snapshot chunk in bytes; small enough to get several chunks.
const CHUNK_BYTES: usize = 64;

/// The constructor and the consistency check of a type of shard.
struct Kind<S> {
    empty: fn() -> S,
    validate: fn(&S) -> Result<(), String>,
}

fn replay_snapshot<S: Shard>(shard: &S, mut copy: S) -> S {
    let mut after = None;
    let mut offset = 0;
    loop {
        let chunk = shard.snapshot(after.take(), CHUNK_BYTES);
        for record in chunk.records {
            copy.replay(RecordPosition::plain(offset), &record.key, record.value.as_deref())
                .expect("a valid snapshot record");
            offset += 1;
        }
        match chunk.next {
            Some(next) => after = Some(next),
            None => return copy,
        }
    }
}

/// Replays keys and values from the input. The shard must reject them or stay consistent, also after loading, a request
/// and timers. A copy restored from a snapshot must be consistent, too.
fn records<S: Shard>(input: &[u8], kind: &Kind<S>, request: S::Request) {
    let mut feed = Feed::new(input);
    let mut shard = (kind.empty)();
    let mut offset = 0;
    while !feed.is_empty() {
        let flags = feed.u8();
        let producer_id = i64::from(flags >> 4);
        if flags & 8 != 0 {
            let end = if flags & 1 != 0 { EndTransaction::Commit } else { EndTransaction::Abort };
            shard.replay_end_transaction(offset, producer_id, end);
        } else {
            let position =
                RecordPosition { offset, transactional_producer_id: (flags & 2 != 0).then_some(producer_id) };
            let key = feed.chunk();
            let value = feed.chunk();
            let _ = shard.replay(position, key, (flags & 1 == 0).then_some(value));
        }
        if flags & 4 != 0 {
            shard.committed(offset + 1);
        }
        offset += 1;
    }
    (kind.validate)(&shard).expect("consistent after replay");
    shard.committed(offset);
    let copy = replay_snapshot(&shard, (kind.empty)());
    (kind.validate)(&copy).expect("a consistent copy");
    shard.loaded(NOW_MS);
    (kind.validate)(&shard).expect("consistent after loading");
    shard.handle(NOW_MS, ReplyToken(1), request);
    for _ in 0..TIMERS_MAX {
        let Some(deadline) = shard.next_deadline() else { break };
        shard.on_time(deadline.max(NOW_MS));
    }
    std::hint::black_box((shard.oldest_needed(), shard.live_records(), shard.unload()));
}

/// Input: records of groups.
pub fn group_records(input: &[u8]) {
    let kind = Kind { empty: || GroupShard::new(GroupConfig::default()), validate: GroupShard::validate };
    records(input, &kind, GroupRequest::List(ListRequest::default().into()));
}

/// Input: records of transactional ids.
pub fn transaction_records(input: &[u8]) {
    let empty = || TransactionShard::new(TransactionConfig::default());
    let kind = Kind { empty, validate: TransactionShard::validate };
    records(input, &kind, TransactionRequest::List(transactions::ListRequest::default().into()));
}

/// Input: a member's subscription or an assignment.
pub fn group_protocol(input: &[u8]) {
    headwater_client::fuzzing::group_protocol(input);
}
