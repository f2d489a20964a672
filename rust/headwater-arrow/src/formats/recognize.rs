//! The first step of inference: recognizes the format and the envelope of a topic from a sample of its values.
//!
//! Every reader of tables asks this module for what the user has left open, so they all read a topic in the same way.
//! It uses the decoder's own parsers. The decoder checks all other values: one that does not fit the result is bad.

use std::collections::BTreeSet;

use headwater_error::{Explain, Explanation};
use headwater_registry::SchemaId;

use super::connect;
use super::debezium::Evidence;
use super::decoding::Decoding;
use super::framing::{Frame, Framing, Name, SchemaHeader};
use super::options::{Encoding, Envelope, Format, Part};
use super::reader::{Reader, encoded_twice, is_blank};
use super::schemas::RegistryFailure;
use super::writer::Content;
use crate::types::shape::FieldShapes;
use crate::values::json::compact_json;

/// Up to this share of the values may differ from the rest. More make a topic ambiguous.
const OUTLIER_PERCENT_MAX: usize = 10;
/// The most ids to look up. Binary numbers can all look like different ones.
const SCHEMA_IDS_MAX: usize = 16;
const ANY_FORMAT: &str = "the format of each value";
const CONNECT_JSON: &str = "Kafka Connect's JSON";

/// The user's options for the values of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choices {
    /// [`Format::Auto`] unless a format was named.
    pub format: Format,
    /// `None` unless an envelope was named.
    pub envelope: Option<Envelope>,
    /// Whether there is a schema, so that the values must be decoded.
    pub has_schema: bool,
    /// Whether the user has said what to do with bad values, so that there may be any number of them.
    pub expects_bad: bool,
    /// Whether it is still open if JSON values that are not objects become the field `value`.
    pub may_wrap: bool,
}

impl Choices {
    /// Returns whether anything is left to recognize.
    pub fn are_open(self) -> bool {
        self.format.has_fields() && (self.envelope.is_none() || self.allow_bytes() || self.may_wrap)
    }

    /// Returns whether the values may turn out to be bytes.
    pub fn allow_bytes(self) -> bool {
        let has_envelope = self.envelope.is_some_and(Envelope::is_expected);
        self.format == Format::Auto && !self.has_schema && !has_envelope
    }
}

/// How to read the values of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recognized {
    /// `None` leaves them as bytes.
    pub format: Option<Format>,
    /// The chosen envelope, or one that the format does not open by itself.
    pub envelope: Option<Envelope>,
    /// See [`Decoding::wraps_values`].
    pub wraps_values: bool,
    /// What they are, for the user; `None` if the options say enough.
    pub description: Option<String>,
}

/// Why the user must choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ambiguity {
    /// At least half of the undecodable values name schemas that the registry does not have.
    UnknownSchema {
        /// Whether other values can be decoded.
        has_others: bool,
    },
    /// Like [`Ambiguity::UnknownSchema`], for another framing than Confluent's.
    Unresolved(Framing),
    /// Some values have the format with this description, and others cannot be decoded.
    MixedFormats(&'static str),
    /// Values lack fields of a change event, or have further ones.
    PartialEvents,
    /// Only some values are change events.
    MixedEvents,
}

