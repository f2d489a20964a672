//! Splits a byte stream into frames, each a four-byte length followed by that many bytes.
//!
//! The length is checked before anything is allocated. A small frame is read into the spare capacity of the buffer. A
//! large frame gets a buffer of exactly its size, so its records can later be changed in place without a copy.

use bytes::buf::Limit;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use headwater_protocol::FrameError;

use crate::budgets::limits::TINY_BYTES_MAX;

/// The size of the length prefix, in bytes.
const PREFIX: usize = 4;

/// The buffer size of an idle connection, in bytes.
const IDLE_BUFFER_BYTES: usize = TINY_BYTES_MAX;

/// Buffers the bytes of a socket and splits them into frames.
#[derive(Debug)]
pub(super) struct FrameBuffer {
    bytes: BytesMut,
    pub(super) limit: usize,
    /// The length of the current frame, once its prefix has been removed from `bytes`.
    announced: Option<usize>,
}

impl FrameBuffer {
    /// Creates a buffer that rejects frames of more than `limit` bytes.
    pub(super) fn new(limit: usize) -> FrameBuffer {
        FrameBuffer { bytes: BytesMut::new(), limit, announced: None }
    }

    /// Returns the length of the next frame, once its prefix has been received.
    pub(super) fn announced(&mut self) -> Result<Option<usize>, FrameError> {
        if self.announced.is_none() && self.bytes.len() >= PREFIX {
            let length = self.bytes.get_i32();
            let length = usize::try_from(length).map_err(|_| FrameError::Negative(length))?;
            if length > self.limit {
                return Err(FrameError::TooLarge { length, limit: self.limit });
            }
            self.announced = Some(length);
        }
        Ok(self.announced)
    }

    /// Returns the next frame, if it is complete.
    pub(super) fn take(&mut self) -> Result<Option<Bytes>, FrameError> {
        match self.announced()? {
            Some(length) if self.bytes.len() >= length => {
                self.announced = None;
                // A large frame takes the whole buffer with it, so its owner can change the records in place.
                let alone = length > IDLE_BUFFER_BYTES && self.bytes.len() == length;
                let frame = if alone { std::mem::take(&mut self.bytes) } else { self.bytes.split_to(length) };
                Ok(Some(frame.freeze()))
            }
            _ => Ok(None),
        }
    }

    /// Returns the buffer to read into, with room for the rest of the current frame. Never reads past the end of a
    /// large frame.
    pub(super) fn room(&mut self) -> Limit<&mut BytesMut> {
        let needed = match self.announced {
            Some(length) => length.saturating_sub(self.bytes.len()),
            None => 0,
        };
        if needed > IDLE_BUFFER_BYTES {
            self.bytes.reserve(needed);
            return (&mut self.bytes).limit(needed);
        }
        if self.bytes.capacity() - self.bytes.len() < needed.max(PREFIX) {
            self.bytes.reserve(IDLE_BUFFER_BYTES);
        }
        let spare = self.bytes.capacity() - self.bytes.len();
        (&mut self.bytes).limit(spare)
    }

    /// Returns whether a frame or its prefix has been received only partially.
    pub(super) fn is_in_frame(&self) -> bool {
        self.announced.is_some() || !self.bytes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn invalid_lengths_are_rejected_before_allocating() {
        for (length, expected) in [
            (-1, FrameError::Negative(-1)),
            (i32::MIN, FrameError::Negative(i32::MIN)),
            (i32::MAX, FrameError::TooLarge { length: i32::MAX as usize, limit: 100 }),
            (101, FrameError::TooLarge { length: 101, limit: 100 }),
        ] {
            let mut buffer = FrameBuffer::new(100);
            buffer.room().put_i32(length);
            assert_eq!(buffer.take(), Err(expected));
            assert!(buffer.bytes.capacity() <= IDLE_BUFFER_BYTES);
        }
    }

    #[test]
    fn an_empty_frame_is_valid() {
        let mut buffer = FrameBuffer::new(100);
        buffer.room().put_i32(0);
        assert_eq!(buffer.take(), Ok(Some(Bytes::new())));
        assert!(!buffer.is_in_frame());
    }

    proptest! {
        #[test]
        fn frames_do_not_depend_on_how_the_bytes_arrive(
            lengths in prop::collection::vec(0_usize..20_000, 1..6),
            pieces in prop::collection::vec(1_usize..9_000, 5..20),
        ) {
            let frames: Vec<Vec<u8>> =
                (0_u8..).zip(&lengths).map(|(seed, length)| (0..*length).map(|at| at as u8 ^ seed).collect()).collect();
            let mut stream = BytesMut::new();
            for frame in &frames {
                stream.put_u32(frame.len() as u32);
                stream.put_slice(frame);
            }
            let mut buffer = FrameBuffer::new(1 << 20);
            let mut seen = Vec::new();
            let mut pieces = pieces.iter().cycle();
            while !stream.is_empty() {
                let mut room = buffer.room();
                let spare = room.remaining_mut();
                prop_assert!(spare > 0, "a zero-length read looks like the end of the stream");
                let count = (*pieces.next().unwrap()).min(spare).min(stream.len());
                room.put_slice(&stream.split_to(count));
                while let Some(frame) = buffer.take().unwrap() {
                    seen.push(frame.to_vec());
                }
            }
            prop_assert_eq!(seen, frames);
            prop_assert!(!buffer.is_in_frame());
        }
    }
}
