//! `Broker`: a broker embedded in the Python process.

pub(crate) mod console;
pub(crate) mod embedded;
pub(crate) mod secure;
pub(crate) mod temporary;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use headwater_broker::config::{broker_keys, nearest_key, settings_in_process};
use headwater_broker::{BrokerConfig, ConfigError, FaultSource, Listener, StartError};
use headwater_client::Bootstrap;
use headwater_env::net::MemoryNetwork;
use headwater_env::sync::Mutex;
use headwater_env::{Disk, LockError, crashsafe, descriptors};
use headwater_error::Explain;
use headwater_log::{Log, OpenDirError, StorageError};
use headwater_macros::from_stub;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};

use crate::broker::console::ConsoleServer;
use crate::broker::embedded::{Arguments, Embedded, Handle};
use crate::broker::temporary::Temporary;
use crate::convert::client_settings::merged;
use crate::convert::config::pairs;
use crate::errors::{ExceptionClass, IntoPyErr, misuse, with_kind};
use crate::producer::open_producers;
use crate::runtime::{OwnerProcess, env, runtime};
use crate::wait::{wait, without_gil};
use crate::{hints, mistakes, provided};

/// Topics that brokers create for their own use.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// How long dropping a running broker waits for it to stop.
const DROP_SECONDS: u64 = 10;
const DEFAULT_LISTEN: &str = "127.0.0.1:0";
/// The folder in the data directory with the certificates and passwords of `secure=True`.
const SECRETS_FOLDER: &str = ".headwater-security";

/// The partitions of a topic and their logs.
type LocalLogs = Vec<(i32, Log)>;

/// A broker inside this process.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Broker {
    inner: Arc<Embedded>,
    /// The directory as the caller wrote it.
    data: PathBuf,
    /// Whether this object no longer keeps the broker running.
    is_released: AtomicBool,
    /// A `headwater._cluster.secure.Secrets`, with `secure=True`.
    secrets: Option<Py<PyAny>>,
}

/// The argument `listen`.
enum Listen {
    /// It was left out: a free port, which opens when its address is first used.
    OnDemand,
    /// An address, or a port of localhost.
    At(String),
}

impl<'py> FromPyObject<'_, 'py> for Listen {
    type Error = PyErr;

    fn extract(given: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        let text = given.str()?.to_string();
        Ok(Self::At(if text.parse::<u16>().is_ok() { format!("localhost:{text}") } else { text }))
    }
}

/// A broker that is configured but not started yet, unless this process already runs it.
struct Prepared {
    settings: BrokerConfig,
    data: PathBuf,
    directory: PathBuf,
    temporary: Option<Temporary>,
    arguments: Arguments,
    running: Option<Broker>,
    secrets: Option<Py<PyAny>>,
}

impl Prepared {
    fn new(
        py: Python<'_>,
        data: Option<PathBuf>,
        listen: Option<&str>,
        config: Option<&Bound<'_, PyDict>>,
        secure: bool,
    ) -> PyResult<Self> {
        descriptors::raise_limit();
        let listener = listen.map(|listen| listener(py, listen)).transpose()?;
        let mut config = pairs(config)?;
        let has_listeners = |config: &[(String, String)]| config.iter().any(|(key, _)| key == "listeners");
        if has_listeners(&config) && (secure || listen != Some(DEFAULT_LISTEN)) {
            return Err(misuse(py, "the setting listeners cannot be combined with listen or secure"));
        }
        let has_fixed_port = listener.as_ref().is_some_and(|listener| listener.port != 0);
        let earlier = match listen {
            Some(listen) if has_fixed_port => embedded::temporary_at(listen),
            _ => None,
        };
        let (data, temporary) = match data.or(earlier) {
            Some(data) => (data, None),
            None => {
                let made: PathBuf =
                    py.import("tempfile")?.call_method1("mkdtemp", ("", temporary::PREFIX))?.extract()?;
                (made.clone(), Some(without_gil(py, || Temporary::new(made))))
            }
        };
        let directory = std::path::absolute(&data).unwrap_or_else(|_| data.clone());
        let secrets = match &listener {
            _ if !secure => None,
            None => return Err(misuse(py, "secure=True needs an address in listen")),
            Some(Listener { host, .. }) => {
                // Otherwise it would be created as the parent of the secrets, and not be private. If this fails, so
                // does the next step.
                drop(crashsafe::create_private_dir(&Disk::REAL, &directory));
                let secrets = provided::module(py, "secure")?
                    .call_method1("Secrets", (directory.join(SECRETS_FOLDER), host))?;
                let settings = secrets.call_method1("broker_settings", (listen,))?;
                config.splice(..0, pairs(Some(settings.cast()?))?);
                Some(secrets.unbind())
            }
        };
        let arguments =
            Arguments { listen: listen.map(str::to_owned), config: config.iter().cloned().collect() };
        let settings = settings_in_process().into_iter().chain(config.iter().cloned());
        let (mut settings, unknown) = BrokerConfig::from_properties(Some(directory.clone()), settings)
            .map_err(|error| error.into_py_err(py))?;
        if let Some(key) = unknown.first() {
            let (kind, suggestion) = match nearest_key(broker_keys(), key) {
                Some(suggestion) => ("misspelled_setting", format!("did you mean {suggestion}?")),
                None => (
                    "unknown_setting",
                    "docs/reference/configuration.md lists the settings of a broker".to_owned(),
                ),
            };
            let message = format!("unknown setting {key}").with_hint(&suggestion);
            return Err(with_kind(
                py,
                ExceptionClass::Config.error(py, &message, None, false, false),
                Some(kind),
            ));
        }
        if !has_listeners(&config) {
            settings.listen(listener.into_iter().collect());
        }
        let running =
            embedded::find(py, &directory, &arguments)?.map(|inner| Broker::using(inner, data.clone()));
        Ok(Self { settings, data, directory, temporary, arguments, running, secrets })
    }

