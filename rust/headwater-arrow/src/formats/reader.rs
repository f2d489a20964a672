//! Finds the schema of each key or value: by its [frame](super::framing), or else the one that the user has given.
//!
//! CSV, JSON that is encoded twice, and JSON that is not an object all become JSON objects here, before they reach the
//! columns. Recognition decides whether a value that is not an object is wrapped in one, or counts as bad.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_error::{Explain, Explanation};
use headwater_registry::SchemaId;
use headwater_schema::{Format as Language, Schema};

use super::container::Container;
use super::csv::Csv;
use super::debezium::Evidence;
use super::decoding::Decoding;
use super::fingerprint::fingerprint;
use super::framing::{self, Frame, Message, Name, SchemaHeader};
use super::model::{FIELD_BYTES, Input};
use super::options::{Encoding, Envelope, Format, Part};
use super::schemas::{CACHED_MAX, RegistryFailure, Schemas, is_full};
use super::writer::{Content, Output, Writer};
use super::{connect, primitive};
use crate::types::warnings::Warnings;
use crate::values::json::Json;
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// The most unknown ids that a reader asks a registry for. Bytes of another format can name billions.
const UNKNOWN_MAX: usize = 1000;

/// Up to this many writers are compared with a record, which is faster than hashing its frame.
const FEW_WRITERS: usize = 8;
/// How many recent frames a skimming reader remembers. See [`Reader::skimming`].
const SKIMMED_MAX: usize = 8;

/// The error of a fork that would have to ask the registry. The calling thread then reads the record itself.
pub(super) const FORK_NEEDS_REGISTRY: &str = "only the calling thread asks the registry";

/// Decodes the keys or the values of records.
#[derive(Clone)]
pub(crate) struct Reader {
    encoding: Encoding,
    registry: Option<Schemas>,
    /// The topic of the records. Each context of a registry has its own ids, and the topic's subject chooses one.
    topic: String,
    output: Output,
    opens_connect: bool,
    /// Whether a JSON string that contains an object or an array stands for that.
    opens_strings: bool,
    /// See [`Decoding::wraps_values`].
    wraps_values: bool,
    csv: Option<Arc<Csv>>,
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
    /// With a given schema, whether the last valid record had a frame.
    had_frame: Option<bool>,
    /// For a reader that skims, the frames of the latest records that it did not decode.
    skimmed: Option<Vec<Vec<u8>>>,
    /// The number of answers from the registry so far.
    answers: usize,
    /// Whether this is a fork, which fails instead of asking the registry.
    is_fork: bool,
    /// Receives the warning about the first record of a binary number format. `None` once that record was read.
    number_warnings: Option<Warnings>,
    warnings: Warnings,
    /// The fingerprint of a given Avro schema.
    fingerprint: Option<u64>,
    substituted: Substituted,
    /// The key of the current record in `writers`.
    key: Vec<u8>,
    /// The current record, if it was decompressed or converted to a JSON object.
    rewritten: Vec<u8>,
}

/// The schemas that records have named, but that were replaced with the user's given schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Substituted {
    Nothing,
    One(Name),
    Several,
}

