//! Decodes single records to JSON text, for people to read.

use headwater_record::RecordView;

use super::{Content, Decoding, Encoding, Format, Part, Reader, connect};
use crate::typed::limit::TOO_LARGE;

/// Decodes the keys or the values of records to JSON.
pub struct TextDecoder {
    reader: Reader,
    part: Part,
    allows_plain: bool,
}

impl TextDecoder {
    /// Creates a decoder for one part of the records.
    pub fn new(decoding: &Decoding, part: Part) -> TextDecoder {
        let Encoding { format, definition } = decoding.encoding(part);
        let allows_plain = matches!(format, Format::Auto | Format::Json)
            && definition.is_none()
            && decoding.envelope.is_none();
        TextDecoder { reader: Reader::new(decoding, part, false), part, allows_plain }
    }

    /// Returns the JSON text or the reason why the record is bad; `None` if the part is null or needs no decoding.
    /// A field that is not valid for its logical type, such as an infinite date, is shown as it is stored.
    ///
    /// # Errors
    /// The registry has failed.
    pub async fn decode(
        &mut self,
        record: &RecordView<'_>,
    ) -> Result<Option<Result<Vec<u8>, String>>, String> {
        let Some(bytes) = (if self.part == Part::Key { record.key } else { record.value }) else {
            return Ok(None);
        };
        let name = self.part.header().as_bytes();
        let header =
            record.headers.iter().filter(|header| header.key == name).last().and_then(|header| header.value);
        if let Some(id) = self.reader.missing(bytes, header) {
            self.reader.look_up(id).await?;
        }
        Ok(match self.reader.read(bytes, header) {
            // A large value that is plain text needs no decoding, so it is not bad.
            Err(reason)
                if reason == TOO_LARGE && header.is_none() && self.allows_plain && is_plain(bytes) =>
            {
                None
            }
            Ok((Content::Json(text), _)) => (*text != *bytes).then(|| Ok(text.into_owned())),
            Ok((Content::Datum { datum, .. }, _)) => Some(Ok(datum.to_json())),
            Err(reason) => Some(Err(reason)),
        })
    }
}

/// Returns whether the bytes have neither a schema id nor the envelope of Kafka Connect.
fn is_plain(bytes: &[u8]) -> bool {
    !matches!(bytes, [0 | 1, ..]) && connect::split(bytes).is_none()
}
