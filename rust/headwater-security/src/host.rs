//! The part of an [`Env`] that this crate uses, without a type parameter.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use headwater_env::net::Connection;
use headwater_env::{Disk, Env, crashsafe};
use tokio::sync::oneshot;

/// Maximum size of a key store, a certificate bundle or a token file.
const FILE_BYTES_MAX: usize = 16 << 20;

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
pub(crate) type Shared = Arc<dyn Host>;

pub(crate) trait Host: Send + Sync {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Returns the content of the readable files of a directory.
    fn read_all(&self, directory: &Path) -> io::Result<Vec<Vec<u8>>>;
    fn wall_ms(&self) -> i64;
    fn fill_random(&self, buffer: &mut [u8]);
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Boxed<'a, io::Result<Connection>>;
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> Boxed<'static, ()>;
}

pub(crate) fn of<E: Env>(env: &E) -> Shared {
    Arc::new(Adapter(env.clone()))
}

/// Runs `work` outside the threads that serve connections.
pub(crate) async fn blocking<T: Send + 'static>(
    host: &Shared,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, outcome) = oneshot::channel();
    host.run_blocking(Box::new(move || drop(sender.send(work())))).await;
    outcome.await.expect("the work has finished")
}

struct Adapter<E>(E);

impl<E: Env> Host for Adapter<E> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        crashsafe::read_file(self.0.disk(), path, FILE_BYTES_MAX)
    }

    fn read_all(&self, directory: &Path) -> io::Result<Vec<Vec<u8>>> {
        let entries = self.0.disk().read_dir(directory)?;
        Ok(entries.iter().filter_map(|entry| self.read(&directory.join(&entry.name)).ok()).collect())
    }

    fn wall_ms(&self) -> i64 {
        self.0.wall_ms()
    }

    fn fill_random(&self, buffer: &mut [u8]) {
        self.0.fill_random(buffer);
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Boxed<'a, io::Result<Connection>> {
        Box::pin(self.0.connect(host, port))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> Boxed<'static, ()> {
        Box::pin(self.0.blocking(work))
    }
}
