//! Type-erased access to the environment: clock, randomness, network and task spawning.
//!
//! A `headwater_env::Env` provides all of it. It is stored behind a small trait object, which keeps type parameters out
//! of `Client`, `Producer`, `Consumer` and `Admin`. Hot paths call it at most once per record.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::net::Connection;
use headwater_security::{ClientSecurity, SecuritySettings, SettingsError};
use tokio::time::Instant;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Connection>> + Send + 'a>>;

trait Environment: Send + Sync {
    fn spawn(&self, name: &'static str, task: Task);
    fn wall_ms(&self) -> i64;
    fn now(&self) -> Instant;
    fn random_u64(&self) -> u64;
    fn fill_random(&self, buffer: &mut [u8]);
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) -> Task;
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Connecting<'a>;
    fn load_security(&self, settings: &SecuritySettings) -> Result<ClientSecurity, SettingsError>;
}

/// An environment, with an optional host and port and the address to use instead.
struct Adapter<E>(E, Option<((String, u16), SocketAddr)>);

impl<E: Env> Environment for Adapter<E> {
    fn spawn(&self, name: &'static str, task: Task) {
        // Dropping the handle detaches the task; every task here ends through its own cancellation token.
        drop(self.0.spawn(name, task));
    }

    fn wall_ms(&self) -> i64 {
        self.0.wall_ms()
    }

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn random_u64(&self) -> u64 {
        self.0.random_u64()
    }

    fn fill_random(&self, buffer: &mut [u8]) {
        self.0.fill_random(buffer);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) -> Task {
        Box::pin(self.0.blocking(work))
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Connecting<'a> {
        match self.1.as_ref().filter(|(from, _)| (&*from.0, from.1) == (host, port)) {
            Some((_, to)) => Box::pin(async move { self.0.connect(&to.ip().to_string(), to.port()).await }),
            None => Box::pin(self.0.connect(host, port)),
        }
    }

    fn load_security(&self, settings: &SecuritySettings) -> Result<ClientSecurity, SettingsError> {
        ClientSecurity::load(&self.0, settings)
    }
}

/// A type-erased environment. Cheap to clone.
#[derive(Clone)]
pub struct Runtime(Arc<dyn Environment>);

impl Runtime {
    /// Wraps an environment, whose `spawn` runs all tasks.
    pub fn new<E: Env>(env: E) -> Self {
        Self(Arc::new(Adapter(env, None)))
    }

    /// Like [`new`](Self::new), for clients inside a broker's process. They reach its `advertised` host and port at the
    /// `local` address, because the advertised one may only work from outside a container.
    pub fn beside_broker<E: Env>(env: E, advertised: (String, u16), local: SocketAddr) -> Self {
        Self(Arc::new(Adapter(env, Some((advertised, local)))))
    }

    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(name, Box::pin(task));
    }

    /// Returns the milliseconds since 1970.
    pub fn wall_ms(&self) -> i64 {
        self.0.wall_ms()
    }

    pub(crate) fn now(&self) -> Instant {
        self.0.now()
    }

    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<Connection> {
        self.0.connect(host, port).await
    }

    pub(crate) fn load_security(&self, settings: &SecuritySettings) -> Result<ClientSecurity, SettingsError> {
        self.0.load_security(settings)
    }

    /// Runs `work` outside the threads that serve connections. Returns `None` if the runtime shuts down first.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, outcome) = tokio::sync::oneshot::channel();
        self.0.blocking(Box::new(move || drop(sender.send(work())))).await;
        outcome.await.ok()
    }

    pub(crate) fn random_bytes(&self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.fill_random(&mut bytes);
        bytes
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub fn random_below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.0.random_u64() % bound }
    }
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Runtime")
    }
}

/// Exponential backoff with 20 % jitter, as in Kafka's clients.
#[derive(Debug, Clone)]
pub(crate) struct Backoff(headwater_env::time::Backoff);

impl Backoff {
    pub(crate) fn new(first_ms: u64, max_ms: u64) -> Self {
        Self(headwater_env::time::Backoff::new(
            Duration::from_millis(first_ms),
            Duration::from_millis(max_ms),
        ))
    }

    pub(crate) fn next(&mut self, runtime: &Runtime) -> Duration {
        let base_ms = self.0.next_pause().as_millis() as u64;
        let spread = base_ms * 2 / 5;
        Duration::from_millis(base_ms - spread / 2 + runtime.random_below(spread + 1))
    }

    pub(crate) fn reset(&mut self) {
        self.0.reset();
    }
}
