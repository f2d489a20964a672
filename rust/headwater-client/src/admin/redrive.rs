//! Sends the dead letters of a share group back to that group.
//!
//! A letter says where its record is, and the leader there makes that record unfinished again. A copy at the end of the
//! topic would also reach all its other readers. The leader remembers which letters it has handled, so this reads the
//! whole dead-letter topic each time and keeps no state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::redrive_share_group::{
    Letter, RedriveShareGroupRequest, RedriveShareGroupResponse,
};
use headwater_record::{RecordView, TopicPartition, Uuid, crc32c};
use serde::Serialize;

use super::{Admin, ConfigResource, Configs, ItemResults};
use crate::client::Destination;
use crate::config::IsolationLevel;
use crate::consumer::FetchedPartition;
use crate::error::ClientError;
use crate::net::Lane;

/// The config of a group that names its dead-letter topic.
pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const LETTER_FETCH_BYTES: i32 = 1 << 20;
/// Less, because the records of letters can be far apart.
const RECORD_FETCH_BYTES: i32 = 64 << 10;
const LETTERS_PER_REQUEST: usize = 1000;

/// What [`Admin::redrive`] did with the letters that no earlier call had handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Redriven {
    /// The records that the group delivers again.
    pub records: i64,
    /// The letters whose records are no longer in their topics.
    pub missing: i64,
    /// The letters that need another call, because their partitions have too many unfinished records.
    pub remaining: i64,
}

/// A letter of the group.
type Found = (Letter, Fingerprint);

/// What a letter and a record are compared by.
struct Fingerprint {
    /// Of the key and the value.
    checksums: [Option<u32>; 2],
    timestamp: i64,
}

impl Fingerprint {
    fn of(record: &RecordView<'_>) -> Self {
        Self { checksums: [record.key.map(crc32c), record.value.map(crc32c)], timestamp: record.timestamp }
    }

    /// Returns whether this dead letter can belong to `record`. If the letter has no copy of the key and the value, the
    /// only possible check is that the record is not newer than the letter.
    fn is_letter_of(&self, record: &Fingerprint) -> bool {
        self.checksums == record.checksums
            || (self.checksums == [None, None] && record.timestamp <= self.timestamp)
    }
}

/// The redrive of one partition of the dead-letter topic.
struct Redrive<'a> {
    admin: &'a Admin,
    group: &'a str,
    /// The partitions in which the group has offsets.
    consumed: &'a BTreeSet<TopicPartition>,
    letters: TopicPartition,
    letter_topic_id: Uuid,
    /// The partitions that have too many unfinished records to take all their letters. Their later letters are not sent
    /// either, so that they do not overtake the remaining ones.
    full: BTreeSet<TopicPartition>,
    outcome: &'a mut Redriven,
}

impl Admin {
    /// Makes a share group deliver the records of its dead letters again, each with all its deliveries. Other readers
    /// of their topics see no change. A letter is sent back once, however often this is called or interrupted.
    ///
    /// # Errors
    /// If the cluster is not Headwater, or there is no such group, or it has no dead-letter topic.
    #[boxed]
    pub async fn redrive(&self, group: &str) -> Result<Redriven, ClientError> {
        let positions = self.group_positions(group.to_owned()).await?;
        let connection = self.client.connection(&Destination::Any, Lane::General).await?;
        if connection.version_of::<RedriveShareGroupRequest>(0).is_err() {
            let node = connection.node().to_owned();
            let feature = "sending dead letters back to one group".into();
            let hint =
                Some("let the workers also subscribe to a topic for retries, and copy the letters into it");
            return Err(ClientError::Unsupported { node, feature, hint });
        }
        if !positions.exists() {
            return Err(ClientError::rejected(ErrorCode::GroupIdNotFound, format!("group {group}")));
        }
        let configs = Configs::read(self, Destination::Any, &ConfigResource::Group(group.to_owned())).await?;
        let Some(name) = configs.value(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty()) else {
            let problem = format!("group `{group}` has no dead-letter topic");
            return Err(ClientError::Misuse(
                problem
                    .with_hint("`headwater group reset` delivers all records from a time or an offset again"),
            ));
        };
        let image = self.client.refresh_metadata(&[name], self.limit()).await?;
        let unknown =
            || Err(ClientError::rejected(ErrorCode::UnknownTopicOrPartition, format!("topic {name}")));
        let topic = image.topics.get(name).cloned().unwrap_or_else(unknown)?;
        let partitions =
            Vec::from_iter(topic.partitions.iter().map(|one| TopicPartition::new(name, one.partition)));
        let consumed = &positions.partitions.into_keys().collect();
        let mut outcome = Redriven::default();
        // The ends are fixed first, so a record that fails again is not sent back again.
        for (letters, offsets) in self.log_ranges(&partitions).await? {
            let mut redrive = Redrive {
                admin: self,
                group,
                consumed,
                letters,
                letter_topic_id: topic.id,
                full: BTreeSet::new(),
                outcome: &mut outcome,
            };
            redrive.run(offsets?).await?;
        }
        Ok(outcome)
    }
}

