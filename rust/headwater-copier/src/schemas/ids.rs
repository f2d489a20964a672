//! Finds the schema ids in batches. Other data can look like an id, so the result may have too many.

use std::collections::BTreeSet;

use headwater_record::{DecompressBuffer, batches};
use headwater_registry::SchemaId;

const HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Returns the ids that keys, values and headers name; `None` if a batch cannot be decoded.
pub(super) fn named_in(bytes: &[u8]) -> Option<BTreeSet<SchemaId>> {
    let mut ids = BTreeSet::new();
    let mut buffer = DecompressBuffer::new();
    for batch in batches(bytes).flatten() {
        if batch.header().is_control() || batch.header().record_count == 0 {
            continue;
        }
        for record in batch.records(&mut buffer, DECOMPRESSED_BYTES_MAX).ok()? {
            let record = record.ok()?;
            ids.extend([record.key, record.value].into_iter().flatten().filter_map(number));
            for header in record.headers.iter().filter(|header| HEADERS.contains(&header.key)) {
                let id = match header.value.unwrap_or_default() {
                    [1, rest @ ..] => rest.first_chunk().copied().map(SchemaId::Guid),
                    other => number(other),
                };
                ids.extend(id);
            }
        }
    }
    Some(ids)
}

fn number(bytes: &[u8]) -> Option<SchemaId> {
    let id = i32::from_be_bytes(*bytes.strip_prefix(&[0])?.first_chunk()?);
    // No registry assigns 0, and every small integer of eight bytes begins like that.
    (id > 0).then_some(SchemaId::Number(id))
}
