//! What a [`super::table::Table`] needs from the program that uses it.

use std::sync::Arc;

use headwater_env::Env;

use super::error::ScanError;
use super::inference_cache::{InferenceCache, SourceId};
use super::progress::{Activity, Progress};
use crate::interrupt::Interrupt;
use crate::sources::Source;
use crate::tables::value_schema::ValueSchema;

/// Whether opening a topic refreshes its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metadata {
    /// Ask the cluster.
    Current,
    /// Use the cached metadata. A read notices if the topic has changed.
    Known,
}

/// Opens sources, and talks to the user. All methods may block, and report their errors as [`ScanError::Host`].
pub trait Host: Send + Sync {
    /// Opens a topic for one pass. A data directory is locked as long as its source exists.
    fn open(&self, topic: &str, metadata: Metadata) -> Result<Source, ScanError>;

    /// Returns the cache of inferences, and the id that the sources of this host have in it.
    fn inference_cache(&self) -> Result<(InferenceCache, SourceId), ScanError>;

    /// Returns the environment, for its clock.
    fn env(&self) -> Result<Env, ScanError>;

    /// Returns the interrupt for a pass. It may show `progress` when it is checked, and is dropped at the end.
    fn watch(&self, topic: &str, activity: Activity, progress: Progress) -> Arc<dyn Interrupt>;

    /// Tells the user what was guessed.
    fn note(&self, text: &str) -> Result<(), ScanError>;

    /// Shows the user the format of a topic if it was recognized, and its fields if they were inferred.
    fn note_topic(
        &self,
        topic: &str,
        format: Option<&str>,
        fields: Option<&ValueSchema>,
    ) -> Result<(), ScanError>;

    /// Issues a warning for each sentence.
    fn warn(&self, warnings: &[String]) -> Result<(), ScanError>;
}
