//! Dead letters (KIP-1191): a record in another topic for each record that is rejected or has used up its deliveries.
//!
//! The state *archiving* is stored first, then the letter is committed, and then the record is finished. So a crash can
//! duplicate a letter, but not lose it. Unlike Kafka, the broker never gives up on a letter.

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{NewTopic, TopicImage};
use headwater_coordinator::share::{Cause, DeadLetter};
use headwater_env::time::Backoff;
use headwater_log::{Isolation, Origin, ReadError};
use headwater_mirror::MirrorState;
use headwater_record::{
    BatchBuilder, BatchView, Compression, DecompressBuffer, RecordHeader, RecordView, validate_for_produce,
};
use tokio::sync::Notify;

use super::remote::{Answer, Message};
use super::{PartitionId, Queue, Shares};
use crate::budgets::User;
use crate::partition::Acks;
use crate::peers::Purpose;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limits of one batch of letters. The first letter may be as large as the topic allows.
const LETTERS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Records are not copied from a batch that decompresses to more than this.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// A record with more headers than this is not copied.
const HEADERS_MAX: usize = 10_000;

const ENABLE: &str = "errors.deadletterqueue.group.enable";

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// Writes the dead letters of a queue whenever `has_letters` is notified.
pub(super) async fn write(shares: &Shares, queue: &Arc<Queue>, has_letters: &Notify) {
    let mut backoff = BACKOFF;
    loop {
        let due = queue
            .change(|records, _| (records.dead_letters().take(LETTERS_MAX).collect(), records.version()));
        let (letters, version): (Vec<DeadLetter>, u64) = due.unwrap_or_default();
        if letters.is_empty() {
            has_letters.notified().await;
            continue;
        }
        if queue.stored(version).await.is_err() {
            return;
        }
        match Box::pin(shares.send_dead_letters(queue, letters.clone())).await {
            Ok(written) => {
                backoff.reset();
                let finished = &letters[..written.unwrap_or(letters.len())];
                queue
                    .free(|records, now_ms| records.finish_dead_letters(now_ms, finished, written.is_some()));
                queue.flush();
            }
            Err(error) => {
                shares.metrics.dead_letter_failures.inc();
                if backoff.is_at_max() {
                    tracing::warn!(group = &*queue.group_id, %error, "cannot write dead letters, retrying");
                }
                backoff.sleep().await;
            }
        }
    }
}

impl Shares {
    /// Commits the first letters as one batch, and returns their number; `None` if the group no longer wants them.
    async fn send_dead_letters(
        &self,
        queue: &Arc<Queue>,
        letters: Vec<DeadLetter>,
    ) -> Result<Option<usize>, String> {
        let settings = self.settings(&queue.group_id);
        let Some(name) = &settings.dead_letter_topic else { return Ok(None) };
        let topic = self.dead_letter_topic(name, &queue.user).await?;
        let env = &self.context.env;
        let is_copy = settings.copies_dead_letters;
        let topic_settings =
            self.context.config.topic_settings(&self.context.cluster.controller.image(), name);
        let bytes_max = topic_settings.rules.batch_size_max;
        let builder = BatchBuilder::new(Compression::None);
        let mut batch = Letters { queue: queue.clone(), now_ms: env.wall_ms(), bytes_max, builder };
        let build = move || {
            if is_copy {
                batch.add_copies(&letters)?;
            } else {
                batch.add_all(&letters, "")?;
            }
            let count = batch.builder.record_count() as usize;
            batch.builder.finish().map(|bytes| (count, Vec::from(bytes))).map_err(text)
        };
        let threads = if is_copy { &queue.user.expansions } else { &queue.user.compute };
        let (count, batch) = threads.run(env, build).await?;
        let index = queue.id().1 % topic.partitions.len().max(1) as i32;
        let leader = topic.partition(index).map_or(-1, |partition| partition.leader);
        let message = Message::DeadLetters { id: (topic.id, index), batch };
        match self.send(leader, Purpose::DeadLetters, message).await {
            Answer::Committed => {
                self.metrics.dead_letters.inc_by(count as u64);
            }
            Answer::Failed(_, reason) => return Err(format!("topic `{name}`: {reason}")),
            _ => return Err(format!("unexpected answer from node {leader}")),
        }
        Ok(Some(count))
    }

    /// Returns the topic if it takes dead letters. Creates it at the expense of `user` if the broker may.
    async fn dead_letter_topic(&self, name: &str, user: &User) -> Result<Arc<TopicImage>, String> {
        let config = &self.context.config;
        let controller = &self.context.cluster.controller;
        let mut image = controller.image();
        config.accepts_dead_letters(&image, name)?;
        if image.topics.by_name(name).is_none() && config.creates_dead_letter_topics(&image) {
            let configs = [(ENABLE.to_owned(), Some("true".to_owned()))].into_iter().collect();
            let replicas = i16::try_from(config.int("default.replication.factor")).unwrap_or(i16::MAX);
            let topic = NewTopic { configs, ..NewTopic::new(name, config.int("num.partitions"), replicas) };
            self.topic_ledger.pay_topic(user, &topic).map_err(text)?;
            if let Some(Err(error)) = controller.create_topics(vec![topic], false).await.into_iter().next() {
                return Err(format!("cannot create topic `{name}`: {error}"));
            }
            image = controller.image();
        }
        let topic = image.topics.by_name(name).cloned();
        topic.ok_or_else(|| format!("topic `{name}` does not exist; create it with `{ENABLE}=true`"))
    }

