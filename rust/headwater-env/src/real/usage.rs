//! The resources that this process uses, from Linux's `/proc`.

use std::fs;

/// The unit of times in `/proc`, which does not depend on the kernel's own tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// The resources that this process uses.
#[derive(Debug, Clone, Copy)]
pub struct ProcessUsage {
    /// Processor time since the start, in user and kernel mode.
    pub cpu_seconds: f64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The number of open file descriptors.
    pub descriptors: usize,
}

impl ProcessUsage {
    /// Returns the current values, or `None` on other systems than Linux. Blocking.
    #[allow(clippy::disallowed_methods, reason = "`/proc` is not on the disk of an `Env`")]
    pub fn read() -> Option<ProcessUsage> {
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        // Fields 14 and 15. Field 2 is the program's name in parentheses, which may contain spaces.
        let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
        let ticks: f64 = ticks.flat_map(str::parse::<f64>).sum();
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let resident_kib: u64 = status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?;
        Some(ProcessUsage {
            cpu_seconds: ticks / TICKS_PER_SECOND,
            resident_bytes: resident_kib * 1024,
            descriptors: fs::read_dir("/proc/self/fd").ok()?.count(),
        })
    }
}
