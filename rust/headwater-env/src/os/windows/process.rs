//! Requests to stop, and consoles, on Windows. It has neither signals nor `fork`.

use std::ffi::{CStr, c_void};
use std::os::windows::io::AsRawHandle;
use std::process;
use std::{future, io, ptr};

use tokio::net::windows::named_pipe::{NamedPipeServer, ServerOptions};
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};
use windows_sys::Win32::Foundation::HANDLE;
use windows_sys::Win32::System::Console::{
    CONSOLE_MODE, ENABLE_ECHO_INPUT, ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode, SetConsoleMode,
};

use super::check;

/// The requests to stop this process: Ctrl-C, Ctrl-Break, and closing the console.
///
/// In place of SIGTERM, another program of the same user can open the pipe `\\.\pipe\headwater-stop-<process id>` for
/// writing.
#[derive(Debug)]
pub struct StopSignals {
    interrupts: CtrlC,
    breaks: CtrlBreak,
    closes: CtrlClose,
    pipe: Option<NamedPipeServer>,
}

impl StopSignals {
    /// Keeps these requests from ending the process. Must be called within a tokio runtime with I/O.
    pub fn listen() -> io::Result<Self> {
        let name = format!(r"\\.\pipe\headwater-stop-{}", process::id());
        // Other users may open a pipe for reading, so this one cannot be read. The command also works without it.
        let pipe = ServerOptions::new().first_pipe_instance(true).access_outbound(false).create(name).ok();
        Ok(Self { interrupts: ctrl_c()?, breaks: ctrl_break()?, closes: ctrl_close()?, pipe })
    }

    /// Waits for the next request, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        let requested = async {
            let Some(pipe) = &self.pipe else { return future::pending().await };
            // This fails if the other program has already closed the pipe again.
            pipe.connect().await.ok();
            self.pipe = None;
        };
        tokio::select! {
            _ = self.interrupts.recv() => "Ctrl-C",
            _ = self.breaks.recv() => "Ctrl-Break",
            _ = self.closes.recv() => "console closed",
            () = requested => "stop request",
        }
    }
}

/// Does nothing, because Windows has no such limit.
pub fn survive_file_size_limit() -> io::Result<()> {
    Ok(())
}

/// Does nothing, because Windows ends a process without notice.
pub fn before_termination(_work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because Windows cannot fork.
///
/// # Safety
/// As on other systems, `handler` must be async-signal-safe.
pub unsafe fn after_fork(_handler: unsafe extern "C" fn()) -> io::Result<()> {
    Ok(())
}

/// Returns null, because Windows only looks up symbols in a given library.
pub fn exported_symbol(_name: &CStr) -> *mut c_void {
    ptr::null_mut()
}

/// Makes the terminal understand escape sequences, such as those for colors.
pub fn enable_escape_sequences() {
    for output in [io::stdout().as_raw_handle(), io::stderr().as_raw_handle()] {
        // This fails for files and pipes.
        change_mode(output, |mode| mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING).ok();
    }
}

/// Turns the echo of the terminal off until it is dropped.
#[derive(Debug)]
pub struct HiddenInput(CONSOLE_MODE);

impl HiddenInput {
    /// Fails if the standard input is not a terminal.
    pub fn start() -> io::Result<Self> {
        change_mode(io::stdin().as_raw_handle(), |mode| mode & !ENABLE_ECHO_INPUT).map(Self)
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        change_mode(io::stdin().as_raw_handle(), |_| self.0).ok();
    }
}

/// Returns the earlier mode.
fn change_mode(
    console: HANDLE,
    change: impl FnOnce(CONSOLE_MODE) -> CONSOLE_MODE,
) -> io::Result<CONSOLE_MODE> {
    let mut mode = 0;
    // SAFETY: the calls fail for a handle that is not a console, and only write to `mode`.
    unsafe {
        check(GetConsoleMode(console, &raw mut mode))?;
        check(SetConsoleMode(console, change(mode)))?;
    }
    Ok(mode)
}
