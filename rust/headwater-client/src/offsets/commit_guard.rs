//! Keeps the offsets of a deleted topic from being committed for a new topic with its name.
//!
//! A commit names its topics by the ids that they had when they were read, so the coordinator rejects a deleted one. If
//! the coordinator only takes names, or has rejected an id, each attempt first compares the ids with new metadata. With
//! names, a topic can still be recreated between that check and the commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::ErrorCode;
use headwater_record::{TopicPartition, Uuid};

use super::OffsetAndMetadata;
use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::Scope;

/// The id of the topic that each partition was read from, where it is known.
pub(crate) type TopicIds = BTreeMap<TopicPartition, Uuid>;
type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// Prepares the attempts of one commit.
pub(crate) struct CommitGuard<'a> {
    offsets: &'a Offsets,
    topic_ids: &'a TopicIds,
    /// Whether the coordinator has rejected an id. It also does that if it does not know a new topic yet.
    was_rejected: AtomicBool,
}

/// What one attempt sends.
#[derive(Default)]
pub(crate) struct Commit {
    pub(crate) offsets: Offsets,
    /// The ids of all its topics; empty if it uses their names.
    ids: BTreeMap<Arc<str>, Uuid>,
    /// Why some offsets are left out.
    pub(crate) error: Option<ClientError>,
}

impl<'a> CommitGuard<'a> {
    pub(crate) fn new(offsets: &'a Offsets, topic_ids: &'a TopicIds) -> Self {
        Self { offsets, topic_ids, was_rejected: AtomicBool::new(false) }
    }

    /// Returns the next attempt. `takes_ids` says whether the coordinator accepts topic ids.
    pub(crate) async fn prepare(&self, client: &Client, takes_ids: bool) -> Result<Commit, ClientError> {
        if !self.offsets.keys().any(|name| self.topic_ids.contains_key(name)) {
            return Ok(Commit::by_name(self.offsets));
        }
        if takes_ids
            && !self.was_rejected.load(Ordering::Relaxed)
            && let Some(ids) = self.one_id_per_topic()
        {
            return Ok(Commit { ids, ..Commit::by_name(self.offsets) });
        }
        let mut commit = self.compare_with_metadata(client).await?;
        if !takes_ids || commit.ids.values().any(|id| id.is_zero()) {
            commit.ids.clear();
        }
        if commit.error.is_some() {
            client.request_refresh();
        }
        Ok(commit)
    }

    /// Records why an attempt has failed.
    pub(crate) fn failed(&self, error: &ClientError) {
        if error.is(ErrorCode::UnknownTopicId) {
            self.was_rejected.store(true, Ordering::Relaxed);
        }
    }

    fn one_id_per_topic(&self) -> Option<BTreeMap<Arc<str>, Uuid>> {
        let mut ids = BTreeMap::new();
        for name in self.offsets.keys() {
            let id = *self.topic_ids.get(name).filter(|id| !id.is_zero())?;
            if *ids.entry(Arc::clone(&name.topic)).or_insert(id) != id {
                return None;
            }
        }
        Some(ids)
    }

    async fn compare_with_metadata(&self, client: &Client) -> Result<Commit, ClientError> {
        let scope = Scope::Topics(self.offsets.keys().map(|name| Arc::clone(&name.topic)).collect());
        let answer = client.request_metadata(&scope, false).await?;
        let existing = answer
            .topics
            .iter()
            .filter(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code());
        let current: BTreeMap<&str, Uuid> =
            existing.filter_map(|topic| Some((topic.name.as_deref()?, topic.topic_id))).collect();
        let mut commit = Commit::default();
        for (name, committed) in self.offsets {
            let Some(&id) = current.get(&*name.topic) else {
                let error =
                    ClientError::rejected(ErrorCode::UnknownTopicOrPartition, format!("commit of {name}"));
                commit.error.get_or_insert(error);
                continue;
            };
            let is_recreated = !id.is_zero() && self.topic_ids.get(name).is_some_and(|read| *read != id);
            // Offset 0 skips no record in any topic.
            if is_recreated && committed.offset > 0 {
                let topic = Arc::clone(&name.topic);
                let partition = name.partition;
                commit.error =
                    Some(ClientError::TopicRecreated { topic, partition, offset: committed.offset });
            } else {
                commit.offsets.insert(name.clone(), committed.clone());
                commit.ids.insert(Arc::clone(&name.topic), id);
            }
        }
        Ok(commit)
    }
}

impl Commit {
    /// Creates a commit for whichever topics have these names.
    pub(crate) fn by_name(offsets: &Offsets) -> Self {
        Self { offsets: offsets.clone(), ..Self::default() }
    }

    pub(crate) fn has_ids(&self) -> bool {
        !self.ids.is_empty()
    }

    pub(crate) fn id_of(&self, topic: &str) -> Uuid {
        self.ids.get(topic).copied().unwrap_or_default()
    }

    /// Returns the name of a topic in the response, which has either its name or its id.
    pub(crate) fn name_of(&self, name: &str, id: Uuid) -> Arc<str> {
        match self.ids.iter().find(|(_, own)| **own == id) {
            Some((name, _)) => Arc::clone(name),
            None => name.into(),
        }
    }
}
