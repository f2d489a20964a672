//! Starts a server per test as a child process, and runs commands against it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// More than any step takes on a slow machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandResult {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl CommandResult {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.stdout).expect("stdout is text")
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Fails the test unless the exit code is 0.
    #[track_caller]
    pub(crate) fn ok(self) -> CommandResult {
        assert_eq!(self.code, Some(0), "{self:?}");
        self
    }
}

/// Returns the command without the environment variables that affect it.
pub(crate) fn headwater() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.env_remove("HEADWATER_CLIENT_CONFIG_FILE");
    command.env_remove("HEADWATER_BOOTSTRAP").env_remove("HEADWATER_LOG").env_remove("COLUMNS");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the command with `stdin` as its input and waits for it.
pub(crate) fn run_with(arguments: &[&str], stdin: &[u8]) -> CommandResult {
    let mut child = headwater().args(arguments).stdin(Stdio::piped()).spawn().unwrap();
    let mut pipe = child.stdin.take().unwrap();
    let stdin = stdin.to_vec();
    // A command that fails early closes its end of the pipe.
    let writer = std::thread::spawn(move || drop(pipe.write_all(&stdin)));
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    CommandResult {
        code: output.status.code(),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

pub(crate) fn run(arguments: &[&str]) -> CommandResult {
    run_with(arguments, b"")
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Waits for a child to exit; kills it and panics after a timeout.
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    let start = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if start.elapsed() > TIMEOUT {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!("the process did not end");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// `headwater start` on a free port, killed at the end of the test.
pub(crate) struct Server {
    pub(crate) child: Child,
    pub(crate) bootstrap: String,
    stdout: BufReader<ChildStdout>,
}

impl Server {
    pub(crate) fn start(data: &Path) -> Server {
        Server::serving(Server::spawn_server(data, &["--listen", "127.0.0.1:0"]))
    }

    /// Starts a cluster with one node per directory. All nodes start together, since none is ready without the others.
    pub(crate) fn start_cluster(directories: &[PathBuf]) -> Vec<Server> {
        let addresses: Vec<String> =
            directories.iter().map(|_| format!("127.0.0.1:{}", free_port())).collect();
        let join = addresses.join(",");
        let start = |(directory, address): (&PathBuf, &String)| {
            // The second listener is for clients elsewhere. Other nodes cannot reach its advertised address.
            let listeners = format!("listeners=PLAINTEXT://{address},OUTSIDE://127.0.0.1:0");
            let advertised = format!("advertised.listeners=PLAINTEXT://{address},OUTSIDE://127.0.0.1:1");
            let protocols = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT";
            let settings = ["-c", &listeners, "-c", &advertised, "-c", protocols];
            Server::spawn_server(directory, &[&settings[..], &["--join", &join]].concat())
        };
        let servers: Vec<Server> = directories.iter().zip(&addresses).map(start).collect();
        servers.into_iter().map(Server::serving).collect()
    }

    fn spawn_server(data: &Path, arguments: &[&str]) -> Server {
        let mut command = headwater();
        command.args(["start", "-c", "group.initial.rebalance.delay.ms=0", "--data"]).arg(data);
        let mut child = command.args(arguments).stderr(Stdio::inherit()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Server { bootstrap: String::new(), child, stdout }
    }

    /// Waits until the server is ready.
    fn serving(mut self) -> Server {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        let address = line.strip_prefix("headwater is serving at ").unwrap_or_else(|| panic!("{line:?}"));
        address.trim_end().clone_into(&mut self.bootstrap);
        self.stdout.read_line(&mut line).unwrap();
        assert!(line.contains("\nconsole and REST API at http"), "{line:?}");
        self
    }

    /// Stops the server with a signal. Returns its status and the rest of its stdout after the addresses.
    pub(crate) fn end(mut self, how: Signal) -> (ExitStatus, String) {
        signal(&self.child, how);
        let status = wait(&mut self.child);
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        (status, rest)
    }

    /// Runs a command against this server.
    pub(crate) fn run(&self, arguments: &[&str]) -> CommandResult {
        self.run_with(arguments, b"")
    }

    pub(crate) fn run_with(&self, arguments: &[&str], stdin: &[u8]) -> CommandResult {
        run_with(&[arguments, &["--bootstrap", &self.bootstrap]].concat(), stdin)
    }

    pub(crate) fn create(&self, topic: &str, partitions: &str) {
        self.run(&["topic", "create", topic, "--partitions", partitions]).ok();
    }

    /// Starts a command against this server without waiting for it.
    pub(crate) fn spawn(&self, arguments: &[&str]) -> Child {
        let mut command = headwater();
        command.args(arguments).args(["--bootstrap", &self.bootstrap]).stdin(Stdio::piped());
        command.spawn().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may already have ended.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Returns a free TCP port below the ephemeral range, which no other test gets while this process runs.
///
/// A server cannot bind a port that we hold, so the reservation is a UDP socket with the same number.
fn free_port() -> u16 {
    let reserve = |port: &u16| {
        let address = ("127.0.0.1", *port);
        // Not a listener as the probe: a process that another test is starting could keep it open for a moment.
        UdpSocket::bind(address).map(std::mem::forget).is_ok() && TcpStream::connect(address).is_err()
    };
    (10_000..19_000).find(reserve).expect("a free port")
}

/// Starts a server in a new temporary directory.
pub(crate) fn server() -> (Server, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (Server::start(&directory.path().join("data")), directory)
}

/// Parses each line as JSON.
pub(crate) fn json_lines(text: &[u8]) -> Vec<Value> {
    text.split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).unwrap())
        .collect()
}
