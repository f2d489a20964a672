//! [`Feed`] splits an input into values, and [`Pack`] creates such an input.

/// Reads values from an input. After its end, returns zeros and empty chunks, which makes every input valid.
pub struct Feed<'a> {
    rest: &'a [u8],
}

impl<'a> Feed<'a> {
    /// Starts at the beginning of `input`.
    pub fn new(input: &'a [u8]) -> Feed<'a> {
        Feed { rest: input }
    }

    /// Returns whether the whole input has been read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the remaining bytes.
    pub fn rest(self) -> &'a [u8] {
        self.rest
    }

    fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(length.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        let taken = self.take(N);
        let mut value = [0; N];
        value[..taken.len()].copy_from_slice(taken);
        value
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> u8 {
        u8::from_be_bytes(self.array())
    }

    /// Reads an unsigned integer of two bytes.
    pub fn u16(&mut self) -> u16 {
        u16::from_be_bytes(self.array())
    }

    /// Reads a signed integer of two bytes.
    pub fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.array())
    }

    /// Reads a signed integer of eight bytes.
    pub fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.array())
    }

    /// Reads a length of two bytes and that many bytes, or fewer at the end of the input.
    pub fn chunk(&mut self) -> &'a [u8] {
        let length = self.u16();
        self.take(usize::from(length))
    }
}

/// Creates an input for a [`Feed`].
#[derive(Default)]
pub struct Pack(Vec<u8>);

impl Pack {
    /// Creates an empty input.
    pub fn new() -> Pack {
        Pack::default()
    }

    /// Adds one byte.
    pub fn u8(mut self, value: u8) -> Pack {
        self.0.push(value);
        self
    }

    /// Adds an unsigned integer of two bytes.
    pub fn u16(mut self, value: u16) -> Pack {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Adds a signed integer of two bytes.
    pub fn i16(mut self, value: i16) -> Pack {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Adds a signed integer of eight bytes.
    pub fn i64(mut self, value: i64) -> Pack {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Adds bytes, preceded by their length.
    ///
    /// # Panics
    /// If there are more than 65,535 bytes.
    pub fn chunk(mut self, bytes: &[u8]) -> Pack {
        self = self.u16(u16::try_from(bytes.len()).expect("a small chunk"));
        self.raw(bytes)
    }

    /// Adds bytes without a length, as the last part of the input.
    pub fn raw(mut self, bytes: &[u8]) -> Pack {
        self.0.extend(bytes);
        self
    }

    /// Returns the input.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}