    fn started(mut self, py: Python<'_>, handle: Handle, memory: MemoryNetwork) -> Broker {
        if let Some(temporary) = &mut self.temporary {
            temporary.mark();
        }
        let address = self.settings.listeners().first().zip(handle.local_address());
        let broker = Embedded {
            bootstrap_servers: address.map(|(listener, address)| match listener.host.as_str() {
                "" => format!("localhost:{}", address.port()),
                _ => Listener { port: address.port(), ..listener.clone() }.bind_address(),
            }),
            port_opener: handle.port_opener(),
            is_address_written: AtomicBool::new(false),
            handle: Mutex::new(Some(handle)),
            console: ConsoleServer::new(),
            memory,
            lock_file: embedded::lock_file(&self.directory),
            directory: self.directory,
            temporary: Mutex::new(self.temporary),
            arguments: self.arguments,
            users: AtomicUsize::new(0),
            owner: OwnerProcess::current(),
        };
        headwater_cli::write_address(&broker.directory, None);
        Broker::using(embedded::add(py, broker), self.data)
    }
}

/// Logs what `HEADWATER_LOG` selects. By default, a program only gets what would otherwise leave its user guessing:
/// what a slow start waits for, the lasting problems of a broker, records that it may have lost, warnings about its
/// security settings, an advertised address that a client cannot reach, and a producer that waits for a full disk.
pub(crate) fn start_log() {
    const DEFAULT: &str = "off,headwater_broker::startup=info,headwater_broker::cluster::problems=error,headwater_python::broker=warn,\
        headwater::data_loss=warn,headwater_client::client::advertised=warn,\
        headwater_client::producer::sender::complete_batches=warn";
    static STARTED: std::sync::Once = std::sync::Once::new();
    STARTED.call_once(|| {
        headwater_cli::log_to_stderr(std::env::var("HEADWATER_LOG").as_deref().unwrap_or(DEFAULT))
    });
}

/// Starts a broker, unless this process already runs it.
fn start(py: Python<'_>, mut prepared: Prepared, is_listen_omitted: bool) -> PyResult<Broker> {
    start_log();
    // With `secure=True`, the setting is our own.
    let has_listeners = prepared.secrets.is_none() && prepared.arguments.config.contains_key("listeners");
    let on_demand = is_listen_omitted && !has_listeners;
    if on_demand {
        prepared.settings.listen_on_demand();
    }
    for warning in prepared.settings.security_warnings() {
        tracing::warn!(target: "headwater_python::broker", "{warning}");
    }
    let secrets = prepared.secrets.take();
    let mut broker = match prepared.running.take() {
        Some(running) => running,
        None => {
            let settings = prepared.settings.clone();
            let memory = MemoryNetwork::new();
            let handle = wait(py, headwater_broker::Broker::start(env()?, settings, Some(memory.clone())))?;
            prepared.started(py, handle, memory)
        }
    };
    broker.secrets = secrets;
    if !on_demand {
        broker.inner.address(py)?;
    }
    Ok(broker)
}

