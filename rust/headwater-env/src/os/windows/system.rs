//! What Windows reports about this machine and this process.

use std::time::Duration;
use std::{io, ptr};

use windows_sys::Wdk::System::SystemInformation::{NtQuerySystemInformation, SystemTimeOfDayInformation};
use windows_sys::Win32::Foundation::FILETIME;
use windows_sys::Win32::System::ProcessStatus::{K32GetProcessMemoryInfo, PROCESS_MEMORY_COUNTERS};
use windows_sys::Win32::System::SystemInformation::{GetTickCount64, GlobalMemoryStatusEx, MEMORYSTATUSEX};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, GetProcessHandleCount, GetProcessTimes};

use super::check;
use crate::os::ProcessUsage;

/// Windows counts time in steps of 100 ns.
const STEPS_PER_SECOND: f64 = 1e7;

impl ProcessUsage {
    /// Returns the current values, or `None` if the system does not provide them. Blocking.
    pub fn read() -> Option<ProcessUsage> {
        let [mut started, mut ended, mut kernel, mut user] = [FILETIME::default(); 4];
        let mut memory = PROCESS_MEMORY_COUNTERS::default();
        let mut handles = 0;
        // SAFETY: the calls only write to these variables.
        unsafe {
            let this = GetCurrentProcess();
            check(GetProcessTimes(this, &raw mut started, &raw mut ended, &raw mut kernel, &raw mut user))
                .ok()?;
            check(K32GetProcessMemoryInfo(this, &raw mut memory, size_of_val(&memory) as u32)).ok()?;
            check(GetProcessHandleCount(this, &raw mut handles)).ok()?;
        }
        let steps = |time: FILETIME| u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime);
        Some(ProcessUsage {
            cpu_seconds: (steps(kernel) + steps(user)) as f64 / STEPS_PER_SECOND,
            resident_bytes: memory.WorkingSetSize as u64,
            descriptors: handles as usize,
        })
    }
}

pub(crate) fn uptime_ms() -> i64 {
    // SAFETY: the call takes no arguments.
    unsafe { GetTickCount64() }.cast_signed()
}

/// Windows has no such id, so this is the time of the boot, without the later changes of the clock.
pub(crate) fn boot_id() -> io::Result<Vec<u8>> {
    // The SDK does not name the fields of this structure, although they have not changed since Windows 2000.
    const BOOT_TIME: usize = 0;
    const BOOT_TIME_BIAS: usize = 4;
    let mut times = [0_i64; 6];
    let size = size_of_val(&times) as u32;
    let buffer = times.as_mut_ptr().cast();
    // SAFETY: `buffer` has room for `size` bytes, and the last result is optional.
    match unsafe { NtQuerySystemInformation(SystemTimeOfDayInformation, buffer, size, ptr::null_mut()) } {
        0 => Ok(times[BOOT_TIME].wrapping_sub(times[BOOT_TIME_BIAS]).to_string().into_bytes()),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Returns a monotonic time that may lag by a few milliseconds, and is cheap enough to read for each record.
pub fn coarse_time() -> Duration {
    Duration::from_millis(uptime_ms().cast_unsigned())
}

pub(crate) fn memory_bytes() -> u64 {
    let mut status = MEMORYSTATUSEX { dwLength: size_of::<MEMORYSTATUSEX>() as u32, ..Default::default() };
    // SAFETY: the call only writes to `status`.
    check(unsafe { GlobalMemoryStatusEx(&raw mut status) }).map_or(u64::MAX, |()| status.ullTotalPhys)
}

/// A process can have millions of handles.
pub(crate) fn descriptor_limit() -> Option<u64> {
    None
}

pub(crate) fn raise_descriptor_limit() {}
