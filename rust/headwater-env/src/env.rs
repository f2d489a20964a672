//! [`Env`]: access to everything outside the program.
//!
//! It is a concrete type, so the code that uses it is compiled once, for the product and for all tests. There are no
//! timers, because `tokio::time` already follows the paused clock of a simulation.

mod awake;
mod clock;

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, panic, thread};

use awake::SharedPauses;
use clock::SharedEstimate;
pub use clock::{CLOCK_TOLERANCE_MS, ClockEstimate, TimeRange};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::disk::Disk;
use crate::real::RealEnv;
use crate::task::TaskHandle;
use crate::{dispatch, net};

/// Blocking work whose result type is erased, so that tokio's task machinery is compiled once instead of once per
/// caller. The allocations cost far less than waking the thread that runs the work.
pub(crate) type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;
/// The result of [`Work`], or its panic.
pub(crate) type Outcome = thread::Result<Box<dyn Any + Send>>;

/// The environment: clock, disk, network, tasks and randomness. Cheap to clone; clones refer to the same environment.
#[derive(Debug, Clone)]
pub struct Env {
    kind: EnvKind,
    estimate: SharedEstimate,
    pauses: SharedPauses,
}

#[derive(Debug, Clone)]
pub(crate) enum EnvKind {
    Real(Arc<RealEnv>),
    #[cfg(feature = "sim")]
    Simulated(Arc<crate::sim::Machine>),
}

impl Env {
    /// Creates an environment that trusts the machine's clock, and does not watch for pauses.
    pub(crate) fn new(kind: EnvKind) -> Self {
        Self { kind, estimate: None, pauses: None }
    }

    fn kind(&self) -> &EnvKind {
        &self.kind
    }

    /// Returns another environment with the same clocks.
    fn with_kind(&self, kind: EnvKind) -> Self {
        Self { kind, estimate: self.estimate.clone(), pauses: self.pauses.clone() }
    }

    /// Returns the real environment on the current tokio runtime. If there is none, it uses the runtime of the first
    /// `spawn` or `blocking` call. The disk works without a runtime.
    pub fn real() -> Self {
        let real = RealEnv::new(Handle::try_current().ok());
        Self::new(EnvKind::Real(Arc::new(real)))
    }

    /// Returns the real environment on the given runtime.
    pub fn real_on(runtime: Handle) -> Self {
        let real = RealEnv::new(Some(runtime));
        Self::new(EnvKind::Real(Arc::new(real)))
    }

    /// Returns an environment whose connections to the host and port `from` go to the address `to`. Clients inside a
    /// broker's process need this, because the advertised address may only work from outside a container.
    ///
    /// # Panics
    /// In a simulation.
    pub fn with_redirect(&self, from: (String, u16), to: SocketAddr) -> Self {
        match &self.kind {
            EnvKind::Real(real) => self.with_kind(EnvKind::Real(Arc::new(real.with_redirect(from, to)))),
            #[cfg(feature = "sim")]
            EnvKind::Simulated(_) => panic!("a simulated machine cannot redirect connections"),
        }
    }

    /// Returns an environment whose disk is anchored to the first directory that it locks. It also watches the folders
    /// that it locks in that directory, because their removal shows that the directory was emptied.
    ///
    /// A user can delete or move a directory that is in use, and another process can then create one with the same path.
    /// From then on, each call with a path in it fails, so that it cannot change the files of that process. Windows
    /// does not let anyone move a directory with open files, and the simulation has no such user.
    pub fn with_anchored_disk(&self) -> Self {
        match &self.kind {
            EnvKind::Real(real) => self.with_kind(EnvKind::Real(Arc::new(real.with_anchored_disk()))),
            #[cfg(feature = "sim")]
            EnvKind::Simulated(_) => self.clone(),
        }
    }

    /// Returns the disk. All of its calls are synchronous; use [`Env::blocking`] for those that may take long.
    pub fn disk(&self) -> &Disk {
        dispatch!(EnvKind, self.disk())
    }

    /// Returns the monotonic time, for durations and deadlines. It is virtual in simulations.
    #[expect(clippy::disallowed_methods, reason = "this provides the time")]
    pub fn now(&self) -> tokio::time::Instant {
        tokio::time::Instant::now()
    }

    /// Spawns a task. Dropping the handle does not stop it; see [`TaskHandle::abort`].
    ///
    /// `name` appears in [`TaskError`](crate::TaskError). Works from any thread, inside or outside a runtime.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> TaskHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // Boxed, so that tokio's task machinery is compiled once per output type.
        let future: BoxFuture<'static, F::Output> = Box::pin(future);
        dispatch!(EnvKind, self.spawn(name, future))
    }

    /// Starts `work` immediately on the blocking thread pool, and returns a future for its result.
    ///
    /// The work continues even if the future is dropped. A panic is propagated to the task that awaits the future. In
    /// simulations, the work runs on the only thread, after a few polls.
    pub fn blocking<F, T>(&self, work: F) -> impl Future<Output = T> + Send + use<F, T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let work: Work = Box::new(move || Box::new(work()));
        let running = dispatch!(EnvKind, self.blocking(work));
        async move {
            match running.await {
                Ok(Ok(value)) => *value.downcast().expect("the work returns this type"),
                Ok(Err(payload)) => panic::resume_unwind(payload),
                // The runtime or the simulated process is ending, so this task is about to be dropped.
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Pauses the thread, which must be running work of [`Env::blocking`]. A simulation has only one thread, so it just
    /// adds the time to the counters of its disk.
    pub fn pause(&self, duration: Duration) {
        dispatch!(EnvKind, self.pause(duration))
    }

    /// Listens on `host:port`, at every address of the host. With port 0 the system chooses the port.
    ///
    /// # Errors
    /// If the address is in use or does not belong to this machine.
    pub async fn listen(&self, address: &str) -> io::Result<net::Listener> {
        dispatch!(EnvKind, self.listen(address).await)
    }

    /// Connects to `port` of `host`. May take minutes if the host does not answer.
    ///
    /// # Errors
    /// If the host is unknown or unreachable, or refuses the connection.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<net::Connection> {
        dispatch!(EnvKind, self.connect(host, port).await)
    }

    /// Returns an id that changes with each boot of the machine, but not with a restart of the process. `None` if the
    /// system does not provide one.
    pub fn boot_id(&self) -> Option<String> {
        dispatch!(EnvKind, self.boot_id())
    }

    /// Returns the memory of the machine in bytes, or the limit of the process's container if that is lower. A simulated
    /// machine has 4 GiB.
    pub fn memory_limit(&self) -> usize {
        usize::try_from(dispatch!(EnvKind, self.memory_limit())).unwrap_or(usize::MAX)
    }

    /// Fills `buffer` with random bytes. They are cryptographically secure, except in simulations, where they follow
    /// the seed.
    ///
    /// # Panics
    /// If the operating system cannot provide random bytes.
    pub fn fill_random(&self, buffer: &mut [u8]) {
        dispatch!(EnvKind, self.fill_random(buffer))
    }

    /// Returns a random number from the same source.
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill_random(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub fn random_below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.random_u64() % bound }
    }
}