#[from_stub]
#[pymethods]
impl Broker {
    #[new]
    #[pyo3(signature = (
        data=None, *extra, listen=Some(Listen::OnDemand), config=None, secure=false, **unknown
    ))]
    fn new(
        data: Option<&Bound<'_, PyAny>>,
        extra: &Bound<'_, PyTuple>,
        listen: Option<Listen>,
        config: Option<&Bound<'_, PyAny>>,
        secure: bool,
        unknown: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = extra.py();
        mistakes::check_arguments(py.get_type::<Self>().as_any(), 1, extra, unknown)?;
        provided::module(py, "mistakes")?
            .call_method1("check_directory", ("Broker", data.map(Bound::as_unbound)))?;
        let data = data.map(|data| data.extract::<PathBuf>()).transpose()?;
        let address = listen.as_ref().map(|listen| match listen {
            Listen::OnDemand => DEFAULT_LISTEN,
            Listen::At(address) => address,
        });
        let prepared = Prepared::new(py, data, address, Some(&merged(py, config, None)?), secure)?;
        start(py, prepared, matches!(listen, Some(Listen::OnDemand)))
    }

    #[getter]
    pub(crate) fn bootstrap_servers(&self, py: Python<'_>) -> PyResult<Option<String>> {
        Ok(self.inner.address(py)?.map(str::to_owned))
    }

    #[pyo3(signature = (user=None, password=None))]
    fn client_settings<'py>(
        &self,
        py: Python<'py>,
        user: Option<&str>,
        password: Option<&str>,
    ) -> PyResult<Bound<'py, PyAny>> {
        provided::module(py, "secure")?.call_method1("client_settings", (&self.secrets, user, password))
    }

    #[getter]
    fn client_config_file(&self, py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
        let write = |secrets: &Py<PyAny>| {
            secrets.call_method1(py, "client_config_file", (self.bootstrap_servers(py)?,))
        };
        self.secrets.as_ref().map(write).transpose()
    }

    #[getter]
    fn data(&self) -> String {
        self.data.to_string_lossy().into_owned()
    }

    #[getter]
    fn topics<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let py = slf.py();
        let names = slf.get().topic_names(py)?;
        provided::module(py, "topic")?.getattr("Topics")?.call1((slf, names))
    }

    #[pyo3(signature = (listen=None, *, insecure=false))]
    fn console<'py>(
        &self,
        py: Python<'py>,
        listen: Option<String>,
        insecure: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        let handle = self.running(py)?;
        // The HTTP server is a client of the port.
        self.inner.address(py)?;
        self.inner.console.link(py, listen, insecure, |options| {
            Ok(wait(py, options.serve_node(&env()?, handle.config(), None))?.attach(&handle))
        })
    }

    #[getter]
    fn schema_registry_url<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.console(py, None, false)?.getattr("schema_registry_url")
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.inner.owner.check("Broker")?;
        self.release();
        embedded::stop(py, &self.inner)
    }

    fn _set_fault_owner(&self, py: Python<'_>, address: Option<String>) -> PyResult<()> {
        self.running(py)?.set_fault_source(address.map(FaultSource::Address));
        Ok(())
    }

    /// Returns the object itself, so that settings and topics that refer to a broker can be copied.
    fn __copy__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __deepcopy__<'py>(slf: Bound<'py, Self>, _memo: &Bound<'py, PyAny>) -> Bound<'py, Self> {
        slf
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
        let stopped = match self.inner.owner.check("Broker") {
            Ok(()) if self.release() => embedded::stop(py, &self.inner),
            checked => checked,
        };
        // An error during the stop must not hide the original exception.
        if kind.is_some() { Ok(()) } else { stopped }
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        crate::display::html(slf.as_any(), "broker")
    }

    fn __getattr__(&self, py: Python<'_>, name: &str) -> PyResult<Py<PyAny>> {
        let error = provided::module(py, "mistakes")?
            .call_method1("unknown_attribute", (py.get_type::<Self>(), name))?;
        Err(PyErr::from_value(error))
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        let is_running = self.inner.handle.lock().is_some();
        let state = match (self.inner.address(py)?, is_running) {
            (_, false) => "stopped".to_owned(),
            (Some(address), true) => format!("serving at {address}"),
            (None, true) => "serving this process only".to_owned(),
        };
        Ok(format!("Broker({:?}, {state})", self.data))
    }
}

impl Broker {
    fn using(inner: Arc<Embedded>, data: PathBuf) -> Self {
        inner.users.fetch_add(1, Ordering::SeqCst);
        Self { inner, data, is_released: AtomicBool::new(false), secrets: None }
    }

    /// Ends this object's use of the broker. Returns whether it was the last user.
    fn release(&self) -> bool {
        !self.is_released.swap(true, Ordering::SeqCst) && self.inner.users.fetch_sub(1, Ordering::SeqCst) == 1
    }

