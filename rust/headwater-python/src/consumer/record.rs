//! `Record`: a reference to its batch and the positions of its fields.
//!
//! Bytes objects are created when an attribute is read. Each batch is copied out of the fetch response (or
//! decompressed), so a record that is kept holds one batch in memory, not the whole response.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use headwater_arrow::{Part, SchemaHeader, has_schema_id};
use headwater_client::{FetchedPartition, RecordFormat, ShareRecord};
use headwater_error::Explain;
use headwater_macros::from_stub;
use headwater_record::{BatchHeader, Compression, RecordView, TopicPartition};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyBaseException, PyRecursionError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList, PyString, PyTuple, PyType};

use super::share::Lock;
use crate::convert::serializer::Serializer;
use crate::convert::size_limit::SizeLimit;
use crate::convert::{bytes_like, json};
use crate::display;
use crate::errors::{IntoPyErr, misuse};

/// The bytes of a field in its batch.
#[derive(Clone, Copy)]
struct Span {
    start: u32,
    length: u32,
}

/// The span of a null field.
const NULL: Span = Span { start: u32::MAX, length: 0 };

/// One consumed record.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Record {
    batch: Arc<Batch>,
    #[pyo3(get)]
    pub(crate) offset: i64,
    #[pyo3(get)]
    pub(crate) timestamp: i64,
    key: Field,
    value: Field,
    headers: Option<Box<[Header]>>,
}

/// Data shared by the records of a batch.
struct Batch {
    data: Bytes,
    source: TopicPartition,
    /// The topic of `source`, converted once.
    topic: Py<PyString>,
    leader_epoch: Option<i32>,
    timestamp_type: i32,
    /// Only set for a record of a share group, which does not share this struct with other records.
    delivery_count: Option<i16>,
    lock: OnceLock<Lock>,
}

/// A position in the batch, or the result of a deserializer.
enum Field {
    Raw(Span),
    Deserialized(Py<PyAny>),
}

struct Header {
    name: Span,
    value: Span,
}

impl Batch {
    fn new(
        py: Python<'_>,
        source: TopicPartition,
        topic: &Py<PyString>,
        header: &BatchHeader,
        block: &Bytes,
    ) -> Self {
        let data = match header.compression() {
            // Decompression has already copied the data; an uncompressed block is a slice of the whole response.
            Ok(codec) if codec != Compression::None => block.clone(),
            _ => Bytes::copy_from_slice(block),
        };
        Self {
            data,
            topic: topic.clone_ref(py),
            source,
            leader_epoch: header.leader_epoch(),
            timestamp_type: header.timestamp_type() as i32,
            delivery_count: None,
            lock: OnceLock::new(),
        }
    }

    fn bytes<'py>(&self, py: Python<'py>, span: Span) -> Option<Bound<'py, PyBytes>> {
        self.slice(span).map(|bytes| PyBytes::new(py, bytes))
    }

    fn slice(&self, Span { start, length }: Span) -> Option<&[u8]> {
        if start == NULL.start {
            None
        } else {
            self.data.get(start as usize..start as usize + length as usize)
        }
    }
}

impl Field {
    fn get<'py>(&self, py: Python<'py>, batch: &Batch) -> Option<Bound<'py, PyAny>> {
        match self {
            Self::Raw(span) => batch.bytes(py, *span).map(Bound::into_any),
            Self::Deserialized(object) => Some(object.bind(py).clone()),
        }
    }
}

impl Record {
    /// Creates the record of a delivery, without its lock.
    pub(super) fn of_share_group(
        py: Python<'_>,
        acquired: &ShareRecord,
        deserializers: &Deserializers,
    ) -> PyResult<Self> {
        let ShareRecord { source, header, encoded, .. } = acquired;
        let topic = PyString::new(py, &source.topic).unbind();
        let mut batch = Batch::new(py, source.clone(), &topic, header, encoded);
        batch.delivery_count = Some(acquired.delivery_count);
        let layout = RecordLayout::new(acquired.view().map_err(|error| error.into_py_err(py))?);
        layout.record(py, Arc::new(batch), encoded.as_ptr() as usize, deserializers)
    }

    pub(super) fn lock(&self) -> &OnceLock<Lock> {
        &self.batch.lock
    }

    /// Names the record in a message.
    pub(super) fn describe(&self) -> String {
        format!("the record at offset {} of {}", self.offset, self.batch.source)
    }

