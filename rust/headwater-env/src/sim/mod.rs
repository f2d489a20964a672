//! Simulated machines whose behavior follows from a seed.
//!
//! [`run`] executes a scenario on a single-threaded runtime with a paused clock. When all tasks are waiting, the clock
//! jumps to the next timer. Polls are randomly delayed, which produces task orders that a fair scheduler never shows.
//! The disk is a [`SimDisk`]. With an odd seed, it follows the rules of Windows ([`SimDisk::be_strict`]).
//!
//! A scenario can have several machines ([`SimEnv::new_machine`]). They are connected by a [`SimNetwork`], which
//! delays, stalls and breaks connections. Each machine can be paused, killed or lose its power.
//!
//! To be repeatable, a scenario must not start threads, or depend on the order of a `HashMap` with the standard hasher.

mod crash;
mod current;
mod disk;
mod faults;
mod network;
mod process;
mod relay;
mod schedule;
mod strict;
mod waiting;
mod world;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::{Deref, Range};
use std::panic;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use current::current_machine;
pub use disk::{Hold, SimDisk};
pub(crate) use disk::{Mount, SimFile};
pub use faults::{Counters, Fault, Operation};
use futures_util::future::BoxFuture;
pub use network::{CONNECT_TIME_MAX, SimListener, SimNetwork};
use process::Process;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
pub use relay::{Route, Traffic};
use schedule::{Interleaved, Schedule, yield_times};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
pub use waiting::{until, until_within};

use crate::disk::Disk;
use crate::env::{Env, EnvKind, Outcome, Work};
use crate::net;
use crate::sync::Mutex;
use crate::task::TaskHandle;

/// The value of [`Env::wall_ms`] at the start of a scenario: 2026-01-01T00:00:00Z.
pub const EPOCH_MS: i64 = 1_767_225_600_000;

/// Virtual time after which a scenario is considered to hang.
pub const SCENARIO_TIME_MAX: Duration = Duration::from_secs(400 * 24 * 60 * 60);

/// A simulated machine: a disk, a clock, an address, and the process that runs on it. Clones refer to the same machine.
///
/// A test uses it to inject faults. It dereferences to the [`Env`] that the code under test uses.
#[derive(Debug, Clone)]
pub struct SimEnv {
    machine: Arc<Machine>,
    env: Env,
}

impl Deref for SimEnv {
    type Target = Env;

    fn deref(&self) -> &Env {
        &self.env
    }
}

impl From<SimEnv> for Env {
    fn from(machine: SimEnv) -> Self {
        machine.env
    }
}

#[derive(Debug)]
pub(crate) struct Machine {
    scenario: Scenario,
    ip: IpAddr,
    boot_id: String,
    /// Set on first use. After a power failure, the machine is off until then.
    is_on: OnceLock<()>,
    skew_ms: AtomicI64,
    blocking_delay_ms_max: AtomicU64,
    disk_delay: Mutex<Duration>,
    /// Whether blocking work waits. Shared with the earlier processes of the machine.
    disk_hangs: watch::Sender<bool>,
    disk: SimDisk,
    process: Process,
    random: Mutex<SmallRng>,
}

/// The shared state of all machines of a scenario.
#[derive(Debug, Clone)]
struct Scenario {
    handle: Handle,
    started: Instant,
    schedule: Schedule,
    network: SimNetwork,
}

/// Returns the seeds that a test runs: those in the environment variable `HEADWATER_SEEDS`, or else the first
/// `default`. The variable is a count, or a range such as `17..18`.
///
/// # Panics
/// If the variable is neither.
pub fn seeds(default: u64) -> Range<u64> {
    let Ok(text) = std::env::var("HEADWATER_SEEDS") else { return 0..default };
    let number = |text: &str| text.parse().expect("HEADWATER_SEEDS is a number or a range `first..end`");
    match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => 0..number(&text),
    }
}

