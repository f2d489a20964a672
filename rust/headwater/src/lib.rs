//! A Kafka-compatible broker inside a Rust test or program. Any Kafka client can connect to it.
//!
//! ```no_run
//! # async fn example() -> Result<(), headwater::Error> {
//! let broker = headwater::Broker::temporary().topic("orders", 3).start().await?;
//! println!("connect to {}", broker.bootstrap_servers());
//! # Ok(())
//! # }
//! ```
//!
//! Each broker has its own port and threads. So tests can run in parallel, use blocking clients and pause tokio's clock.
//!
//! This is the only public crate of Headwater, and it exposes no types of the others.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use headwater_broker::config::settings_in_process;
use headwater_broker::{BrokerConfig, ConfigError};
use headwater_env::Env;
use headwater_env::net::PortOpener;
use tokio::sync::oneshot;

const TOPICS_SETTING: &str = "headwater.initial.topics";
const WORKER_THREADS: usize = 2;

/// A running broker. Dropping it stops the broker, and blocks until it has stopped.
#[must_use = "the broker stops when it is dropped"]
pub struct Broker {
    address: SocketAddr,
    port_opener: Option<PortOpener>,
    data_dir: PathBuf,
    thread: BrokerThread,
}

impl fmt::Debug for Broker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut broker = formatter.debug_struct("Broker");
        broker
            .field("address", &self.bootstrap_servers())
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

impl Broker {
    /// Prepares a broker with a new data directory, which is removed when the broker stops.
    pub fn temporary() -> Builder {
        Builder { data_dir: None, settings: settings_in_process(), topics: Vec::new() }
    }

    /// Prepares a broker that keeps its data in `data_dir`, and continues with the data that is there. A new directory
    /// keeps its records until a retention is set.
    pub fn durable(data_dir: impl Into<PathBuf>) -> Builder {
        Builder { data_dir: Some(data_dir.into()), ..Self::temporary() }
    }

    /// Returns `host:port`, for the client setting `bootstrap.servers`. Without the setting `listeners`, the first call
    /// opens the port.
    pub fn bootstrap_servers(&self) -> String {
        // If this fails, the client reports that it cannot connect.
        drop(self.port_opener.as_ref().map(PortOpener::open));
        self.address.to_string()
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Stops the broker without blocking the calling thread.
    ///
    /// # Errors
    /// If the broker has failed while it ran, or cannot close its data directory. The next start recovers the data.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.thread.stop().await
    }
}

/// The settings of a broker that has not started yet.
#[derive(Clone)]
#[must_use = "call `start` to run the broker"]
pub struct Builder {
    data_dir: Option<PathBuf>,
    settings: Vec<(String, String)>,
    topics: Vec<String>,
}

impl Builder {
    /// Sets a setting of Kafka's `server.properties`. By default, `listeners` is a free port of 127.0.0.1.
    pub fn config(mut self, key: &str, value: impl ToString) -> Self {
        match key {
            TOPICS_SETTING => self.topics.push(value.to_string()),
            _ => self.settings.push((key.to_owned(), value.to_string())),
        }
        self
    }

    /// Creates a topic at the start, unless it exists.
    pub fn topic(self, name: &str, partitions: u32) -> Self {
        self.config(TOPICS_SETTING, format!("{name}:{partitions}"))
    }

    /// Starts the broker, and returns once it serves clients. Raises the process's limit of open files to its maximum.
    ///
    /// # Errors
    /// If a setting is unknown or invalid, or the address or the data directory cannot be used.
    pub async fn start(self) -> Result<Broker, Error> {
        let (report_start, started) = oneshot::channel();
        let (keep_running, stop) = oneshot::channel();
        let (report_outcome, outcome) = oneshot::channel();
        let handle = std::thread::Builder::new()
            .name("headwater".to_owned())
            .stack_size(8 << 20)
            .spawn(move || drop(report_outcome.send(self.run(report_start, stop))))
            .map_err(Error::new)?;
        let mut thread = BrokerThread { keep_running: Some(keep_running), outcome, handle: Some(handle) };
        match started.await {
            Ok((address, port_opener, data_dir)) => Ok(Broker { address, port_opener, data_dir, thread }),
            Err(_) => thread.stop().await.and(Err(Error::new("`listeners` has no address for clients"))),
        }
    }

    /// Runs the broker until the sender of `stop` is dropped.
    fn run(
        mut self,
        started: oneshot::Sender<(SocketAddr, Option<PortOpener>, PathBuf)>,
        mut stop: oneshot::Receiver<()>,
    ) -> Result<(), Error> {
        // Declared before the runtime, so that it is removed after the last task has ended.
        let temporary;
        let data_dir = match self.data_dir {
            Some(path) => std::path::absolute(path).map_err(Error::new)?,
            None => {
                temporary = tempfile::TempDir::with_prefix("headwater-").map_err(Error::new)?;
                // The broker creates this one, and makes it private.
                temporary.path().join("data")
            }
        };
        self.settings.push((TOPICS_SETTING.to_owned(), self.topics.join(",")));
        let (mut config, mut unknown) =
            BrokerConfig::from_properties(Some(data_dir.clone()), self.settings).map_err(Error::new)?;
        if let Some(key) = unknown.pop() {
            return Err(Error::new(ConfigError::Unknown(key)));
        }
        if !config.values().contains_key("listeners") {
            config.listen_on_demand();
        }
        headwater_env::descriptors::raise_limit();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_name("headwater")
            .enable_all()
            .build()
            .map_err(Error::new)?;
        runtime.block_on(async {
            let broker = tokio::select! { biased;
                _ = &mut stop => return Ok(()),
                broker = headwater_broker::Broker::start(Env::real(), config, None) => broker.map_err(Error::new)?,
            };
            if let Some(address) = broker.local_address() {
                drop(started.send((address, broker.port_opener(), data_dir)));
                let _ = stop.await;
            }
            let closed = broker.stop().await.map_err(Error::new);
            broker.failure().map_or(closed, |failure| Err(Error::new(failure)))
        })
    }
}

/// The thread that owns the broker and its runtime.
#[derive(Debug)]
struct BrokerThread {
    keep_running: Option<oneshot::Sender<()>>,
    outcome: oneshot::Receiver<Result<(), Error>>,
    handle: Option<JoinHandle<()>>,
}

impl BrokerThread {
    async fn stop(&mut self) -> Result<(), Error> {
        self.keep_running = None;
        (&mut self.outcome).await.unwrap_or_else(|_| Err(Error::new("the broker has panicked")))
    }
}

impl Drop for BrokerThread {
    fn drop(&mut self) {
        self.keep_running = None;
        drop(self.handle.take().map(JoinHandle::join));
    }
}

/// Why a broker cannot start, or has not stopped cleanly.
#[derive(Debug)]
pub struct Error(String);

impl Error {
    fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Error {}
