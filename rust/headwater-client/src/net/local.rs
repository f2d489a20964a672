//! Reads responses from a local socket. A response consists of bytes and of ranges of files whose descriptors the
//! broker sends, in the format of [`headwater_protocol::local_response`].
//!
//! The result is the same frame that TCP would deliver. Every error in a response, including an unreadable file, is
//! `InvalidData`; the pool then uses TCP for a while.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use headwater_env::net::{LocalStream, ReadOnlyFile};
use headwater_protocol::local_response::{BYTES_PART, FILE_RANGE_PART};
use headwater_record::Recycler;

use super::transport::{LARGE_BYTES, RESERVE_BYTES_MAX, frame_length};

/// Bytes per read; responses are small if their records arrive as file ranges.
const READ_BYTES: usize = 16 * 1024;
/// Maximum number of received files that are not read yet. Each part consumes its file before the next part is parsed.
const FILES_MAX: usize = 1024;

pub(crate) struct LocalReader {
    stream: Arc<LocalStream>,
    /// Receives the bytes of one system call.
    scratch: Box<[u8]>,
    /// Received bytes that are not parsed yet, and the files that came with them, in order.
    ahead: BytesMut,
    files: VecDeque<ReadOnlyFile>,
    bytes_max: usize,
    recycler: Recycler,
}

impl LocalReader {
    pub(super) fn new(stream: Arc<LocalStream>, bytes_max: usize, recycler: Recycler) -> Self {
        let scratch = vec![0; READ_BYTES].into_boxed_slice();
        Self { stream, scratch, ahead: BytesMut::new(), files: VecDeque::new(), bytes_max, recycler }
    }

    /// Returns the next frame, or `None` if the peer closed the connection between frames.
    pub(super) async fn frame(&mut self) -> io::Result<Option<Bytes>> {
        if self.ahead.is_empty() && self.receive_more().await? == 0 {
            return Ok(None);
        }
        let length = frame_length(self.read_array().await?, self.bytes_max)?;
        if length < LARGE_BYTES {
            return self.collect(length, Vec::with_capacity(length)).await.map(|frame| Some(frame.into()));
        }
        let frame = self.recycler.take(length.min(RESERVE_BYTES_MAX));
        let frame = self.collect(length, frame).await?;
        Ok(Some(self.recycler.share(frame)))
    }

    async fn collect(&mut self, length: usize, mut frame: Vec<u8>) -> io::Result<Vec<u8>> {
        while frame.len() < length {
            let [kind] = self.read_array().await?;
            let part = u32::from_be_bytes(self.read_array().await?) as usize;
            if part > length - frame.len() {
                return Err(invalid_data("a part extends beyond the end of the response"));
            }
            match kind {
                BYTES_PART => self.read_bytes_part(part, &mut frame).await?,
                FILE_RANGE_PART => {
                    let position = u64::from_be_bytes(self.read_array().await?);
                    let file = self
                        .files
                        .pop_front()
                        .ok_or_else(|| invalid_data("a part arrived without its file"))?;
                    frame.reserve_exact(part);
                    let read = file.read(&mut frame, position, part).await;
                    read.map_err(|error| {
                        invalid_data(&format!("cannot read from a file that the broker passed: {error}"))
                    })?;
                }
                _ => return Err(invalid_data("a part has an unknown kind")),
            }
        }
        Ok(frame)
    }

    async fn read_bytes_part(&mut self, length: usize, frame: &mut Vec<u8>) -> io::Result<()> {
        let mut left = length;
        while left > 0 {
            if self.ahead.is_empty() {
                self.expect_more().await?;
            }
            let piece = left.min(self.ahead.len());
            if frame.capacity() - frame.len() < piece {
                // The announced length is not trusted: at most double the buffer, and never exceed what the part needs.
                frame.reserve_exact(left.min(frame.len().max(piece)));
            }
            frame.extend_from_slice(&self.ahead[..piece]);
            self.ahead.advance(piece);
            left -= piece;
        }
        Ok(())
    }

    async fn read_array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        loop {
            if let Some(bytes) = self.ahead.first_chunk::<N>().copied() {
                self.ahead.advance(N);
                return Ok(bytes);
            }
            self.expect_more().await?;
        }
    }

    async fn expect_more(&mut self) -> io::Result<()> {
        match self.receive_more().await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    async fn receive_more(&mut self) -> io::Result<usize> {
        let count = self.stream.receive(&mut self.scratch, &mut self.files).await?;
        if self.files.len() > FILES_MAX {
            return Err(invalid_data("too many files that no part uses"));
        }
        self.ahead.extend_from_slice(&self.scratch[..count]);
        Ok(count)
    }
}

