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
use super::framing::{SchemaHeader, has_schema_id, may_be_number};
use super::options::{Encoding, Envelope, Format, Part};
use super::reader::Reader;
use super::schemas::Schemas;
use super::writer::Content;

/// Decodes the keys or the values of records to JSON.
pub struct TextDecoder {
    reader: Reader,
    part: Part,
    allows_plain: bool,
    /// Whether the bytes alone decide the format.
    detects: bool,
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
        let reader = Reader::new(decoding, part, false);
        let detects = format == Format::Auto && definition.is_none();
        TextDecoder {
            reader,
            part,
            allows_plain,
            detects,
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

    async fn uses(&mut self, topic: &str, id: i64) -> Result<bool, Explanation> {
        if let Some(registry) = self.pending_registry.take_if(|_| !self.used.contains(&id)) {
            let subject = format!("{topic}-{}", self.part.name());
            match registry.ids(&subject).await {
                Ok(ids) => self.used.extend(ids),
                Err(error) if matches!(error.status(), 403 | 404) => {}
                Err(error) => {
                    return Err(error.context(&format!("cannot get subject `{subject}` from the registry")));
                }
            }
        }
        Ok(self.used.contains(&id))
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
        let header =
            SchemaHeader::find(self.part, record.headers.iter().map(|header| (header.key, header.value)));
        let id = self
            .reader
            .schema_number(bytes, header)
            .filter(|_| self.detects && header.is_none())
            .map(i64::from);
        match id {
            // Registries count from 1.
            Some(..=0) => return Ok(None),
            Some(id) if bytes.len() == size_of::<i64>() && !self.uses(topic, id).await? => {
                return Ok(Some(Err(may_be_number())));
            }
            _ => {}
        }
        if let Some(id) = self.reader.missing(bytes, header) {
            self.reader.look_up(id).await.map_err(|failure| failure.explain())?;
        }
        // A large value that is plain text needs no decoding, so it is not bad.
        if self.reader.is_too_large(bytes) && self.allows_plain && is_plain(bytes, header) {
            return Ok(None);
        }
        Ok(match self.reader.read(bytes, header).inspect(|_| self.used.extend(id)) {
            Ok((Content::Json(text), _)) => (*text != *bytes).then(|| Ok(text.into_owned())),
            Ok((Content::Datum { datum, .. }, _)) => Some(Ok(datum.to_json())),
            Ok((Content::Consumed { .. }, _)) => None,
            Err(reason) => Some(Err(reason)),
        })
    }
}

/// Returns whether the bytes have neither a schema id nor the envelope of Kafka Connect.
fn is_plain(bytes: &[u8], header: Option<SchemaHeader<'_>>) -> bool {
    !has_schema_id(bytes, header) && connect::split(bytes).is_none()
}
