//! Keeps the footer of a Parquet file readable for older libraries.
//!
//! The Parquet library declares IEEE 754's total order for each float column, and has no option to do otherwise. Polars
//! 1.35 and deltalake 1.0 reject a file with this order. We write no statistics for floats, so their order has no
//! effect, and we replace it with the default order, which has the same size.

/// A column's order in Thrift's compact protocol: the union's field 1 or 2, which is an empty struct.
const TYPE_ORDER: [u8; 3] = [0x1C, 0, 0];
const TOTAL_ORDER: [u8; 3] = [0x2C, 0, 0];
/// The list of orders is the footer's last field. The footer's end, its length and `PAR1` follow.
const BYTES_AFTER_ORDERS: usize = 1 + 4 + 4;

/// Returns how many bytes at the end of a file [`use_type_order`] needs.
pub(super) fn tail_size(columns: usize) -> usize {
    columns * TYPE_ORDER.len() + BYTES_AFTER_ORDERS
}

/// Gives all columns the default order. `tail` is the end of a finished file.
pub(super) fn use_type_order(tail: &mut [u8]) {
    let end = tail.len().saturating_sub(BYTES_AFTER_ORDERS);
    for order in tail[..end].rchunks_exact_mut(TYPE_ORDER.len()) {
        // The header of the list never ends with a zero, so it ends the loop.
        if *order != TYPE_ORDER && *order != TOTAL_ORDER {
            return;
        }
        order.copy_from_slice(&TYPE_ORDER);
    }
}
