//! The background tasks of a broker, and the signal that stops them.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a broker has stopped without a call of [`stop`](crate::BrokerHandle::stop).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BrokerFailure {
    /// The node was removed or replaced. Every node needs its own data directory and node id.
    #[error("{}", self.explain())]
    Replaced(i32),
    /// The metadata contains records of a newer version, differs from that of the other nodes, or cannot be written.
    #[error("{}", self.explain())]
    Metadata(String),
    /// The metadata quorum was recovered on another node.
    #[error(
        "the metadata quorum was recovered, and node {0} belongs to the new one: start this node again with the same \
         data directory to join it"
    )]
    Recovered(i32),
}

impl Explain for BrokerFailure {
    fn explain(&self) -> Explanation {
        match self {
            Self::Replaced(node_id) => {
                format!("node {node_id} was removed from the cluster or replaced by another machine")
                    .with_hint(
                        "keep this data directory, which may have the newest records. If the other machine \
                         runs a copy of it, stop that one and start this one again; otherwise start with a \
                         new data directory and another `--node-id`",
                    )
            }
            Self::Metadata(defect) => format!(
                "this node can no longer apply the metadata in `__cluster_metadata`: {defect}"
            )
            .with_hint(
                "upgrade it if other nodes run a newer version, or else check its disk and start it again",
            ),
            _ => self.to_string().into(),
        }
    }
}

/// Starts and stops the tasks of one broker.
pub(crate) struct Tasks {
    env: Env,
    /// Set when a stop begins. The tasks keep running until the broker has handed over its partitions.
    pub(crate) is_stopping: AtomicBool,
    /// Cancelled when the broker stops.
    pub(crate) stop: CancellationToken,
    /// All tasks of the broker. A stop waits for them.
    pub(crate) tracker: TaskTracker,
    /// Set before `stop` is cancelled.
    failure: OnceLock<BrokerFailure>,
}

impl Tasks {
    /// Starts without tasks.
    pub(crate) fn new(env: Env) -> Self {
        let (is_stopping, stop, tracker, failure) = Default::default();
        Tasks { env, is_stopping, stop, tracker, failure }
    }

    /// Returns the environment that the tasks run in.
    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    /// Spawns a task that the broker waits for when it stops. The task must end when [`stop`](Self::stop) is
    /// cancelled.
    pub(crate) fn spawn<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        drop(self.env.spawn(name, self.tracker.track_future(future)));
    }

    /// Spawns a task that is dropped when the broker stops.
    pub(crate) fn spawn_until_stop(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        self.spawn(name, async move {
            tokio::select! { biased;
                () = stop.cancelled() => {}
                () = future => {}
            }
        });
    }

    /// Stops the tasks of the broker because it cannot continue.
    pub(crate) fn fail(&self, failure: BrokerFailure) {
        tracing::error!(%failure, "stopping");
        self.failure.get_or_init(|| failure);
        self.stop.cancel();
    }

    /// Returns the failure that stopped the broker, if any.
    pub(crate) fn failure(&self) -> Option<BrokerFailure> {
        self.failure.get().cloned()
    }

    /// Waits until all tasks have ended, after [`stop`](Self::stop) was cancelled.
    pub(crate) async fn join(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}
