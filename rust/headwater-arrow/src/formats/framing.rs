//! The ways in which serializers name the schema of a key or a value.
//!
//! | Framing | Before the bytes | Or in a header | Then, for Protobuf |
//! |---|---|---|---|
//! | Confluent | 0 and an id of 4 bytes, or 1 and a GUID | the same bytes | the indexes of the message |
//! | Apicurio | 0 and an id of 4 or 8 bytes | an id of 8 bytes | the name of the message |
//! | AWS Glue | 3, 0 or 5 for zlib, and a UUID | | the rank of the message's name |
//! | Avro's single object | C3 01 and a fingerprint | | |
//! | Azure | | `avro/binary+ID` | |
//! | Avro's container file | `Obj`, 1 and the schema itself | | |
//!
//! Apicurio's ids of 4 bytes count as Confluent's, and its ids of 8 bytes begin like Confluent's id 0, which no registry
//! assigns. They are never looked up, because they do not say which of Apicurio's two series of ids they belong to.

use std::collections::BTreeMap;
use std::fmt;

use headwater_error::{Explain, Explanation};
use headwater_record::compression;
use headwater_registry::SchemaId;
use headwater_schema::prost_reflect::MessageDescriptor;
use headwater_schema::{Schema, protobuf};

use super::model::Input;
use super::options::{Format, Part};
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// Registries count from 1 or 100,001. A higher id is more likely the start of a record without a frame.
const PLAUSIBLE_ID_MAX: i32 = 1 << 20;
/// The deepest nesting of a Protobuf message in its file.
const INDEXES_MAX: i64 = 100;
const AZURE_PREFIX: &[u8] = b"avro/binary+";
const AZURE_ID_BYTES: usize = 32;

/// A framing other than Confluent's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// That of AWS Glue's registry.
    Glue,
    /// That of Apicurio's registry.
    Apicurio,
    /// Avro's single-object encoding.
    SingleObject,
    /// That of Azure's registry.
    Azure,
    /// Avro's container files.
    Container,
}

impl Framing {
    pub(super) fn name(self) -> &'static str {
        match self {
            Framing::Glue => "the framing of AWS Glue's registry",
            Framing::Apicurio => "the framing of Apicurio's registry",
            Framing::SingleObject => "Avro's single-object encoding",
            Framing::Azure => "the framing of Azure's registry",
            Framing::Container => "the format of Avro's container files",
        }
    }
}

