//! Writes NumPy arrays. Numbers are read from the array's buffer, without a Python object for each.

use std::ffi::{c_int, c_long, c_uint, c_ulong};
use std::io::Write;

use headwater_arrow::send::spelling;
use pyo3::buffer::PyUntypedBuffer;
use pyo3::intern;
use pyo3::prelude::*;

use super::{Failure, Writer};

/// Writes the item at an address, which must hold a value of the type that the function was chosen for.
type WriteItem = unsafe fn(&mut Writer, *const u8);

impl Writer {
    /// Writes an `ndarray` itself. The buffer of a subclass can lack a part of its values, such as their mask.
    pub(super) fn exact_numpy_array(&mut self, array: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if let Ok(buffer) = PyUntypedBuffer::get(array)
            && let Some(write) = item_writer(buffer.format().to_bytes())
        {
            let start = buffer.buf_ptr().cast_const().cast();
            // SAFETY: all four describe one buffer, which stays exported, and NumPy uses no suboffsets.
            return unsafe { self.strided(start, buffer.shape(), buffer.strides(), write) };
        }
        self.numpy_array(array)
    }

    /// Writes the items of a buffer as nested arrays.
    ///
    /// # Safety
    /// Each address that `start`, `shape` and `strides` describe must be valid for `write`.
    unsafe fn strided(
        &mut self,
        start: *const u8,
        shape: &[usize],
        strides: &[isize],
        write: WriteItem,
    ) -> Result<(), Failure> {
        let [count, shape @ ..] = shape else {
            // SAFETY: without dimensions, `start` is the one item.
            unsafe { write(self, start) };
            return Ok(());
        };
        self.out.push(b'[');
        let mut item = start;
        for index in 0..*count {
            self.separate(index)?;
            // SAFETY: the item is within this dimension.
            unsafe {
                if shape.is_empty() {
                    write(self, item)
                } else {
                    self.strided(item, shape, &strides[1..], write)?
                }
            }
            item = item.wrapping_offset(strides[0]);
        }
        self.out.push(b']');
        Ok(())
    }

    pub(super) fn numpy_array(&mut self, array: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = array.py();
        let code = array.getattr(intern!(py, "dtype"))?.getattr(intern!(py, "char"))?;
        // `tolist` is much faster, but it turns nanoseconds into integers, and adds digits to short floats.
        if !matches!(code.extract()?, "M" | "m" | "e" | "f") {
            // A view can repeat its items any number of times. Each takes at least one byte of JSON.
            let mut count = 1_usize;
            for length in array.getattr(intern!(py, "shape"))?.extract::<Vec<usize>>()? {
                count = count.saturating_mul(length);
                self.check_room(count)?;
            }
            return self.value(&array.call_method0(intern!(py, "tolist"))?);
        }
        match array.try_iter() {
            Ok(items) => self.array(items),
            // An array without dimensions holds one value.
            Err(_) => self.value(&array.get_item(())?),
        }
    }

    fn whole(&mut self, value: impl Into<i128>) {
        let value = value.into();
        match i64::try_from(value) {
            Ok(small) => spelling::integer(&mut self.out, small),
            Err(_) => drop(write!(self.out, "{value}")),
        }
    }
}

/// Returns how to write items of a format of Python's `struct`. One letter means the machine's size and byte order.
fn item_writer(format: &[u8]) -> Option<WriteItem> {
    macro_rules! reading {
        ($type:ty, $write:expr) => {{
            unsafe fn write(writer: &mut Writer, item: *const u8) {
                // SAFETY: the caller passes the address of such a value.
                $write(writer, unsafe { item.cast::<$type>().read_unaligned() });
            }
            Some(write as WriteItem)
        }};
    }
    match format {
        b"f" => reading!(f32, Writer::float),
        b"d" => reading!(f64, Writer::double),
        b"b" => reading!(i8, Writer::whole),
        b"B" => reading!(u8, Writer::whole),
        b"h" => reading!(i16, Writer::whole),
        b"H" => reading!(u16, Writer::whole),
        b"i" => reading!(c_int, Writer::whole),
        b"I" => reading!(c_uint, Writer::whole),
        b"l" => reading!(c_long, Writer::whole),
        b"L" => reading!(c_ulong, Writer::whole),
        b"q" => reading!(i64, Writer::whole),
        b"Q" => reading!(u64, Writer::whole),
        _ => None,
    }
}