impl Ambiguity {
    /// Returns the error for the user, whose hint names the options that decide.
    pub fn explain(self, topic: &str) -> Explanation {
        let maybe_events = |reason| {
            format!("cannot tell whether `{topic}` has Debezium's change events: {reason}")
                .with_hint(r#"`envelope="debezium"` reads the changed rows, and `envelope="none"` the values as they are"#)
                .mentions("envelope", Some("debezium"))
        };
        match self {
            Ambiguity::UnknownSchema { has_others } => {
                let keep = if has_others { r#"`bad_rows="column"` marks them as bad, "# } else { "" };
                format!("values of `{topic}` seem to name a schema, but the registry does not have it")
                    .with_hint(&format!(r#"give the URL of their registry as `schema_registry`; {keep}`value_format="long"` reads numbers of 8 bytes, and `value_format="bytes"` decodes nothing"#))
                    .mentions("bad_rows", Some("column"))
                    .mentions("value_format", Some("long"))
                    .mentions("schema_registry", None)
                    .mentions("value_format", Some("bytes"))
            }
            Ambiguity::Unresolved(framing) => {
                let explained = |problem: &str, remedy: &str| {
                    format!("values of `{topic}` seem to have {}, but {problem}", framing.name())
                        .with_hint(&format!(r#"{remedy}, and `value_format="bytes"` decodes nothing"#))
                        .mentions("value_format", Some("bytes"))
                };
                let unknown = |remedy: &str| {
                    explained("their schema is unknown", remedy).mentions("value_schema", None)
                };
                match framing {
                    Framing::Container => explained("cannot be read as one row each", r#"`value_format="avro"` says why"#)
                        .mentions("value_format", Some("avro")),
                    Framing::Glue => unknown(r#"`schema_registry="glue://REGION"` looks it up in that region, `value_schema` takes its `.avsc` or `.proto` file"#)
                        .mentions("schema_registry", Some("glue://REGION")),
                    _ => unknown("give its `.avsc` or `.proto` file as `value_schema`"),
                }
            }
            Ambiguity::MixedFormats(format) => {
                let format = if format == "JSON" { "JSON objects" } else { format };
                format!("cannot tell the format of `{topic}`: some values are {format}, and others are not")
                    .with_hint(r#"`bad_rows="column"` decodes them and marks the others as bad, and `value_format="bytes"` decodes none"#)
                    .mentions("bad_rows", Some("column"))
                    .mentions("value_format", Some("bytes"))
            }
            Ambiguity::PartialEvents => maybe_events("its values lack some of their fields, or have others"),
            Ambiguity::MixedEvents => maybe_events("only some of its values are events"),
        }
    }
}

/// What one value is.
#[derive(Clone, Copy)]
enum Kind {
    /// It has fields, in the format with this description.
    Decodable(&'static str, Evidence),
    UnknownSchema,
    /// JSON that is not an object.
    Bare,
    Bytes,
}

impl Kind {
    fn of_json(description: &'static str, text: &[u8]) -> Kind {
        Evidence::of_json(text).map_or(Kind::Bytes, |evidence| Kind::Decodable(description, evidence))
    }
}

/// How many values of each [`Kind`] a sample has.
#[derive(Clone, Copy, Default)]
struct Counts {
    decodable: usize,
    unknown_schema: usize,
    bytes: usize,
    /// How many of the `bytes` are [`Kind::Bare`].
    bare: usize,
}

impl Counts {
    fn total(self) -> usize {
        self.decodable + self.undecodable()
    }

    fn undecodable(self) -> usize {
        self.unknown_schema + self.bytes
    }

    fn is_rare(self, count: usize) -> bool {
        100 * count <= OUTLIER_PERCENT_MAX * self.total()
    }
}

/// Collects the values that decide how a topic is read.
pub struct Recognizer {
    choices: Choices,
    reader: Reader,
    ids: BTreeSet<SchemaId>,
    counts: Counts,
    /// Whether a value was empty or blank. Such values are not counted, because they fit any format.
    has_blanks: bool,
    /// The framing of the last value with an unknown schema, unless it is Confluent's.
    unresolved: Option<Framing>,
    /// The descriptions of the formats of all decodable values.
    formats: BTreeSet<&'static str>,
    evidence: BTreeSet<Evidence>,
}

impl Recognizer {
    /// Creates a recognizer with the schema file, the registry and the limit of `decoding`.
    pub fn new(decoding: &Decoding, choices: Choices) -> Recognizer {
        let value = Encoding { format: Format::Auto, ..decoding.value.clone() };
        let any = Decoding { value, envelope: None, ..decoding.clone() };
        let reader = Reader::skimming(&any, Part::Value);
        let of_file = reader.given().map(|writer| Kind::Decodable("the given schema", writer.evidence));
        let mut recognizer = Recognizer {
            choices,
            reader,
            ids: BTreeSet::new(),
            counts: Counts::default(),
            has_blanks: false,
            unresolved: None,
            formats: BTreeSet::new(),
            evidence: BTreeSet::new(),
        };
        if let Some(kind) = of_file {
            recognizer.count(kind);
        }
        recognizer
    }

    /// Names the topic, whose subject chooses the context of a registry.
    #[must_use]
    pub fn of_topic(self, topic: &str) -> Recognizer {
        Recognizer { reader: self.reader.of_topic(topic), ..self }
    }

    /// Returns whether the result depends on the values. A schema file describes all of them.
    pub(crate) fn needs_values(&self) -> bool {
        self.reader.given().is_none()
    }

    /// Adds a value. Blocking.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn add(&mut self, value: &[u8], header: Option<SchemaHeader<'_>>) -> Result<(), RegistryFailure> {
        let name = Frame::of(value, header).map(|frame| frame.name);
        let id = name.and_then(|name| self.reader.id_of(name));
        if id.is_some_and(|id| self.ids.len() >= SCHEMA_IDS_MAX && !self.ids.contains(&id)) {
            return Ok(());
        }
        let kind = match (name, connect::split(value)) {
            // Registries count from 1, so this is a small number or other binary data.
            (Some(Name::Confluent(SchemaId::Number(0))), _) if header.is_none() => Kind::Bytes,
            (Some(name @ Name::Apicurio(_)), _) if header.is_none() && !name.is_plausible() => Kind::Bytes,
            (Some(name), _) => self.framed(name, value, header)?,
            // These are tombstones.
            (None, Some((_, b"null"))) => return Ok(()),
            (None, None) if value.trim_ascii() == b"null" => return Ok(()),
            (None, None) if is_blank(value) => {
                self.has_blanks = true;
                return Ok(());
            }
            (None, Some((_, payload))) if self.choices.envelope != Some(Envelope::Absent) => {
                Kind::Decodable(CONNECT_JSON, Evidence::of_json(payload).unwrap_or(Evidence::None))
            }
            (None, _) => self.unframed(value),
        };
        self.count(kind);
        Ok(())
    }

    fn unframed(&self, value: &[u8]) -> Kind {
        let opened = encoded_twice(value).filter(|_| self.choices.envelope != Some(Envelope::Absent));
        let description = if opened.is_some() { "JSON that is encoded twice" } else { "JSON" };
        let text = opened.as_deref().unwrap_or(value);
        // Plain text such as `21.5` or `true` is JSON too, but only if the user says so.
        let may_be_json = !self.choices.allow_bytes() || matches!(text.trim_ascii(), [b'[' | b'"', ..]);
        match Kind::of_json(description, text) {
            Kind::Bytes if may_be_json && compact_json(text, &mut String::new()).is_ok() => Kind::Bare,
            kind => kind,
        }
    }

    fn count(&mut self, kind: Kind) {
        match kind {
            Kind::Decodable(format, evidence) => {
                self.counts.decodable += 1;
                self.formats.insert(format);
                self.evidence.insert(evidence);
            }
            Kind::UnknownSchema => self.counts.unknown_schema += 1,
            Kind::Bare => {
                self.counts.bytes += 1;
                self.counts.bare += 1;
            }
            Kind::Bytes => self.counts.bytes += 1,
        }
    }

    fn framed(
        &mut self,
        name: Name,
        value: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<Kind, RegistryFailure> {
        let id = self.reader.id_of(name);
        self.ids.extend(id);
        self.reader.prepare(value, header)?;
        let description = match id.and_then(|id| self.reader.schema(id)).map(|schema| Format::of(schema)) {
            None if name == Name::Container => "Avro's container files",
            None => "JSON",
            Some(Format::Avro) => "Avro",
            Some(Format::Protobuf) => "Protobuf",
            Some(_) => "JSON with a JSON Schema",
        };
        Ok(match self.reader.read(value, header) {
            Ok((Content::Json(text), _)) => Kind::of_json(description, &text),
            Ok((_, Some(writer))) => Kind::Decodable(description, writer.evidence),
            // The id may belong to another registry.
            _ => {
                let in_header = header.and_then(|header| Frame::of_other_header(value, header));
                self.unresolved = in_header.map_or(name, |frame| frame.name).framing();
                Kind::UnknownSchema
            }
        })
    }

    /// Adds the inferred fields of a topic that has shown no values, and whether inference has seen bad ones.
    pub(crate) fn add_fields(&mut self, fields: &FieldShapes, has_bad: bool) {
        if !fields.0.is_empty() {
            self.count(Kind::Decodable(ANY_FORMAT, Evidence::of_schema(fields, None)));
        } else if has_bad {
            self.count(Kind::Bytes);
        }
    }

    /// Returns whether nothing is known about the values yet.
    pub fn is_empty(&self) -> bool {
        self.counts.total() == 0
    }

    /// Returns whether the values so far disagree too much to say whether the topic is decoded.
    pub(crate) fn needs_larger_sample(&self) -> bool {
        let counts = self.counts;
        self.choices.allow_bytes() && counts.decodable > 0 && !counts.is_rare(counts.undecodable())
    }

    /// Begins a new sample. Formats and change events that were seen before still count.
    pub(crate) fn forget_counts(&mut self) {
        self.counts = Default::default();
    }

    /// Counts the values that `add_values` adds as a new sample, which replaces the earlier counts unless it is
    /// smaller. Formats and change events that were seen before still count.
    pub(crate) fn count_again<E>(
        &mut self,
        add_values: impl FnOnce(&mut Recognizer) -> Result<(), E>,
    ) -> Result<(), E> {
        let earlier = std::mem::take(&mut self.counts);
        add_values(self)?;
        if self.counts.total() < earlier.total() {
            self.counts = earlier;
        }
        Ok(())
    }

    /// Decides what the [`Choices`] have left open.
    ///
    /// # Errors
    /// [`Ambiguity`].
    pub fn finish(&self) -> Result<Recognized, Ambiguity> {
        if self.wraps_values() {
            let description = self.choices.allow_bytes().then(|| "JSON, in the column `value`".to_owned());
            let Choices { format, envelope, .. } = self.choices;
            return Ok(Recognized { format: Some(format), envelope, wraps_values: true, description });
        }
        if !self.is_decoded()? {
            let description =
                "plain text or bytes, because its values are not JSON objects and name no schema".to_owned();
            return Ok(Recognized {
                format: None,
                envelope: None,
                wraps_values: false,
                description: Some(description),
            });
        }
        let mut formats = Vec::from_iter(self.formats.iter().copied()).join(" and ");
        if formats.is_empty() {
            ANY_FORMAT.clone_into(&mut formats);
        }
        // Not the format that we have seen: other records of the topic may have another one.
        let format = Some(self.choices.format);
        let events = format!("Debezium's change events in {formats}");
        if let envelope @ Some(_) = self.choices.envelope {
            let opens_events = envelope == Some(Envelope::Changes)
                && self.evidence.iter().any(|evidence| evidence.is_event());
            let description =
                self.choices.allow_bytes().then_some(if opens_events { events } else { formats });
            return Ok(Recognized { format, envelope, wraps_values: false, description });
        }
        let envelope = self.envelope()?;
        let description = match envelope {
            Some(Envelope::Recognized) => Some(events),
            None if !self.choices.allow_bytes() => None,
            _ => Some(formats),
        };
        Ok(Recognized { format, envelope, wraps_values: false, description })
    }

    /// Returns whether most values are JSON but no objects. A few of them among objects are bad instead.
    pub(crate) fn wraps_values(&self) -> bool {
        let Recognizer { choices, counts, .. } = *self;
        let is_json = !choices.allow_bytes()
            || choices.expects_bad
            || counts.is_rare(counts.undecodable() - counts.bare);
        choices.may_wrap && is_json && 2 * counts.bare > counts.total()
    }

    fn is_decoded(&self) -> Result<bool, Ambiguity> {
        let counts = self.counts;
        if self.choices.allow_bytes() && self.has_blanks && self.is_empty() {
            return Ok(false);
        }
        if !self.choices.allow_bytes() || counts.is_rare(counts.undecodable()) {
            return Ok(true);
        }
        // Any binary value, such as a hash, can start like a schema id by chance.
        let ambiguity = match self.formats.first() {
            _ if counts.unknown_schema >= counts.bytes => {
                let unknown = Ambiguity::UnknownSchema { has_others: counts.decodable > 0 };
                self.unresolved.map_or(unknown, Ambiguity::Unresolved)
            }
            Some(format) if !counts.is_rare(counts.decodable) => Ambiguity::MixedFormats(format),
            _ => return Ok(false),
        };
        if self.choices.expects_bad { Ok(true) } else { Err(ambiguity) }
    }

    fn envelope(&self) -> Result<Option<Envelope>, Ambiguity> {
        let events = self.evidence.iter().filter(|evidence| evidence.is_event()).count();
        if self.evidence.contains(&Evidence::Partial) {
            return Err(Ambiguity::PartialEvents);
        } else if events > 0 && events == self.evidence.len() {
            return Ok(Some(Envelope::Recognized));
        } else if self.evidence.last() >= Some(&Evidence::Complete) {
            return Err(Ambiguity::MixedEvents);
        }
        // Flat events between other rows need no choice, because both are read as they are.
        let must_open = self.choices.format != Format::Auto && self.formats.contains(CONNECT_JSON);
        Ok((must_open && events == 0).then_some(Envelope::Connect))
    }
}