/// The header of a record that names the schema of its key or value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaHeader<'a> {
    /// The one that [`Part::header`] names.
    Confluent(&'a [u8]),
    /// `apicurio.value.globalId`, or the same for keys or with `contentId`.
    Apicurio(&'a [u8]),
    /// A `content-type` with a schema id.
    Azure(&'a [u8]),
}

impl<'a> SchemaHeader<'a> {
    /// Finds the schema header among a record's headers. Confluent's takes precedence, and otherwise the last one wins.
    #[inline]
    pub fn find(part: Part, headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<Self> {
        let found = headers.filter_map(|(name, value)| SchemaHeader::of(part, name, value?));
        found.max_by_key(|header| header.confluent().is_some())
    }

    fn of(part: Part, name: &[u8], value: &'a [u8]) -> Option<Self> {
        if name == part.header().as_bytes() {
            return Some(SchemaHeader::Confluent(value));
        }
        if part == Part::Value && name == b"content-type" {
            return value.starts_with(AZURE_PREFIX).then_some(SchemaHeader::Azure(value));
        }
        let kind = name.strip_prefix(b"apicurio.")?.strip_prefix(part.name().as_bytes())?;
        matches!(kind, b".globalId" | b".contentId").then_some(SchemaHeader::Apicurio(value))
    }

    #[inline]
    pub(super) fn confluent(self) -> Option<&'a [u8]> {
        if let SchemaHeader::Confluent(frame) = self { Some(frame) } else { None }
    }
}

/// How a record names its schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    Confluent(SchemaId),
    Glue([u8; 16]),
    Apicurio(i64),
    Fingerprint(u64),
    /// Text, filled with spaces.
    Azure([u8; AZURE_ID_BYTES]),
    Container,
}

impl Name {
    /// Returns `None` for Confluent's.
    pub(super) fn framing(self) -> Option<Framing> {
        Some(match self {
            Name::Confluent(_) => return None,
            Name::Glue(_) => Framing::Glue,
            Name::Apicurio(_) => Framing::Apicurio,
            Name::Fingerprint(_) => Framing::SingleObject,
            Name::Azure(_) => Framing::Azure,
            Name::Container => Framing::Container,
        })
    }

    /// Returns whether the id is in the range that registries assign. Otherwise the bytes are probably not a frame.
    pub(super) fn is_plausible(self) -> bool {
        match self {
            Name::Confluent(id) => matches!(id, SchemaId::Number(1..=PLAUSIBLE_ID_MAX)),
            Name::Apicurio(id) => id <= PLAUSIBLE_ID_MAX.into(),
            _ => true,
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Confluent(id) => id.fmt(to),
            Name::Glue(id) => SchemaId::Guid(*id).fmt(to),
            Name::Apicurio(id) => id.fmt(to),
            Name::Fingerprint(fingerprint) => write!(to, "{fingerprint:016x}"),
            Name::Azure(id) => id.trim_ascii().escape_ascii().fmt(to),
            Name::Container => to.write_str("of a container file"),
        }
    }
}

/// What comes before the encoded fields.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    pub(super) name: Name,
    /// The bytes that have the name.
    pub(super) start: &'a [u8],
    /// What follows them: the rest of Confluent's header, and otherwise of the key or value.
    pub(super) rest: &'a [u8],
    pub(super) is_in_header: bool,
    /// Whether `rest` is compressed with zlib.
    pub(super) is_compressed: bool,
}

