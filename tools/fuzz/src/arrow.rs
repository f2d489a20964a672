//! Decodes record batches to Arrow, and expects an error or valid columns.

use std::sync::Arc;

use arrow_array::Array;
use bytes::Bytes;
use headwater_arrow::sources::{AbortedTransaction, RawBatches};
use headwater_arrow::{BatchLimits, BytesLayout, Decoder, Filled, Projection};

use crate::{Feed, checksums};

/// Input: flags and limits, then record batches.
pub fn arrow_decode(input: &[u8]) {
    let mut feed = Feed::new(input);
    let flags = feed.u8();
    let rows = 1 + usize::from(feed.u8());
    let start = i64::from(feed.u16());
    let mut bytes = feed.rest().to_vec();
    if flags & 1 != 0 {
        checksums::fix_batches(&mut bytes);
    }
    let layout = if flags & 2 != 0 { BytesLayout::View } else { BytesLayout::Binary };
    let limits = BatchLimits { rows, bytes: 1 << 12, decompressed: 1 << 20 };
    let mut decoder = Decoder::new(Projection::all(layout), limits);
    let aborted = AbortedTransaction { producer_id: 1, first_offset: start };
    let raw = RawBatches {
        bytes: Bytes::from(bytes),
        verified: flags & 4 != 0,
        aborted: if flags & 8 != 0 { vec![aborted] } else { Vec::new() },
        ..RawBatches::default()
    };
    decoder.begin(&Arc::from("t"), 0, raw, start..i64::MAX);
    loop {
        let filled = decoder.fill();
        let Ok(filled) = filled else { return };
        let batch = decoder.take().expect("columns of equal length");
        assert!(batch.num_rows() <= rows, "{} rows exceed the limit of {rows}", batch.num_rows());
        for column in batch.columns() {
            column.to_data().validate_full().expect("a valid column");
        }
        if filled == Filled::UsedUp {
            return;
        }
    }
}
