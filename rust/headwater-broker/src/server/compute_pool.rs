//! Runs CPU-intensive jobs outside the tasks that serve connections.

use std::sync::Arc;

use headwater_env::Env;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Limits how many CPU-intensive jobs run at the same time.
pub(crate) struct ComputePool {
    env: Env,
    permits: Arc<Semaphore>,
}

impl ComputePool {
    /// Creates a pool for the current runtime.
    pub(crate) fn new(env: Env) -> Self {
        ComputePool { env, permits: Arc::new(Semaphore::new(Handle::current().metrics().num_workers())) }
    }

    /// Runs a CPU-intensive job, such as decompression, on the blocking pool. Concurrency is limited to the number of
    /// worker threads, so that the CPUs are not overloaded.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.permits.clone().acquire_owned().await;
        let work = move || {
            let _turn = turn;
            work()
        };
        self.env.blocking(work).await
    }
}
