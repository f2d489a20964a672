//! [`Writer`]: encodes values into a frame made of chunks.
//!
//! Small values are appended to a buffer. A large byte sequence becomes a separate chunk, without a copy.
//! Records can also be *detached*: the writer then encodes only their length, and the caller sends the bytes
//! from another source, for example a segment file.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use headwater_record::Uuid;

use crate::EncodeError;
use crate::message::Part;

/// Byte sequences of at least this size are not copied into the buffer.
pub const CHUNK_BYTES_MIN: usize = 4096;

/// A part of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// Bytes.
    Bytes(Bytes),
    /// A number of bytes that the caller sends from another source.
    Detached(usize),
}

/// Encodes a frame as a list of pieces.
#[derive(Debug, Default)]
pub struct Writer {
    pieces: Vec<Piece>,
    buffer: BytesMut,
    /// Total length of `pieces`.
    written: usize,
    /// Lengths of the next detached records, see [`Writer::detach_records`].
    detached: VecDeque<Option<usize>>,
}

impl Writer {
    /// Creates an empty frame.
    pub fn new() -> Writer {
        Writer::default()
    }

    /// Creates an empty frame with a capacity of `bytes` bytes.
    pub fn with_capacity(bytes: usize) -> Writer {
        Writer { buffer: BytesMut::with_capacity(bytes), ..Writer::default() }
    }

    /// Returns the current length of the frame in bytes, including detached records.
    pub fn len(&self) -> usize {
        self.written + self.buffer.len()
    }

    /// Returns whether the frame is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Detaches the next fields of type `records`: the writer encodes only the next of `lengths` (`None` for
    /// null) and adds a [`Piece::Detached`], whatever the field contains.
    ///
    /// A fetch response can leave its records null and send their bytes directly from a file to the socket.
    /// After the last of `lengths`, records are encoded from the message again.
    pub fn detach_records(&mut self, lengths: impl IntoIterator<Item = Option<usize>>) {
        self.detached.extend(lengths);
    }

    /// Returns the pieces of the frame, none of which is empty.
    pub fn into_pieces(mut self) -> Vec<Piece> {
        self.cut();
        self.pieces
    }

    /// Returns the frame as chunks, none of which is empty.
    ///
    /// # Panics
    /// If records were detached, because the writer does not have their bytes. Use
    /// [`into_pieces`](Self::into_pieces) instead.
    pub fn into_chunks(self) -> Vec<Bytes> {
        let pieces = self.into_pieces().into_iter();
        pieces
            .map(|piece| match piece {
                Piece::Bytes(bytes) => bytes,
                Piece::Detached(_) => panic!("the writer does not have the bytes of detached records"),
            })
            .collect()
    }

    /// Returns the frame as one byte sequence, which requires a copy if there are several chunks.
    ///
    /// # Panics
    /// Like [`into_chunks`](Self::into_chunks).
    pub fn into_bytes(self) -> Bytes {
        let length = self.len();
        let mut chunks = self.into_chunks();
        match chunks.len() {
            0 => Bytes::new(),
            1 => chunks.remove(0),
            _ => {
                let mut whole = BytesMut::with_capacity(length);
                for chunk in &chunks {
                    whole.extend_from_slice(chunk);
                }
                whole.freeze()
            }
        }
    }

    fn cut(&mut self) {
        if !self.buffer.is_empty() {
            let bytes = self.buffer.split().freeze();
            self.written += bytes.len();
            self.pieces.push(Piece::Bytes(bytes));
        }
    }

    /// Writes bytes without a length; does not copy large byte sequences.
    pub fn put_raw(&mut self, bytes: &Bytes) {
        if bytes.len() < CHUNK_BYTES_MIN {
            self.buffer.put_slice(bytes);
        } else {
            self.cut();
            self.written += bytes.len();
            self.pieces.push(Piece::Bytes(bytes.clone()));
        }
    }