/// Runs a scenario and returns its result. All randomness follows from `seed`. Tasks that are still running at the end
/// are dropped.
///
/// # Panics
/// If the scenario panics (the seed is printed), or hangs for [`SCENARIO_TIME_MAX`] of virtual time.
pub fn run<F, S>(seed: u64, scenario: F) -> S::Output
where
    F: FnOnce(SimEnv) -> S,
    S: Future,
{
    let _announce = AnnounceSeed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Otherwise tokio uses system randomness to choose which waiting task it wakes first, and the seed is not
    // repeatable.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
    let runtime = builder
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O needs nothing from the system");
    runtime.block_on(async {
        let env = SimEnv::new(seed);
        let outside = env.outside(seed);
        let scenario = Interleaved::new(scenario(env), outside);
        match tokio::time::timeout(SCENARIO_TIME_MAX, scenario).await {
            Ok(output) => output,
            Err(_) => {
                panic!("the scenario hangs: nothing ended it within {SCENARIO_TIME_MAX:?} of virtual time")
            }
        }
    })
}

impl SimEnv {
    /// Creates a machine with an empty disk on the current runtime. [`run`] does this; only call it directly to use the
    /// simulated disk and scheduling on another runtime.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[expect(clippy::disallowed_methods, reason = "the simulated time counts from here")]
    pub fn new(seed: u64) -> Self {
        let mut seeds = SmallRng::seed_from_u64(seed);
        let disk = SimDisk::new(seeds.next_u64());
        if seed % 2 == 1 {
            disk.be_strict();
        }
        let random_seed = seeds.next_u64();
        let schedule = Schedule::new(seeds.next_u64());
        let handle = Handle::current();
        let network = SimNetwork::new(handle.clone(), seeds.next_u64());
        let scenario = Scenario { handle, started: Instant::now(), schedule, network };
        let ip = scenario.network.add_machine();
        let boot_id = scenario.network.new_boot_id();
        Self::of(Arc::new(Machine::new(scenario, ip, boot_id, disk, random_seed)))
    }

    /// Creates another machine of the same scenario. It shares clock and network, and has its own empty disk. It does
    /// not inherit a wrong clock or a slow disk.
    pub fn new_machine(&self) -> Self {
        let disk = SimDisk::new(self.random_u64());
        if self.disk().is_strict() {
            disk.be_strict();
        }
        let network = self.network();
        let machine = self.inherit(network.add_machine(), network.new_boot_id(), disk);
        Self::of(Arc::new(machine))
    }

    /// Simulates a power failure. All tasks of this machine are dropped; the disk is already off, so destructors cannot
    /// write. Then the disk loses unsynced data, as in [`SimDisk::crash`]. Returns the restarted machine. This one, and
    /// everything opened through it, only returns errors from now on.
    ///
    /// The machine stays off until the returned one spawns a task, listens or connects. Until then its peers notice
    /// nothing: what they send waits, and new connections time out. Later they see a reset, either with the next frame
    /// that they send or after up to a minute.
    ///
    /// Must not be called from a task of this machine.
    pub async fn power_cut(&self) -> Self {
        let machine = &self.machine;
        let network = self.network();
        machine.disk.power_off();
        network.power_off(machine.ip);
        machine.process.end().await;
        self.successor(machine.ip, network.new_boot_id(), machine.disk.crash())
    }

    /// Kills the process (`kill -9`), but leaves the machine running. Tasks are dropped as in [`SimEnv::power_cut`],
    /// but the disk keeps unsynced data, and the connections are closed immediately. Returns the same machine with a
    /// new process. This one, and everything opened through it, only returns errors from now on. If the disk has
    /// already lost power, this is the same as [`SimEnv::power_cut`].
    ///
    /// Must not be called from a task of this machine.
    pub async fn kill(&self) -> Self {
        let machine = &self.machine;
        if !machine.disk.is_powered() {
            return self.power_cut().await;
        }
        machine.disk.power_off();
        self.network().close_all(machine.ip);
        machine.process.end().await;
        self.successor(machine.ip, machine.boot_id.clone(), machine.disk.restart())
    }

