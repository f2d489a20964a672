//! Everything that a reader needs to decode records: the [options](super::options), a registry, and limits.

use std::sync::Arc;

use super::csv::Csv;
use super::options::{Encoding, Envelope, Part};
use super::schemas::{RegistryFailure, Schemas};
use super::writer::Output;
use crate::types::warnings::Warnings;
use crate::values::limit::DecodeLimit;

/// How the records of a table are decoded. The default reads values as plain JSON, and leaves keys as bytes.
#[derive(Clone, Debug, Default)]
pub struct Decoding {
    /// The encoding of the values.
    pub value: Encoding,
    /// The encoding of the keys, if they are decoded.
    pub key: Option<Encoding>,
    /// What surrounds the rows. Without a choice, [`Auto`](super::options::Format::Auto) opens that of Kafka Connect, and sinks open any.
    pub envelope: Option<Envelope>,
    /// Whether a JSON value that is not an object becomes the one field `value`. Otherwise it is bad.
    pub wraps_values: bool,
    /// Whether the values of a JSON Schema stay as Kafka Connect has encoded them, for tables that already have such.
    pub keeps_encodings: bool,
    /// The columns and the delimiter of values that are lines of CSV.
    pub csv: Option<Arc<Csv>>,
    /// Where schema ids are looked up.
    pub registry: Option<Schemas>,
    /// Receives the warnings that arise while records are decoded.
    pub warnings: Warnings,
    /// The memory for decoding a record.
    pub limit: DecodeLimit,
}

impl Decoding {
    pub(super) fn encoding(&self, part: Part) -> Encoding {
        if part == Part::Key { self.key.clone().unwrap_or_default() } else { self.value.clone() }
    }

    /// Returns the form in which tables and texts want a part. For `is_row`, see [`Output::is_row`].
    pub(super) fn output(&self, part: Part, is_row: bool) -> Output {
        let keeps_table = part == Part::Value && self.envelope == Some(Envelope::Changes);
        Output {
            part,
            flattens: part == Part::Value && self.envelope.is_some_and(Envelope::is_debezium),
            rejects_added_fields: self.envelope == Some(Envelope::Recognized),
            detects_events: keeps_table,
            keeps_table,
            is_for_sink: false,
            is_row,
            keeps_encodings: self.keeps_encodings,
            limit: self.limit,
        }
    }

    /// Returns the form in which sinks want a part.
    pub(super) fn sink_output(&self, part: Part) -> Output {
        let detects_events = part == Part::Value && matches!(self.envelope, None | Some(Envelope::Changes));
        Output { detects_events, is_for_sink: true, ..self.output(part, true) }
    }

    /// Returns whether each value may name its own record type. A given schema describes all of them.
    pub fn values_name_types(&self) -> bool {
        let has_envelope = self.envelope.is_some_and(Envelope::is_opened);
        self.value.definition.is_none() && (self.value.format.has_schemas() || has_envelope)
    }

    /// Returns whether the registry has schemas for the keys of a topic. Blocking.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn has_key_schemas(&self, topic: &str) -> Result<bool, RegistryFailure> {
        let Some(registry) = &self.registry else { return Ok(false) };
        Ok(!registry.ids_if_allowed(&format!("{topic}-key"))?.is_empty())
    }

    /// Returns whether records may name schemas of a registry.
    pub fn uses_registry(&self) -> bool {
        self.key.iter().chain([&self.value]).any(|encoding| encoding.format.has_schemas())
    }
}
