//! The link to the process that owns the broker and causes faults for its tests. `network/faults.rs` uses it.
//!
//! The broker connects to a loopback port of the owner, and asks about each request with one line of JSON. Only the
//! code that has started the broker can name that port. No request and no setting can, and the broker opens no port.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use headwater_env::net::{Connection, TcpStream};
use headwater_env::sync::Mutex;
use headwater_env::{Env, crashsafe};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// A request continues without a fault if the owner takes longer to decide, as when a client holds Python's GIL.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);
const VERDICT_BYTES_MAX: u64 = 1 << 20;
const ADDRESS_BYTES_MAX: usize = 256;

/// Where a broker finds the address of its owner, which has the form `PORT SECRET`.
#[derive(Debug)]
pub enum FaultSource {
    /// The address itself.
    Address(String),
    /// A file that has the address while the owner causes faults.
    File(PathBuf),
}

/// What the owner learns about a request.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Question {
    pub(crate) request: &'static str,
    /// Whether the request has already succeeded, and only its response is left to send.
    pub(crate) is_done: bool,
    pub(crate) client_id: String,
    pub(crate) topics: Vec<String>,
    pub(crate) group: Option<String>,
    pub(crate) member_id: String,
    pub(crate) transactional_id: Option<String>,
    pub(crate) batches: Vec<Batch>,
}

/// A batch of an idempotent producer.
#[derive(Debug, Serialize)]
pub(crate) struct Batch {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) sequence: i32,
}

/// What happens to a request.
#[derive(Debug, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub(crate) enum Verdict {
    Proceed,
    Disconnect,
    /// Responds with the error of this name. In writes and reads, it only affects `topics`.
    Fail {
        error: String,
        topics: Vec<String>,
    },
    /// Holds the response back.
    Delay {
        milliseconds: u64,
    },
    /// First removes the sender from its group.
    Rebalance,
}

/// Asks the owner of the broker which requests fail.
#[derive(Default)]
pub(crate) struct FaultHook {
    source: ArcSwapOption<FaultSource>,
    /// A connection that has no open question, and the address that it leads to.
    idle: Mutex<Option<(String, BufReader<TcpStream>)>>,
}

impl FaultHook {
    pub(crate) fn set_source(&self, source: Option<FaultSource>) {
        self.source.store(source.map(Arc::new));
    }

    /// Returns the address of the owner, while it causes faults.
    pub(crate) fn owner(&self, env: &Env) -> Option<String> {
        match self.source.load().as_deref()? {
            FaultSource::Address(address) => Some(address.clone()),
            FaultSource::File(path) => {
                String::from_utf8(crashsafe::read_file(env.disk(), path, ADDRESS_BYTES_MAX).ok()?).ok()
            }
        }
    }

    /// Returns the verdict of the owner; `Proceed` if it gives none.
    pub(crate) async fn ask(&self, env: &Env, owner: &str, question: &Question) -> Verdict {
        match tokio::time::timeout(VERDICT_TIMEOUT, self.exchange(env, owner, question)).await {
            Ok(Ok(verdict)) => verdict,
            failure => {
                tracing::debug!(?failure, "no verdict about a fault");
                Verdict::Proceed
            }
        }
    }

    async fn exchange(&self, env: &Env, owner: &str, question: &Question) -> io::Result<Verdict> {
        let idle = self.idle.lock().take();
        let mut stream = match idle {
            Some((address, stream)) if address == owner => stream,
            _ => connect(env, owner).await?,
        };
        let mut line = serde_json::to_string(question)? + "\n";
        stream.write_all(line.as_bytes()).await?;
        line.clear();
        (&mut stream).take(VERDICT_BYTES_MAX).read_line(&mut line).await?;
        let verdict = serde_json::from_str(&line)?;
        *self.idle.lock() = Some((owner.to_owned(), stream));
        Ok(verdict)
    }
}

async fn connect(env: &Env, owner: &str) -> io::Result<BufReader<TcpStream>> {
    let (port, secret) = owner.split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(io::Error::other)?;
    let Connection::Tcp(mut stream) = env.connect("127.0.0.1", port).await? else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    stream.write_all(format!("{secret}\n").as_bytes()).await?;
    Ok(BufReader::new(stream))
}
