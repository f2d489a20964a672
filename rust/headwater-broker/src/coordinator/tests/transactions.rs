//! The runtime with a shard that has effects: every decided transaction gets its markers.

use headwater_coordinator::Producer;
use headwater_coordinator::transactions::{
    Change, ChangeRequest, EndingTransaction, TransactionConfig, TransactionReply, TransactionRequest,
    TransactionShard, TransactionVersion,
};
use headwater_env::sim::{self, SimEnv};
use headwater_record::TopicPartition;
use tokio::sync::mpsc;

use super::memory_log::MemoryLog;
use super::*;

const VERSION: TransactionVersion = TransactionVersion::V1;

/// A transaction coordinator whose markers are never written.
struct Fixture {
    runtime: CoordinatorRuntime<TransactionShard>,
    effects: mpsc::UnboundedReceiver<EndingTransaction>,
}

impl Fixture {
    async fn load(env: &SimEnv, log: &MemoryLog) -> Fixture {
        let runtime = runtime(env.clone().into());
        let (sender, effects) = mpsc::unbounded_channel();
        let empty = || TransactionShard::new(TransactionConfig::default());
        runtime.load(0, TERM, log.clone(), empty, move |ending, _| drop(sender.send(ending)));
        runtime.wait_until_loaded(0).await;
        Fixture { runtime, effects }
    }

    async fn change(&self, id: &str, change: Change, fresh_id: Option<i64>) -> Option<Producer> {
        let request = TransactionRequest::Change(ChangeRequest { id: id.into(), change, fresh_id });
        match self.runtime.request(0, request, &Order::default()).await {
            Ok(TransactionReply::Changed(changed)) => changed.ok(),
            other => panic!("{other:?}"),
        }
    }

    /// Opens a transaction with a timeout of one minute.
    async fn begin(&self, id: &str, producer_id: i64) -> Producer {
        let init = Change::Init { timeout_ms: 60_000, known: None };
        let producer = self.change(id, init, Some(producer_id)).await.expect("a producer");
        let partitions = [TopicPartition::new("t", 0)].into();
        let add = Change::AddPartitions { producer, partitions, version: VERSION };
        self.change(id, add, None).await.expect("added")
    }

    /// Returns the ids of the transactions whose markers were requested since the last call.
    fn ending(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.effects.try_recv().ok()).map(|ending| ending.id.to_string()).collect()
    }
}

#[test]
fn a_decided_transaction_is_finished_although_the_first_append_fails() {
    sim::run(1, |env| async move {
        let log = MemoryLog::default();
        let mut first = Fixture::load(&env, &log).await;
        let producer = first.begin("decided", 1).await;
        first.begin("open", 2).await;
        first.change("decided", Change::End { producer, commit: true, version: VERSION }, None).await;
        assert_eq!(first.ending(), ["decided"]);
        first.runtime.unload(0);

        // The next coordinator starts with the abort of the other transaction, but leads alone.
        tokio::time::sleep(Duration::from_secs(120)).await;
        log.fail_appends(Some(Rejection::NotEnoughReplicas));
        let mut second = Fixture::load(&env, &log).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        log.fail_appends(None);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(second.ending(), ["decided", "open"]);
    });
}
