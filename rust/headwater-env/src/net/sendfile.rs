//! Sends file ranges directly from the page cache to a socket.
//!
//! `sendfile` runs on the connection's own task. If a page is not in memory, it blocks the worker thread and all its
//! tasks. So check with [`is_cached`] first, and load missing ranges with [`read_ahead`] on the blocking pool.

use std::io;
use std::os::fd::BorrowedFd;

use tokio::io::Interest;

use super::tcp::TcpStream;
use super::{SENDFILE_BYTES_MAX, SendFileError};

/// The descriptor of an open file.
pub type Descriptor<'a> = BorrowedFd<'a>;

/// Distance between the samples of [`is_cached`]: the kernel's default read-ahead. The kernel usually evicts these
/// pages together, so a wrong result is rare, and only costs one wait for the device. With 32 KiB, the samples took a
/// fifth of a broker's time in long fetches.
const PROBE_STRIDE: u64 = 128 * 1024;

/// The size of the reads of [`read_ahead`].
const READ_AHEAD_BYTES: usize = 128 * 1024;

/// Sends the first part of `length` bytes at `position` of the file. Waits until the socket is writable, sends at most
/// [`SENDFILE_BYTES_MAX`] bytes, advances `position`, and returns the number of bytes sent (0 only if `length` is 0).
/// Call it again for the rest.
///
/// Cancel-safe, because `position` includes everything that was sent.
pub async fn sendfile(
    stream: &TcpStream,
    file: BorrowedFd<'_>,
    position: &mut u64,
    length: usize,
) -> Result<usize, SendFileError> {
    if length == 0 {
        return Ok(0);
    }
    let turn = length.min(SENDFILE_BYTES_MAX);
    // Waits again whenever the socket is full, and yields to other tasks regularly.
    let sent = stream.async_io(Interest::WRITABLE, || send_once(stream, file, position, turn)).await?;
    match sent {
        0 => Err(SendFileError::FileTooShort { position: *position, missing: length }),
        sent => Ok(sent),
    }
}

fn send_once(stream: &TcpStream, file: BorrowedFd<'_>, position: &mut u64, turn: usize) -> io::Result<usize> {
    // The kernel advances `position`.
    Ok(rustix::io::retry_on_intr(|| rustix::fs::sendfile(&**stream, file, Some(&mut *position), turn))?)
}

/// Returns whether the range is in the page cache, based on samples. If not, reading it waits for the device. Returns
/// `true` if the system cannot tell. Costs one system call per 128 KiB.
pub fn is_cached(file: BorrowedFd<'_>, position: u64, length: usize) -> bool {
    if length == 0 {
        return true;
    }
    let last = position.saturating_add(length as u64 - 1);
    probes(position, last).all(|position| is_byte_cached(file, position))
}

fn probes(first: u64, last: u64) -> impl Iterator<Item = u64> {
    let stride = usize::try_from(PROBE_STRIDE).unwrap_or(usize::MAX);
    (first..last).step_by(stride).chain(std::iter::once(last))
}

fn is_byte_cached(file: BorrowedFd<'_>, position: u64) -> bool {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    let mut byte = [0];
    let read = preadv2(file, &mut [io::IoSliceMut::new(&mut byte)], position, ReadWriteFlags::NOWAIT);
    // Ignore other errors: the actual read reports them, and some file systems do not support the flag.
    !matches!(read, Err(Errno::AGAIN))
}

/// Loads the range into the page cache. Blocks, so call it on the blocking pool. Stops silently at the end of the file.
pub fn read_ahead(file: BorrowedFd<'_>, position: u64, length: usize) -> io::Result<()> {
    // The advice returns before the pages are loaded, and may be ignored under memory pressure. So also read the
    // range. The small buffer stays in the processor's cache.
    rustix::fs::fadvise(
        file,
        position,
        std::num::NonZeroU64::new(length as u64),
        rustix::fs::Advice::WillNeed,
    )?;
    let mut buffer = vec![0; length.min(READ_AHEAD_BYTES)];
    let mut done = 0;
    while done < length {
        let piece_length = (length - done).min(buffer.len());
        let piece = &mut buffer[..piece_length];
        match rustix::io::retry_on_intr(|| rustix::io::pread(file, &mut *piece, position + done as u64))? {
            0 => break,
            count => done += count,
        }
    }
    Ok(())
}
