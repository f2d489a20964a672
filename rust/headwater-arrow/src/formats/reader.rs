//! Finds the schema of each key or value.
//!
//! Confluent's serializers write a *frame* before the bytes or into a header: 0 and an id of 4 bytes, or 1 and a GUID of
//! 16. For Protobuf, the indexes of the message in its file follow.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_error::{Explain, Explanation};
use headwater_registry::SchemaId;
use headwater_schema::Schema;

use super::debezium::Evidence;
use super::model::Input;
use super::options::{Decoding, Encoding, Envelope, Format, Part};
use super::schemas::{CACHED_MAX, Schemas, is_full};
use super::writer::{Content, Output, Writer};
use super::{connect, primitive};
use crate::types::warnings::Warnings;
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// The most unknown ids that a reader asks a registry for. Bytes of another format can name billions.
const UNKNOWN_MAX: usize = 1000;
/// Registries count from 1 or 100,001. A higher id is more likely the start of a record without a frame.
const USUAL_ID_MAX: i32 = 1 << 20;
/// The deepest nesting of a Protobuf message in its file.
const INDEXES_MAX: i64 = 100;
/// What each field of a writer adds to the size of the cache: a short text can describe thousands.
pub(super) const FIELD_BYTES: usize = 128;

/// How many frames a reader that skims compares with each record.
const SKIMMED_MAX: usize = 8;

/// What a fork answers if it would have to change. The calling thread then reads the record itself.
pub(super) const FROZEN: &str = "only the calling thread asks the registry";

/// Decodes the keys or the values of records.
#[derive(Clone)]
pub(crate) struct Reader {
    encoding: Encoding,
    registry: Option<Schemas>,
    output: Output,
    opens_connect: bool,
    /// Whether the format accepts JSON without a schema, and neither wraps nor flattens every value.
    reads_plain_json: bool,
    /// Whether a schema that the user may not read only makes its own records bad.
    pub(super) tolerates_denials: bool,
    /// The writer of [`Encoding::definition`].
    given: Option<Compiled>,
    /// The registry's answers: a schema, or why there is none.
    schemas: BTreeMap<SchemaId, Result<Arc<Schema>, Explanation>>,
    unknown: usize,
    writers: Writers,
    /// Whether the last valid record had a frame.
    had_frame: Option<bool>,
    /// For a reader that skims, the frames of the latest records that it did not decode.
    skimmed: Option<Vec<Vec<u8>>>,
    /// The number of answers from the registry so far.
    answers: usize,
    /// Whether this is a fork, which fails instead of asking the registry.
    is_fork: bool,
    /// Receives the warning about the first record of a binary number format. `None` once that record was read.
    first_number: Option<Warnings>,
}

/// A schema id, and the bytes that follow it.
type Frame<'a> = (SchemaId, &'a [u8]);
type Compiled = Result<Arc<Writer>, String>;
/// A decoded key or value, and its writer if it has a schema.
type Found<'a> = (Content<'a>, Option<&'a Arc<Writer>>);

/// Decodes bytes with the schema that wrote them.
type Decode<'a, 'f> = &'f mut dyn FnMut(&'a Arc<Writer>, &'a [u8]) -> Result<Content<'a>, String>;

/// Writers by frame, or by the text of a Kafka Connect schema.
#[derive(Clone, Default)]
struct Writers {
    all: Vec<(Vec<u8>, Compiled)>,
    index: HashMap<Vec<u8>, usize>,
    last: usize,
    bytes: usize,
}

