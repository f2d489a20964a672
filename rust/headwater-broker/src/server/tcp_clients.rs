//! Lets the broker disconnect all clients that use TCP, without affecting the connections of other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio_util::sync::CancellationToken;

/// The TCP connections of clients, as a whole.
pub(crate) struct TcpClients {
    broker_stop: CancellationToken,
    /// Ends the current connections. A child of `broker_stop`.
    current: ArcSwap<CancellationToken>,
    are_rejected: AtomicBool,
}

impl TcpClients {
    /// Accepts clients until `broker_stop` is cancelled.
    pub(crate) fn new(broker_stop: CancellationToken) -> Self {
        let current = ArcSwap::from_pointee(broker_stop.child_token());
        TcpClients { broker_stop, current, are_rejected: AtomicBool::new(false) }
    }

    /// Returns the token that ends a connection which is opened now.
    pub(crate) fn stop_token(&self) -> CancellationToken {
        CancellationToken::clone(&self.current.load())
    }

    /// Returns whether a client's request must close its connection. New connections are accepted anyway, because only
    /// the first request shows whether they come from another node.
    pub(crate) fn are_rejected(&self) -> bool {
        self.are_rejected.load(Ordering::Acquire)
    }

    /// Closes the current connections, and rejects new ones for `duration`. Not cancel-safe.
    pub(crate) async fn reject_for(&self, duration: Duration) {
        self.are_rejected.store(true, Ordering::Release);
        self.current.swap(Arc::new(self.broker_stop.child_token())).cancel();
        tokio::time::sleep(duration).await;
        self.are_rejected.store(false, Ordering::Release);
    }
}
