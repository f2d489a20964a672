//! Single values, without a schema: JSON text, numbers, times, and the decoded values of binary formats.

pub(crate) mod datum;
pub(crate) mod decimal;
pub(crate) mod encoding;
pub(crate) mod filter;
pub(crate) mod iso_times;
pub(crate) mod json;
pub(crate) mod limit;
pub(crate) mod missing;
pub(crate) mod numbers;
pub(crate) mod scalar;
pub(crate) mod search;
pub(crate) mod stored;
pub(crate) mod text_search;
pub(crate) mod time_zone;
pub(crate) mod times;
pub(crate) mod variant;
pub(crate) mod vectors;
