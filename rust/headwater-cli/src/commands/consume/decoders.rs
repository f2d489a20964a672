//! `consume --value-format` and `--key-format`: keys and values as JSON.

use headwater_arrow::{FieldSource, Part, TableOptions, TextDecoder};

use crate::failure::{Failure, print_to_stderr};
use crate::record_text::LocatedRecord;

/// The decoders of keys and of values.
pub(super) struct Decoders([Option<(Part, TextDecoder)>; 2]);

impl Decoders {
    pub(super) fn new(TableOptions { fields, decoding, .. }: &TableOptions) -> Result<Self, Failure> {
        if matches!(fields, Some(FieldSource::Chosen(_))) || decoding.key_type.is_some() {
            return Err(Failure::usage("for `consume`, a schema must be an `.avsc` or `.proto` file"));
        }
        let parts = [(Part::Key, decoding.key.is_some()), (Part::Value, fields.is_some())];
        Ok(Self(parts.map(|(part, is_decoded)| is_decoded.then(|| (part, TextDecoder::new(decoding, part))))))
    }

    /// Returns the texts that replace key and value. A bad one keeps its bytes, with a warning.
    pub(super) async fn decode(
        &mut self,
        located: &LocatedRecord<'_>,
    ) -> Result<[Option<Vec<u8>>; 2], Failure> {
        let (LocatedRecord { topic, partition, record }, mut texts) = (located, [None, None]);
        for (text, decoder) in texts.iter_mut().zip(&mut self.0) {
            let Some((part, decoder)) = decoder else { continue };
            match decoder.decode(record).await.map_err(Failure::new)?.transpose() {
                Ok(decoded) => *text = decoded,
                Err(reason) => print_to_stderr(&format!(
                    "warning: {topic}-{partition}: the {} at offset {} is bad: {reason}",
                    part.name(),
                    record.offset
                )),
            }
        }
        Ok(texts)
    }
}