    /// Pauses the process (`SIGSTOP`). Its tasks do not run until [`SimEnv::resume`]; timers that expired in the
    /// meantime fire then. The system still accepts connections and buffers a limited amount of data.
    pub fn pause(&self) {
        self.machine.process.pause();
    }

    /// Continues the process after [`SimEnv::pause`].
    pub fn resume(&self) {
        self.machine.process.resume();
    }

    /// Returns whether the process is paused, or its blocking work is held or takes longer than `usual`.
    pub fn is_stalled(&self, usual: Duration) -> bool {
        let delay_max = Duration::from_millis(self.machine.blocking_delay_ms_max.load(Ordering::Relaxed))
            + *self.machine.disk_delay.lock();
        self.machine.process.is_paused() || *self.machine.disk_hangs.borrow() || delay_max > usual
    }

    /// Returns the machine's disk.
    pub fn disk(&self) -> &SimDisk {
        &self.machine.disk
    }

    /// Returns the machine's address, which never changes.
    pub fn ip(&self) -> IpAddr {
        self.machine.ip
    }

    /// Returns the network between the machines of this scenario.
    pub fn network(&self) -> &SimNetwork {
        &self.machine.scenario.network
    }

    /// Returns the virtual time since the start of the scenario.
    pub fn elapsed(&self) -> Duration {
        self.machine.elapsed()
    }

    /// Sets the difference between the wall clock and virtual time, in milliseconds. Monotonic time does not change.
    pub fn set_wall_skew_ms(&self, skew_ms: i64) {
        self.machine.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// Delays each call of [`Env::blocking`] by up to `millis`, like a disk that takes time. The default is 0.
    pub fn set_blocking_delay_max(&self, millis: u64) {
        self.machine.blocking_delay_ms_max.store(millis, Ordering::Relaxed);
    }

    /// Adds a fixed delay to each call of [`Env::blocking`], like a disk that is always slow.
    pub fn set_disk_delay(&self, delay: Duration) {
        *self.machine.disk_delay.lock() = delay;
    }

    /// While `hangs` is true, no work of [`Env::blocking`] starts, like on a disk that does not respond. This outlasts
    /// the end of the process and a power failure.
    pub fn set_disk_hangs(&self, hangs: bool) {
        self.machine.disk_hangs.send_replace(hangs);
    }

    /// Returns a random number below `bound`, for use by the scenario.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn random_below(&self, bound: u64) -> u64 {
        self.machine.random.lock().random_range(0..bound)
    }

    fn of(machine: Arc<Machine>) -> Self {
        Self { env: Env::new(EnvKind::Simulated(machine.clone())), machine }
    }

    /// Returns this machine with a new process.
    fn successor(&self, ip: IpAddr, boot_id: String, disk: SimDisk) -> Self {
        Self::of(Arc::new(Machine {
            skew_ms: self.machine.skew_ms.load(Ordering::Relaxed).into(),
            disk_delay: Mutex::new(*self.machine.disk_delay.lock()),
            disk_hangs: self.machine.disk_hangs.clone(),
            ..self.inherit(ip, boot_id, disk)
        }))
    }

    /// Creates a machine of the same scenario whose blocking calls have the same random delays.
    fn inherit(&self, ip: IpAddr, boot_id: String, disk: SimDisk) -> Machine {
        Machine {
            blocking_delay_ms_max: self.machine.blocking_delay_ms_max.load(Ordering::Relaxed).into(),
            ..Machine::new(self.machine.scenario.clone(), ip, boot_id, disk, self.random_u64())
        }
    }

    /// Creates the machine on which the scenario itself runs, so that [`ambient`](crate::ambient) works there, too. It
    /// has no network.
    fn outside(&self, seed: u64) -> Self {
        let ip = Ipv4Addr::UNSPECIFIED.into();
        let boot_id = String::new();
        let scenario = self.machine.scenario.clone();
        Self::of(Arc::new(Machine::new(scenario, ip, boot_id, SimDisk::new(!seed), !seed)))
    }

    fn process(&self) -> &Process {
        &self.machine.process
    }

