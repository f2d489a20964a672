//! What the kernel reports about this machine and this process: through `/proc` on Linux, and through system calls on
//! macOS.

use std::time::Duration;
use std::{fs, io};

use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::os::ProcessUsage;

/// The directory that lists the file descriptors of this process.
const DESCRIPTORS: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

impl ProcessUsage {
    /// Returns the current values, or `None` if the system does not provide them. Blocking.
    pub fn read() -> Option<ProcessUsage> {
        let cpu_time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok()?;
        Some(ProcessUsage {
            cpu_seconds: cpu_time.as_secs_f64(),
            resident_bytes: resident_bytes()?,
            descriptors: fs::read_dir(DESCRIPTORS).ok()?.count(),
        })
    }
}

/// Returns the time since the boot, including the time that the machine has slept.
pub(crate) fn uptime_ms() -> i64 {
    #[cfg(target_os = "linux")]
    let time = clock_gettime(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

#[cfg(not(target_os = "macos"))]
fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib: u64 = status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(target_os = "macos")]
fn resident_bytes() -> Option<u64> {
    let mut task = std::mem::MaybeUninit::<libc::proc_taskinfo>::uninit();
    let pid = std::process::id().cast_signed();
    let size = i32::try_from(size_of_val(&task)).ok()?;
    // SAFETY: `task` has room for `size` bytes.
    let written =
        unsafe { libc::proc_pidinfo(pid, libc::PROC_PIDTASKINFO, 0, task.as_mut_ptr().cast(), size) };
    // SAFETY: the call has written the whole structure.
    (written == size).then(|| unsafe { task.assume_init() }.pti_resident_size)
}

/// Returns an id that changes with each boot of the machine.
#[cfg(not(target_os = "macos"))]
pub(crate) fn boot_id() -> io::Result<Vec<u8>> {
    fs::read("/proc/sys/kernel/random/boot_id")
}

/// Returns an id that changes with each boot of the machine.
#[cfg(target_os = "macos")]
pub(crate) fn boot_id() -> io::Result<Vec<u8>> {
    let mut text = [0_u8; 64];
    let name = c"kern.bootsessionuuid".as_ptr();
    let mut length = text.len();
    // SAFETY: `text` has room for `length` bytes, and the null pointer means that no value is set.
    if unsafe { libc::sysctlbyname(name, text.as_mut_ptr().cast(), &raw mut length, std::ptr::null_mut(), 0) }
        != 0
    {
        return Err(io::Error::last_os_error());
    }
    let id: Vec<u8> = text.into_iter().take_while(|byte| *byte != 0).collect();
    // An empty id would make a power failure look like a restart of the process.
    if id.is_empty() { Err(io::ErrorKind::Unsupported.into()) } else { Ok(id) }
}

/// Returns a monotonic time that may lag by a few milliseconds, and is cheap enough to read for each record.
pub fn coarse_time() -> Duration {
    #[cfg(target_os = "linux")]
    let time = clock_gettime(ClockId::MonotonicCoarse);
    #[cfg(not(target_os = "linux"))]
    let time = clock_gettime(ClockId::Monotonic);
    time.try_into().unwrap_or_default()
}

pub(crate) fn memory_bytes() -> u64 {
    // SAFETY: `sysconf` takes no pointer.
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(u64::MAX);
    value(libc::_SC_PHYS_PAGES).saturating_mul(value(libc::_SC_PAGESIZE))
}

pub(crate) fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

pub(crate) fn raise_descriptor_limit() {
    /// macOS reports an unlimited hard limit, but rejects a soft limit above this.
    const OPEN_MAX: u64 = 10_240;
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.current.map(|current| files.maximum.unwrap_or(OPEN_MAX).max(current));
    // Everything also works with a low limit, only more slowly.
    setrlimit(Resource::Nofile, files).ok();
}
