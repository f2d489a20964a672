//! `consume --value-format` and `--key-format`: keys and values as JSON.

use headwater_arrow::{BadRows, FieldSource, Part, TableOptions, TextDecoder};
use headwater_error::Explain;

use crate::failure::{Failure, print_to_stderr};
use crate::record_text::LocatedRecord;

/// The decoders of keys and of values.
pub(super) struct Decoders {
    parts: [Option<(Part, TextDecoder)>; 2],
    bad_rows: BadRows,
}

impl Decoders {
    pub(super) fn new(
        TableOptions { fields, key_type, decoding, .. }: &TableOptions,
        bad_rows: Option<BadRows>,
    ) -> Result<Self, Failure> {
        if decoding.csv.is_some() {
            let failure = Failure::usage("`consume` does not decode CSV");
            return Err(failure.hint("`headwater sql` and `headwater export` read its columns"));
        }
        if matches!(fields, Some(FieldSource::Chosen(_) | FieldSource::Partial { .. })) || key_type.is_some()
        {
            return Err(Failure::usage("for `consume`, a schema must be an `.avsc` or `.proto` file"));
        }
        let decoder = |part| (part, TextDecoder::new(decoding, part));
        let parts = [
            decoding.key.is_some().then(|| decoder(Part::Key)),
            fields.is_some().then(|| decoder(Part::Value)),
        ];
        if bad_rows.is_some() && parts.iter().all(Option::is_none) {
            return Err(Failure::usage("`--bad-rows` needs `--value-format` or `--key-format`"));
        }
        Ok(Self { parts, bad_rows: bad_rows.unwrap_or(BadRows::Column) })
    }

    /// Returns the texts that replace key and value. If one cannot be decoded, this fails or prints a warning and
    /// leaves its bytes, depending on `--bad-rows`.
    pub(super) async fn decode(
        &mut self,
        located: &LocatedRecord<'_>,
    ) -> Result<[Option<Vec<u8>>; 2], Failure> {
        let LocatedRecord { topic, partition, record } = located;
        let mut texts = [None, None];
        for (text, decoder) in texts.iter_mut().zip(&mut self.parts) {
            let Some((part, decoder)) = decoder else { continue };
            match decoder.decode(topic, record).await.map_err(Failure::new)?.transpose() {
                Ok(decoded) => *text = decoded,
                Err(reason) => {
                    let part = part.name();
                    let offset = record.offset;
                    let problem =
                        reason.context(&format!("{topic}-{partition}: the {part} at offset {offset} is bad"));
                    if self.bad_rows == BadRows::Fail {
                        return Err(Failure::new(problem).hint("`--bad-rows column` prints its bytes"));
                    }
                    print_to_stderr(&format!("warning: {problem}"));
                }
            }
        }
        Ok(texts)
    }
}
