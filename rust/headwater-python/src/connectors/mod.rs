//! The loops of `headwater.connect` that visit each record or row. The stub documents them.

pub(crate) mod columns;
pub(crate) mod fingerprints;
pub(crate) mod places;
pub(crate) mod queues;
pub(crate) mod spelling;
