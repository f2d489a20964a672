//! One run of the command: runtime, signals and shutdown.
//!
//! ```text
//!  first SIGINT or SIGTERM ─► `interrupt`: streaming commands finish the work they have started, others are cancelled
//!  second                  ─► `force`: everything is cancelled
//! ```
//!
//! stdin and stdout are read and written on blocking threads, so signals are handled even while a pipe is full.

use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use headwater_client::{Bootstrap, ClientConfig};
use headwater_env::Env;
use headwater_env::process::StopSignals;
use headwater_error::{LAYOUT, printable};
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::output::Output;

/// How long shutdown waits for blocking threads. A thread that reads a terminal never ends by itself.
const SHUTDOWN_WAIT: Duration = Duration::from_millis(200);

/// The context passed to every command.
pub(crate) struct Session {
    pub(crate) env: Env,
    /// Cancelled by the first signal.
    pub(crate) interrupt: CancellationToken,
    /// Name of the first signal.
    pub(crate) signal: Arc<OnceLock<&'static str>>,
    /// The cluster that the command uses, and how to connect to it.
    pub(crate) cluster: OnceLock<(Bootstrap, ClientConfig)>,
}

impl Session {
    /// Asks the user at the terminal. Returns `false` if there is none.
    pub(crate) async fn confirm(&self, question: &str) -> bool {
        if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
            return false;
        }
        crate::failure::print_to_stderr(&format!("{question} Type `yes` to continue:"));
        let answer = self.env.blocking(|| std::io::stdin().lines().next()).await;
        answer.and_then(Result::ok).is_some_and(|answer| answer.trim() == "yes")
    }

    /// Runs `work` until it completes or a signal arrives.
    pub(crate) async fn unless_interrupted<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.interrupt.cancelled() => Err(Failure::Interrupted),
            outcome = work => outcome,
        }
    }

    /// Writes `text` to stdout, without escape codes.
    pub(crate) async fn print(&self, text: String) -> Result<(), Failure> {
        self.print_after("", &text).await
    }

    /// Like [`Self::print`], after our own escape `codes`.
    pub(crate) async fn print_after(&self, codes: &'static str, text: &str) -> Result<(), Failure> {
        let mut output = Output::stdout(&self.env);
        output.buffer().extend_from_slice([codes, &printable(text, LAYOUT)].concat().as_bytes());
        output.close().await
    }
}

/// Runs `work` on a new runtime with this many `threads`, by default one per CPU.
pub(crate) fn run(
    threads: Option<usize>,
    work: impl AsyncFnOnce(&Session) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut builder = Builder::new_multi_thread();
    if let Some(threads) = threads {
        builder.worker_threads(threads);
    }
    let runtime = builder
        .thread_name("headwater-worker")
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    let outcome = runtime.block_on(async {
        let session = Session {
            env: Env::real(),
            interrupt: CancellationToken::new(),
            signal: Arc::default(),
            cluster: OnceLock::new(),
        };
        let force = CancellationToken::new();
        listen_to_signals(&session, force.clone())?;
        tokio::select! {
            biased;
            () = force.cancelled() => Err(Failure::Interrupted),
            outcome = work(&session) => outcome,
        }
    });
    runtime.shutdown_timeout(SHUTDOWN_WAIT);
    outcome
}

fn listen_to_signals(session: &Session, force: CancellationToken) -> Result<(), Failure> {
    let mut signals =
        StopSignals::listen().map_err(|error| Failure::io("cannot listen for signals", &error))?;
    let first = session.interrupt.clone();
    let name = Arc::clone(&session.signal);
    let listening = async move {
        loop {
            if name.set(signals.next().await).is_err() {
                force.cancel();
            }
            first.cancel();
        }
    };
    // Ends with the runtime.
    drop(session.env.spawn("cli-signals", listening));
    Ok(())
}
