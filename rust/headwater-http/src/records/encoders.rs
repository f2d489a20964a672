//! Encodes the keys or values of a write that has `key_format` or `value_format`.

use std::borrow::Cow;

use headwater_arrow::{Format, Part, TextEncoder};
use headwater_client::json::JsonRecord;
use headwater_error::Explain;
use headwater_registry::VersionId;

use super::decode;
use crate::error::{Error, Result};
use crate::login::Call;

/// Replaces the texts with their encoding. A format with schemas uses the newest version of the topic's subject.
pub(super) async fn encode(
    call: &Call,
    topic: &str,
    part: Part,
    format: Format,
    records: &mut [JsonRecord<'_>],
) -> Result<()> {
    let name = part.name();
    let mut schema = None;
    if format.has_schemas() {
        let subject = format!("{topic}-{name}");
        schema = match call.registry().version(&subject.parse()?, VersionId::default()).await {
            Err(error) if error.status() == 404 => {
                return Err(Error::unprocessable(format!("there is no subject `{subject}`"))
                    .hint("register the schema under this name, or choose a format without a schema"));
            }
            found => Some(found?),
        };
    }
    let mut encoder = TextEncoder::new(format, schema).map_err(Error::unprocessable)?;
    let texts =
        Vec::from_iter(records.iter_mut().map(|record| bytes(record, part).take().map(Cow::into_owned)));
    let all = texts.into_iter().enumerate().map(move |(index, text)| {
        text.map(|text| encoder.encode(&text)).transpose().map_err(|reason| {
            Error::unprocessable(reason.context(&format!("the {name} of record {index}")))
                .hint("correct it, or choose another format")
        })
    });
    let encoded = decode(&call.app, &call.user, move || all.collect::<Result<Vec<_>>>()).await?;
    for (record, encoded) in records.iter_mut().zip(encoded) {
        *bytes(record, part) = encoded.map(Cow::Owned);
        // Remove the schema header of the original bytes. Readers would prefer it to the schema of the new ones.
        record.headers.retain(|(key, _)| key != part.header().as_bytes());
    }
    Ok(())
}

fn bytes<'r, 'a>(record: &'r mut JsonRecord<'a>, part: Part) -> &'r mut Option<Cow<'a, [u8]>> {
    if part == Part::Key { &mut record.key } else { &mut record.value }
}