impl Writers {
    fn get(
        &mut self,
        key: &[u8],
        limit: DecodeLimit,
        compile: impl FnOnce() -> Result<Writer, String>,
    ) -> &Compiled {
        if self.all.get(self.last).is_none_or(|(last, _)| last != key) {
            if self.all.len() > CACHED_MAX || self.bytes > limit.schemas() {
                *self = Writers::default();
            }
            self.last = *self.index.entry(key.to_vec()).or_insert(self.all.len());
            if self.last == self.all.len() {
                let writer = compile().map(Arc::new);
                let size = |writer: &Arc<Writer>| {
                    writer.memory_bytes
                        + FIELD_BYTES * writer.fields.as_ref().map_or(0, |fields| fields.count())
                };
                self.bytes += 2 * key.len() + writer.as_ref().map_or(0, size);
                self.all.push((key.to_vec(), writer));
            }
        }
        &self.all[self.last].1
    }
}

impl Reader {
    /// Creates a reader. With `is_row`, every content has fields.
    pub(crate) fn new(decoding: &Decoding, part: Part, is_row: bool) -> Reader {
        Reader::with_output(decoding, Output::new(decoding, part, is_row))
    }

    pub(super) fn with_output(decoding: &Decoding, output: Output) -> Reader {
        let encoding = decoding.encoding(output.part);
        let given = encoding.definition.as_ref().map(|given| {
            let message = given.message.clone().or_else(|| message(&given.schema, &[]));
            Writer::of_schema(&given.schema, message, "the given schema".to_owned(), output).map(Arc::new)
        });
        let opens_by_default = encoding.format == Format::Auto || output.detects_events;
        let opens_connect = decoding.envelope.map_or(opens_by_default, Envelope::is_opened);
        let reads_plain_json = matches!(encoding.format, Format::Json | Format::JsonSchema | Format::Auto)
            && given.is_none()
            && output.part == Part::Value
            && !output.flattens;
        let (schemas, unknown, writers) = Default::default();
        let is_number =
            matches!(encoding.format, Format::Int | Format::Long | Format::Float | Format::Double);
        Reader {
            first_number: is_number.then(|| decoding.warnings.clone()),
            reads_plain_json,
            encoding,
            registry: decoding.registry.clone(),
            output,
            opens_connect,
            tolerates_denials: false,
            given,
            schemas,
            unknown,
            writers,
            had_frame: None,
            skimmed: None,
            answers: 0,
            is_fork: false,
        }
    }

    /// Creates a reader for inference. If a registered schema decides the columns, it returns the writer with a null
    /// instead of decoding the record. With a given schema it decodes all records, to find out which have a frame.
    pub(crate) fn skimming(decoding: &Decoding, part: Part) -> Reader {
        let reader = Reader::new(decoding, part, true);
        Reader { skimmed: reader.given.is_none().then(Vec::new), ..reader }
    }

    /// Returns a copy for another thread.
    pub(crate) fn fork(&self) -> Reader {
        Reader { is_fork: true, ..self.clone() }
    }

    /// Returns what changes if the reader may read a record differently from now on.
    #[inline]
    pub(crate) fn version(&self) -> (usize, Option<bool>) {
        (self.answers, self.had_frame)
    }

    /// Returns whether a key or value is JSON that [`Reader::read`] would return as it is, unless it is a change event
    /// and the reader [opens those](Reader::opens_events).
    #[inline]
    pub(crate) fn is_plain(&self, bytes: &[u8], header: Option<&[u8]>) -> bool {
        self.reads_plain_json
            && header.is_none()
            && bytes.starts_with(b"{")
            && !self.is_too_large(bytes)
            && !(self.opens_connect && connect::may_be_envelope(bytes))
    }

    /// Returns whether each value that is a change event is flattened or rejected, although other values are rows.
    pub(crate) fn opens_events(&self) -> bool {
        self.output.detects_events
    }

    /// Returns whether a record has the same schema as one that was skimmed.
    #[inline]
    pub(crate) fn has_skimmed(&self, bytes: &[u8], header: Option<&[u8]>) -> bool {
        let start = header.unwrap_or(bytes);
        let Some([latest, earlier @ ..]) = self.skimmed.as_deref() else { return false };
        start.starts_with(latest) || earlier.iter().any(|frame| start.starts_with(frame))
    }

