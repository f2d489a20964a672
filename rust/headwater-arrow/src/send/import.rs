//! Import of tables from other libraries through Arrow's C interface.
//!
//! The specification gives an array of type `Null` no buffers, but Polars exports it with one (a null pointer), which
//! early versions of Arrow C++ required. `arrow-array` rejects such arrays. A struct without fields may have this
//! buffer and holds no data either, so `Null` is imported as an empty struct and then converted.

use std::ffi::CStr;

use arrow_array::cast::AsArray;
use arrow_array::ffi::{FFI_ArrowArray, FFI_ArrowSchema, from_ffi_and_data_type};
use arrow_array::ffi_stream::FFI_ArrowArrayStream;
use arrow_array::{ArrayRef, RecordBatch, RecordBatchOptions, RecordBatchReader, make_array};
use arrow_schema::{ArrowError, DataType, Fields, Schema, SchemaRef};

use crate::types::retype::{map_types, with_type};

/// Imports an array of the C data interface.
///
/// # Errors
/// The array does not have the layout of its type, or the type is not known.
///
/// # Safety
/// The array must be valid and have the type `data_type`.
pub unsafe fn import_array(array: FFI_ArrowArray, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    let importable = map_types(data_type, &|data_type| match data_type {
        DataType::Null => DataType::Struct(Fields::empty()),
        other => other,
    });
    // SAFETY: guaranteed by the caller; an empty struct fits the layout of Null with and without the buffer.
    let data = unsafe { from_ffi_and_data_type(array, importable) }?;
    with_type(make_array(data), data_type)
}

/// The record batches of a stream of the C stream interface.
pub struct ImportedStream {
    stream: FFI_ArrowArrayStream,
    schema: SchemaRef,
}

impl ImportedStream {
    /// Imports a stream and reads its schema.
    ///
    /// # Errors
    /// The stream's producer reports an error, or the elements of the stream are not structs.
    ///
    /// # Safety
    /// The stream must be valid and not used by anything else.
    pub unsafe fn new(mut stream: FFI_ArrowArrayStream) -> Result<ImportedStream, ArrowError> {
        let Some(get_schema) = stream.get_schema() else {
            return Err(failed("the stream has been consumed already"));
        };
        let mut schema = FFI_ArrowSchema::empty();
        // SAFETY: the callback belongs to this valid stream.
        let code = unsafe { get_schema(&raw mut stream, &raw mut schema) };
        if code != 0 {
            // SAFETY: the last call on the stream failed.
            return Err(unsafe { producer_error(&mut stream, code) });
        }
        Ok(ImportedStream { stream, schema: Schema::try_from(&schema)?.into() })
    }

    fn next_batch(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        let Some(get_next) = self.stream.get_next() else { return Ok(None) };
        let mut array = FFI_ArrowArray::empty();
        // SAFETY: the callback belongs to this stream, which is valid by the contract of `new`.
        let code = unsafe { get_next(&raw mut self.stream, &raw mut array) };
        if code != 0 {
            // SAFETY: the last call on the stream failed.
            return Err(unsafe { producer_error(&mut self.stream, code) });
        }
        if array.is_released() {
            return Ok(None);
        }
        // SAFETY: a stream's arrays have the type of its schema.
        let rows = unsafe { import_array(array, &DataType::Struct(self.schema.fields().clone())) }?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let columns = rows.as_struct().columns().to_vec();
        RecordBatch::try_new_with_options(self.schema.clone(), columns, &options).map(Some)
    }
}

impl Iterator for ImportedStream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().transpose()
    }
}

impl RecordBatchReader for ImportedStream {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}

/// Returns the producer's message for its last call.
///
/// # Safety
/// The last call on this valid stream failed.
unsafe fn producer_error(stream: &mut FFI_ArrowArrayStream, code: i32) -> ArrowError {
    let Some(get_last_error) = stream.get_last_error() else { return failed(&format!("error {code}")) };
    // SAFETY: the callback belongs to this stream, whose last call failed.
    let message = unsafe { get_last_error(stream) };
    if message.is_null() {
        return failed(&format!("error {code}"));
    }
    // SAFETY: a null-terminated string that is valid until the next call on the stream.
    failed(&unsafe { CStr::from_ptr(message) }.to_string_lossy())
}

fn failed(reason: &str) -> ArrowError {
    ArrowError::CDataInterface(reason.to_owned())
}

/// Reads all rows into one batch.
///
/// # Errors
/// Those of the reader, or a column is too large for one array.
pub fn one_batch(reader: Box<dyn RecordBatchReader + Send>) -> Result<RecordBatch, ArrowError> {
    arrow_select::concat::concat_batches(&reader.schema(), &reader.collect::<Result<Vec<_>, _>>()?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Array, Int32Array, ListArray, NullArray, RecordBatchIterator, StructArray};
    use arrow_buffer::OffsetBuffer;
    use arrow_schema::Field;

    use super::*;

    fn import(array: &dyn Array, data_type: &DataType) -> ArrayRef {
        // SAFETY: the array is valid; an empty struct is laid out as Polars lays out Null.
        let imported = unsafe { import_array(FFI_ArrowArray::new(&array.to_data()), data_type) };
        imported.unwrap()
    }

    fn list_of(item: ArrayRef) -> ListArray {
        let field = Arc::new(Field::new("item", item.data_type().clone(), true));
        ListArray::new(field, OffsetBuffer::from_lengths([2, 0, 1]), item, None)
    }

    #[test]
    fn null_arrays_may_have_a_buffer() {
        let empty = StructArray::new_empty_fields(3, None);
        assert_eq!(FFI_ArrowArray::new(&empty.to_data()).num_buffers(), 1);
        let nulls: ArrayRef = Arc::new(NullArray::new(3));
        assert_eq!(&import(&empty, &DataType::Null), &nulls);
        assert_eq!(&import(&nulls, &DataType::Null), &nulls);
        let nested: ArrayRef = Arc::new(list_of(nulls));
        assert_eq!(&import(&list_of(Arc::new(empty)), nested.data_type()), &nested);
        assert_eq!(&import(&nested.slice(1, 2), nested.data_type()), &nested.slice(1, 2));
    }

    #[test]
    fn streams_return_batches_and_errors() {
        let columns: [(&str, ArrayRef); 2] =
            [("a", Arc::new(NullArray::new(2))), ("b", Arc::new(Int32Array::from(vec![1, 2])))];
        let batch = RecordBatch::try_from_iter(columns).unwrap();
        let broken = ArrowError::ComputeError("the disk is gone".into());
        let reader = RecordBatchIterator::new([Ok(batch.clone()), Err(broken)], batch.schema());
        let stream = FFI_ArrowArrayStream::new(Box::new(reader));
        // SAFETY: the stream is valid and used here alone.
        let mut imported = unsafe { ImportedStream::new(stream) }.unwrap();
        assert_eq!(imported.schema(), batch.schema());
        assert_eq!(imported.next().unwrap().unwrap(), batch);
        assert!(imported.next().unwrap().unwrap_err().to_string().contains("the disk is gone"));
        assert!(imported.next().is_none());
        // SAFETY: a stream that has been released is valid, too.
        assert!(unsafe { ImportedStream::new(FFI_ArrowArrayStream::empty()) }.is_err());
    }
}
