//! Decodes the keys and values of pages and tails: in the chosen formats, or else by the schemas that they name.

use headwater_arrow::{BadRows, DecodeLimit, Decoding, Format, Part, Schemas, TextDecoder};
use headwater_error::{Explain, Explanation};
use headwater_record::RecordView;
use serde::Serialize;
use tokio::runtime::Handle;

use crate::callers::Caller;
use crate::error::{Error, Result};

/// The longest JSON of a decoded key or value.
const TEXT_BYTES_MAX: usize = 2 << 20;

/// Key and value as JSON text, or why they cannot be decoded.
#[derive(Default, PartialEq, Serialize)]
pub(super) struct Decoded {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    pub(super) error: Option<Explanation>,
}

pub(super) struct Decoders {
    parts: [TextDecoder; 2],
    pub(super) bad_rows: BadRows,
    /// Why the registry has failed. It is not asked again for each record.
    failure: Option<Explanation>,
}

/// Returns the registry, with the permissions of the caller.
pub(super) fn schemas(caller: &Caller) -> Schemas {
    Schemas::new(caller.registry(), Handle::current())
}

pub(super) fn limit(caller: &Caller) -> DecodeLimit {
    DecodeLimit::of(caller.admin.client().config())
}

impl Decoders {
    /// Returns `None` without `decode` and without a format for keys or values.
    pub(super) fn new(
        caller: &Caller,
        decode: bool,
        formats: [Option<Format>; 2],
        bad_rows: Option<BadRows>,
    ) -> Result<Option<Self>> {
        if !decode && formats == [None; 2] {
            if bad_rows.is_some() {
                return Err(Error::invalid("`bad_rows` needs `decode=true`"));
            }
            return Ok(None);
        }
        let [key, value] = formats.map(|format| format.unwrap_or(Format::Auto).into());
        let decoding = Decoding {
            value,
            key: Some(key),
            registry: Some(schemas(caller)),
            limit: limit(caller),
            ..Decoding::default()
        };
        let parts =
            [Part::Key, Part::Value].map(|part| TextDecoder::new(&decoding, part).tolerating_denials());
        Ok(Some(Self { parts, bad_rows: bad_rows.unwrap_or(BadRows::Column), failure: None }))
    }

    /// Returns `None` if the record has no schema. Blocking.
    pub(super) fn decode(&mut self, topic: &str, record: &RecordView<'_>) -> Option<Decoded> {
        let mut decoded = Decoded::default();
        for (decoder, (name, text)) in
            self.parts.iter_mut().zip([("key", &mut decoded.key), ("value", &mut decoded.value)])
        {
            let result = match &self.failure {
                Some(failure) => Err(failure.clone()),
                None => Handle::current().block_on(decoder.decode(topic, record)),
            };
            match result {
                Ok(None) => {}
                Ok(Some(Ok(json))) if json.len() <= TEXT_BYTES_MAX => {
                    *text = Some(String::from_utf8_lossy(&json).into_owned())
                }
                Ok(Some(Ok(_))) => {
                    decoded.error = Some(format!("{name}: over {TEXT_BYTES_MAX} bytes as JSON").into())
                }
                Ok(Some(Err(reason))) => decoded.error = Some(reason.context(name)),
                Err(failure) => decoded.error = Some(self.failure.insert(failure).clone()),
            }
        }
        (decoded != Decoded::default()).then_some(decoded)
    }
}