    /// Returns the key or the value. Fails if a deserializer has turned it into something other than bytes.
    pub(crate) fn bytes<'a>(&'a self, py: Python<'a>, part: Part) -> PyResult<Option<&'a [u8]>> {
        match if part == Part::Key { &self.key } else { &self.value } {
            Field::Raw(span) => Ok(self.batch.slice(*span)),
            Field::Deserialized(object) => Ok(Some(object.bind(py).cast::<PyBytes>()?.as_bytes())),
        }
    }

    /// Returns the bytes of the headers, and of the key and the value unless they are deserialized.
    pub(crate) fn raw_size(&self) -> usize {
        let fields =
            [&self.key, &self.value].map(|field| if let Field::Raw(span) = field { *span } else { NULL });
        let headers = self.headers.iter().flatten().flat_map(|header| [header.name, header.value]);
        headers.chain(fields).map(|span| span.length as usize).sum()
    }

    pub(crate) fn has_headers(&self) -> bool {
        self.headers.is_some()
    }

    pub(crate) fn schema_header(&self, part: Part) -> Option<SchemaHeader<'_>> {
        let pair = |header: &Header| {
            (self.batch.slice(header.name).unwrap_or_default(), self.batch.slice(header.value))
        };
        SchemaHeader::find(part, self.headers.iter().flatten().map(pair))
    }

    /// Parses the bytes of the value as JSON.
    fn parse_json<'py>(&self, py: Python<'py>, value: &[u8]) -> PyResult<Bound<'py, PyAny>> {
        json::decode(py, value).map_err(|error| {
            if !error.is_instance_of::<PyValueError>(py) && !error.is_instance_of::<PyRecursionError>(py) {
                return error;
            }
            let hint = if has_schema_id(value, self.schema_header(Part::Value)) {
                "it starts with a schema id, so decode it with `poll_arrow`, `scan` or a `value_deserializer`"
            } else {
                "`record.value` has its bytes"
            };
            let message = format!("the value of {} is not JSON: {}", self.describe(), error.value(py));
            misuse(py, &message.with_hint(hint))
        })
    }

    /// Returns the arguments of the constructor.
    fn fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        let Batch { topic, source, leader_epoch, timestamp_type, .. } = &*self.batch;
        let key = self.key(py);
        let value = self.value(py);
        let headers = self.headers(py)?;
        (
            topic,
            source.partition,
            self.offset,
            self.timestamp,
            key,
            value,
            headers,
            leader_epoch,
            timestamp_type,
            self.batch.delivery_count,
        )
            .into_pyobject(py)
    }
}

