//! The first step of inference: recognizes the format and the envelope of a topic from a few of its values.
//!
//! It uses the decoder's own parsers. The decoder checks all other values: one that does not fit the choice is bad.

use std::collections::BTreeSet;

use headwater_error::Explanation;
use headwater_registry::SchemaId;

use super::connect;
use super::debezium::Evidence;
use super::options::{Decoding, Envelope, Format, Part};
use super::reader::{Reader, schema_id};
use super::writer::Content;
use crate::types::shape::Objects;

/// Up to this share of undecodable values are bad records. More make a topic ambiguous.
const BAD_PERCENT_MAX: usize = 10;
/// The most ids to look up. Binary numbers can all look like different ones.
const SCHEMA_IDS_MAX: usize = 16;
const ANY_FORMAT: &str = "the format of each value";

/// How to read the values of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recognized {
    /// `None` leaves them as bytes.
    pub format: Option<Format>,
    /// What the format does not open by itself.
    pub envelope: Option<Envelope>,
    /// What they are, for the user.
    pub description: String,
    /// The name of their format, if they are change events that cannot be applied to a table.
    pub change_format: Option<&'static str>,
}

/// Why the user must choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ambiguity {
    /// At least half of the undecodable values name schemas that the registry does not have.
    UnknownSchema,
    /// Some values have the format with this description, and others cannot be decoded.
    MixedFormats(&'static str),
    /// Values have only some fields of a change event.
    PartialEvents,
    /// Only some values are change events.
    MixedEvents,
}

/// What one value is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// It has fields, in the format with this description.
    Decodable(&'static str, Evidence),
    UnknownSchema,
    Bytes,
}

impl Kind {
    fn of_json(description: &'static str, text: &[u8]) -> Kind {
        Evidence::of_json(text).map_or(Kind::Bytes, |evidence| Kind::Decodable(description, evidence))
    }
}

/// Collects the values that decide how a topic is read.
pub struct Recognizer {
    reader: Reader,
    ids: BTreeSet<SchemaId>,
    kinds: Vec<Kind>,
}

impl Recognizer {
    /// Creates a recognizer with the registry and the limit of `decoding`.
    pub fn new(decoding: &Decoding) -> Recognizer {
        let any = Decoding { value: Format::Auto.into(), envelope: None, ..decoding.clone() };
        Recognizer { reader: Reader::skimming(&any, Part::Value), ids: BTreeSet::new(), kinds: Vec::new() }
    }

    /// Adds a value. `header` is the one that [`Part::header`] names. Blocking.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn add(&mut self, value: &[u8], header: Option<&[u8]>) -> Result<(), Explanation> {
        let kind = match (schema_id(header.unwrap_or(value)), connect::split(value)) {
            (Some((id, _)), _) if self.ids.len() >= SCHEMA_IDS_MAX && !self.ids.contains(&id) => {
                return Ok(());
            }
            (Some((id, _)), _) => self.registered(id, value, header)?,
            // Kafka Connect's tombstone.
            (None, Some((_, b"null"))) => return Ok(()),
            (None, Some((_, payload))) => {
                Kind::Decodable("Kafka Connect's JSON", Evidence::of_json(payload).unwrap_or(Evidence::None))
            }
            (None, None) => Kind::of_json("JSON", value),
        };
        self.kinds.push(kind);
        Ok(())
    }

    fn registered(&mut self, id: SchemaId, value: &[u8], header: Option<&[u8]>) -> Result<Kind, Explanation> {
        self.ids.insert(id);
        self.reader.prepare(value, header)?;
        let description = match self.reader.schema(id).map(|schema| Format::of(schema)) {
            None => return Ok(Kind::UnknownSchema),
            Some(Format::Avro) => "Avro",
            Some(Format::Protobuf) => "Protobuf",
            Some(_) => "JSON with a JSON Schema",
        };
        Ok(match self.reader.read(value, header) {
            Ok((Content::Json(text), _)) => Kind::of_json(description, &text),
            Ok((_, Some(writer))) => Kind::Decodable(description, writer.evidence),
            // The id may belong to another registry.
            _ => Kind::UnknownSchema,
        })
    }

    /// Adds the inferred fields of a topic that has shown no values, and whether inference has seen bad ones.
    pub(crate) fn add_fields(&mut self, fields: &Objects, has_bad: bool) {
        if !fields.0.is_empty() {
            self.kinds.push(Kind::Decodable(ANY_FORMAT, Evidence::of_schema(fields, None)));
        } else if has_bad {
            self.kinds.push(Kind::Bytes);
        }
    }

    /// Returns whether nothing is known about the values yet.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Decides. With `must_decode`, values without fields are bad records, however many there are.
    ///
    /// # Errors
    /// [`Ambiguity`].
    pub fn finish(&self, must_decode: bool) -> Result<Recognized, Ambiguity> {
        let decodable = self.kinds.iter().filter_map(|kind| match *kind {
            Kind::Decodable(description, evidence) => Some((description, evidence)),
            _ => None,
        });
        let (formats, evidence): (BTreeSet<_>, Vec<_>) = decodable.unzip();
        let bad_count = self.kinds.len() - evidence.len();
        if 100 * bad_count > BAD_PERCENT_MAX * self.kinds.len() && !must_decode {
            let description = "bytes, because its values are not JSON objects and name no schema".to_owned();
            // Any binary value, such as a hash, can start like a schema id by chance.
            let unknown_count = self.kinds.iter().filter(|kind| **kind == Kind::UnknownSchema).count();
            return match formats.first() {
                _ if 2 * unknown_count >= bad_count => Err(Ambiguity::UnknownSchema),
                Some(format) => Err(Ambiguity::MixedFormats(format)),
                None => Ok(Recognized { format: None, envelope: None, description, change_format: None }),
            };
        }
        let has_envelopes = evidence.iter().any(|evidence| *evidence >= Evidence::Complete);
        if evidence.contains(&Evidence::Partial) {
            return Err(Ambiguity::PartialEvents);
        } else if has_envelopes && !evidence.iter().all(|evidence| evidence.is_event()) {
            return Err(Ambiguity::MixedEvents);
        }
        // Flat events between other rows need no choice, because both are read as they are.
        let has_events = !evidence.is_empty() && evidence.iter().all(|evidence| evidence.is_event());
        let formats =
            if formats.is_empty() { ANY_FORMAT.to_owned() } else { Vec::from_iter(formats).join(" and ") };
        Ok(Recognized {
            // Not the format that we have seen: other records of the topic may have another one.
            format: Some(Format::Auto),
            change_format: evidence.iter().find_map(|evidence| match evidence {
                Evidence::Other(name) => Some(*name),
                _ => None,
            }),
            envelope: has_events.then_some(Envelope::Debezium),
            description: if has_events { format!("Debezium's change events in {formats}") } else { formats },
        })
    }
}