    pub(crate) fn given(&self) -> Option<&Arc<Writer>> {
        self.given.as_ref()?.as_ref().ok()
    }

    /// Returns the schema id of a record, and what follows it. The error is an id that could also be the first fields.
    #[inline]
    fn frame<'a>(&self, bytes: &'a [u8], header: Option<&'a [u8]>) -> Result<Option<Frame<'a>>, SchemaId> {
        let frame = schema_id(header.unwrap_or(bytes)).filter(|_| self.encoding.format.has_schemas());
        // The first fields of an Avro record without a frame can look like a frame.
        let (Some((id, rest)), None, Some(given)) = (frame, header, self.given()) else { return Ok(frame) };
        let is_known = self.had_frame == Some(true) && matches!(self.schemas.get(&id), Some(Ok(_)));
        if is_known || given.decode(bytes).is_err() {
            return Ok(frame);
        }
        let both_fit = matches!(id, SchemaId::Number(1..=USUAL_ID_MAX)) && given.decode(rest).is_ok();
        Ok(if both_fit && self.had_frame.ok_or(id)? { frame } else { None })
    }

    /// Returns the schema id of a record, unless it has none or a GUID.
    pub(crate) fn schema_number(&self, bytes: &[u8], header: Option<&[u8]>) -> Option<i32> {
        if let Ok(Some((SchemaId::Number(id), _))) = self.frame(bytes, header) { Some(id) } else { None }
    }

    /// Returns the id that must be looked up before the record is read.
    #[inline]
    pub(super) fn missing(&self, bytes: &[u8], header: Option<&[u8]>) -> Option<SchemaId> {
        self.frame(bytes, header).ok()?.map(|(id, _)| id).filter(|id| !self.schemas.contains_key(id))
    }

    /// Returns a schema that was just looked up, if it is usable.
    pub(super) fn schema(&self, id: SchemaId) -> Option<&Arc<Schema>> {
        self.schemas.get(&id)?.as_ref().ok()
    }

    /// Asks the registry. An unknown id makes records bad; any other failure says nothing about them, and is an error.
    pub(super) async fn look_up(&mut self, id: SchemaId) -> Result<(), Explanation> {
        let Some(registry) = &self.registry else { return Ok(()) };
        if self.unknown >= UNKNOWN_MAX {
            return Err(format!("the records name more than {UNKNOWN_MAX} unknown schema ids")
                .with_hint("check the format and the registry"));
        }
        let limit = self.output.limit;
        let answer = match registry.get(id, limit).await {
            Ok(schema) if schema.memory_bytes() > limit.schemas() => {
                Err(format!("cannot use schema {id}: {TOO_LARGE}").into())
            }
            Ok(schema) => Ok(schema),
            Err(error) if error.is_not_found() => Err(format!("unknown schema id {id}")
                .with_hint("if the topic uses another schema registry, give its URL")),
            Err(error) if error.is_invalid_schema() => {
                Err(format!("schema {id} is invalid: {:.300}", error.to_string()).into())
            }
            Err(error) if self.tolerates_denials && error.status() == 403 => {
                Err(error.context(&format!("cannot get schema {id} from the registry")))
            }
            Err(error) => return Err(error.context(&format!("cannot get schema {id} from the registry"))),
        };
        self.unknown += usize::from(answer.is_err());
        if is_full(self.schemas.values().flatten().chain(&answer), limit.schemas()) {
            self.schemas.retain(|_, answer| answer.is_err());
        }
        self.schemas.insert(id, answer);
        self.answers += 1;
        Ok(())
    }

