//! `Broker`: a broker embedded in the Python process.

use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::try_join_all;
use headwater_broker::config::{broker_keys, nearest_key, settings_without_file};
use headwater_broker::{BrokerConfig, BrokerHandle, ConfigError, Listener, StartError};
use headwater_client::Bootstrap;
use headwater_env::LockError;
use headwater_env::net::MemoryNetwork;
use headwater_env::real::RealEnv;
use headwater_env::sync::Mutex;
use headwater_log::{Log, OpenDirError, StorageError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::config::pairs;
use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::hints;
use crate::open_producers;
use crate::runtime::{OwnerProcess, env, runtime};
use crate::temporary::{self, Temporary};
use crate::wait::{wait, without_gil};

/// Topics that brokers create for their own use.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// How long dropping a running broker waits for it to stop.
const DROP_SECONDS: u64 = 10;

type Handle = BrokerHandle<RealEnv>;
/// The partitions of a topic and their logs.
type LocalLogs = Vec<(i32, Log<RealEnv>)>;

/// A broker inside this process; see the stub for the documentation of each method.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Broker {
    // None once stopped.
    handle: Mutex<Option<Handle>>,
    memory: MemoryNetwork,
    data: PathBuf,
    // None if the caller chose the directory, or after it was removed.
    temporary: Mutex<Option<Temporary>>,
    bootstrap_servers: Option<String>,
    owner: OwnerProcess,
}

/// A broker that is configured but not started yet.
struct Prepared {
    settings: BrokerConfig,
    memory: MemoryNetwork,
    data: PathBuf,
    temporary: Option<Temporary>,
    host: Option<String>,
}

impl Prepared {
    fn new(
        py: Python<'_>,
        data: Option<PathBuf>,
        listen: Option<&str>,
        config: Option<&Bound<'_, PyDict>>,
        memory: MemoryNetwork,
    ) -> PyResult<Self> {
        let listeners = listen.map(|listen| listener(py, listen)).transpose()?;
        let settings = settings_without_file().into_iter().chain(pairs(config)?);
        let (data, temporary) = match data {
            Some(data) => (data, None),
            None => {
                let made: PathBuf =
                    py.import("tempfile")?.call_method1("mkdtemp", ("", temporary::PREFIX))?.extract()?;
                (made.clone(), Some(without_gil(py, || Temporary::new(made))))
            }
        };
        let (mut settings, unknown) = BrokerConfig::from_properties(Some(data.clone()), settings)
            .map_err(|error| error.into_py_err(py))?;
        if let Some(key) = unknown.first() {
            let suggestion = match nearest_key(broker_keys(), key) {
                Some(suggestion) => format!("did you mean {suggestion}?"),
                None => "docs/configuration.md lists the settings of a broker".to_owned(),
            };
            let message = format!("unknown setting {key}; {suggestion}");
            return Err(ExceptionClass::Config.error(py, &message, None, false, false));
        }
        settings.listen(listeners.into_iter().collect());
        let host = listen.and_then(|listen| listen.rsplit_once(':')).map(|(host, _)| host.to_owned());
        Ok(Self { settings, memory, data, temporary, host })
    }

    fn start(&self, env: RealEnv) -> impl Future<Output = Result<Handle, StartError>> + Send + use<> {
        headwater_broker::Broker::start_real(env, self.settings.clone(), Some(self.memory.clone()))
    }

    fn started(mut self, handle: Handle) -> Broker {
        self.temporary.iter_mut().for_each(Temporary::mark);
        let address = self.host.zip(handle.local_address());
        Broker {
            bootstrap_servers: address.map(|(host, address)| format!("{host}:{}", address.port())),
            handle: Mutex::new(Some(handle)),
            memory: self.memory,
            data: self.data,
            temporary: Mutex::new(self.temporary),
            owner: OwnerProcess::current(),
        }
    }
}