impl<'a> Frame<'a> {
    /// Returns the frame of a key or value. Stream processors copy headers to records that they encode again, so the
    /// headers of Apicurio and Azure only count if the bytes have no frame.
    #[inline(always)]
    pub(super) fn of(bytes: &'a [u8], header: Option<SchemaHeader<'a>>) -> Option<Frame<'a>> {
        match header.and_then(SchemaHeader::confluent) {
            Some(header) => Frame::confluent(header).map(|frame| Frame { is_in_header: true, ..frame }),
            None => Frame::at_start(bytes).or_else(|| Frame::of_other_header(bytes, header?)),
        }
    }

    #[inline]
    fn new(name: Name, bytes: &'a [u8], rest: &'a [u8]) -> Frame<'a> {
        let start = &bytes[..bytes.len() - rest.len()];
        Frame { name, start, rest, is_in_header: false, is_compressed: false }
    }

    #[inline]
    pub(super) fn confluent(bytes: &'a [u8]) -> Option<Frame<'a>> {
        let (id, rest) = match bytes {
            [0, rest @ ..] => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))?,
            [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest))?,
            _ => return None,
        };
        Some(Frame::new(Name::Confluent(id), bytes, rest))
    }

    #[inline(always)]
    fn at_start(bytes: &'a [u8]) -> Option<Frame<'a>> {
        match bytes {
            [0, 0, 0, 0, 0, 0, high, middle, low, rest @ ..] if high | middle | low != 0 => {
                let id = i32::from_be_bytes([0, *high, *middle, *low]);
                Some(Frame::new(Name::Apicurio(id.into()), bytes, rest))
            }
            [3, codec @ (0 | 5), rest @ ..] => {
                let (id, rest) = rest.split_first_chunk()?;
                let frame = Frame { is_compressed: *codec == 5, ..Frame::new(Name::Glue(*id), bytes, rest) };
                (!frame.is_compressed || is_zlib(rest)).then_some(frame)
            }
            [0xC3, 1, rest @ ..] => {
                let (fingerprint, rest) = rest.split_first_chunk()?;
                Some(Frame::new(Name::Fingerprint(u64::from_le_bytes(*fingerprint)), bytes, rest))
            }
            [b'O', b'b', b'j', 1, rest @ ..] => Some(Frame::new(Name::Container, bytes, rest)),
            _ => Frame::confluent(bytes),
        }
    }

    /// Returns the frame in a header of Apicurio or Azure. JSON needs none.
    pub(super) fn of_other_header(bytes: &'a [u8], header: SchemaHeader<'a>) -> Option<Frame<'a>> {
        let (name, start) = match header {
            _ if is_json_object(bytes) => return None,
            SchemaHeader::Confluent(_) => return None,
            SchemaHeader::Apicurio(id) => {
                let short = || id.try_into().ok().map(|id| i32::from_be_bytes(id).into());
                (Name::Apicurio(id.try_into().ok().map(i64::from_be_bytes).or_else(short)?), id)
            }
            SchemaHeader::Azure(content_type) => {
                let id = content_type.strip_prefix(AZURE_PREFIX)?;
                (Name::Azure(std::array::from_fn(|at| id.get(at).copied().unwrap_or(b' '))), content_type)
            }
        };
        Some(Frame { name, start, rest: bytes, is_in_header: true, is_compressed: false })
    }

    /// Returns whether all bytes that begin with this frame and its Protobuf message have the same schema and message.
    pub(super) fn is_prefix_free(&self, format: Format) -> bool {
        // Indexes can be left out at the end, and can look like the start of Apicurio's name of a message.
        let may_continue = format == Format::Protobuf && matches!(self.rest, [] | [1..=0x7f, 0x0A, ..]);
        let is_zero = self.name == Name::Confluent(SchemaId::Number(0));
        !(self.is_in_header || self.is_compressed || may_continue || is_zero)
    }

    /// Returns why its record cannot be decoded, if no schema is known for it.
    pub(super) fn unresolved(&self) -> Explanation {
        let name = self.name;
        let hint = match name {
            Name::Confluent(_) => "give the URL of a schema registry",
            Name::Glue(_) => {
                "give `glue://REGION` as the schema registry, or the `.avsc` or `.proto` file as the schema"
            }
            _ => "give the `.avsc` or `.proto` file that wrote it as the schema",
        };
        let framing = name.framing().map(|framing| format!(" in {}", framing.name())).unwrap_or_default();
        format!("unknown schema id {name}{framing}").with_hint(hint)
    }
}

fn is_zlib(bytes: &[u8]) -> bool {
    bytes.first_chunk().is_some_and(|header: &[u8; 2]| {
        header[0] & 0x0f == 8 && u16::from_be_bytes(*header).is_multiple_of(31)
    })
}

/// Returns whether the bytes begin and end like a JSON object.
pub(super) fn is_json_object(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_end(), [b'{', .., b'}'])
}

/// Decompresses a key or a value. The error says why it is bad.
pub(super) fn inflate(bytes: &[u8], is_zlib: bool, limit: DecodeLimit) -> Result<Vec<u8>, String> {
    let inflated = compression::inflate(bytes, is_zlib, limit.input());
    inflated.map_err(|error| format!("cannot be decompressed: {error}"))?.ok_or_else(|| TOO_LARGE.to_owned())
}

/// Returns the id in Confluent's framing, unless the first bytes of a key or value are unlikely to be one.
pub(crate) fn plausible_schema_id(bytes: &[u8], header: Option<SchemaHeader<'_>>) -> Option<SchemaId> {
    let frame = Frame::of(bytes, header)?;
    match frame.name {
        Name::Confluent(id) if frame.is_in_header || frame.name.is_plausible() => Some(id),
        _ => None,
    }
}

