//! Decodes single records to JSON text, for people to read.

use headwater_record::RecordView;

use super::{Content, Decoding, Part, Reader};

/// Decodes the keys or the values of records to JSON.
pub struct TextDecoder {
    reader: Reader,
    part: Part,
}

impl TextDecoder {
    /// Creates a decoder for one part of the records.
    pub fn new(decoding: &Decoding, part: Part) -> TextDecoder {
        TextDecoder { reader: Reader::new(decoding, part, false), part }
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
            Ok((Content::Json(text), _)) => (*text != *bytes).then(|| Ok(text.into_owned())),
            Ok((Content::Datum { datum, .. }, _)) => Some(Ok(datum.to_json())),
            Err(reason) => Some(Err(reason)),
        })
    }
}
