//! Divides the file descriptors of the process (`ulimit -n`) between their uses.
//!
//! A new descriptor gets the lowest free number, so its number shows how many are in use. This needs no bookkeeping,
//! and also counts the descriptors of other brokers and of the program that embeds them.
//!
//! ```text
//!  0 ───────────────────── half ─────────── nodes ──── reserve ─────── limit
//!    files may stay open        files are closed after each use
//!    connections are accepted               only nodes   connections are rejected
//! ```

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::process::{Resource, getrlimit, setrlimit};

/// Number of descriptors that connections leave to files, but at most a quarter of the limit.
const RESERVED: u64 = 128;

/// Raises the soft limit to the hard limit, as a JVM does.
pub fn raise_limit() {
    /// macOS reports an unlimited hard limit, but rejects a soft limit above this.
    const OPEN_MAX: u64 = 10_240;
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.current.map(|current| files.maximum.unwrap_or(OPEN_MAX).max(current));
    // Everything also works with a low limit, only more slowly.
    setrlimit(Resource::Nofile, files).ok();
}

/// Returns the number of descriptors that the process may have open, or `None` if there is no limit.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Returns whether the process cannot open another file now.
pub fn are_exhausted() -> bool {
    use rustix::fs::{Mode, OFlags, open};
    let opened = open("/dev/null", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    opened.is_err_and(|error| crate::is_out_of_descriptors(&error.into()))
}

/// Returns whether half of the descriptors were in use when this one was opened.
pub(crate) fn is_scarce(descriptor: impl AsFd) -> bool {
    limit().is_some_and(|limit| number(descriptor) >= limit / 2)
}

/// Returns whether a new connection uses one of the descriptors that are kept for connections from other nodes.
///
/// They lie just below the reserve for files, and are half as many.
pub fn is_for_nodes(accepted: impl AsFd) -> bool {
    limit().is_some_and(|limit| number(accepted) >= limit - RESERVED.min(limit / 4) * 3 / 2)
}

/// Returns how many connections of one listener may wait for their login, without using up the descriptors.
pub fn for_logins() -> usize {
    limit().and_then(|limit| usize::try_from(limit.div_ceil(8)).ok()).unwrap_or(usize::MAX)
}

/// Returns an error if a new connection uses a reserved descriptor. Rejecting a client is better than being unable to
/// write a log.
pub(crate) fn check_reserve(accepted: impl AsFd) -> io::Result<()> {
    match limit() {
        Some(limit) if number(accepted) >= limit - RESERVED.min(limit / 4) => {
            Err(io::Error::from_raw_os_error(libc::EMFILE))
        }
        _ => Ok(()),
    }
}

fn number(descriptor: impl AsFd) -> u64 {
    descriptor.as_fd().as_raw_fd().unsigned_abs().into()
}
