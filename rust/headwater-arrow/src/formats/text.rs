//! Decodes single records to JSON text, for people to read.
//!
//! The 8 bytes of a `long` usually begin with zero, and so look like a schema id and a record of 3 bytes. The format
//! `auto` therefore decodes 8 bytes only if the topic is known to use that schema.

use std::collections::BTreeSet;

use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_record::RecordView;

use super::connect;
use super::decoding::Decoding;
use super::framing::{SchemaHeader, has_schema_id, may_be_number, plausible_schema_id};
use super::options::{Encoding, Envelope, Format, Part};
use super::reader::Reader;
use super::schemas::{RegistryFailure, Schemas};
use super::writer::Content;

/// Decodes the keys or the values of records to JSON.
pub struct TextDecoder {
    reader: Reader,
    part: Part,
    allows_plain: bool,
    /// Whether the bytes alone decide the format.
    detects: bool,
    registry: Option<Schemas>,
    /// The registry, until it has been asked for the subject of the topic.
    pending_registry: Option<Schemas>,
    /// The schema ids of that subject, and of the records that were decoded.
    used: BTreeSet<i64>,
}

impl TextDecoder {
    /// Creates a decoder for one part of the records.
    pub fn new(decoding: &Decoding, part: Part) -> TextDecoder {
        let Encoding { format, definition } = decoding.encoding(part);
        let allows_plain = matches!(format, Format::Auto | Format::Json | Format::String)
            && definition.is_none()
            && !decoding.envelope.is_some_and(Envelope::is_opened);
        // Only as a row does a line of CSV have fields.
        let reader = Reader::new(decoding, part, format == Format::Csv);
        let detects = format == Format::Auto && definition.is_none();
        TextDecoder {
            reader,
            part,
            allows_plain,
            detects,
            registry: decoding.registry.clone(),
            pending_registry: decoding.registry.clone(),
            used: BTreeSet::new(),
        }
    }

    /// Reports a record as bad if the user may not read its schema, instead of failing.
    #[must_use]
    pub fn tolerating_denials(mut self) -> TextDecoder {
        self.reader.tolerates_denials = true;
        self
    }

    /// Returns the schema id that only the bytes suggest.
    fn detected_id(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> Option<i64> {
        self.reader.schema_number(bytes, header).filter(|_| self.detects && header.is_none()).map(i64::from)
    }

    /// Returns whether the bytes name a schema, but are not known to be more than a number.
    fn may_be_number(&self, bytes: &[u8], id: Option<i64>) -> bool {
        bytes.len() == size_of::<i64>() && id.is_some_and(|id| !self.used.contains(&id))
    }

    fn needs_registry(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
        match self.detected_id(bytes, header) {
            Some(..=0) => false,
            id if self.may_be_number(bytes, id) => self.pending_registry.is_some(),
            _ => self.reader.missing(bytes, header).is_some(),
        }
    }

    /// Asks the registry for what [`TextDecoder::read`] needs.
    async fn look_up(
        &mut self,
        topic: &str,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<(), RegistryFailure> {
        let id = self.detected_id(bytes, header);
        if self.may_be_number(bytes, id)
            && let Some(registry) = self.pending_registry.take()
        {
            let subject = format!("{topic}-{}", self.part.name());
            match registry.ids(&subject).await {
                Ok(ids) => self.used.extend(ids),
                Err(error) if matches!(error.status(), 403 | 404) => {}
                Err(error) => return Err(RegistryFailure::of(&error, &format!("subject `{subject}`"))),
            }
        }
        let missing = self.reader.missing(bytes, header).filter(|_| !self.may_be_number(bytes, id));
        match missing {
            Some(missing) => self.reader.look_up(missing).await,
            None => Ok(()),
        }
    }

    /// Returns the JSON text or the reason why the record is bad; `None` if the part is null or needs no decoding.
    /// A field that is not valid for its logical type, such as an infinite date, is shown as it is stored.
    ///
    /// # Errors
    /// The registry has failed.
    #[boxed]
    pub async fn decode(
        &mut self,
        topic: &str,
        record: &RecordView<'_>,
    ) -> Result<Option<Result<Vec<u8>, Explanation>>, Explanation> {
        let Some(bytes) = (if self.part == Part::Key { record.key } else { record.value }) else {
            return Ok(None);
        };
        self.reader.enter(topic);
        let header =
            SchemaHeader::find(self.part, record.headers.iter().map(|header| (header.key, header.value)));
        if self.needs_registry(bytes, header) {
            self.look_up(topic, bytes, header).await.map_err(|failure| failure.explain())?;
        }
        Ok(self.read(bytes, header))
    }

    /// Like [`TextDecoder::decode`], for one key or value. Blocking.
    pub(crate) fn decode_blocking(
        &mut self,
        topic: &str,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<Option<Result<Vec<u8>, Explanation>>, RegistryFailure> {
        self.reader.enter(topic);
        if self.needs_registry(bytes, header)
            && let Some(registry) = self.registry.clone()
        {
            registry.wait(self.look_up(topic, bytes, header))??;
        }
        Ok(self.read(bytes, header))
    }

    /// Returns whether a key or value that is bad may be valid with a schema that the registry has not returned.
    pub(crate) fn lacks_schema(&self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
        self.detects
            && !self.may_be_number(bytes, self.detected_id(bytes, header))
            && plausible_schema_id(bytes, header).is_some_and(|id| self.reader.schema(id).is_none())
    }

    fn read(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Option<Result<Vec<u8>, Explanation>> {
        let id = self.detected_id(bytes, header);
        // Registries count from 1.
        if matches!(id, Some(..=0)) {
            return None;
        }
        if self.may_be_number(bytes, id) {
            return Some(Err(may_be_number()));
        }
        // A large value that is plain text needs no decoding, so it is not bad.
        if self.reader.is_too_large(bytes) && self.allows_plain && is_plain(bytes, header) {
            return None;
        }
        match self.reader.read(bytes, header).inspect(|_| self.used.extend(id)) {
            Ok((Content::Json(text), _)) => (*text != *bytes).then(|| Ok(text.into_owned())),
            Ok((Content::Datum { datum, .. }, _)) => Some(Ok(datum.to_json())),
            Ok((Content::Consumed { .. }, _)) => None,
            Err(reason) => Some(Err(reason)),
        }
    }
}

/// Returns whether the bytes have neither a schema id nor the envelope of Kafka Connect.
fn is_plain(bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
    !has_schema_id(bytes, header) && connect::split(bytes).is_none()
}
