//! The real environment: system clock, randomness, a tokio runtime, the file system and TCP.

mod disk;
mod folder_lock;
mod liveness_mark;
mod lock;
mod memory;
pub mod private;

use std::io;
use std::net::SocketAddr;
use std::panic;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use disk::{RealDisk, RealFile};
pub use disk::{is_held_code, sync_path};
pub use folder_lock::FolderLock;
use futures_util::future::BoxFuture;
pub use liveness_mark::LivenessMark;
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::runtime::Handle;

use crate::disk::Disk;
use crate::env::{Outcome, Work};
pub use crate::os::{FileId, ProcessUsage};
use crate::task::TaskHandle;
use crate::{net, os};

/// Returns the certificates that the operating system trusts, in DER, or those that the environment variables
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` name. Skips those that cannot be read.
pub fn trusted_certificates() -> Vec<Vec<u8>> {
    rustls_native_certs::load_native_certs().certs.iter().map(|certificate| certificate.to_vec()).collect()
}

/// The real environment, which uses one tokio runtime.
#[derive(Debug)]
pub(crate) struct RealEnv {
    handle: OnceLock<Handle>,
    /// A host and port, and the address to connect to instead.
    redirect: Option<((String, u16), SocketAddr)>,
    disk: Disk,
}

impl RealEnv {
    pub(crate) fn new(handle: Option<Handle>) -> Self {
        Self { handle: handle.map(OnceLock::from).unwrap_or_default(), redirect: None, disk: Disk::REAL }
    }

    pub(crate) fn with_redirect(&self, from: (String, u16), to: SocketAddr) -> Self {
        Self { handle: self.handle.clone(), redirect: Some((from, to)), disk: self.disk.clone() }
    }

    pub(crate) fn with_anchored_disk(&self) -> Self {
        Self { handle: self.handle.clone(), redirect: self.redirect.clone(), disk: Disk::anchored() }
    }

    fn handle(&self) -> &Handle {
        self.handle.get_or_init(Handle::current)
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    #[expect(clippy::disallowed_methods, reason = "this provides the time")]
    pub(crate) fn wall_ms(&self) -> i64 {
        let now = SystemTime::now();
        let milliseconds =
            |duration: std::time::Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        match now.duration_since(UNIX_EPOCH) {
            Ok(since) => milliseconds(since),
            Err(before) => -milliseconds(before.duration()),
        }
    }

    pub(crate) fn uptime_ms(&self) -> i64 {
        os::uptime_ms()
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        name: &'static str,
        future: BoxFuture<'static, T>,
    ) -> TaskHandle<T> {
        TaskHandle::new(name, self.handle().spawn(future))
    }

    pub(crate) fn blocking(&self, work: Work) -> TaskHandle<Outcome> {
        let work = || panic::catch_unwind(panic::AssertUnwindSafe(work));
        TaskHandle::new("blocking", self.handle().spawn_blocking(work))
    }

    pub(crate) fn pause(&self, duration: std::time::Duration) {
        std::thread::sleep(duration);
    }

    pub(crate) async fn listen(&self, address: &str) -> io::Result<net::Listener> {
        net::listen(address).await.map(net::Listener::Tcp)
    }

    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<net::Connection> {
        let stream = match &self.redirect {
            Some((from, to)) if (&*from.0, from.1) == (host, port) => {
                net::connect(&to.ip().to_string(), to.port()).await
            }
            _ => net::connect(host, port).await,
        };
        stream.map(net::Connection::Tcp)
    }

    pub(crate) fn boot_id(&self) -> Option<String> {
        let text = os::boot_id().ok().and_then(|bytes| String::from_utf8(bytes).ok())?;
        Some(text.trim_end().to_owned())
    }

    pub(crate) fn memory_limit(&self) -> u64 {
        let of_groups = if os::is_linux() { memory::limit() } else { None };
        of_groups.unwrap_or(u64::MAX).min(os::memory_bytes())
    }

    pub(crate) fn fill_random(&self, buffer: &mut [u8]) {
        SysRng.try_fill_bytes(buffer).expect("the operating system provides random bytes");
    }
}
