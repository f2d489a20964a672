//! Reading a file sequentially in large pieces, so that small batches do not cost a system call each.

use std::io;
use std::path::Path;
use std::sync::Arc;

use headwater_env::sync::Mutex;
use headwater_env::{DIRECT_BLOCK_BYTES, Disk, DiskFile, OpenMode};

use crate::aligned_buffer::AlignedBuffer;

/// Size of the window of [`Buffered::open`], in bytes.
const WINDOW_BYTES: usize = 512 << 10;

/// The source of a walk over batches.
pub(crate) trait Source {
    /// Fills `buffer`, or less of it at the end of the file. Returns the number of bytes.
    fn fill(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Fills `buffer`, or fails with `UnexpectedEof`.
    fn fill_exact(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        if self.fill(buffer, position)? == buffer.len() {
            Ok(())
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }
}

impl Source for DiskFile {
    fn fill(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }
}

/// A file with a window of it in memory. Later changes of the file may not be visible.
pub(crate) struct Buffered {
    file: Arc<DiskFile>,
    /// The same file with direct I/O, and its length. Only whole windows are read through it.
    direct: Option<(DiskFile, u64)>,
    window_bytes: usize,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    bytes: AlignedBuffer,
    start: u64,
    length: usize,
}

impl Buffered {
    /// Wraps an open file, of which about `bytes` will be read.
    pub(crate) fn new(file: Arc<DiskFile>, bytes: u64) -> Buffered {
        let window_bytes = (bytes as usize).saturating_add(2 * DIRECT_BLOCK_BYTES).min(WINDOW_BYTES);
        Buffered { file, direct: None, window_bytes, window: Mutex::default() }
    }

    /// Opens a file to read it once, and returns it with its length. Large files are read from the disk itself: the
    /// page cache could hide damage, and its content should not be evicted.
    pub(crate) fn open(disk: &Disk, path: &Path) -> io::Result<(Buffered, u64)> {
        let file = disk.open(path, OpenMode::Read)?;
        let length = file.len()?;
        let mut direct = None;
        if length >= WINDOW_BYTES as u64
            && let Ok(second) = disk.open(path, OpenMode::Read)
            && second.enable_direct_io() > 1
        {
            direct = Some((second, length));
        }
        Ok((Buffered { direct, ..Buffered::new(Arc::new(file), length) }, length))
    }

    fn move_window(&self, window: &mut Window, start: u64) -> io::Result<()> {
        if window.bytes.is_empty() {
            window.bytes.grow(self.window_bytes);
        }
        window.start = start;
        window.length = 0;
        if let Some((direct, file_length)) = &self.direct
            && start + self.window_bytes as u64 <= *file_length
            && let Ok(length) = direct.read_at(&mut window.bytes, start)
        {
            window.length = length;
        } else {
            window.length = self.file.read_at(&mut window.bytes, start)?;
        }
        Ok(())
    }
}

impl Source for Buffered {
    fn fill(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut window = self.window.lock();
        if position < window.start || position + buffer.len() as u64 > window.start + window.length as u64 {
            let start = position - position % DIRECT_BLOCK_BYTES as u64;
            let fits = buffer.len() + DIRECT_BLOCK_BYTES <= self.window_bytes;
            // After an error, read only the requested bytes: a bad sector may lie elsewhere in the window.
            if !fits || self.move_window(&mut window, start).is_err() {
                return self.file.read_at(buffer, position);
            }
        }
        let bytes = window.bytes.get((position - window.start) as usize..window.length).unwrap_or_default();
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        Ok(length)
    }
}