    /// Copies `bytes` into the frame, without a length.
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.buffer.put_slice(bytes);
    }

    /// Writes a boolean as one byte.
    pub fn put_bool(&mut self, value: bool) {
        self.buffer.put_u8(u8::from(value));
    }

    /// Writes one byte.
    pub fn put_int8(&mut self, value: i8) {
        self.buffer.put_i8(value);
    }

    /// Writes a signed integer of two bytes.
    pub fn put_int16(&mut self, value: i16) {
        self.buffer.put_i16(value);
    }

    /// Writes a signed integer of four bytes.
    pub fn put_int32(&mut self, value: i32) {
        self.buffer.put_i32(value);
    }

    /// Writes a signed integer of eight bytes.
    pub fn put_int64(&mut self, value: i64) {
        self.buffer.put_i64(value);
    }

    /// Writes an unsigned integer of two bytes.
    pub fn put_uint16(&mut self, value: u16) {
        self.buffer.put_u16(value);
    }

    /// Writes an unsigned integer of four bytes.
    pub fn put_uint32(&mut self, value: u32) {
        self.buffer.put_u32(value);
    }

    /// Writes an IEEE 754 number of eight bytes.
    pub fn put_float64(&mut self, value: f64) {
        self.buffer.put_f64(value);
    }

    /// Writes a UUID of sixteen bytes.
    pub fn put_uuid(&mut self, value: Uuid) {
        self.buffer.put_slice(value.as_bytes());
    }

    /// Writes an unsigned integer in one to five bytes.
    pub fn put_unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// Writes a zigzag-encoded integer in one to five bytes.
    pub fn put_varint(&mut self, value: i32) {
        self.put_unsigned_varint((value << 1 ^ value >> 31) as u32);
    }

    /// Writes a zigzag-encoded integer in one to ten bytes.
    pub fn put_varlong(&mut self, value: i64) {
        let mut value = (value << 1 ^ value >> 63) as u64;
        while value >= 0x80 {
            self.buffer.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// Writes a length or count, in four bytes or compact; `None` means null.
    fn put_length(&mut self, flexible: bool, length: Option<usize>) -> Result<(), EncodeError> {
        let Some(length) = length else {
            if flexible {
                self.put_unsigned_varint(0);
            } else {
                self.put_int32(-1);
            }
            return Ok(());
        };
        // Compact lengths could be twice as large, but readers only accept lengths that fit in an `i32`.
        let checked = i32::try_from(length).ok().filter(|length| *length < i32::MAX);
        let checked = checked.ok_or(EncodeError::TooLong(length))?;
        if flexible {
            self.put_unsigned_varint(checked as u32 + 1);
        } else {
            self.put_int32(checked);
        }
        Ok(())
    }

    /// Writes a string that may be null.
    pub fn put_nullable_string(&mut self, flexible: bool, text: Option<&str>) -> Result<(), EncodeError> {
        if let Some(text) = text {
            return self.put_string(flexible, text);
        }
        if flexible {
            self.put_unsigned_varint(0);
        } else {
            self.put_int16(-1);
        }
        Ok(())
    }

    /// Writes a string.
    pub fn put_string(&mut self, flexible: bool, text: &str) -> Result<(), EncodeError> {
        let length = i16::try_from(text.len()).map_err(|_| EncodeError::TooLong(text.len()))?;
        if flexible {
            self.put_unsigned_varint(length as u32 + 1);
        } else {
            self.put_int16(length);
        }
        self.buffer.put_slice(text.as_bytes());
        Ok(())
    }

    /// Writes a byte sequence that may be null; does not copy a large one.
    pub fn put_nullable_bytes(&mut self, flexible: bool, bytes: Option<&Bytes>) -> Result<(), EncodeError> {
        self.put_length(flexible, bytes.map(Bytes::len))?;
        if let Some(bytes) = bytes {
            self.put_raw(bytes);
        }
        Ok(())
    }

    /// Writes a byte sequence; does not copy a large one.
    pub fn put_bytes(&mut self, flexible: bool, bytes: &Bytes) -> Result<(), EncodeError> {
        self.put_nullable_bytes(flexible, Some(bytes))
    }

    /// Writes records that may be null, or only their length if they are [detached](Self::detach_records).
    pub fn put_nullable_records(
        &mut self,
        flexible: bool,
        records: Option<&Bytes>,
    ) -> Result<(), EncodeError> {
        let Some(detached) = self.detached.pop_front() else {
            return self.put_nullable_bytes(flexible, records);
        };
        self.put_length(flexible, detached)?;
        if let Some(length) = detached.filter(|length| *length > 0) {
            self.cut();
            self.written += length;
            self.pieces.push(Piece::Detached(length));
        }
        Ok(())
    }

    /// Writes records, or only their length if they are [detached](Self::detach_records).
    pub fn put_records(&mut self, flexible: bool, records: &Bytes) -> Result<(), EncodeError> {
        self.put_nullable_records(flexible, Some(records))
    }

    pub(crate) fn put_nullable_structs<T: Part>(
        &mut self,
        flexible: bool,
        version: i16,
        list: Option<&[T]>,
    ) -> Result<(), EncodeError> {
        self.put_length(flexible, list.map(<[T]>::len))?;
        for element in list.unwrap_or_default() {
            element.encode(self, version)?;
        }
        Ok(())
    }

    pub(crate) fn put_structs<T: Part>(
        &mut self,
        flexible: bool,
        version: i16,
        list: &[T],
    ) -> Result<(), EncodeError> {
        self.put_nullable_structs(flexible, version, Some(list))
    }

    pub(crate) fn put_nullable_struct<T: Part>(
        &mut self,
        version: i16,
        value: Option<&T>,
    ) -> Result<(), EncodeError> {
        self.put_int8(if value.is_some() { 1 } else { -1 });
        value.map_or(Ok(()), |value| value.encode(self, version))
    }

    pub(crate) fn put_tagged_nullable_struct<T: Part>(
        &mut self,
        version: i16,
        value: Option<&T>,
    ) -> Result<(), EncodeError> {
        self.put_unsigned_varint(u32::from(value.is_some()));
        value.map_or(Ok(()), |value| value.encode(self, version))
    }

    /// Writes a tagged field. `content` is a separate writer because its size precedes it.
    pub(crate) fn put_tag(&mut self, number: u32, content: Writer) -> Result<(), EncodeError> {
        self.put_unsigned_varint(number);
        let size = content.len();
        self.put_unsigned_varint(u32::try_from(size).map_err(|_| EncodeError::TooLong(size))?);
        for chunk in &content.into_chunks() {
            self.put_raw(chunk);
        }
        Ok(())
    }
}

macro_rules! lists {
    ($($list:ident $nullable:ident $kind:ty, $put:ident;)*) => {
        impl Writer {
            $(
                pub(crate) fn $nullable(&mut self, flexible: bool, list: Option<&[$kind]>) -> Result<(), EncodeError> {
                    self.put_length(flexible, list.map(<[_]>::len))?;
                    for value in list.unwrap_or_default() {
                        self.$put(*value);
                    }
                    Ok(())
                }

                pub(crate) fn $list(&mut self, flexible: bool, list: &[$kind]) -> Result<(), EncodeError> {
                    self.$nullable(flexible, Some(list))
                }
            )*
        }
    };
}

lists! {
    put_int8s put_nullable_int8s i8, put_int8;
    put_int32s put_nullable_int32s i32, put_int32;
    put_int64s put_nullable_int64s i64, put_int64;
}

impl Writer {
    pub(crate) fn put_nullable_strings(
        &mut self,
        flexible: bool,
        list: Option<&[crate::Str]>,
    ) -> Result<(), EncodeError> {
        self.put_length(flexible, list.map(<[_]>::len))?;
        for text in list.unwrap_or_default() {
            self.put_string(flexible, text)?;
        }
        Ok(())
    }

    pub(crate) fn put_strings(&mut self, flexible: bool, list: &[crate::Str]) -> Result<(), EncodeError> {
        self.put_nullable_strings(flexible, Some(list))
    }
}
