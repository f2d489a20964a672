//! Random faults of processes, disks, clocks and the network. They overlap, and also hit nodes that are starting.
//!
//! The cluster promises to survive any number of faults that keep acknowledged data on the disks, and one fault that
//! does not. With `headwater.flush=none`, a power failure is of the second kind.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use headwater_env::sim::{self, Operation, SimEnv};
use tokio::time::Instant;

use super::clients::{Clients, EVENTS};
use super::copies::Copies;
use super::nodes::{DATA, DISK_DELAY_MS_MAX, Node, Nodes};
use super::{RunSettings, damage, millis_below, one_in, pick, runner};

/// Longer than the cluster waits before it replaces a voter.
const LONG_OUTAGE: Duration = Duration::from_secs(320);
const MONTH_MS: i64 = 30 * 24 * 60 * 60 * 1000;

/// Defines `Fault` and `ALL` from one list, so that every fault can be chosen.
macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum Fault {
            $($(#[$doc])* $name,)*
        }

        const ALL: &[Fault] = &[$(Fault::$name),*];
    };
}

// Seeds choose faults by position, so changing this list changes what each seed does.
faults! {
    Kill,
    KillAll,
    Stop,
    Pause,
    PowerCut,
    PowerCutOfAll,
    /// The power fails in the middle of one of the next disk operations.
    PowerCutWhileWriting,
    /// Packets to one other machine are dropped.
    CutOneWay,
    CutBothWays,
    /// The node reaches clients, but no other node.
    Isolation,
    BrokenConnections,
    ClockJump,
    SlowDisk,
    /// No flush or other blocking work ends.
    HungDisk,
    FullDisk,
    FailedSync,
    LostDisk,
    /// The folder of one partition disappears while the broker is down.
    LostLog,
    /// The directory is copied while the broker is down, and put back after it has run again.
    RestoredBackup,
    /// A copy of the directory is started on another machine.
    CopyBesideOriginal,
    FlippedBit,
    RemovedSegment,
    DamagedTransactionIndexes,
    /// Every flush is slow, for long enough that the node is demoted.
    SteadilySlowDisk,
    SlowLink,
    /// The clock of one node is wrong by more than the retention time.
    WrongClock,
    /// The connections that the other nodes open to this one are blocked.
    BlockedInbound,
    /// Those between it and one other node are blocked, in one direction.
    BlockedLink,
    /// Another program has all files open, with the rules of Windows.
    HeldFiles,
    /// A virus scanner holds random files for longer than a call waits.
    SlowScanner,
    /// Packets above some size are dropped between the node and the other nodes.
    WrongMtu,
}

use Fault::*;

/// A fault that has not been repaired yet.
struct Injected {
    fault: Fault,
    /// The index of the affected node.
    node: usize,
    /// The machines that it cannot reach.
    peers: Vec<IpAddr>,
    _hold: Option<sim::Hold>,
    until: Instant,
}

pub(super) struct Faults {
    env: SimEnv,
    clients: IpAddr,
    flushes: bool,
    /// The faults of this run. A random subset finds more than all kinds at once, because each kind occurs more often.
    kinds: Vec<Fault>,
    remaining: u64,
    next_at: Instant,
    /// Whether a fault may still destroy acknowledged records on one node.
    may_lose_data: bool,
    /// Whether a fault is still to last for [`LONG_OUTAGE`].
    owes_long_outage: bool,
    injected: Vec<Injected>,
    copies: Copies,
}

impl Faults {
    pub(super) fn new(env: &SimEnv, clients: &Clients, plan: RunSettings) -> Faults {
        Faults {
            env: env.clone(),
            clients: clients.ip(),
            flushes: plan.flushes,
            kinds: runner::selected("HEADWATER_FAULTS", ALL)
                .unwrap_or_else(|| (0..2 + env.random_below(8)).map(|_| pick(env, ALL)).collect()),
            remaining: 3 + env.random_below(12),
            next_at: env.now() + millis_below(env, 4000),
            may_lose_data: plan.loses_data,
            owes_long_outage: plan.has_long_outage,
            injected: Vec::new(),
            copies: Copies::default(),
        }
    }