fn invalid_data(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use headwater_env::net::{connect_local, listen_local};
    use headwater_env::{Disk, OpenMode};
    use tokio::io::AsyncWriteExt;

    use super::*;

    const BYTES_MAX: usize = 1 << 28;

    async fn connected(test: &str) -> (LocalStream, LocalReader) {
        let name = format!("headwater-test-{}-{test}", std::process::id());
        let listener = listen_local(&name).unwrap();
        let near = connect_local(&name).unwrap();
        let far = listener.accept().await.unwrap();
        (far, LocalReader::new(Arc::new(near), BYTES_MAX, Recycler::new(1 << 20)))
    }

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|index| (index * 31 + index / 255) as u8).collect()
    }

    fn bytes_part(bytes: &[u8]) -> Vec<u8> {
        [&[BYTES_PART][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat()
    }

    fn file_range_part(position: u64, length: usize) -> Vec<u8> {
        [&[FILE_RANGE_PART][..], &(length as u32).to_be_bytes(), &position.to_be_bytes()].concat()
    }

    /// An open file of `length` bytes that is already deleted.
    fn file(length: usize) -> ReadOnlyFile {
        let directory = tempfile::tempdir().unwrap();
        let file = Disk::REAL.open(&directory.path().join("file"), OpenMode::Create).unwrap();
        file.write_all_at(&content(length), 0).unwrap();
        ReadOnlyFile::of(file.raw_fd().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn parts_of_any_size_form_whole_frames() {
        let (mut far, mut reader) = connected("frames").await;
        // A fetch response with a head and two file ranges; then a small, an empty and a large response without files.
        let plain = content(300_000);
        let sending = async {
            let file = file(20_000_000);
            far.write_all(&(9_500_010_u32).to_be_bytes()).await.unwrap();
            far.write_all(&bytes_part(b"head")).await.unwrap();
            for (position, length) in [(7, 500_000_usize), (1_000_000, 9_000_000)] {
                let part = file_range_part(position, length);
                let sent = far.send_with_file(&part, &file).await.unwrap();
                far.write_all(&part[sent..]).await.unwrap();
            }
            far.write_all(&bytes_part(b"tail  ")).await.unwrap();
            far.write_all(&[&5_u32.to_be_bytes()[..], &bytes_part(b"small")].concat()).await.unwrap();
            far.write_all(&0_u32.to_be_bytes()).await.unwrap();
            far.write_all(&[&300_000_u32.to_be_bytes()[..], &bytes_part(&plain)].concat()).await.unwrap();
            drop(far);
        };
        let receiving = async {
            let all = content(20_000_000);
            let expected = [b"head", &all[7..500_007], &all[1_000_000..10_000_000], b"tail  "].concat();
            assert!(reader.frame().await.unwrap().unwrap() == expected, "byte for byte");
            assert_eq!(reader.frame().await.unwrap().unwrap(), "small");
            assert_eq!(reader.frame().await.unwrap().unwrap(), "");
            assert!(reader.frame().await.unwrap().unwrap() == plain);
            assert_eq!(reader.frame().await.unwrap(), None);
        };
        tokio::join!(sending, receiving);
    }

    #[tokio::test]
    async fn invalid_responses_are_errors() {
        let frame = |length: u32, parts: &[u8]| [&length.to_be_bytes()[..], parts].concat();
        let cases = [
            ("larger than allowed", frame(BYTES_MAX as u32 + 1, &[]), "exceeds"),
            ("a part too long", frame(3, &bytes_part(b"four")), "beyond the end"),
            ("no file", frame(3, &file_range_part(0, 3)), "without its file"),
            ("unknown kind", frame(3, &[7, 0, 0, 0, 3]), "unknown kind"),
            ("cut in a part", frame(8, &bytes_part(b"four")), "end of file"),
            ("cut in a length", vec![0, 0], "end of file"),
        ];
        for (case, bytes, error) in cases {
            let (mut far, mut reader) = connected("hostile").await;
            far.write_all(&bytes).await.unwrap();
            drop(far);
            let found = reader.frame().await.unwrap_err().to_string();
            assert!(found.contains(error), "{case}: {found}");
        }
        let (far, mut reader) = connected("hostile").await;
        far.send_with_file(&frame(3000, &file_range_part(0, 3000)), &file(2000)).await.unwrap();
        let error = reader.frame().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "a file too short: {error}");
    }

    #[tokio::test]
    async fn unused_files_are_limited() {
        let (far, mut reader) = connected("many").await;
        let file = file(1);
        far.send_with_file(&1_000_000_u32.to_be_bytes(), &file).await.unwrap();
        let sending = async {
            // A part that never ends, with one more file for each of its bytes.
            far.send_with_file(&[BYTES_PART, 0, 0, 255, 255], &file).await.unwrap();
            while far.send_with_file(&[0], &file).await.is_ok() {}
        };
        let receiving = async {
            let error = reader.frame().await.unwrap_err();
            drop(reader);
            error
        };
        let ((), error) = tokio::join!(sending, receiving);
        assert!(error.to_string().contains("no part uses"), "{error}");
    }
}
