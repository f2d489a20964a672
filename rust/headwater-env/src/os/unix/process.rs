//! Signals, forks and terminals on Linux and macOS.

use std::ffi::{CStr, c_int, c_void};
use std::io::{self, Read};
use std::os::fd::IntoRawFd;
use std::os::unix::net::UnixStream;
use std::process;
use std::sync::atomic::{AtomicI32, AtomicU32, Ordering};
use std::{ptr, thread};

use rustix::termios::{self, LocalModes, OptionalActions, Termios};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The requests to stop this process: SIGINT and SIGTERM.
#[derive(Debug)]
pub struct StopSignals {
    interrupts: Signal,
    terminations: Signal,
}

impl StopSignals {
    /// Keeps these requests from ending the process. Must be called within a tokio runtime with I/O.
    ///
    /// Also unblocks them in this thread. The first process of a container loses the signals for which it has no handler
    /// yet, so the image starts it with both blocked, which keeps them pending.
    pub fn listen() -> io::Result<Self> {
        let interrupts = signal(SignalKind::interrupt())?;
        let terminations = signal(SignalKind::terminate())?;
        // SAFETY: all zeros are a valid `sigset_t`, and it outlives the calls.
        unsafe {
            let mut signals: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&raw mut signals);
            libc::sigaddset(&raw mut signals, libc::SIGINT);
            libc::sigaddset(&raw mut signals, libc::SIGTERM);
            libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const signals, ptr::null_mut());
        }
        Ok(Self { interrupts, terminations })
    }

    /// Waits for the next request, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupts.recv() => "SIGINT",
            _ = self.terminations.recv() => "SIGTERM",
        }
    }
}

/// Makes a write beyond `ulimit -f` fail instead of ending the process. Must be called within a tokio runtime with I/O.
pub fn survive_file_size_limit() -> io::Result<()> {
    signal(SignalKind::from_raw(libc::SIGXFSZ)).map(drop)
}

/// The process that has installed [`on_sigterm`], and the socket that wakes its thread.
static SIGTERM_PROCESS: AtomicU32 = AtomicU32::new(0);
static SIGTERM_SOCKET: AtomicI32 = AtomicI32::new(-1);

/// Makes SIGTERM run `work` on another thread before it ends the process, unless the program handles or ignores it.
pub fn before_termination(work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only reads the current one.
    let current = unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGTERM, ptr::null(), &raw mut current);
        current.sa_sigaction
    };
    if current != libc::SIG_DFL {
        return Ok(());
    }
    let (mut woken, wake) = UnixStream::pair()?;
    thread::Builder::new().name("headwater-sigterm".into()).spawn(move || {
        if woken.read_exact(&mut [0]).is_ok() {
            work();
            terminate();
        }
    })?;
    SIGTERM_SOCKET.store(wake.into_raw_fd(), Ordering::SeqCst);
    SIGTERM_PROCESS.store(process::id(), Ordering::SeqCst);
    // SAFETY: the handler only does async-signal-safe work.
    unsafe { libc::signal(libc::SIGTERM, on_sigterm as extern "C" fn(c_int) as libc::sighandler_t) };
    Ok(())
}

extern "C" fn on_sigterm(_: c_int) {
    // A forked child inherits the handler, but not the thread.
    let is_woken = SIGTERM_PROCESS.load(Ordering::SeqCst) == process::id()
        // SAFETY: writes one byte from a valid buffer.
        && unsafe { libc::write(SIGTERM_SOCKET.load(Ordering::SeqCst), [0_u8].as_ptr().cast(), 1) } == 1;
    if !is_woken {
        terminate();
    }
}

/// Ends the process as SIGTERM does by default.
fn terminate() {
    // SAFETY: these calls are async-signal-safe and take no pointers.
    unsafe {
        libc::signal(libc::SIGTERM, libc::SIG_DFL);
        libc::kill(libc::getpid(), libc::SIGTERM);
    }
}

/// Makes every forked child of this process call `handler`.
///
/// # Safety
/// `handler` must be async-signal-safe.
pub unsafe fn after_fork(handler: unsafe extern "C" fn()) -> io::Result<()> {
    // SAFETY: guaranteed by the caller.
    match unsafe { libc::pthread_atfork(None, None, Some(handler)) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Returns the address of a symbol that the program exports, or null.
pub fn exported_symbol(name: &CStr) -> *mut c_void {
    // SAFETY: the name is a C string.
    unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) }
}

/// Makes the terminal understand escape sequences, such as those for colors.
pub fn enable_escape_sequences() {}

/// Turns the echo of the terminal off until it is dropped.
#[derive(Debug)]
pub struct HiddenInput(Termios);

impl HiddenInput {
    /// Fails if the standard input is not a terminal.
    pub fn start() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        Ok(Self(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0).ok();
    }
}
