//! Divides the file descriptors of the process (`ulimit -n`) between their uses.
//!
//! A new descriptor gets the lowest free number, so its number shows how many are in use. This needs no bookkeeping,
//! and also counts the descriptors of other brokers and of the program that embeds them. Windows has no limit.
//!
//! ```text
//!  0 ───────────────────── half ─────────── nodes ──── reserve ─────── limit
//!    files may stay open        files are closed after each use
//!    connections are accepted               only nodes   connections are rejected
//! ```

use std::io;

use crate::os::{self, AsSocket};

/// Number of descriptors that connections leave to files, but at most a quarter of the limit.
const RESERVED: u64 = 128;

/// Raises the soft limit to the hard limit, as a JVM does.
pub fn raise_limit() {
    os::raise_descriptor_limit();
}

/// Returns the number of descriptors that the process may have open, or `None` if there is no limit.
pub fn limit() -> Option<u64> {
    os::descriptor_limit()
}

/// Returns whether the process cannot open another file now.
pub fn are_exhausted() -> bool {
    io::pipe().is_err_and(|error| crate::is_out_of_descriptors(&error))
}

/// Returns whether half of the descriptors were in use when this one was opened.
pub(crate) fn is_scarce(number: u64) -> bool {
    limit().is_some_and(|limit| number >= limit / 2)
}

/// Returns whether a new connection uses one of the descriptors that are kept for connections from other nodes.
///
/// They lie just below the reserve for files, and are half as many.
pub fn is_for_nodes(accepted: &impl AsSocket) -> bool {
    let Some(limit) = limit() else { return false };
    let for_files = RESERVED.min(limit / 4);
    os::socket_number(accepted) >= limit - for_files - for_files / 2
}

/// Returns how many connections of one listener may wait for their login, without using up the descriptors.
pub fn for_logins() -> usize {
    limit().and_then(|limit| usize::try_from(limit.div_ceil(8)).ok()).unwrap_or(usize::MAX)
}

/// Returns an error if a new connection uses a reserved descriptor. Rejecting a client is better than being unable to
/// write a log.
pub(crate) fn check_reserve(accepted: &impl AsSocket) -> io::Result<()> {
    match limit() {
        Some(limit) if os::socket_number(accepted) >= limit - RESERVED.min(limit / 4) => {
            Err(io::Error::from_raw_os_error(os::OUT_OF_DESCRIPTORS[0]))
        }
        _ => Ok(()),
    }
}
