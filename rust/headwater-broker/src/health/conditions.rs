//! Turns what a node has measured into the problems that an operator sees, without any I/O.

use std::path::Path;
use std::time::Duration;

use headwater_client::counted;
use headwater_log::Space;

use super::clock::ClockFault;
use super::disk_speed::DiskSpeed;

/// One user can fill 75 % of a budget, so the warning must come before that.
const STATE_PERCENT_MAX: usize = 60;
const CONFIRM: &str = "correct the clock, or run `headwater cluster confirm-time` if it is right";

/// A kind of problem. `docs/guides/health.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    DiskFailed,
    DiskFull,
    DiskAlmostFull,
    DiskSlow,
    ClockWrong,
    MemoryAlmostFull,
    LinkBroken,
    CatchingUp,
    Other,
}

impl Condition {
    /// All conditions, with their names in the metrics.
    pub(crate) const ALL: [(Condition, &str); 9] = [
        (Condition::DiskFailed, "disk_failed"),
        (Condition::DiskFull, "disk_full"),
        (Condition::DiskAlmostFull, "disk_almost_full"),
        (Condition::DiskSlow, "disk_slow"),
        (Condition::ClockWrong, "clock_wrong"),
        (Condition::MemoryAlmostFull, "memory_almost_full"),
        (Condition::LinkBroken, "link_broken"),
        (Condition::CatchingUp, "catching_up"),
        (Condition::Other, "other"),
    ];

    pub(super) fn because(self, message: String) -> Problem {
        Problem { condition: self, message }
    }
}

/// Something that is wrong with a node.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) condition: Condition,
    /// What is wrong, and what to do.
    pub(crate) message: String,
}

/// Judges the free space of a data directory whose logs take `stored` bytes.
pub(super) fn disk_space(path: &Path, space: Space, stored: u64) -> Option<Problem> {
    let (condition, state, room) = if space.is_full() {
        (Condition::DiskFull, "full", "no room".to_owned())
    } else if space.is_low() || space.left_bytes < stored / 10 {
        (Condition::DiskAlmostFull, "almost full", format!("{} MB", space.left_bytes.div_ceil(1_000_000)))
    } else {
        return None;
    };
    Some(condition.because(format!(
        "the data directory is {state}: the disk of {} has {room} for new records; free some space, or lower the \
         retention of large topics",
        path.display()
    )))
}

pub(super) fn disk_speed(speed: &DiskSpeed) -> Option<Problem> {
    let time = speed.worst()?.as_millis();
    let message = if speed.is_demoted {
        format!(
            "the disk has been much slower than those of the other nodes, so they take over its partitions until it \
             stays fast (a flush now takes {time} ms)"
        )
    } else if speed.is_slow() {
        format!("the disk is slow, and producers wait for it (a flush takes {time} ms)")
    } else {
        return None;
    };
    Some(Condition::DiskSlow.because(format!("{message}; check whether it is overloaded or failing")))
}

pub(super) fn clock(fault: ClockFault) -> Problem {
    Condition::ClockWrong.because(match fault {
        ClockFault::Wrong(ms) => format!(
            "the clock is {} {} those of the other nodes, so this node uses their time; synchronize it with NTP",
            rounded(ms),
            if ms > 0 { "ahead of" } else { "behind" }
        ),
        ClockFault::Jumped(ms) => format!(
            "the clock has jumped {} {}, so retention uses the earlier of the two times; {CONFIRM}",
            rounded(ms),
            if ms > 0 { "forward" } else { "back" }
        ),
        ClockFault::Unconfirmed(ms) => format!(
            "the clock has jumped {} forward, or the node was off for that long, so what would only expire because \
             of this waits for a day; {CONFIRM}",
            rounded(ms)
        ),
        ClockFault::Disputed(ms) => format!(
            "the clocks of the nodes differ by {}, so retention uses the earliest; synchronize them with NTP",
            rounded(ms)
        ),
    })
}

pub(super) fn memory(used: usize, capacity: usize) -> Option<Problem> {
    let percent = used.saturating_mul(100) / capacity.max(1);
    (percent >= STATE_PERCENT_MAX).then(|| {
        Condition::MemoryAlmostFull.because(format!(
            "groups, transactions, producers and topics use {percent} % of the budget `state`, and new ones can fail \
             from 75 % on; delete unused groups and topics, or raise `headwater.memory.bytes`"
        ))
    })
}

pub(super) fn links(unreached: &[i32], unheard: &[i32]) -> Option<Problem> {
    let problem = match (unreached.first(), unheard.first()) {
        (Some(other), _) => format!("this node cannot connect to node {other}"),
        (None, Some(other)) => format!("node {other} cannot connect to this node"),
        (None, None) => return None,
    };
    Some(Condition::LinkBroken.because(format!("{problem}; check the firewall and the network between them")))
}

pub(super) fn stalled_link(other: i32) -> Problem {
    Condition::LinkBroken.because(format!(
        "replication between this node and node {other} makes no progress, although small messages pass; check the \
         MTU and the firewall between them"
    ))
}

pub(super) fn catching_up(replicas: usize) -> Option<Problem> {
    (replicas > 0).then(|| {
        Condition::CatchingUp
            .because(format!("{} must catch up before another node may stop", counted(replicas, "replica")))
    })
}

/// Formats the size of a difference in milliseconds, such as `30 days`.
fn rounded(ms: i64) -> String {
    let seconds = Duration::from_millis(ms.unsigned_abs()).as_secs();
    let units = [(86_400, "day"), (3600, "hour"), (60, "minute")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds > size * 3 / 2).unwrap_or((1, "second"));
    counted((seconds + size / 2) / size, unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_about_space_depends_on_what_the_node_stores() {
        let is_low = |total: u64, usable: u64, stored: u64| {
            let space = Space { total_bytes: total << 30, left_bytes: usable << 30 };
            disk_space(Path::new("/data"), space, stored << 30).is_some()
        };
        assert!(is_low(2000, 150, 1850), "a server");
        assert!(!is_low(2000, 20, 1), "a laptop");
        assert!(is_low(2000, 1, 1));
        assert!(!is_low(5, 1, 4));
    }

    #[test]
    fn the_warning_about_memory_comes_before_one_user_is_rejected() {
        assert!(memory(59, 100).is_none() && memory(70, 100).is_some());
    }
}