    /// Injects and repairs the faults that are due. Returns false once the last one is repaired.
    pub(super) async fn step(&mut self, nodes: &mut Nodes) -> bool {
        let now = self.env.now();
        let over: Vec<Injected> = self.injected.extract_if(.., |injected| injected.until <= now).collect();
        for injected in over {
            repair(&injected, &mut nodes.all[injected.node]).await;
        }
        if self.remaining > 0 && self.next_at <= now {
            self.remaining -= 1;
            self.next_at = now + millis_below(&self.env, pick(&self.env, &[300, 3000, 10_000]));
            let fault = self.choose();
            self.inject(fault, nodes).await;
        }
        let affected: Vec<i32> = self.injected.iter().map(|injected| nodes.all[injected.node].id).collect();
        let has_copies = self.copies.step(&self.env, nodes, |id| affected.contains(&id)).await;
        self.remaining > 0 || !self.injected.is_empty() || has_copies
    }

    /// Returns a fault that the cluster promises to survive.
    fn choose(&mut self) -> Fault {
        // A last power failure shows whether the recovery from earlier faults was durable.
        let ends_without_power = self.remaining == 0 && self.env.random_below(2) == 0;
        let fault = if ends_without_power { PowerCutOfAll } else { pick(&self.env, &self.kinds) };
        let loses_data = match fault {
            WrongClock if self.injected.iter().any(|one| one.fault == WrongClock) => return ClockJump,
            PowerCutOfAll if !self.flushes => return KillAll,
            PowerCut | PowerCutWhileWriting | FailedSync => !self.flushes,
            LostDisk | LostLog | RestoredBackup | FlippedBit | RemovedSegment => true,
            _ => false,
        };
        if loses_data && !std::mem::take(&mut self.may_lose_data) { Kill } else { fault }
    }

    /// Returns how long a fault lasts.
    fn choose_duration(&mut self, fault: Fault) -> Duration {
        let duration = millis_below(&self.env, pick(&self.env, &[500, 5000, 20_000]));
        if fault == SteadilySlowDisk {
            return duration + Duration::from_secs(6);
        }
        let is_outage =
            matches!(fault, Kill | KillAll | Stop | Pause | PowerCut | PowerCutOfAll | Isolation | HungDisk);
        if !is_outage || !self.owes_long_outage || !one_in(&self.env, self.remaining / 2 + 1) {
            return duration;
        }
        self.owes_long_outage = false;
        // The remaining faults hit the end of the outage.
        self.next_at += LONG_OUTAGE - Duration::from_secs(20);
        LONG_OUTAGE + duration
    }