    /// Returns the bootstrap for clients in this process, which connect through memory.
    pub(crate) fn bootstrap(&self, py: Python<'_>) -> PyResult<Bootstrap> {
        self.running(py)?;
        Ok(Bootstrap::Memory(self.inner.memory.clone()))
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
        self.inner.owner.check("Broker")?;
        let handle = self.inner.handle.lock().clone();
        let failure = handle.as_ref().and_then(Handle::failure);
        if let Some(handle) = handle
            && failure.is_none()
        {
            return Ok(handle);
        }
        let reason = failure.map(|failure| format!(" ({failure})")).unwrap_or_default();
        let message =
            format!("the broker is stopped{reason}").with_hint("create a new Broker on the same directory");
        Err(ExceptionClass::Closed.error(py, &message, None, false, true))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if !self.inner.owner.is_current() {
            // The broker's threads do not exist in a forked child, so its parts must not be dropped there.
            std::mem::forget(Arc::clone(&self.inner));
            return;
        }
        if !self.release() {
            return;
        }
        let Some(handle) = self.inner.take() else { return };
        // A script that ends without `close` still leaves a cleanly closed directory. Waiting with the GIL held cannot
        // deadlock, because runtime threads never need it.
        if let Ok(runtime) = runtime() {
            let cluster_id = handle.cluster_id().to_string();
            let producers = Python::attach(|py| open_producers::pending(py, &cluster_id));
            runtime.block_on(open_producers::deliver(producers)).ok();
            let within = Duration::from_secs(DROP_SECONDS);
            // Created inside the async block, because the timer needs the runtime's context.
            let stop = async { tokio::time::timeout(within, handle.stop()).await };
            if let Ok(Err(error)) = runtime.block_on(stop) {
                tracing::warn!(%error, "could not close data directory cleanly");
            }
        }
        drop(self.inner.temporary.lock().take());
    }
}

/// Returns the error for an unknown topic, with the most similar name.
fn unknown_topic(py: Python<'_>, topic: &str, known: &[String]) -> PyErr {
    let suggestion = hints::did_you_mean(topic, known);
    let message = format!("topic {topic:?} does not exist{suggestion}").with_hint(hints::UNKNOWN_TOPIC);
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
        let message = self.explain();
        match self {
            Self::Config(error) => error.into_py_err(py),
            Self::Listen { address, source } => {
                let is_own = embedded::running().iter().any(|(broker, _)| {
                    broker
                        .bootstrap_servers
                        .as_ref()
                        .is_some_and(|own| own.rsplit(':').next() == address.rsplit(':').next())
                });
                let hint = match source.kind() {
                    ErrorKind::AddrInUse if is_own => {
                        "a Broker of this process has that port; use it, or call its close()".to_owned()
                    }
                    ErrorKind::AddrInUse => format!(
                        "if a broker runs there, as in another notebook, pass its address in place of a Broker, as in \
                         `headwater.Producer({address:?})`; otherwise choose another port, or 0 for a free one"
                    ),
                    _ => "choose another address, or port 0 for a free port".to_owned(),
                };
                let message = message.with_hint(&hint);
                ExceptionClass::ConnectionFailed.error(py, &message, None, true, true)
            }
            _ if self.is_held() => {
                let message = message.with_hint("close the program that has this file open");
                ExceptionClass::Storage.error(py, &message, None, true, true)
            }
            Self::Directory(OpenDirError::Storage(StorageError::Temporary { .. })) => {
                let message = message.with_hint("free some disk space, or use another directory");
                ExceptionClass::Storage.error(py, &message, None, true, true)
            }
            Self::Directory(OpenDirError::Storage(_)) => {
                let message = message.with_hint("data expects a directory that can be created and written");
                ExceptionClass::Storage.error(py, &message, None, false, true)
            }
            Self::Directory(OpenDirError::Lock(ref error @ LockError::Held { ref holder, .. })) => {
                let hint = match hints::connect_to_holder(error) {
                    _ if holder.pid == std::process::id() => {
                        "call close() on the Broker that uses it".to_owned()
                    }
                    Some(connect) => format!("{connect}; or stop that process"),
                    None => "pass the `bootstrap_servers` of its broker to the clients; or stop that process"
                        .to_owned(),
                };
                ExceptionClass::Storage.error(
                    py,
                    &message.with_hint(&format!("{hint}, or use another directory")),
                    None,
                    true,
                    true,
                )
            }
            other => {
                let message = message.and_hint(other.hint());
                ExceptionClass::Storage.error(py, &message, None, false, true)
            }
        }
    }
}

impl IntoPyErr for ConfigError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        ExceptionClass::Config.error(py, &self, None, false, false)
    }
}

impl IntoPyErr for StorageError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        ExceptionClass::Storage.error(py, &self.to_string(), Some("KAFKA_STORAGE_ERROR"), false, true)
    }
}