/// Starts the brokers of one cluster, each from a data directory, address and settings. No broker is ready before a
/// majority has started, so they must start together. If one fails, the others are stopped.
#[pyfunction]
pub(crate) fn start_brokers(
    py: Python<'_>,
    brokers: Vec<(Option<PathBuf>, String, Bound<'_, PyDict>)>,
) -> PyResult<Vec<Broker>> {
    // Shared, so that clients in this process can connect to all brokers through any of them.
    let memory = MemoryNetwork::new();
    let prepared = brokers
        .into_iter()
        .map(|(data, listen, config)| Prepared::new(py, data, Some(&listen), Some(&config), memory.clone()))
        .collect::<PyResult<Vec<_>>>()?;
    let env = env()?;
    let running = Mutex::new(Vec::new());
    let starting = prepared.iter().map(|broker| {
        let start = broker.start(env.clone());
        async {
            let handle = start.await?;
            running.lock().push(handle.clone());
            Ok::<_, StartError>(handle)
        }
    });
    match wait(py, try_join_all(starting)) {
        Ok(handles) => {
            Ok(prepared.into_iter().zip(handles).map(|(broker, handle)| broker.started(handle)).collect())
        }
        Err(error) => {
            let running = running.into_inner();
            let stopped = wait(py, try_join_all(running.into_iter().map(Handle::stop_real)));
            if let Err(error) = stopped {
                tracing::warn!(%error, "could not stop broker cleanly");
            }
            Err(error)
        }
    }
}

#[pymethods]
impl Broker {
    #[new]
    #[pyo3(
        signature = (data=None, *, listen=Some("127.0.0.1:0"), config=None),
        text_signature = "(data=None, *, listen='127.0.0.1:0', config=None)"
    )]
    fn new(
        py: Python<'_>,
        data: Option<PathBuf>,
        listen: Option<&str>,
        config: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let prepared = Prepared::new(py, data, listen, config, MemoryNetwork::new())?;
        let handle = wait(py, prepared.start(env()?))?;
        Ok(prepared.started(handle))
    }

    #[getter]
    fn bootstrap_servers(&self) -> Option<&str> {
        self.bootstrap_servers.as_deref()
    }

    #[getter]
    fn data(&self) -> String {
        self.data.to_string_lossy().into_owned()
    }

    #[getter]
    fn topics<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let py = slf.py();
        let names = slf.get().topic_names(py)?;
        py.import("headwater._topic")?.getattr("Topics")?.call1((slf, names))
    }

    fn stop(&self, py: Python<'_>) -> PyResult<()> {
        self.owner.check("Broker")?;
        let Some(handle) = self.take() else { return Ok(()) };
        let producers = open_producers::pending(py, Some(&handle.cluster_id().to_string()));
        let delivered = wait(py, open_producers::deliver(producers));
        let stopped = wait(py, handle.stop_real());
        drop(self.temporary.lock().take());
        delivered.and(stopped)
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (kind, error, traceback))]
    fn __exit__(
        &self,
        py: Python<'_>,
        kind: Option<Py<PyAny>>,
        error: Option<Py<PyAny>>,
        traceback: Option<Py<PyAny>>,
    ) -> PyResult<()> {
        let _ = (error, traceback);
        let stopped = self.stop(py);
        // An error during the stop must not hide the original exception.
        if kind.is_some() { Ok(()) } else { stopped }
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        crate::display::html(slf.as_any(), "broker")
    }

    fn __repr__(&self) -> String {
        let is_running = self.handle.lock().is_some();
        let state = match (&self.bootstrap_servers, is_running) {
            (_, false) => "stopped".to_owned(),
            (Some(address), true) => format!("serving at {address}"),
            (None, true) => "serving this process only".to_owned(),
        };
        format!("Broker({:?}, {state})", self.data)
    }
}

impl Broker {
    /// Returns the bootstrap for clients in this process, which connect through memory.
    pub(crate) fn bootstrap(&self, py: Python<'_>) -> PyResult<Bootstrap> {
        self.running(py)?;
        Ok(Bootstrap::Memory(self.memory.clone()))
    }

    /// Returns the logs of a topic's partitions, for reading them directly; `None` if other brokers lead some of them.
    pub(crate) fn local_logs(&self, py: Python<'_>, topic: &str) -> PyResult<Option<LocalLogs>> {
        let handle = self.running(py)?;
        let Some(count) = handle.partition_count(topic) else {
            return Err(unknown_topic(py, topic, &self.topic_names(py)?));
        };
        let partitions = 0..i32::try_from(count).unwrap_or(i32::MAX);
        Ok(partitions.map(|partition| Some((partition, handle.local_log(topic, partition)?))).collect())
    }

