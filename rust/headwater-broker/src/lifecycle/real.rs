//! Non-generic functions that start and stop a broker on the real environment, to shorten builds.
//!
//! Generic code is compiled again in every crate that instantiates it. With the generic functions alone, the CLI and
//! the Python module would each compile the whole broker. These return boxed futures, so the broker is compiled here,
//! once.

use std::pin::Pin;

use headwater_env::net::MemoryNetwork;
use headwater_env::real::RealEnv;
use headwater_log::StorageError;

use crate::config::BrokerConfig;
use crate::lifecycle::broker::{Broker, BrokerHandle};
use crate::start_error::StartError;

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Broker {
    /// Starts a broker on the real environment; otherwise the same as [`start`](Self::start).
    #[inline(never)]
    pub fn start_real(
        env: RealEnv,
        config: BrokerConfig,
        memory: Option<MemoryNetwork>,
    ) -> Boxed<Result<BrokerHandle<RealEnv>, StartError>> {
        Box::pin(Self::start(env, config, memory))
    }
}

impl BrokerHandle<RealEnv> {
    /// Stops a broker on the real environment; otherwise the same as [`stop`](Self::stop).
    #[inline(never)]
    pub fn stop_real(self) -> Boxed<Result<(), StorageError>> {
        Box::pin(async move { self.stop().await })
    }
}
