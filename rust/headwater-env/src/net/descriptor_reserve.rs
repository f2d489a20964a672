//! Reserves some file descriptors for files.
//!
//! Clients can open connections until the process reaches its limit of open files (`ulimit -n`). Rejecting a client is
//! better than being unable to write a log.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::process::{Resource, getrlimit};

/// Number of reserved descriptors, but at most a quarter of the limit.
const RESERVED: u64 = 128;

/// Returns an error if a new connection uses a reserved descriptor. Descriptors get the lowest free number, so its
/// number shows how many are in use.
pub(super) fn check(accepted: &impl AsFd) -> io::Result<()> {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return Ok(()) };
    let first_reserved = limit - RESERVED.min(limit / 4);
    match u64::try_from(accepted.as_fd().as_raw_fd()) {
        Ok(number) if number >= first_reserved => Err(io::Error::from_raw_os_error(libc::EMFILE)),
        _ => Ok(()),
    }
}