#[from_stub]
#[pymethods]
impl Record {
    #[new]
    #[pyo3(
        signature = (
            topic, partition, offset, timestamp=-1, key=None, value=None, headers=None, leader_epoch=None,
            timestamp_type=0, delivery_count=None
        ))]
    #[expect(clippy::too_many_arguments, reason = "the attributes of a record")]
    fn new(
        topic: Bound<'_, PyString>,
        partition: i32,
        offset: i64,
        timestamp: i64,
        key: Option<Py<PyAny>>,
        value: Option<Py<PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        leader_epoch: Option<i32>,
        timestamp_type: i32,
        delivery_count: Option<i16>,
    ) -> PyResult<Self> {
        let mut data = Vec::new();
        let mut append = |bytes: &[u8]| {
            data.extend_from_slice(bytes);
            Span { start: (data.len() - bytes.len()) as u32, length: bytes.len() as u32 }
        };
        let header = |(name, value): (String, Option<Vec<u8>>)| Header {
            name: append(name.as_bytes()),
            value: value.map_or(NULL, |value| append(&value)),
        };
        let headers =
            Some(bytes_like::headers(headers, SizeLimit::OF_KAFKA)?.into_iter().map(header).collect());
        let source = TopicPartition { topic: topic.to_str()?.into(), partition };
        let batch = Batch {
            data: data.into(),
            source,
            topic: topic.unbind(),
            leader_epoch,
            timestamp_type,
            delivery_count,
            lock: OnceLock::new(),
        };
        let field = |object: Option<Py<PyAny>>| object.map_or(Field::Raw(NULL), Field::Deserialized);
        Ok(Self { batch: Arc::new(batch), offset, timestamp, key: field(key), value: field(value), headers })
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyType>, Bound<'py, PyTuple>)> {
        Ok((py.get_type::<Self>(), self.fields(py)?))
    }

    /// The loops of a consumer compare each record with `None`. With an argument of type `Self`, PyO3 would build an
    /// exception for each.
    fn __eq__(&self, other: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        let py = other.py();
        if !other.is_exact_instance_of::<Self>() {
            return Ok(py.NotImplemented());
        }
        self.fields(py)?.eq(other.cast::<Self>()?.get().fields(py)?)?.into_py_any(py)
    }

    /// Leaves out key and value, which may be unhashable after deserialization.
    fn __hash__(&self, py: Python<'_>) -> PyResult<isize> {
        (&self.batch.topic, self.batch.source.partition, self.offset).into_pyobject(py)?.hash()
    }

    #[getter]
    fn topic(&self, py: Python<'_>) -> Py<PyString> {
        self.batch.topic.clone_ref(py)
    }

    #[getter]
    fn partition(&self) -> i32 {
        self.batch.source.partition
    }

    #[getter]
    fn leader_epoch(&self) -> Option<i32> {
        self.batch.leader_epoch
    }

    #[getter]
    fn timestamp_type(&self) -> i32 {
        self.batch.timestamp_type
    }

    #[getter]
    fn delivery_count(&self) -> Option<i16> {
        self.batch.delivery_count
    }

    #[getter]
    fn key<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyAny>> {
        self.key.get(py, &self.batch)
    }

    #[getter]
    pub(crate) fn value<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyAny>> {
        self.value.get(py, &self.batch)
    }

    #[getter]
    fn headers<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let headers = self.headers.iter().flatten().map(|header| {
            let name = String::from_utf8_lossy(self.batch.slice(header.name).unwrap_or_default());
            (PyString::new(py, &name), self.batch.bytes(py, header.value))
        });
        PyList::new(py, headers.collect::<Vec<_>>())
    }

    fn json<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let object = match &self.value {
            Field::Raw(span) => {
                return self.batch.slice(*span).map(|value| self.parse_json(py, value)).transpose();
            }
            Field::Deserialized(object) => object.bind(py),
        };
        match bytes_like::bytes_like(object, SizeLimit::OF_KAFKA)? {
            Some(value) => self.parse_json(py, &value).map(Some),
            None if object.is_none() => Ok(None),
            None => {
                let class = object.get_type().name()?;
                let message =
                    format!("the value of {} is already deserialized, to a `{class}`", self.describe());
                Err(misuse(py, &message.with_hint("use `record.value`, or remove the `value_deserializer`")))
            }
        }
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        display::html(slf.as_any(), "record")
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        let show = |field: &Field| match field.get(py, &self.batch) {
            None => Ok("None".to_owned()),
            Some(object) => object.repr().map(|text| shortened(&text.to_string())),
        };
        Ok(format!(
            "Record(topic={}, partition={}, offset={}, timestamp={}, key={}, value={})",
            self.batch.topic.bind(py).repr()?,
            self.batch.source.partition,
            self.offset,
            self.timestamp,
            show(&self.key)?,
            show(&self.value)?
        ))
    }
}

fn shortened(text: &str) -> String {
    const SHOWN: usize = 80;
    if text.chars().count() <= SHOWN {
        return text.to_owned();
    }
    text.chars().take(SHOWN).chain("…".chars()).collect()
}

impl RecordFormat for Record {
    type Record = Py<Record>;
    /// Not a `PyErr`, whose references the garbage collector cannot visit.
    type Error = Py<PyBaseException>;

    fn partition(record: &Py<Record>) -> &TopicPartition {
        &record.get().batch.source
    }

    fn offset(record: &Py<Record>) -> i64 {
        record.get().offset
    }

    fn leader_epoch(record: &Py<Record>) -> Option<i32> {
        record.get().batch.leader_epoch
    }
}

/// The optional deserializers of a consumer. Without one, keys and values stay bytes.
#[derive(Default)]
pub(crate) struct Deserializers {
    pub(crate) key: Option<Serializer>,
    pub(crate) value: Option<Serializer>,
}