    fn topic_names(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let topics = self.running(py)?.topics();
        Ok(topics.into_iter().filter(|topic| !INTERNAL_TOPICS.contains(&topic.as_str())).collect())
    }

    fn running(&self, py: Python<'_>) -> PyResult<Handle> {
        self.owner.check("Broker")?;
        let handle = self.handle.lock().clone();
        let failure = handle.as_ref().and_then(Handle::failure);
        handle.filter(|_| failure.is_none()).ok_or_else(|| {
            let reason = failure.map(|failure| format!(" ({failure})")).unwrap_or_default();
            let message = format!("the broker is stopped{reason}; create a new Broker on the same directory");
            ExceptionClass::Closed.error(py, &message, None, false, true)
        })
    }

    fn take(&self) -> Option<Handle> {
        self.handle.lock().take()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let Some(handle) = self.take() else { return };
        if !self.owner.is_current() {
            // The broker's threads do not exist in a forked child, so the handle must not be dropped there.
            std::mem::forget(handle);
            return;
        }
        // A script that ends without `stop` still leaves a cleanly closed directory. Waiting with the GIL held cannot
        // deadlock, because runtime threads never need it.
        if let Ok(runtime) = runtime() {
            let cluster_id = handle.cluster_id().to_string();
            let producers = Python::attach(|py| open_producers::pending(py, Some(&cluster_id)));
            runtime.block_on(open_producers::deliver(producers)).ok();
            let within = Duration::from_secs(DROP_SECONDS);
            // Created inside the async block, because the timer needs the runtime's context.
            let stop = async { tokio::time::timeout(within, handle.stop_real()).await };
            if let Ok(Err(error)) = runtime.block_on(stop) {
                tracing::warn!(%error, "could not close data directory cleanly");
            }
        }
    }
}

/// Returns the error for an unknown topic, with the most similar name.
fn unknown_topic(py: Python<'_>, topic: &str, known: &[String]) -> PyErr {
    let suggestion = match hints::did_you_mean(py, topic, known) {
        Ok(suggestion) => suggestion,
        Err(error) => return error,
    };
    let message =
        hints::with_hint(&format!("topic {topic:?} does not exist{suggestion}"), Some(hints::UNKNOWN_TOPIC));
    ExceptionClass::Broker.error(py, &message, Some("UNKNOWN_TOPIC_OR_PARTITION"), true, false)
}

fn listener(py: Python<'_>, address: &str) -> PyResult<Listener> {
    let parsed = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parsed
        .ok_or_else(|| misuse(py, &format!("listen expects \"host:port\" or None, got {address:?}")))?;
    Ok(Listener::plaintext(host.trim_start_matches('[').trim_end_matches(']'), port))
}

impl IntoPyErr for StartError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let message = self.to_string();
        match self {
            Self::Config(error) => error.into_py_err(py),
            Self::Listen { .. } => {
                let message = format!("{message}; choose another address, or port 0 for a free port");
                ExceptionClass::ConnectionFailed.error(py, &message, None, true, true)
            }
            Self::Directory(OpenDirError::Storage(StorageError::StorageFull { .. })) => {
                let message = format!("{message}; free some disk space, or use another directory");
                ExceptionClass::Storage.error(py, &message, None, true, true)
            }
            Self::Directory(OpenDirError::Storage(_)) => {
                let message = format!("{message}; data expects a directory that can be created and written");
                ExceptionClass::Storage.error(py, &message, None, false, true)
            }
            Self::Directory(OpenDirError::Lock(LockError::Held { holder, .. })) => {
                let hint = match holder.pid {
                    pid if pid == std::process::id() => "call stop() on the Broker that uses it",
                    _ => "stop that process",
                };
                ExceptionClass::Storage.error(
                    py,
                    &format!("{message}; {hint}, or use another directory"),
                    None,
                    true,
                    true,
                )
            }
            _ => ExceptionClass::Storage.error(py, &message, None, false, true),
        }
    }
}

impl IntoPyErr for ConfigError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        ExceptionClass::Config.error(py, &self.to_string(), None, false, false)
    }
}

impl IntoPyErr for StorageError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        ExceptionClass::Storage.error(py, &self.to_string(), Some("KAFKA_STORAGE_ERROR"), false, true)
    }
}
