//! The real environment: system clock, randomness, a tokio runtime, the file system and TCP.

mod disk;
mod liveness_mark;
mod lock;
pub mod private;
mod usage;

use std::io;
use std::panic;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

pub use disk::{RealDisk, RealFile};
pub use liveness_mark::LivenessMark;
use rand::TryRngCore;
use rand::rngs::OsRng;
use tokio::runtime::Handle;
pub use usage::ProcessUsage;

use crate::env::Env;
use crate::net;
use crate::task::TaskHandle;

/// Returns the certificates that the operating system trusts, in DER, or those that the environment variables
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` name. Skips those that cannot be read.
pub fn trusted_certificates() -> Vec<Vec<u8>> {
    rustls_native_certs::load_native_certs().certs.iter().map(|certificate| certificate.to_vec()).collect()
}

/// The real environment, which uses one tokio runtime.
#[derive(Debug, Clone, Default)]
pub struct RealEnv {
    disk: RealDisk,
    handle: Arc<OnceLock<Handle>>,
}

impl RealEnv {
    /// Creates an environment that uses the current runtime. If there is none, it uses the runtime of the first
    /// `spawn` or `blocking` call. The disk works without a runtime.
    pub fn new() -> Self {
        let env = Self::default();
        if let Ok(handle) = Handle::try_current() {
            env.handle.get_or_init(|| handle);
        }
        env
    }

    /// Creates an environment that uses the given runtime.
    pub fn with_handle(handle: Handle) -> Self {
        Self { disk: RealDisk, handle: Arc::new(OnceLock::from(handle)) }
    }

    fn handle(&self) -> &Handle {
        self.handle.get_or_init(Handle::current)
    }
}

impl Env for RealEnv {
    type Disk = RealDisk;

    fn disk(&self) -> &RealDisk {
        &self.disk
    }

    #[expect(clippy::disallowed_methods, reason = "this provides the time")]
    fn wall_ms(&self) -> i64 {
        let now = SystemTime::now();
        let milliseconds =
            |duration: std::time::Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        match now.duration_since(UNIX_EPOCH) {
            Ok(since) => milliseconds(since),
            Err(before) => -milliseconds(before.duration()),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this provides the time")]
    fn now(&self) -> tokio::time::Instant {
        tokio::time::Instant::now()
    }

    fn spawn<F>(&self, name: &'static str, future: F) -> TaskHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        TaskHandle::new(name, self.handle().spawn(future))
    }

    fn blocking<F, T>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let running = self.handle().spawn_blocking(work);
        async move {
            match running.await {
                Ok(value) => value,
                Err(error) => match error.try_into_panic() {
                    Ok(payload) => panic::resume_unwind(payload),
                    // The runtime is shutting down, so there is no result, and this task is about to be dropped.
                    Err(_) => std::future::pending().await,
                },
            }
        }
    }

    async fn listen(&self, address: &str) -> io::Result<net::Listener> {
        net::listen(address).await.map(net::Listener::Tcp)
    }

    async fn connect(&self, host: &str, port: u16) -> io::Result<net::Connection> {
        net::connect(host, port).await.map(net::Connection::Tcp)
    }

    fn boot_id(&self) -> Option<String> {
        let text = liveness_mark::boot_id().ok().and_then(|bytes| String::from_utf8(bytes).ok())?;
        Some(text.trim_end().to_owned())
    }

    fn fill_random(&self, buffer: &mut [u8]) {
        OsRng.try_fill_bytes(buffer).expect("the operating system provides random bytes");
    }
}