    fn schedule(&self) -> &Schedule {
        &self.machine.scenario.schedule
    }
}

impl Machine {
    fn new(scenario: Scenario, ip: IpAddr, boot_id: String, disk: SimDisk, random_seed: u64) -> Self {
        Self {
            scenario,
            ip,
            boot_id,
            is_on: OnceLock::new(),
            skew_ms: AtomicI64::new(0),
            blocking_delay_ms_max: AtomicU64::new(0),
            disk_delay: Mutex::default(),
            disk_hangs: watch::Sender::new(false),
            disk,
            process: Process::default(),
            random: Mutex::new(SmallRng::seed_from_u64(random_seed)),
        }
    }

    /// Turns the machine on if it is off after a power failure. Returns an error if its process has ended.
    fn check_running(&self) -> io::Result<()> {
        if self.process.has_ended() {
            return Err(process_ended());
        }
        self.is_on.get_or_init(|| self.scenario.network.power_on(self.ip));
        Ok(())
    }

    fn elapsed(&self) -> Duration {
        self.scenario.started.elapsed()
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn uptime_ms(&self) -> i64 {
        i64::try_from(self.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    pub(crate) fn wall_ms(&self) -> i64 {
        (EPOCH_MS + self.skew_ms.load(Ordering::Relaxed)).saturating_add(self.uptime_ms())
    }

    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        future: BoxFuture<'static, T>,
    ) -> TaskHandle<T> {
        // If the process has ended, the task is dropped immediately, and its handle reports this.
        self.check_running().ok();
        let future = Interleaved::new(future, SimEnv::of(self.clone()));
        let handle = TaskHandle::new(name, self.scenario.handle.spawn(future));
        self.process.add(handle.abort_handle());
        handle
    }

    pub(crate) fn blocking(self: &Arc<Self>, work: Work) -> TaskHandle<Outcome> {
        let before = self.scenario.schedule.delay();
        let after = self.scenario.schedule.delay();
        let delay_ms_max = self.blocking_delay_ms_max.load(Ordering::Relaxed);
        let random_ms = if delay_ms_max > 0 { self.random.lock().random_range(0..delay_ms_max) } else { 0 };
        let delay = *self.disk_delay.lock() + Duration::from_millis(random_ms);
        let mut disk_hangs = self.disk_hangs.subscribe();
        let task = async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if *disk_hangs.borrow() {
                // Cannot fail: the sender belongs to the machine, which this task keeps alive.
                disk_hangs.wait_for(|hangs| !hangs).await.ok();
            }
            yield_times(before).await;
            // Catch panics, so that they are propagated like in the real environment.
            let outcome = panic::catch_unwind(panic::AssertUnwindSafe(|| current::blocking(work)));
            yield_times(after).await;
            outcome
        };
        self.spawn("blocking", Box::pin(task))
    }

    pub(crate) fn pause(&self, duration: Duration) {
        self.disk.count_pause(duration);
    }

    pub(crate) async fn listen(&self, address: &str) -> io::Result<net::Listener> {
        self.check_running()?;
        self.scenario.network.listen(self.ip, address).map(net::Listener::Simulated)
    }

    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<net::Connection> {
        self.check_running()?;
        let connection = self.scenario.network.connect(self.ip, host, port).await?;
        // The process may have ended meanwhile, if this was not called from one of its tasks.
        self.check_running()?;
        Ok(net::Connection::Memory(connection))
    }

    pub(crate) fn memory_limit(&self) -> u64 {
        4 << 30
    }

    pub(crate) fn boot_id(&self) -> Option<String> {
        Some(self.boot_id.clone())
    }

    pub(crate) fn fill_random(&self, buffer: &mut [u8]) {
        self.random.lock().fill_bytes(buffer);
    }
}

fn process_ended() -> io::Error {
    io::Error::other("the process on this simulated machine has ended")
}

/// Prints the seed when a scenario panics, so that it can be repeated.
struct AnnounceSeed(u64);

impl Drop for AnnounceSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the scenario failed with seed {}", self.0);
        }
    }
}
