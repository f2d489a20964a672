//! Checks a batch before it is appended.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use headwater_env::Env;
use headwater_protocol::ErrorCode;
use headwater_record::{
    BatchHeader, BatchView, Compression, ProduceError, ProduceRules, RecompressError, ValidBatch, recompress,
    validate_for_produce,
};

use super::response::Rejection;
use crate::config::{TopicCompression, TopicSettings};
use crate::request::call::Call;

/// Compressed batches larger than this are checked on the blocking pool.
const INLINE_COMPRESSED_BYTES_MAX: usize = 64 * 1024;
/// Batches that decompress to more than this are also checked on the blocking pool. That size is not known in advance.
const INLINE_DECOMPRESSED_BYTES_MAX: usize = 1024 * 1024;

/// A batch that decompresses to more than the size limit divided by this is checked under the budget `expansions`
/// instead of `compute`, because its codec may need that much memory.
const USUAL_DIVISOR: usize = 16;

/// The first version that supports zstd.
const ZSTD_SINCE: i16 = 7;

/// Validates a batch, unless that would block a worker thread for too long. Returns `None` in this case.
pub(super) fn validate_quickly(
    records: &[u8],
    settings: &TopicSettings,
    now_ms: i64,
) -> Option<Result<ValidBatch, ProduceError>> {
    if is_heavy(records, settings) {
        return None;
    }
    validate_up_to(INLINE_DECOMPRESSED_BYTES_MAX, records, settings, now_ms)
}

/// Validates a batch. Returns `None` if it decompresses to more than `bytes_max`.
fn validate_up_to(
    bytes_max: usize,
    records: &[u8],
    settings: &TopicSettings,
    now_ms: i64,
) -> Option<Result<ValidBatch, ProduceError>> {
    let decompressed_size_max = settings.rules.decompressed_size_max.min(bytes_max);
    let rules = ProduceRules { decompressed_size_max, ..settings.rules };
    let valid = validate_for_produce(records, &rules, now_ms);
    let is_unfinished = valid.as_ref().is_err_and(ProduceError::is_decompressed_too_large);
    (!is_unfinished).then_some(valid)
}

fn is_heavy(records: &[u8], settings: &TopicSettings) -> bool {
    let Ok(codec) = BatchHeader::parse(records).and_then(|header| header.compression()) else { return false };
    let is_large = records.len() > INLINE_COMPRESSED_BYTES_MAX;
    other_codec(codec, settings).is_some() || (is_large && codec != Compression::None)
}

/// Returns the topic's codec if it differs from the batch's.
fn other_codec(codec: Compression, settings: &TopicSettings) -> Option<TopicCompression> {
    settings.compression.filter(|configured| configured.codec != codec)
}

/// Validates and converts a batch on the blocking pool, once its user's budget has a thread free.
pub(super) async fn check_in_turn(
    env: &Env,
    call: &Call,
    records: Bytes,
    settings: Arc<TopicSettings>,
    now_ms: i64,
) -> Result<BytesMut, Rejection> {
    let version = call.version();
    let usual_max = (settings.rules.decompressed_size_max / USUAL_DIVISOR).max(INLINE_DECOMPRESSED_BYTES_MAX);
    let usual = move || match validate_up_to(usual_max, &records, &settings, now_ms) {
        Some(valid) => {
            Ok(valid.map_err(Rejection::from).and_then(|valid| convert(records, &valid, &settings, version)))
        }
        None => Err((records, settings)),
    };
    match call.user().compute.run(env, usual).await {
        Ok(checked) => checked,
        Err((records, settings)) => {
            call.user().expansions.run(env, move || check(records, &settings, version, now_ms)).await
        }
    }
}

/// Validates and converts a batch.
fn check(records: Bytes, settings: &TopicSettings, version: i16, now_ms: i64) -> Result<BytesMut, Rejection> {
    let valid = validate_for_produce(&records, &settings.rules, now_ms)?;
    convert(records, &valid, settings, version)
}

/// Converts a valid batch to the timestamps and the codec to store.
pub(super) fn convert(
    records: Bytes,
    valid: &ValidBatch,
    settings: &TopicSettings,
    version: i16,
) -> Result<BytesMut, Rejection> {
    let codec = valid.header.compression().unwrap_or_default();
    if version < ZSTD_SINCE && codec == Compression::Zstd {
        let message = "zstd requires version 7 of Produce";
        return Err(Rejection::new(ErrorCode::UnsupportedCompressionType, message));
    }
    let records = match other_codec(codec, settings) {
        Some(configured) => in_codec(&records, configured, settings.rules.batch_size_max)?,
        None => records,
    };
    // Modifies the batch in place if nothing else uses the buffer, which is usual for large batches.
    let mut batch = records.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    valid.apply(&mut batch);
    Ok(batch)
}

/// Recompresses a valid batch with the topic's codec. `max.message.bytes` also limits the result.
fn in_codec(records: &[u8], configured: TopicCompression, size_max: usize) -> Result<Bytes, Rejection> {
    let recompressed = BatchView::new(records)
        .map_err(RecompressError::from)
        .and_then(|view| recompress(&view, configured.codec, configured.level, size_max));
    recompressed.map(Bytes::from).map_err(|error| match error {
        RecompressError::TooLarge { .. } => Rejection::new(
            ErrorCode::MessageTooLarge,
            "the batch exceeds max.message.bytes after compression with the topic's compression.type",
        ),
        error => {
            tracing::warn!(%error, "cannot compress a batch with the codec of compression.type");
            Rejection::new(ErrorCode::UnknownServerError, "the broker cannot compress the batch")
        }
    })
}

#[cfg(test)]
mod tests {
    use headwater_record::BatchBuilder;

    use super::*;
    use crate::config::{BrokerConfig, Layers};

    #[test]
    fn a_small_batch_that_decompresses_to_a_large_one_is_not_checked_quickly() {
        let config = BrokerConfig::new("/nowhere");
        let layers = Layers { broker: None, cluster: None, fixed: config.values() };
        let settings = TopicSettings::resolve(&config, &layers, None);
        let zeros = |length| {
            let mut builder = BatchBuilder::new(Compression::Zstd);
            builder.append(-1, None, Some(&vec![0; length]), &[]).unwrap();
            builder.finish().unwrap()
        };
        let usual = zeros(100_000);
        let bomb = zeros(100 << 20);
        assert!(bomb.len() < INLINE_COMPRESSED_BYTES_MAX);
        assert!(matches!(validate_quickly(&usual, &settings, 0), Some(Ok(_))));
        assert!(validate_quickly(&bomb, &settings, 0).is_none());
        assert!(check(bomb, &settings, ZSTD_SINCE, 0).is_ok());
    }
}