impl Redrive<'_> {
    async fn run(&mut self, mut offsets: Range<i64>) -> Result<(), ClientError> {
        while !offsets.is_empty() {
            let fetched = self.fetch(&self.letters, offsets.start, LETTER_FETCH_BYTES).await?;
            let mut by_source = BTreeMap::<_, Vec<Found>>::new();
            let mut cursor = fetched.records();
            while let Some(letter) = cursor.next_record()?.filter(|letter| letter.offset < offsets.end) {
                if let Some((source, found)) = parse(&letter, self.group) {
                    by_source.entry(source).or_default().push(found);
                }
            }
            for (source, letters) in &by_source {
                for some in letters.chunks(LETTERS_PER_REQUEST) {
                    self.send_back(source, some).await?;
                }
            }
            offsets.start = fetched.end_offset;
        }
        Ok(())
    }

    /// Reads at least one batch. `offset` must be below a high watermark that was reported before.
    async fn fetch(
        &self,
        name: &TopicPartition,
        offset: i64,
        bytes: i32,
    ) -> Result<FetchedPartition, ClientError> {
        let admin = self.admin;
        let offsets = &BTreeMap::from([(name.clone(), offset)]);
        let attempt = || async move {
            let fetched = only(admin.fetch(offsets, bytes, IsolationLevel::ReadUncommitted).await?, name)?;
            if fetched.end_offset > offset { Ok(fetched) } else { Err(unavailable(name)) }
        };
        admin.client.retrying(admin.limit(), &|| format!("reading {name}"), attempt).await
    }

    async fn send_back(&mut self, source: &TopicPartition, letters: &[Found]) -> Result<(), ClientError> {
        if !self.consumed.contains(source) {
            self.outcome.missing += letters.len() as i64;
        } else if self.full.contains(source) {
            self.outcome.remaining += letters.len() as i64;
        } else {
            let admin = self.admin;
            let letters = self.verify(source, letters).await?;
            let operation = || format!("sending dead letters back to {source}");
            let response =
                admin.client.retrying(admin.limit(), &operation, || self.request(source, &letters)).await?;
            self.outcome.records += response.records;
            self.outcome.missing += response.missing;
            self.outcome.remaining += response.remaining;
            if response.remaining > 0 {
                self.full.insert(source.clone());
            }
        }
        Ok(())
    }

    /// Marks the letters whose records are gone. A topic that was created again has other records at their offsets.
    async fn verify(&self, source: &TopicPartition, letters: &[Found]) -> Result<Vec<Letter>, ClientError> {
        let mut log = only(self.admin.log_ranges(std::slice::from_ref(source)).await?, source)?;
        let wanted = BTreeSet::from_iter(letters.iter().map(|(letter, _)| letter.record_offset));
        let mut records = BTreeMap::new();
        while let Some(&offset) = wanted.range(log.start..).next().filter(|offset| **offset < log.end) {
            let fetched = self.fetch(source, offset, RECORD_FETCH_BYTES).await?;
            let mut cursor = fetched.records();
            while let Some(record) = cursor.next_record()? {
                if wanted.contains(&record.offset) {
                    records.insert(record.offset, Fingerprint::of(&record));
                }
            }
            log.start = fetched.end_offset;
        }
        let marked = letters.iter().map(|(letter, copy)| match records.get(&letter.record_offset) {
            Some(original) if copy.is_letter_of(original) => letter.clone(),
            _ => Letter { record_offset: -1, ..*letter },
        });
        Ok(marked.collect())
    }

    async fn request(
        &self,
        source: &TopicPartition,
        letters: &[Letter],
    ) -> Result<RedriveShareGroupResponse, ClientError> {
        let client = &self.admin.client;
        let partition = source.partition;
        let image = client.refresh_metadata(&[&*source.topic], self.admin.limit()).await?;
        let found =
            image.topic(&source.topic).map(|topic| topic.id).zip(image.leader(&source.topic, partition));
        let (topic_id, leader) = found.ok_or_else(|| unavailable(source))?;
        let request = RedriveShareGroupRequest {
            group_id: self.group.into(),
            topic_id,
            partition,
            letter_topic_id: self.letter_topic_id,
            letter_partition: self.letters.partition,
            letters: letters.to_vec(),
        };
        let response = client.send(&Destination::Node(leader), request).await?;
        let subject = || format!("{source} in group {}", self.group);
        ClientError::check_with(response.error_code, response.error_message.as_deref(), subject)?;
        Ok(response)
    }
}

/// Returns the partition of a letter's record, unless it is not a letter of this group (KIP-1191).
fn parse(letter: &RecordView<'_>, group: &str) -> Option<(TopicPartition, Found)> {
    let header = |name: &str| {
        let found = letter
            .headers
            .iter()
            .find(|header| header.key.strip_prefix(b"__dlq.errors.") == Some(name.as_bytes()));
        str::from_utf8(found?.value?).ok()
    };
    let source = TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?);
    let offsets = Letter { letter_offset: letter.offset, record_offset: header("offset")?.parse().ok()? };
    (header("group")? == group).then(|| (source, (offsets, Fingerprint::of(letter))))
}

fn only<T>(mut results: ItemResults<TopicPartition, T>, name: &TopicPartition) -> Result<T, ClientError> {
    results.remove(name).ok_or_else(|| unavailable(name))?
}

fn unavailable(name: &TopicPartition) -> ClientError {
    ClientError::rejected(ErrorCode::LeaderNotAvailable, name.to_string())
}
