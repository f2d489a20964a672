//! The draft: the image as it will be once the decisions made so far are committed.
//!
//! The decisions in one raft entry are made one after the other, each based on the results of those before it. The
//! draft is dropped after the entry: the state machine replays the committed records on the published image.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_record::Uuid;

use crate::decide::configs::ConfigPolicy;
use crate::error::ProposeError;
use crate::image::MetadataImage;
use crate::records::MetadataRecord;

/// Number of records after which no further operation is added to an entry. A single operation may exceed it.
const DRAFT_RECORDS_MAX: usize = 10_000;

/// Generates ids for new topics.
pub(crate) type IdSource = Arc<dyn Fn() -> Uuid + Send + Sync>;

/// The records of the next raft entry, and the image that results from them.
pub(crate) struct Draft {
    image: MetadataImage,
    records: Vec<MetadataRecord>,
    defect: Option<ProposeError>,
    policy: Arc<dyn ConfigPolicy>,
    new_id: IdSource,
    silent: BTreeSet<i32>,
}

impl Draft {
    /// Creates an empty draft. `silent` are the brokers that do not answer.
    pub(crate) fn new(
        image: &MetadataImage,
        policy: Arc<dyn ConfigPolicy>,
        new_id: IdSource,
        silent: BTreeSet<i32>,
    ) -> Draft {
        let mut image = image.clone();
        // Assume that the next entry will carry the records; the state machine uses the actual index.
        image.index += 1;
        Draft { image, records: Vec::new(), defect: None, policy, new_id, silent }
    }

    pub(crate) fn image(&self) -> &MetadataImage {
        &self.image
    }

    pub(crate) fn policy(&self) -> &dyn ConfigPolicy {
        self.policy.as_ref()
    }

    pub(crate) fn new_id(&self) -> Uuid {
        (self.new_id)()
    }

    pub(crate) fn silent(&self) -> &BTreeSet<i32> {
        &self.silent
    }

    /// Returns a separate draft, for operations that are only validated.
    pub(crate) fn scratch(&self) -> Draft {
        Draft {
            image: self.image.clone(),
            records: Vec::new(),
            defect: None,
            policy: self.policy.clone(),
            new_id: self.new_id.clone(),
            silent: self.silent.clone(),
        }
    }

    /// Adds a decision. If its records cannot be replayed, its manager has a bug: the draft remembers the error, and
    /// nothing in it is ever proposed.
    pub(crate) fn take(&mut self, records: Vec<MetadataRecord>) {
        for record in &records {
            if let Err(error) = self.image.replay(record, self.image.index) {
                self.defect.get_or_insert(error.into());
                return;
            }
        }
        self.records.extend(records);
    }

    /// Returns the number of records.
    pub(crate) fn record_count(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.records.len() < DRAFT_RECORDS_MAX && self.defect.is_none()
    }

    /// Returns the records to propose.
    pub(crate) fn finish(self) -> Result<Vec<MetadataRecord>, ProposeError> {
        match self.defect {
            Some(defect) => Err(defect),
            None => Ok(self.records),
        }
    }
}
