//! Reads stdin on a separate thread and splits it into lines of bounded length.
//!
//! At most [`CHUNKS_MAX`] chunks wait in the channel, so endless input needs bounded memory. Lines are raw bytes: NUL
//! and invalid UTF-8 pass unchanged. The last line needs no line ending.

use std::io::{self, Read};
use std::path::Path;

use headwater_env::Env;
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_MAX: usize = 4;

/// Chunks of stdin, as they are read.
pub(crate) struct Input {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl Input {
    pub(crate) fn stdin(env: &Env) -> Self {
        Self::new(env, io::stdin())
    }

    fn new(env: &Env, mut source: impl Read + Send + 'static) -> Self {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        // The thread ends with the input or when the receiver is dropped. While it waits for a terminal it cannot end.
        drop(env.blocking(move || {
            loop {
                let mut chunk = vec![0; CHUNK_BYTES];
                let chunk = match source.read(&mut chunk) {
                    Ok(0) => return,
                    Ok(count) => {
                        chunk.truncate(count);
                        Ok(chunk)
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Err(error) => Err(error),
                };
                let last = chunk.is_err();
                if sender.blocking_send(chunk).is_err() || last {
                    return;
                }
            }
        }));
        Self { chunks }
    }

    /// Returns the next bytes; `None` at the end of the input.
    pub(crate) async fn chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.chunks.recv().await.transpose()
    }
}

/// Reads a file that an argument names. It may be a pipe, such as `/dev/stdin`, whose length is not known in advance.
pub(crate) async fn read_file(env: &Env, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    env.blocking(move || read_file_blocking(&path, bytes_max)).await
}

#[expect(clippy::disallowed_methods, reason = "the `Env` has no pipes")]
pub(crate) fn read_file_blocking(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = bytes_max as u64 + 1;
    match path.to_str() {
        // Use the open stdin, because opening `/dev/stdin` fails if it is a socket, or belongs to another user.
        Some("/dev/stdin" | "-") => io::stdin().take(limit).read_to_end(&mut bytes)?,
        _ => std::fs::File::open(path)?.take(limit).read_to_end(&mut bytes)?,
    };
    if bytes.len() > bytes_max {
        return Err(io::Error::other(format!("it has more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// The error for a line that exceeds the maximum length.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LineTooLong;

/// Splits chunks into lines.
pub(crate) struct Lines {
    delimiter: u8,
    length_max: usize,
    /// The first part of a line that continues in the next chunk.
    begun: Vec<u8>,
    /// Whether `begun` has been returned as a complete line.
    done: bool,
}

impl Lines {
    pub(crate) fn new(delimiter: u8, length_max: usize) -> Self {
        Self { delimiter, length_max, begun: Vec::new(), done: false }
    }

    /// Returns the next line and advances `rest` past it. Returns `None` if `rest` has no line ending; it is then
    /// buffered.
    pub(crate) fn next<'a, 'chunk: 'a>(
        &'a mut self,
        rest: &mut &'chunk [u8],
    ) -> Result<Option<&'a [u8]>, LineTooLong> {
        if std::mem::take(&mut self.done) {
            self.begun.clear();
        }
        let chunk = *rest;
        let end = chunk.iter().position(|byte| *byte == self.delimiter);
        let head = &chunk[..end.unwrap_or(chunk.len())];
        if self.begun.len() + head.len() > self.length_max {
            return Err(LineTooLong);
        }
        let Some(end) = end else {
            self.begun.extend_from_slice(head);
            *rest = &[];
            return Ok(None);
        };
        *rest = &chunk[end + 1..];
        if self.begun.is_empty() {
            return Ok(Some(head));
        }
        self.begun.extend_from_slice(head);
        self.done = true;
        Ok(Some(&self.begun))
    }

    /// Returns the last line if it has no line ending.
    pub(crate) fn last(self) -> Option<Vec<u8>> {
        (!self.done && !self.begun.is_empty()).then_some(self.begun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(chunks: &[&[u8]], length_max: usize) -> Result<Vec<Vec<u8>>, LineTooLong> {
        let mut lines = Lines::new(b'\n', length_max);
        let mut found = Vec::new();
        for chunk in chunks {
            let mut rest = *chunk;
            while let Some(line) = lines.next(&mut rest)? {
                found.push(line.to_vec());
            }
        }
        found.extend(lines.last());
        Ok(found)
    }

    #[test]
    fn lines_do_not_depend_on_chunks() {
        let text = b"one\n\ntw\0o\n\xff three";
        let expected: Vec<Vec<u8>> = text.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
        for size in 1..=text.len() {
            let chunks: Vec<&[u8]> = text.chunks(size).collect();
            assert_eq!(cut(&chunks, 100).as_ref(), Ok(&expected), "chunks of {size}");
        }
        assert_eq!(cut(&[], 9), Ok(vec![]));
        assert_eq!(cut(&[b"a\n"], 9), Ok(vec![b"a".to_vec()]), "a line ending does not start another line");
    }

    #[test]
    fn a_long_line_is_rejected_before_its_end() {
        assert_eq!(cut(&[b"12345"], 5), Ok(vec![b"12345".to_vec()]));
        assert_eq!(cut(&[b"123", b"456"], 5), Err(LineTooLong));
        assert_eq!(cut(&[b"123", b"456\n"], 5), Err(LineTooLong));
        assert_eq!(cut(&[b"123456\n"], 5), Err(LineTooLong));
    }

    #[tokio::test]
    async fn input_ends() {
        let mut input = Input::new(&Env::real(), &b"abc"[..]);
        assert_eq!(input.chunk().await.unwrap().as_deref(), Some(&b"abc"[..]));
        assert!(input.chunk().await.unwrap().is_none());
    }
}