/// Explains why a key or a value that looks like a frame is not decoded.
pub(super) fn may_be_number() -> Explanation {
    "its 8 bytes can be a number or have a schema".with_hint("choose a format such as `long` or `avro`")
}

/// How a frame names a Protobuf message.
pub(super) enum Message<'a> {
    /// Its index in the file, and in each message that contains it.
    Indexes(Vec<i32>),
    /// Its index among all messages of the file, sorted by their full names.
    Rank(u64),
    /// Its name, without its package and the messages that contain it.
    Named(&'a [u8]),
    /// Not at all.
    Unnamed,
}

impl<'a> Message<'a> {
    /// Takes it from the start of what follows a frame. Returns `None` if it is invalid.
    pub(super) fn take(frame: &Frame<'_>, schema: &Schema, input: &mut Input<'a>) -> Option<Message<'a>> {
        let Schema::Protobuf(schema) = schema else { return Some(Message::Unnamed) };
        if let Name::Glue(_) = frame.name {
            return input.varint().ok().map(Message::Rank);
        }
        if let Some((name, rest)) = type_name(input.0).filter(|(name, _)| named(schema, name).is_some()) {
            input.0 = rest;
            return Some(Message::Named(name));
        }
        match frame.name {
            Name::Confluent(_) if input.0.is_empty() => Some(Message::Indexes(Vec::new())),
            Name::Confluent(_) => {
                let count = input.zigzag().ok().filter(|count| (0..=INDEXES_MAX).contains(count))?;
                let indexes = (0..count).map(|_| input.zigzag().ok()?.try_into().ok());
                indexes.collect::<Option<_>>().map(Message::Indexes)
            }
            _ => frame.is_in_header.then_some(Message::Unnamed),
        }
    }

    /// Returns the message in `schema`; the first one if it is unnamed.
    pub(super) fn find(&self, schema: &Schema) -> Option<MessageDescriptor> {
        let Schema::Protobuf(schema) = schema else { return None };
        match self {
            Message::Indexes(indexes) => schema.message(indexes),
            Message::Unnamed => schema.message(&[]),
            Message::Named(name) => named(schema, name),
            Message::Rank(rank) => {
                let all = messages(schema).map(|message| (message.full_name().to_owned(), message));
                BTreeMap::from_iter(all).into_values().nth(usize::try_from(*rank).ok()?)
            }
        }
    }
}

/// Splits off the name that Apicurio writes: a length, and a message that has the name as its field 1.
pub(super) fn type_name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [outer @ ..0x80, 0x0A, length, rest @ ..] = bytes else { return None };
    rest.split_at_checked(usize::from(*length)).filter(|_| outer.checked_sub(2) == Some(*length))
}

fn messages(schema: &protobuf::Schema) -> impl Iterator<Item = MessageDescriptor> {
    schema.file.parent_pool().all_messages().filter(|message| message.parent_file() == schema.file)
}

/// Returns the top-level message with this name, or else the only nested one.
fn named(schema: &protobuf::Schema, name: &[u8]) -> Option<MessageDescriptor> {
    let has_name = |message: &MessageDescriptor| message.name().as_bytes() == name;
    schema.file.messages().find(has_name).or_else(|| {
        let mut nested = messages(schema).filter(has_name);
        nested.next().filter(|_| nested.next().is_none())
    })
}

/// Returns whether a key or value names a schema, itself or in its `header`.
pub fn has_schema_id(bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
    Frame::of(bytes, header).is_some()
}

/// Returns what to add to the error about bytes that were read as plain JSON; nothing unless they have a frame.
pub(crate) fn framing_hint(bytes: &[u8]) -> Option<String> {
    let name = Frame::of(bytes, None)?.name;
    Some(match name.framing() {
        Some(framing) => format!("it has {}, so use the format `auto`", framing.name()),
        None => format!("it begins with the schema id {name} of a registry, so use the format `auto`"),
    })
}
