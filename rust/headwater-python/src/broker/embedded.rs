//! The brokers that run in this process. `Broker` objects for the same directory share one of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use headwater_broker::{BrokerHandle, METADATA_DIRECTORY};
use headwater_env::net::{MemoryNetwork, PortOpener};
use headwater_env::real::FileId;
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_log::LOCK_FILE;
use pyo3::prelude::*;

use crate::broker::console::ConsoleServer;
use crate::broker::temporary::Temporary;
use crate::errors::ExceptionClass;
use crate::producer::open_producers;
use crate::runtime::OwnerProcess;
use crate::wait::wait;

pub(crate) type Handle = BrokerHandle;

/// Only locked with the GIL held, or after SIGTERM. So no other thread holds the lock during a fork.
static STARTED: Mutex<Vec<Weak<Embedded>>> = Mutex::new(Vec::new());

/// The arguments of `Broker`, except for the directory.
#[derive(PartialEq, Eq)]
pub(crate) struct Arguments {
    pub(crate) listen: Option<String>,
    pub(crate) config: BTreeMap<String, String>,
}

/// A broker that was started in this process.
pub(crate) struct Embedded {
    /// `None` once stopped.
    pub(crate) handle: Mutex<Option<Handle>>,
    pub(crate) console: ConsoleServer,
    pub(crate) memory: MemoryNetwork,
    /// An absolute path, because the program may change its working directory.
    pub(crate) directory: PathBuf,
    pub(crate) lock_file: Option<FileId>,
    /// `None` if the caller chose the directory, or after it was removed.
    pub(crate) temporary: Mutex<Option<Temporary>>,
    /// The port may still be closed; [`Embedded::address`] opens it.
    pub(crate) bootstrap_servers: Option<String>,
    pub(crate) port_opener: Option<PortOpener>,
    /// Whether the data directory names the address, for other processes that find it locked.
    pub(crate) is_address_written: AtomicBool,
    pub(crate) arguments: Arguments,
    /// The number of `Broker` objects that keep it running.
    pub(crate) users: AtomicUsize,
    pub(crate) owner: OwnerProcess,
}

/// Identifies a data directory by the lock file of its metadata. The directory's own lock file would not do: it is
/// hidden, so it survives `rm -r *`.
pub(crate) fn lock_file(directory: &Path) -> Option<FileId> {
    FileId::of(&directory.join(METADATA_DIRECTORY).join(LOCK_FILE)).ok()
}

/// Remembers a new broker until it is dropped.
pub(crate) fn add(_: Python<'_>, broker: Embedded) -> Arc<Embedded> {
    let broker = Arc::new(broker);
    let mut started = STARTED.lock();
    started.retain(|known| known.strong_count() > 0);
    started.push(Arc::downgrade(&broker));
    broker
}

/// Returns the brokers that this process has started and not stopped.
pub(crate) fn running() -> Vec<(Arc<Embedded>, Handle)> {
    let started: Vec<_> = STARTED.lock().iter().filter_map(Weak::upgrade).collect();
    let with_handle = |broker: Arc<Embedded>| {
        let handle = broker.handle.lock().clone()?;
        Some((broker, handle))
    };
    started.into_iter().filter(|broker| broker.owner.is_current()).filter_map(with_handle).collect()
}

/// Returns the temporary directory of the broker that was started with this `listen`.
pub(crate) fn temporary_at(listen: &str) -> Option<PathBuf> {
    let is_it = |broker: &Arc<Embedded>| {
        broker.arguments.listen.as_deref() == Some(listen) && broker.temporary.lock().is_some()
    };
    running().into_iter().map(|(broker, _)| broker).find(is_it).map(|broker| broker.directory.clone())
}

/// Returns the broker that runs on `directory`. Fails if it has other arguments.
///
/// A broker that has failed, or whose directory was removed, emptied or replaced, is of no use to anybody and is stopped.
pub(crate) fn find(
    py: Python<'_>,
    directory: &Path,
    arguments: &Arguments,
) -> PyResult<Option<Arc<Embedded>>> {
    let file = lock_file(directory);
    let uses_it =
        |broker: &Embedded| broker.directory == directory || (file.is_some() && broker.lock_file == file);
    let Some((broker, handle)) = running().into_iter().find(|(broker, _)| uses_it(broker)) else {
        return Ok(None);
    };
    if handle.failure().is_some() || lock_file(&broker.directory) != broker.lock_file {
        if let Some(handle) = broker.take() {
            // Ignore the error: such a broker cannot close its directory cleanly.
            wait(py, async { Ok::<_, PyErr>(handle.stop().await.ok()) })?;
        }
        return Ok(None);
    }
    if broker.arguments != *arguments {
        let message = format!(
            "a broker in this process already uses {} with another listen or config",
            directory.display()
        )
        .with_hint("call close() on that Broker first, or use another directory");
        return Err(ExceptionClass::Storage.error(py, &message, None, true, true));
    }
    Ok(Some(broker))
}

/// Delivers the records of open producers, and stops a broker.
pub(crate) fn stop(py: Python<'_>, broker: &Embedded) -> PyResult<()> {
    broker.console.stop(py)?;
    let Some(handle) = broker.take() else { return Ok(()) };
    let producers = open_producers::pending(py, &handle.cluster_id().to_string());
    let delivered = wait(py, open_producers::deliver(producers));
    let stopped = wait(py, handle.stop());
    drop(broker.temporary.lock().take());
    delivered.and(stopped)
}

impl Embedded {
    /// Opens the port and returns its address. `None` if the broker has no port.
    pub(crate) fn address(&self, py: Python<'_>) -> PyResult<Option<&str>> {
        let Some(address) = self.bootstrap_servers.as_deref() else { return Ok(None) };
        if let Some(Err(error)) = self.port_opener.as_ref().map(PortOpener::open) {
            let message = format!("cannot listen on {address}: {error}");
            return Err(ExceptionClass::ConnectionFailed.error(py, &message, None, true, false));
        }
        if self.owner.is_current()
            && self.handle.lock().is_some()
            && !self.is_address_written.swap(true, Ordering::Relaxed)
        {
            headwater_cli::write_address(&self.directory, Some(address));
        }
        Ok(Some(address))
    }

    /// Marks the broker as stopped. Returns its handle to the first caller, who must stop it.
    pub(crate) fn take(&self) -> Option<Handle> {
        drop(self.console.take());
        self.handle.lock().take()
    }
}