    /// Appends a batch to a partition that this broker leads, and waits until it is committed.
    pub(super) async fn append_dead_letters(
        &self,
        (topic_id, index): PartitionId,
        mut batch: Vec<u8>,
    ) -> Result<(), String> {
        let partition = {
            let table = self.context.partitions.table();
            let topic = table.find_id(topic_id).map_err(text)?;
            topic.partition(index).map_err(text)?.clone()
        };
        let now_ms = self.context.env.wall_ms();
        let valid = validate_for_produce(&batch, &partition.settings().rules, now_ms).map_err(text)?;
        valid.apply(&mut batch);
        let (epoch, mirror) = self.context.partitions.epoch_and_mirror(&partition);
        if mirror.is_some_and(|mirror| mirror.state != MirrorState::Promoted) {
            return Err(format!("topic `{}` is read-only", partition.id().topic));
        }
        let appended = partition.append_in(epoch, batch, Origin::Client, Acks::All, now_ms).map_err(text)?;
        let committed =
            tokio::time::timeout(COMMIT_TIMEOUT, partition.committed(epoch, appended.last_offset + 1)).await;
        committed.map_err(|_| "the records were not committed in time")?.map_err(text)
    }
}

/// A batch of dead letters that is being built. It takes letters in order until it is full, and always at least one.
struct Letters {
    queue: Arc<Queue>,
    now_ms: i64,
    bytes_max: usize,
    builder: BatchBuilder,
}

impl Letters {
    fn add_all(&mut self, letters: &[DeadLetter], note: &str) -> Result<(), String> {
        for letter in letters {
            if !self.add(letter, None, note)? {
                break;
            }
        }
        Ok(())
    }

    /// Adds the letters whose records are in the same batch as the first, with the data of these records.
    fn add_copies(&mut self, letters: &[DeadLetter]) -> Result<(), String> {
        const REMOVED: &str = "; the record was removed before it could be copied";
        let below = |end: i64| &letters[..letters.partition_point(|letter| letter.offset < end).max(1)];
        let first = letters[0].offset;
        let mut bytes = Vec::new();
        let mut buffer = DecompressBuffer::new();
        match self.queue.partition.read(first, 0, true, Isolation::LogEnd) {
            Err(ReadError::OffsetOutOfRange { log_start, .. }) => {
                return self.add_all(below(log_start), REMOVED);
            }
            Ok(slice) if slice.is_empty() => return self.add_all(below(first), REMOVED),
            outcome => outcome.map_err(text)?.read_into(&mut bytes).map_err(text)?,
        }
        let batch = BatchView::new(&bytes).map_err(text)?;
        batch.verify_crc().map_err(text)?;
        let letters = below(batch.header().next_offset());
        let mut records = match batch.records(&mut buffer, DECOMPRESSED_BYTES_MAX) {
            Ok(records) => records.map_while(Result::ok).peekable(),
            Err(error) => return self.add_all(letters, &format!("; the record cannot be copied: {error}")),
        };
        for letter in letters {
            while records.next_if(|record| record.offset < letter.offset).is_some() {}
            let record = records.next_if(|record| record.offset == letter.offset);
            if !self.add(letter, record.as_ref(), if record.is_some() { "" } else { REMOVED })? {
                break;
            }
        }
        Ok(())
    }

    /// Adds a letter whose message ends with `note`. Returns false if it must wait for the next batch.
    fn add(
        &mut self,
        letter: &DeadLetter,
        original: Option<&RecordView<'_>>,
        note: &str,
    ) -> Result<bool, String> {
        if original.is_some_and(|record| record.headers.len() > HEADERS_MAX) {
            return self.add(letter, None, "; the record has too many headers to be copied");
        }
        let source = self.queue.partition.id();
        let cause = match letter.cause {
            Cause::Rejected => "rejected by the consumer",
            Cause::DeliveryLimit => "the delivery limit was reached",
        };
        let context = [
            ("__dlq.errors.topic", source.topic.to_string()),
            ("__dlq.errors.partition", source.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.queue.group_id.to_string()),
            ("__dlq.errors.delivery.count", letter.delivery_count.to_string()),
            ("__dlq.errors.message", format!("{cause}{note}")),
        ];
        let own = original.iter().flat_map(|record| record.headers.iter());
        let own = own.filter(|header| !header.key.starts_with(b"__dlq.errors."));
        let mut headers: Vec<_> =
            own.map(|header| RecordHeader { key: header.key, value: header.value }).collect();
        headers.extend(
            context
                .iter()
                .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) }),
        );
        let (key, value) = original.map_or((None, None), |record| (record.key, record.value));
        let size = self.builder.uncompressed_size() + BatchBuilder::record_size_max(key, value, &headers);
        if !self.builder.is_empty() && size > self.bytes_max.min(BATCH_BYTES_MAX) {
            return Ok(false);
        }
        if original.is_some() && size > self.bytes_max {
            return self.add(letter, None, "; the record is too large for `max.message.bytes` of this topic");
        }
        self.builder.append(self.now_ms, key, value, &headers).map(|_| true).map_err(text)
    }
}