    async fn inject(&mut self, fault: Fault, nodes: &mut Nodes) {
        let duration = self.choose_duration(fault);
        let env = &self.env;
        let index = env.random_below(nodes.all.len() as u64) as usize;
        let ip = nodes.all[index].env.ip();
        let mut peers: Vec<IpAddr> =
            nodes.all.iter().map(|node| node.env.ip()).filter(|peer| *peer != ip).collect();
        match fault {
            Isolation | WrongMtu => {}
            BlockedLink if !peers.is_empty() => peers = vec![pick(env, &peers)],
            CutOneWay | CutBothWays | BrokenConnections => {
                peers.push(self.clients);
                peers = vec![pick(env, &peers)];
            }
            _ => peers.clear(),
        }
        let node = &mut nodes.all[index];
        tracing::info!(?fault, node = node.id, ?peers, ?duration, "injecting");
        match fault {
            Kill => node.kill(duration).await,
            Stop => node.stop(duration),
            Pause => node.env.pause(),
            PowerCut => node.cut_power(duration).await,
            KillAll | PowerCutOfAll => {
                for node in &mut nodes.all {
                    let downtime = millis_below(env, duration.as_millis() as u64 + 1);
                    if fault == KillAll { node.kill(downtime).await } else { node.cut_power(downtime).await }
                }
            }
            PowerCutWhileWriting => node.env.disk().crash_at_op(1 + env.random_below(200)),
            CutOneWay => env.network().cut(ip, peers[0]),
            CutBothWays | Isolation => peers.iter().for_each(|peer| env.network().cut_both(ip, *peer)),
            BlockedInbound | BlockedLink => {
                peers.iter().for_each(|peer| env.network().block_connections(*peer, ip))
            }
            WrongMtu => {
                let bytes_max = 300 + env.random_below(pick(env, &[1200, 9000])) as usize;
                for peer in &peers {
                    env.network().drop_large_packets(ip, *peer, bytes_max);
                    env.network().drop_large_packets(*peer, ip, bytes_max);
                }
            }
            BrokenConnections => env.network().break_connections(ip, peers[0]),
            ClockJump => node.env.set_wall_skew_ms(env.random_below(1_200_000).cast_signed() - 600_000),
            SlowDisk => node.env.set_blocking_delay_max(pick(env, &[100, 1500])),
            SteadilySlowDisk => node.env.set_disk_delay(Duration::from_millis(pick(env, &[300, 2000]))),
            SlowLink => env.network().set_delay(ip, millis_below(env, 400)),
            WrongClock => node.env.set_wall_skew_ms(MONTH_MS),
            HungDisk => node.env.set_disk_hangs(true),
            FullDisk => {
                let space = node.env.disk().space(Path::new("/")).unwrap();
                let room = env.random_below(2000);
                // A disk without a size has no reserve, so the writes themselves fail, as with a quota.
                node.env.disk().set_capacity(if room < 700 { 0 } else { space.total - space.usable + room });
            }
            HeldFiles => {}
            SlowScanner => node.env.disk().set_slow_scanner(true),
            FailedSync => {
                node.may_fail = true;
                let failure = sim::Fault::new(Operation::Sync, ErrorKind::Other);
                node.env.disk().fail(failure.nth(1 + env.random_below(20)));
            }
            FlippedBit => damage::flip_bit(node, duration).await,
            RemovedSegment => damage::remove_segment(node, duration).await,
            DamagedTransactionIndexes => damage::damage_transaction_indexes(node, duration).await,
            LostDisk => lose(node, Path::new(DATA), duration).await,
            LostLog => lose(node, &Path::new(DATA).join(format!("{EVENTS}-0")), duration).await,
            RestoredBackup => self.copies.back_up(node, duration).await,
            CopyBesideOriginal => self.copies.start_beside(node),
        }
        let disk = nodes.all[index].env.disk();
        let _hold = (fault == HeldFiles && disk.is_strict()).then(|| disk.hold(Path::new("/")));
        self.injected.push(Injected { fault, node: index, peers, _hold, until: env.now() + duration });
    }
}

async fn lose(node: &mut Node, folder: &Path, downtime: Duration) {
    node.cut_power(downtime).await;
    node.remove_folder(folder);
}

async fn repair(injected: &Injected, node: &mut Node) {
    tracing::info!(fault = ?injected.fault, node = node.id, "repairing");
    injected.peers.iter().for_each(|peer| node.env.network().heal(node.env.ip(), *peer));
    match injected.fault {
        Pause => node.env.resume(),
        PowerCutWhileWriting => node.env.disk().crash_at_op(0),
        SlowDisk => node.env.set_blocking_delay_max(DISK_DELAY_MS_MAX),
        SteadilySlowDisk => node.env.set_disk_delay(Duration::ZERO),
        SlowLink => node.env.network().set_delay(node.env.ip(), Duration::ZERO),
        WrongClock => node.env.set_wall_skew_ms(0),
        HungDisk => node.env.set_disk_hangs(false),
        FullDisk => node.env.disk().remove_capacity_limit(),
        SlowScanner => node.env.disk().set_slow_scanner(false),
        // A data directory stays offline until the broker is restarted.
        FailedSync => {
            node.env.disk().clear_faults();
            node.kill(Duration::ZERO).await;
        }
        _ => {}
    }
}