    /// Looks up the schema of a record if necessary. Blocking.
    #[inline]
    pub(crate) fn prepare(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<(), Explanation> {
        match (self.missing(bytes, header), &self.registry) {
            (Some(_), Some(_)) if self.is_fork => Err(FROZEN.into()),
            (Some(id), Some(registry)) => registry.clone().wait(self.look_up(id))?,
            _ => Ok(()),
        }
    }

    /// Decodes a record that is prepared. The error says why it is bad.
    pub(crate) fn read<'a>(
        &'a mut self,
        bytes: &'a [u8],
        header: Option<&'a [u8]>,
    ) -> Result<Found<'a>, Explanation> {
        self.read_with(bytes, header, &mut |writer, bytes| writer.decode(bytes))
    }

    /// Returns whether the row of a value that is prepared lies in an envelope that this reader does not open.
    pub(crate) fn has_unopened_envelope(&mut self, bytes: &[u8], header: Option<&[u8]>) -> bool {
        let evidence = match self.read(bytes, header) {
            Ok((Content::Json(text), _)) if connect::split(&text).is_some() => return true,
            Ok((Content::Json(text), _)) => Evidence::of_json(&text),
            Ok((_, writer)) => writer.map(|writer| writer.evidence),
            Err(_) => None,
        };
        evidence.is_some_and(|evidence| !matches!(evidence, Evidence::None | Evidence::Flat))
    }

    /// Like [`Reader::read`], but `decoder` decodes the bytes of a record that has a schema.
    pub(crate) fn read_with<'a>(
        &'a mut self,
        bytes: &'a [u8],
        header: Option<&'a [u8]>,
        decoder: Decode<'a, '_>,
    ) -> Result<Found<'a>, Explanation> {
        if self.is_too_large(bytes) {
            return Err(TOO_LARGE.into());
        }
        let frame = self.frame(bytes, header).map_err(|id| {
            format!("its first bytes can be fields or the schema id {id}")
                .with_hint("start at an earlier record, or use a registry instead of the given schema")
        })?;
        let Some((id, rest)) = frame else { return self.read_unframed(bytes, decoder) };
        let (schema, stands_in) = match (self.schemas.get(&id), &self.encoding.definition) {
            (Some(Ok(schema)), _) => (schema, ""),
            (_, Some(given)) => (&given.schema, "the given schema in place of "),
            // Registries count from 1.
            (_, None) if header.is_none() && matches!(bytes, [0, 0, 0, 0, 0, _, _, _]) => {
                return Err(
                    "its 8 bytes name no schema".with_hint("if they are a number, use the format `long`")
                );
            }
            (_, None) if header.is_none() && bytes.len() == size_of::<i64>() => {
                return Err(format!("a number, or a record with the unknown schema id {id}")
                    .with_hint("use the format `long`, or give the URL of its schema registry"));
            }
            (Some(Err(reason)), None) => return Err(reason.clone()),
            (None, None) => {
                return Err(format!("unknown schema id {id}").with_hint("give the URL of a schema registry"));
            }
        };
        let (format, expected) = (Format::of(schema), self.encoding.format);
        if format != expected && expected != Format::Auto {
            return Err(
                format!("schema {id} has the format `{}`, not `{}`", format.name(), expected.name()).into()
            );
        }
        let (mut rest, mut indexes) = (Input(rest), Vec::new());
        let has_more = !rest.0.is_empty();
        if format == Format::Protobuf && has_more {
            indexes =
                message_indexes(&mut rest).ok_or("the message indexes after the schema id are invalid")?;
        }
        let frame = header.unwrap_or(bytes);
        let frame = &frame[..frame.len() - rest.0.len()];
        let writer = self.writers.get(frame, self.output.limit, || {
            let label = format!("{stands_in}schema {id}");
            let mut writer = Writer::of_schema(schema, message(schema, &indexes), label, self.output)?;
            writer.is_registered = stands_in.is_empty();
            writer.memory_bytes = schema.memory_bytes();
            Ok(writer)
        });
        if let (Some(frames), Ok(writer)) = (&mut self.skimmed, writer)
            && writer.declares_all()
        {
            // A Protobuf frame without indexes is also the start of the frames of all other messages.
            if has_more || format != Format::Protobuf {
                frames.insert(0, frame.to_vec());
                frames.truncate(SKIMMED_MAX);
            }
            return Ok((Content::NULL, Some(writer)));
        }
        decode(writer, if header.is_some() { bytes } else { rest.0 }, decoder)
            .inspect(|_| self.had_frame = Some(true))
    }

    /// Returns whether `bytes` exceeds the limit for one key or value.
    pub(super) fn is_too_large(&self, bytes: &[u8]) -> bool {
        bytes.len() > self.output.limit.input()
    }

    fn read_unframed<'a>(
        &'a mut self,
        mut bytes: &'a [u8],
        decoder: Decode<'a, '_>,
    ) -> Result<Found<'a>, Explanation> {
        let (format, output) = (self.encoding.format, self.output);
        if let Some(content) = primitive::decode(format, bytes, output) {
            if let Some(warnings) = self.first_number.take()
                && let Some(warning) = primitive::text_warning(format, bytes, output.part)
            {
                warnings.add(warning);
            }
            return Ok((content?, None));
        }
        if let Some(given) = &self.given {
            return decode(given, bytes, decoder).inspect(|_| self.had_frame = Some(false));
        }
        if matches!(format, Format::Avro | Format::Protobuf) {
            return Err("no schema id".with_hint(
                "give an `.avsc` or `.proto` file as the schema, or use the format `auto` if the \
                 topic also has JSON",
            ));
        }
        let is_key = output.part == Part::Key;
        match self.opens_connect.then(|| connect::split(bytes)).flatten() {
            Some((schema, b"null")) if schema.is_none() || output.has_tombstones() => {
                return Ok((Content::NULL, None));
            }
            Some((Some(schema), payload)) => {
                return decode(
                    self.writers.get(schema, output.limit, || Writer::of_connect(schema, output)),
                    payload,
                    decoder,
                );
            }
            Some((None, payload)) => bytes = payload,
            None if is_key && format == Format::Auto && output.is_row && !bytes.starts_with(b"{") => {
                let text = str::from_utf8(bytes).map_err(|_| "no schema id, and not UTF-8")?;
                return Ok((
                    Content::Json(serde_json::json!({"key": text}).to_string().into_bytes().into()),
                    None,
                ));
            }
            None => {}
        }
        Ok((
            output.json(bytes, is_key).map_err(|reason| Explanation::new(reason, framing_hint(bytes)))?,
            None,
        ))
    }
}

