//! Inference.
pub use crate::sources::OpenSources;
pub use crate::tables::inference::{InferError, first_record_type};