/// The state of a [`Reader`] that affects how it reads later records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReaderVersion {
    answers: usize,
    had_frame: Option<bool>,
}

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
            let known = match self.all.len() {
                ..=FEW_WRITERS => self.all.iter().position(|(known, _)| known == key),
                _ => self.index.get(key).copied(),
            };
            self.last = known.unwrap_or(self.all.len());
            if known.is_none() {
                self.index.insert(key.to_vec(), self.last);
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
        Reader::with_output(decoding, decoding.output(part, is_row))
    }

    pub(super) fn with_output(decoding: &Decoding, output: Output) -> Reader {
        let encoding = decoding.encoding(output.part);
        let given = encoding.definition.as_ref().map(|given| {
            let message = given.message.clone().or_else(|| Message::Unnamed.find(&given.schema));
            Writer::of_schema(&given.schema, message, "the given schema".to_owned(), output).map(Arc::new)
        });
        let opens_by_default = encoding.format == Format::Auto || output.detects_events;
        let opens_connect = decoding.envelope.map_or(opens_by_default, Envelope::is_opened);
        let reads_plain_json = matches!(encoding.format, Format::Json | Format::JsonSchema | Format::Auto)
            && given.is_none()
            && output.part == Part::Value
            && !output.flattens;
        let fingerprint = match encoding.definition.as_ref().map(|given| &*given.schema) {
            Some(Schema::Avro(schema)) => Some(fingerprint(schema)),
            _ => None,
        };
        let is_number = matches!(
            encoding.format,
            Format::Short | Format::Int | Format::Long | Format::Float | Format::Double
        );
        let reads_rows = output.part == Part::Value && output.is_row;
        Reader {
            opens_strings: reads_rows && decoding.envelope.is_none_or(Envelope::is_opened),
            wraps_values: reads_rows && decoding.wraps_values,
            csv: decoding.csv.clone().filter(|_| reads_rows),
            number_warnings: is_number.then(|| decoding.warnings.clone()),
            reads_plain_json,
            encoding,
            registry: decoding.registry.clone(),
            topic: String::new(),
            output,
            opens_connect,
            tolerates_denials: false,
            given,
            schemas: BTreeMap::new(),
            unknown: 0,
            writers: Writers::default(),
            had_frame: None,
            skimmed: None,
            answers: 0,
            is_fork: false,
            warnings: decoding.warnings.clone(),
            fingerprint,
            substituted: Substituted::Nothing,
            key: Vec::new(),
            rewritten: Vec::new(),
        }
    }

    /// Creates a reader for inference that *skims*: it reads only the frame of a record where that is enough. If a
    /// registered schema decides the columns, it returns the writer with a null instead of decoding the record. With a
    /// given schema it decodes all records, to find out which have a frame.
    pub(crate) fn skimming(decoding: &Decoding, part: Part) -> Reader {
        let reader = Reader::new(decoding, part, true);
        Reader { skimmed: reader.given.is_none().then(Vec::new), ..reader }
    }

    /// Returns the reader for the records of this topic.
    pub(crate) fn of_topic(mut self, topic: &str) -> Reader {
        self.enter(topic);
        self
    }

    /// Sets the topic of the following records, in which an id may stand for another schema.
    pub(crate) fn enter(&mut self, topic: &str) {
        if self.topic != topic {
            topic.clone_into(&mut self.topic);
            self.schemas.clear();
            self.unknown = 0;
            self.writers = Writers::default();
            self.skimmed.iter_mut().for_each(Vec::clear);
        }
    }

    /// Returns a copy for another thread.
    pub(crate) fn fork(&self) -> Reader {
        Reader { is_fork: true, ..self.clone() }
    }

    /// Returns a value that changes whenever the reader may read a record differently from then on.
    #[inline]
    pub(crate) fn version(&self) -> ReaderVersion {
        ReaderVersion { answers: self.answers, had_frame: self.had_frame }
    }

    /// Returns whether a key or value is JSON that [`Reader::read`] would return as it is, unless it is a change event
    /// and the reader [opens those](Reader::opens_events).
    #[inline]
    pub(crate) fn is_plain(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
        self.reads_plain_json
            && header.and_then(SchemaHeader::confluent).is_none()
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
    pub(crate) fn has_skimmed(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
        let start = header.and_then(SchemaHeader::confluent).unwrap_or(bytes);
        let Some([latest, earlier @ ..]) = self.skimmed.as_deref() else { return false };
        start.starts_with(latest) || earlier.iter().any(|frame| start.starts_with(frame))
    }

    /// Returns the writer and the encoded fields of a record whose frame was seen before. This is a shortcut for
    /// [`Reader::read`], which would decode the same bytes and not change the reader. `checks_all` says that the caller
    /// skips no field.
    #[inline(always)]
    pub(crate) fn recognize<'a>(
        &'a self,
        bytes: &'a [u8],
        header: Option<SchemaHeader<'_>>,
        checks_all: bool,
    ) -> Option<(&'a Arc<Writer>, &'a [u8])> {
        if header.is_some() || self.is_too_large(bytes) {
            return None;
        }
        if self.given.is_some() && !self.had_frame? {
            let has_no_frame =
                Frame::of(bytes, None).is_none_or(|frame| checks_all && !frame.name.is_plausible());
            return Some((self.given().filter(|_| has_no_frame)?, bytes));
        }
        self.writers.all.iter().take(FEW_WRITERS).find_map(|(frame, writer)| {
            let writer = writer.as_ref().ok().filter(|writer| writer.has_unambiguous_frame)?;
            let (start, rest) = bytes.split_at_checked(frame.len())?;
            // The ids of a topic differ in their last bytes, so compare backwards. Frames are too short to gain from
            // `memcmp`.
            start.iter().zip(frame).rev().all(|(own, known)| own == known).then_some((writer, rest))
        })
    }

    pub(crate) fn given(&self) -> Option<&Arc<Writer>> {
        self.given.as_ref()?.as_ref().ok()
    }

    /// Returns the frame of a record. Returns it as an error if it is ambiguous, because the same bytes could be the
    /// first fields.
    #[inline]
    fn unambiguous_frame<'a>(
        &self,
        bytes: &'a [u8],
        header: Option<SchemaHeader<'a>>,
    ) -> Result<Option<Frame<'a>>, Frame<'a>> {
        let found = Frame::of(bytes, header).filter(|_| self.encoding.format.has_schemas());
        // The first fields of an Avro record without a frame can look like a frame.
        let (Some(frame), Some(given)) = (found.filter(|frame| !frame.is_in_header), self.given()) else {
            return Ok(found);
        };
        let fits = |bytes: &[u8]| given.can_decode(bytes);
        let is_known = match frame.name {
            Name::Fingerprint(fingerprint) => self.fingerprint == Some(fingerprint),
            name => self.had_frame == Some(true) && self.id_of(name).and_then(|id| self.schema(id)).is_some(),
        };
        if is_known {
            return Ok(found);
        }
        if !fits(bytes) {
            // A program without a registry may write Confluent's id 0, and fields that begin with 0.
            let with_zero =
                Frame::confluent(bytes).filter(|with_zero| match (frame.name, self.fingerprint) {
                    (Name::Apicurio(_), Some(_)) => !fits(frame.rest) && fits(with_zero.rest),
                    (Name::Apicurio(_), None) => framing::type_name(frame.rest).is_none(),
                    _ => false,
                });
            return Ok(with_zero.or(found));
        }
        match header.and_then(|header| Frame::of_other_header(bytes, header)) {
            None if frame.name.is_plausible() && (frame.is_compressed || fits(frame.rest)) => Err(frame),
            in_header => Ok(in_header),
        }
    }

    /// Returns the frame of a record. In doubt, it has one if the record before it had one.
    #[inline]
    fn frame<'a>(&self, bytes: &'a [u8], header: Option<SchemaHeader<'a>>) -> Option<Frame<'a>> {
        self.unambiguous_frame(bytes, header)
            .unwrap_or_else(|frame| (self.had_frame == Some(true)).then_some(frame))
    }

    /// Returns the id of a schema in this reader's kind of registry.
    #[inline]
    pub(super) fn id_of(&self, name: Name) -> Option<SchemaId> {
        match name {
            Name::Confluent(id) => Some(id),
            Name::Glue(id) if self.registry.as_ref()?.is_glue() => Some(SchemaId::Guid(id)),
            _ => None,
        }
    }

    /// Returns the schema id of a record, if it has one of 4 bytes.
    pub(crate) fn schema_number(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> Option<i32> {
        if let Name::Confluent(SchemaId::Number(id)) = self.frame(bytes, header)?.name {
            Some(id)
        } else {
            None
        }
    }

    /// Returns the id that must be looked up before the record is read.
    #[inline]
    pub(super) fn missing(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> Option<SchemaId> {
        self.id_of(self.frame(bytes, header)?.name).filter(|id| !self.schemas.contains_key(id))
    }

    /// Returns a schema that was just looked up, if it is usable.
    pub(super) fn schema(&self, id: SchemaId) -> Option<&Arc<Schema>> {
        self.schemas.get(&id)?.as_ref().ok()
    }

    /// Asks the registry. An unknown id makes records bad; any other failure says nothing about them, and is an error.
    pub(super) async fn look_up(&mut self, id: SchemaId) -> Result<(), RegistryFailure> {
        let Some(registry) = &self.registry else { return Ok(()) };
        if self.unknown >= UNKNOWN_MAX {
            let problem = format!("the records name more than {UNKNOWN_MAX} unknown schema ids");
            return Err(RegistryFailure::Unusable(problem.with_hint("check the format and the registry")));
        }
        let limit = self.output.limit;
        let subject = format!("{}-{}", self.topic, self.output.part.name());
        let answer = match registry.get(&subject, id, limit).await {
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
            Err(error) => return Err(RegistryFailure::of(&error, &format!("schema {id}"))),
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
    pub(crate) fn prepare(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<(), RegistryFailure> {
        let Some(registry) = &self.registry else { return Ok(()) };
        match self.missing(bytes, header) {
            Some(_) if self.is_fork => Err(RegistryFailure::Unavailable(FORK_NEEDS_REGISTRY.into())),
            Some(id) => registry.clone().wait(self.look_up(id))?,
            None => Ok(()),
        }
    }

    /// Decodes a record that is prepared. The error says why it is bad.
    pub(crate) fn read<'a>(
        &'a mut self,
        bytes: &'a [u8],
        header: Option<SchemaHeader<'a>>,
    ) -> Result<Found<'a>, Explanation> {
        let skims = self.skimmed.is_some();
        self.read_with(bytes, header, &mut |writer, bytes| {
            if skims && writer.is_skimmed() { Ok(Content::NULL) } else { writer.decode(bytes) }
        })
    }

    /// Returns whether the row of a value that is prepared lies in an envelope that this reader does not open.
    pub(crate) fn has_unopened_envelope(&mut self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
        let evidence = match self.read(bytes, header) {
            Ok((Content::Json(text), _)) if connect::split(&text).is_some() => return true,
            Ok((Content::Json(text), _)) => Evidence::of_json(&text),
            Ok((_, writer)) => writer.map(|writer| writer.evidence),
            Err(_) => None,
        };
        evidence.is_some_and(|evidence| {
            !matches!(evidence, Evidence::None | Evidence::Suspected | Evidence::Flat)
        })
    }

    /// Like [`Reader::read`], but `decoder` decodes the bytes of a record that has a schema.
    pub(crate) fn read_with<'a>(
        &'a mut self,
        bytes: &'a [u8],
        header: Option<SchemaHeader<'a>>,
        decoder: Decode<'a, '_>,
    ) -> Result<Found<'a>, Explanation> {
        if self.is_too_large(bytes) {
            return Err(TOO_LARGE.into());
        }
        let frame =
            self.unambiguous_frame(bytes, header).or_else(|frame| self.resolve_ambiguous_frame(frame))?;
        match frame {
            None => self.read_unframed(bytes, decoder),
            Some(Frame { name: Name::Container, rest, .. }) => self.read_container(rest, decoder),
            Some(frame) => self.read_framed(frame, bytes, header, decoder),
        }
    }

    /// Resolves an ambiguous frame like the previous record, and adds a warning.
    #[cold]
    fn resolve_ambiguous_frame<'a>(&self, frame: Frame<'a>) -> Result<Option<Frame<'a>>, Explanation> {
        let Some(had_frame) = self.had_frame else {
            return Err(format!("its first bytes can be fields or the schema id {}", frame.name)
                .with_hint("start at an earlier record, or use a registry instead of the given schema"));
        };
        self.warnings.add(format!(
            "the first bytes of some {}s can be fields or a schema id, and are read as {}, like those of the record \
             before; that is wrong if the topic has records with and without ids",
            self.output.part.name(),
            if had_frame { "an id" } else { "fields" },
        ));
        Ok(had_frame.then_some(frame))
    }

    #[inline]
    fn read_framed<'a>(
        &'a mut self,
        frame: Frame<'a>,
        bytes: &'a [u8],
        header: Option<SchemaHeader<'a>>,
        decoder: Decode<'a, '_>,
    ) -> Result<Found<'a>, Explanation> {
        let name = frame.name;
        let output = self.output;
        let expected = self.encoding.format;
        if frame.is_compressed {
            self.rewritten = framing::inflate(frame.rest, true, output.limit)?;
        }
        let rest = if frame.is_compressed { &self.rewritten[..] } else { frame.rest };
        let is_confluent = matches!(name, Name::Confluent(_));
        let (schema, given) =
            match (self.id_of(name).and_then(|id| self.schemas.get(&id)), &self.encoding.definition) {
                (Some(Ok(schema)), _) => (schema, None),
                (_, Some(given)) => (&given.schema, Some(given)),
                _ if !is_confluent
                    && matches!(expected, Format::Auto | Format::JsonSchema)
                    && framing::is_json_object(rest) =>
                {
                    return Ok((output.json(rest, output.part == Part::Key)?, None));
                }
                (answer, None) => {
                    return Err(unresolved(frame, bytes, header, answer.and_then(|one| one.as_ref().err())));
                }
            };
        let format = Format::of(schema);
        if format != expected && expected != Format::Auto {
            return Err(format!(
                "schema {name} has the format `{}`, not `{}`",
                format.name(),
                expected.name()
            )
            .into());
        }
        match (name, self.substituted) {
            (Name::Fingerprint(found), _) if self.fingerprint != Some(found) => {
                return Err(format!(
                    "its single-object encoding names the schema {name}, and not the given one"
                )
                .with_hint("give the `.avsc` file that wrote it"));
            }
            // Only Avro can decode the bytes of another version to wrong values.
            _ if given.is_none() || format != Format::Avro => {}
            (_, Substituted::Nothing) => self.substituted = Substituted::One(name),
            (_, Substituted::One(first)) if first != name => {
                self.substituted = Substituted::Several;
                self.warnings.add(format!(
                    "the {}s name several schemas, but are all decoded with the given one; those that another \
                     version has written can be wrong",
                    output.part.name()
                ));
            }
            _ => {}
        }
        let mut input = Input(rest);
        let message = Message::take(&frame, schema, &mut input)
            .ok_or("the message indexes or the name after the schema id are invalid")?;
        self.key.clear();
        self.key.extend_from_slice(frame.start);
        self.key.extend_from_slice(&rest[..rest.len() - input.0.len()]);
        let writer = self.writers.get(&self.key, output.limit, || {
            let label = format!(
                "{}schema {name}",
                if given.is_some() { "the given schema in place of " } else { "" }
            );
            let chosen =
                given.and_then(|given| given.message.clone()).filter(|_| matches!(message, Message::Unnamed));
            let mut writer =
                Writer::of_schema(schema, chosen.or_else(|| message.find(schema)), label, output)?;
            if !matches!(message, Message::Indexes(_)) {
                writer.warning = None;
            }
            writer.is_registered = given.is_none();
            // With a given schema, other frames could also be the first fields.
            let is_known = given.is_none() || matches!(name, Name::Fingerprint(_));
            writer.has_unambiguous_frame = is_known && frame.is_prefix_free(format);
            writer.memory_bytes = schema.memory_bytes();
            Ok(writer)
        });
        // A Protobuf frame that does not show its message is also the start of the frames of all other messages.
        if let (Some(frames), Ok(writer)) = (&mut self.skimmed, writer)
            && writer.is_skimmed()
            && (format != Format::Protobuf || !(rest.is_empty() || frame.is_compressed))
            && !frames.contains(&self.key)
        {
            frames.insert(0, self.key.clone());
            frames.truncate(SKIMMED_MAX);
        }
        let encoded = if frame.is_in_header && is_confluent { bytes } else { input.0 };
        let found = decode(writer, encoded, decoder)?;
        self.had_frame = self.given.is_some().then_some(true);
        Ok(found)
    }

    /// Decodes a container file with its own schema.
    fn read_container<'a>(
        &'a mut self,
        rest: &'a [u8],
        decoder: Decode<'a, '_>,
    ) -> Result<Found<'a>, Explanation> {
        let container = Container::split(rest)?;
        let output = self.output;
        let expected = self.encoding.format;
        if !matches!(expected, Format::Auto | Format::Avro) {
            return Err(format!("a container file has the format `avro`, not `{}`", expected.name()).into());
        }
        self.rewritten = container.record(output.limit)?;
        // This keeps the text apart from a schema of Kafka Connect.
        self.key = [b"Obj", container.schema].concat();
        let writer = self.writers.get(&self.key, output.limit, || {
            let text = String::from_utf8_lossy(container.schema);
            if Language::Avro.memory_bytes(&text) > output.limit.schemas() {
                return Err(TOO_LARGE.to_owned());
            }
            let schema = Schema::parse(Language::Avro, &text, &[]).map_err(|error| {
                format!("the schema of its container file is invalid: {:.300}", error.to_string())
            })?;
            let label = format!(
                "the schema {:08x} of its container file",
                headwater_record::crc32c(container.schema)
            );
            let mut writer = Writer::of_schema(&schema, None, label, output)?;
            writer.memory_bytes = schema.memory_bytes();
            Ok(writer)
        });
        decode(writer, &self.rewritten, decoder)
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
        let format = self.encoding.format;
        let output = self.output;
        if let Some(content) = primitive::decode(format, bytes, output) {
            if let Some(warnings) = self.number_warnings.take()
                && let Some(warning) = primitive::text_warning(format, bytes, output.part)
            {
                warnings.add(warning);
            }
            return Ok((content?, None));
        }
        let is_text = self.given.is_none() && !matches!(format, Format::Avro | Format::Protobuf);
        if is_text && output.allows_blanks() && is_blank(bytes) {
            return Ok((Content::Json(b"{}"[..].into()), None));
        }
        if let Some(csv) = &self.csv {
            csv.to_json(bytes, &mut self.rewritten)?;
            return Ok((Content::Json(self.rewritten[..].into()), None));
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
        if !bytes.starts_with(b"{")
            && let Some(text) = self.opened_and_wrapped(bytes)?
        {
            self.rewritten = text;
            bytes = &self.rewritten;
        }
        let is_key = output.part == Part::Key;
        match self.opens_connect.then(|| connect::split(bytes)).flatten() {
            Some((schema, b"null")) if schema.is_none() || output.has_tombstones() => {
                return Ok((Content::NULL, None));
            }
            Some((Some(schema), payload)) => {
                let writer = self.writers.get(schema, output.limit, || Writer::of_connect(schema, output));
                return decode(writer, payload, decoder);
            }
            Some((None, payload)) => bytes = payload,
            None if is_key && format == Format::Auto && output.is_row && !bytes.starts_with(b"{") => {
                let text = str::from_utf8(bytes).map_err(|_| "no schema id, and not UTF-8")?;
                let row = serde_json::json!({"key": text}).to_string();
                return Ok((Content::Json(row.into_bytes().into()), None));
            }
            None => {}
        }
        let with_hint = |reason| Explanation::new(reason, framing::framing_hint(bytes));
        let content = output.json(bytes, is_key).map_err(with_hint)?;
        Ok((content, None))
    }

    /// Opens JSON that is encoded twice, and wraps JSON that is not an object. Returns `None` if neither applies.
    fn opened_and_wrapped(&self, bytes: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let opened = self.opens_strings.then(|| encoded_twice(bytes)).flatten();
        let mut json = Json::new(opened.as_deref().unwrap_or(bytes));
        if !self.wraps_values || json.at_object() || bytes.trim_ascii() == b"null" {
            return Ok(opened);
        }
        let value = json.value().and_then(|value| json.end().map(|()| value.source()));
        let text = value.map_err(|malformed| format!("not JSON: {malformed}"))?;
        Ok(Some([br#"{"value":"#, text, b"}"].concat()))
    }
}

/// Returns whether a value is empty or only white space, as a blank line of a file becomes.
#[inline]
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    bytes.trim_ascii_start().is_empty()
}

/// Returns the JSON of an object or an array, if a value is a JSON string that contains it.
pub(super) fn encoded_twice(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut json = Json::new(bytes);
    let inner = json.at_text().then(|| json.nested_in_text())??;
    json.end().ok().map(|()| inner.into_owned().into_bytes())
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

/// Returns why a record is bad whose schema is unknown. `answer` is that of the registry.
#[cold]
fn unresolved(
    frame: Frame<'_>,
    bytes: &[u8],
    header: Option<SchemaHeader<'_>>,
    answer: Option<&Explanation>,
) -> Explanation {
    if let Some(in_header) = header.and_then(|header| Frame::of_other_header(bytes, header)) {
        return in_header.unresolved();
    }
    match (frame.name, answer) {
        (Name::Confluent(id), _) if !frame.is_in_header && bytes.len() == size_of::<i64>() => match id {
            // Registries count from 1.
            SchemaId::Number(0) => {
                "its 8 bytes name no schema".with_hint("if they are a number, use the format `long`")
            }
            _ => format!("a number, or a record with the unknown schema id {id}")
                .with_hint("use the format `long`, or give the URL of its schema registry"),
        },
        (Name::Confluent(_), Some(reason)) => reason.clone(),
        (_, Some(reason)) => reason.context("AWS Glue's registry"),
        (_, None) => frame.unresolved(),
    }
}