#[inline]
fn decode<'a>(
    writer: &'a Compiled,
    bytes: &'a [u8],
    decoder: Decode<'a, '_>,
) -> Result<Found<'a>, Explanation> {
    let writer = writer.as_ref().map_err(String::as_str)?;
    Ok((decoder(writer, bytes)?, Some(writer)))
}

/// Returns whether a key or value names a schema, itself or in the `header` that [`Part::header`] names.
pub fn has_schema_id(bytes: &[u8], header: Option<&[u8]>) -> bool {
    schema_id(header.unwrap_or(bytes)).is_some()
}

#[inline]
pub(super) fn schema_id(frame: &[u8]) -> Option<Frame<'_>> {
    match frame {
        [0, rest @ ..] => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))
        }
        [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        _ => None,
    }
}

fn message_indexes(input: &mut Input<'_>) -> Option<Vec<i32>> {
    let count = input.zigzag().ok().filter(|count| (0..=INDEXES_MAX).contains(count))?;
    (0..count).map(|_| input.zigzag().ok()?.try_into().ok()).collect()
}

fn message(schema: &Schema, indexes: &[i32]) -> Option<headwater_schema::prost_reflect::MessageDescriptor> {
    if let Schema::Protobuf(schema) = schema { schema.message(indexes) } else { None }
}

/// Returns what to add to the error about bytes that were read as plain JSON; nothing unless they have a frame.
pub(crate) fn framing_hint(bytes: &[u8]) -> Option<String> {
    let hint = |(id, _)| format!("it begins with the schema id {id} of a registry, so use the format `auto`");
    schema_id(bytes).map(hint)
}
