//! Shows the position of a backup in a group, and makes retention wait for that group.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use headwater_bucket::is_remote;
use headwater_client::Admin;
use headwater_client::admin::{ReaderGroup, StoredOffsets};
use headwater_error::Explain;

use super::{BackupOptions, Run};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::source::SourceTopic;

/// Returns the group that the options ask for, if any.
pub(super) fn open(
    admin: &Admin,
    location: &str,
    options: &BackupOptions,
    job: &Job,
) -> Result<Option<ReaderGroup>> {
    let name = match &options.group {
        Some(name) => name.clone(),
        None if options.holds_retention => ReaderGroup::default_name("backup", &normalized(location)),
        None => return Ok(None),
    };
    if let Some(problem) = ReaderGroup::problem_with_name(&name, options.holds_retention) {
        return Err(Error::Invalid(format!("`--group` {problem}").explain().mentions("group", None)));
    }
    Ok(Some(ReaderGroup::new(job.env(), admin, &name)))
}

/// Returns the same text for `backup`, `./backup/` and its absolute path.
fn normalized(location: &str) -> String {
    match std::path::absolute(Path::new(location)) {
        Ok(path) if !is_remote(location) => PathBuf::from_iter(path.components()).display().to_string(),
        _ => location.trim_end_matches('/').to_owned(),
    }
}

impl Run<'_> {
    pub(super) async fn hold_retention(&self, topics: &[SourceTopic]) {
        let Some(group) = &self.group else { return };
        if !self.options.holds_retention {
            return;
        }
        let ids = BTreeMap::from_iter(topics.iter().map(|topic| (topic.name.clone(), topic.id)));
        for warning in group.hold_retention(&ids, self.options.topics.has_patterns()).await {
            self.job.warn(warning);
        }
    }

    /// Commits the ends of the last manifest.
    pub(super) async fn commit_to_group(&self, ends_round: bool) {
        let Some(group) = &self.group else { return };
        let mut stored = BTreeMap::new();
        for (id, topic) in &self.writer.state().topics {
            if topic.deleted_ms.is_none() && self.options.topics.matches(&topic.name) {
                let offsets = (0..).zip(topic.partitions.iter().map(|partition| partition.end)).collect();
                stored.insert(topic.name.clone(), StoredOffsets { topic_id: *id, offsets });
            }
        }
        if let Some(warning) = group.commit(&stored, ends_round && !self.job.follows()).await {
            self.job.warn(warning);
        }
    }
}
