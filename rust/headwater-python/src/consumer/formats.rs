//! The formats that `poll_arrow` has recognized. The first values that it gets of a topic decide.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_arrow::{BatchLimits, Choices, DecodeError, Recognized, Recognizer, TableOptions, sample_poll};
use headwater_client::FetchedPartition;
use headwater_env::sync::Mutex;
use headwater_error::Explanation;

/// The first poll of a consumer takes this many records as its sample, even if the caller wants fewer.
pub(super) const SAMPLE_RECORDS: usize = 1000;

/// How to decode a poll.
pub(super) struct Resolved {
    /// The options that read its first topic.
    pub(super) table: TableOptions,
    /// How many partitions at its start they fit. The others need other columns, so they belong into a later batch.
    pub(super) partitions: usize,
    /// False while the options are only a default, because no record has had a value.
    pub(super) is_final: bool,
    /// Whether this poll has recognized a topic.
    pub(super) is_new: bool,
}

/// Why the format of a topic is not known.
pub(super) enum RecognitionError {
    Decode(DecodeError),
    Ambiguous(Explanation),
}

/// Shared by a consumer and the threads that decode its polls.
#[derive(Clone, Default)]
pub(super) struct TopicFormats(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    /// The options that the other fields belong to.
    choices: Option<Choices>,
    by_topic: HashMap<Arc<str>, Recognized>,
    /// The format of the last records. An empty poll has the same columns.
    last: Option<Recognized>,
}

impl TopicFormats {
    /// Returns whether the next records are the first ones, and decide whether values are decoded, or wrapped.
    pub(super) fn needs_sample(&self, table: &TableOptions) -> bool {
        let known = self.0.lock();
        let is_new = |choices| known.choices != Some(choices) || known.last.is_none();
        table
            .open_choices()
            .is_some_and(|choices| (choices.allow_bytes() || choices.may_wrap) && is_new(choices))
    }

    /// Recognizes the topics of a poll that are not known yet. Blocking.
    pub(super) fn resolve(
        &self,
        table: TableOptions,
        limits: BatchLimits,
        fetched: &[FetchedPartition],
    ) -> Result<Resolved, RecognitionError> {
        let Some(choices) = table.open_choices() else {
            return Ok(Resolved { table, partitions: fetched.len(), is_final: true, is_new: false });
        };
        {
            let mut known = self.0.lock();
            if known.choices != Some(choices) {
                *known = Known { choices: Some(choices), ..Known::default() };
            }
        }
        let topics_before = self.0.lock().by_topic.len();
        let mut first = None;
        let mut count = 0;
        for partitions in fetched.chunk_by(|one, next| one.topic == next.topic) {
            let own = self.of_topic(&partitions[0].topic, &table, choices, limits, fetched)?;
            let first = first.get_or_insert_with(|| own.clone());
            if (own.format, own.envelope, own.wraps_values)
                != (first.format, first.envelope, first.wraps_values)
            {
                break;
            }
            count += partitions.len();
        }
        let mut known = self.0.lock();
        if first.is_some() {
            known.last = first;
        }
        let table = match &known.last {
            Some(recognized) => table.recognized(recognized),
            None => table,
        };
        let is_final = fetched.first().is_some_and(|first| known.by_topic.contains_key(&first.topic));
        Ok(Resolved { table, partitions: count, is_final, is_new: known.by_topic.len() > topics_before })
    }

    fn of_topic(
        &self,
        topic: &Arc<str>,
        table: &TableOptions,
        choices: Choices,
        limits: BatchLimits,
        fetched: &[FetchedPartition],
    ) -> Result<Recognized, RecognitionError> {
        if let Some(known) = self.0.lock().by_topic.get(topic) {
            return Ok(known.clone());
        }
        let mut recognizer = Recognizer::new(&table.decoding, choices).of_topic(topic);
        let own = fetched.iter().filter(|partition| partition.topic == *topic).cloned();
        sample_poll(&mut recognizer, limits, own).map_err(RecognitionError::Decode)?;
        let recognized =
            recognizer.finish().map_err(|ambiguity| RecognitionError::Ambiguous(ambiguity.explain(topic)))?;
        // Do not remember a format from a sample of only tombstones, which have no value to recognize.
        if !recognizer.is_empty() {
            self.0.lock().by_topic.insert(Arc::clone(topic), recognized.clone());
        }
        Ok(recognized)
    }
}