/// Returns the field at `span`: deserialized, unless it is null or there is no deserializer.
fn field(
    py: Python<'_>,
    deserializer: Option<&Serializer>,
    record: &Record,
    span: Span,
    part: &str,
) -> PyResult<Field> {
    let batch = &record.batch;
    let Some(deserializer) = deserializer else { return Ok(Field::Raw(span)) };
    let Some(bytes) = batch.bytes(py, span) else { return Ok(Field::Raw(span)) };
    match deserializer.call(bytes.into_any(), batch.topic.bind(py), || record.headers(py)) {
        Ok(object) => Ok(Field::Deserialized(object.unbind())),
        Err(error) => Err(add_note(py, error, batch, (part, record.offset))),
    }
}

/// Adds a note that names the record to the exception of a deserializer.
fn add_note(py: Python<'_>, error: PyErr, batch: &Batch, (part, offset): (&str, i64)) -> PyErr {
    let topic = batch.topic.bind(py);
    let partition = batch.source.partition;
    let next = offset + 1;
    let remedy = match batch.delivery_count {
        Some(_) => "poll again until it reaches the delivery limit".to_owned(),
        None => format!("call seek((\"{topic}\", {partition}), {next}) to skip it"),
    };
    let note = format!(
        "the {part}_deserializer failed on the record at offset {offset} of {topic}-{partition}; {remedy}, or read \
         without the deserializer"
    );
    // Fails before Python 3.11, which has no notes.
    error.value(py).call_method1("add_note", (note,)).ok();
    error
}

/// Creates the records of one fetched partition.
///
/// Subtracts their memory from `bytes_left`, and returns false if that ends them early.
pub(crate) fn decode(
    py: Python<'_>,
    fetched: &FetchedPartition,
    topic: &Py<PyString>,
    deserializers: &Deserializers,
    into: &mut Vec<Py<Record>>,
    bytes_left: &mut usize,
) -> PyResult<bool> {
    let mut current: Option<(i64, Arc<Batch>)> = None;
    let mut cursor = fetched.records();
    while *bytes_left > 0 {
        let Some(found) = cursor.next_record().map_err(|error| error.into_py_err(py))?.map(RecordLayout::new)
        else {
            return Ok(true);
        };
        let Some((header, block)) = cursor.batch_header().zip(cursor.block()) else { return Ok(true) };
        let batch = match &current {
            Some((base_offset, batch)) if *base_offset == header.base_offset => Arc::clone(batch),
            _ => {
                *bytes_left = bytes_left.saturating_sub(block.len());
                let batch = Arc::new(Batch::new(py, fetched.topic_partition(), topic, header, block));
                current = Some((header.base_offset, Arc::clone(&batch)));
                batch
            }
        };
        *bytes_left = bytes_left.saturating_sub(found.headers.len() * FetchedPartition::HEADER_BYTES);
        into.push(Py::new(py, found.record(py, batch, block.as_ptr() as usize, deserializers)?)?);
    }
    Ok(false)
}

/// The memory addresses of a field; `None` if it is null.
type Address = Option<Range<usize>>;

/// A record without borrowed data, so that the cursor can be used again.
struct RecordLayout {
    offset: i64,
    timestamp: i64,
    key: Address,
    value: Address,
    headers: Vec<(Address, Address)>,
}

impl RecordLayout {
    fn new(record: RecordView<'_>) -> Self {
        let address = |part: Option<&[u8]>| {
            part.map(|part| part.as_ptr() as usize..part.as_ptr() as usize + part.len())
        };
        Self {
            offset: record.offset,
            timestamp: record.timestamp,
            key: address(record.key),
            value: address(record.value),
            headers: record
                .headers
                .iter()
                .map(|header| (address(Some(header.key)), address(header.value)))
                .collect(),
        }
    }

    /// Creates the record. `block` is the address of the batch's data, to which the field positions are relative.
    fn record(
        self,
        py: Python<'_>,
        batch: Arc<Batch>,
        block: usize,
        deserializers: &Deserializers,
    ) -> PyResult<Record> {
        let span = |at: Address| {
            at.map_or(NULL, |at| Span { start: (at.start - block) as u32, length: at.len() as u32 })
        };
        let header = |(name, value): (Address, Address)| Header { name: span(name), value: span(value) };
        let mut record = Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: Field::Raw(NULL),
            value: Field::Raw(NULL),
            headers: (!self.headers.is_empty()).then(|| self.headers.into_iter().map(header).collect()),
            batch,
        };
        record.key = field(py, deserializers.key.as_ref(), &record, span(self.key), "key")?;
        record.value = field(py, deserializers.value.as_ref(), &record, span(self.value), "value")?;
        Ok(record)
    }
}
