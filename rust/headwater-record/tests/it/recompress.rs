//! Converting batches to another codec.

use headwater_record::*;
use proptest::prelude::*;

use crate::model::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn only_the_codec_changes(
        records in records_strategy(),
        from in codec_strategy(),
        to in codec_strategy(),
        is_transactional in any::<bool>(),
        horizon in proptest::option::of(0i64..1_000_000),
    ) {
        let mut builder = BatchBuilder::new(from);
        builder.set_producer(7, 3, 40);
        builder.set_transactional(is_transactional);
        builder.set_leader_epoch(5);
        builder.set_base_offset(100);
        append(&mut builder, &records);
        let mut batch = builder.finish().unwrap().to_vec();
        if let Some(horizon) = horizon {
            patch::set_delete_horizon(&mut batch, horizon);
        }
        let before = BatchView::new(&batch).unwrap();
        let other = recompress(&before, to, None, LIMIT).unwrap();
        prop_assert_eq!(read(&other).unwrap(), read(&batch).unwrap());
        let after = *BatchView::new(&other).unwrap().header();
        prop_assert_eq!(after.compression(), Ok(to));
        let attributes = after.attributes;
        let batch_length = after.batch_length;
        let crc = after.crc;
        prop_assert_eq!(after, BatchHeader { attributes, batch_length, crc, ..*before.header() });
        prop_assert_eq!(after.is_transactional(), is_transactional);
        prop_assert_eq!(after.delete_horizon_ms(), horizon);
    }
}

#[test]
fn a_batch_above_the_size_limit_is_rejected() {
    let records = vec![one(&"x".repeat(1_000_000)); 10];
    let limit = 200;
    for from in Compression::ALL {
        let batch = build(from, &records);
        let view = BatchView::new(&batch).unwrap();
        for codec in Compression::ALL {
            let done = recompress(&view, codec, None, limit);
            assert_eq!(done, Err(RecompressError::TooLarge { codec, limit }), "{from} to {codec}");
        }
    }
}

#[test]
fn the_level_is_passed_to_the_codec() {
    let records: Vec<Record> =
        (0u32..5_000).map(|number| one(&format!("{} ", number.wrapping_mul(2_654_435_761) >> 18))).collect();
    for from in [Compression::None, Compression::Lz4] {
        let batch = build(from, &records);
        let view = BatchView::new(&batch).unwrap();
        for codec in [Compression::Gzip, Compression::Zstd] {
            let size = |level| recompress(&view, codec, Some(level), LIMIT).unwrap().len();
            assert!(size(9) < size(1), "{from} to {codec}");
        }
    }
}
