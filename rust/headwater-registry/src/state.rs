//! The content of a registry, replayed from its records.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use headwater_schema::{Schema, parse_json};
use imbl::{OrdMap, Vector};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::TOPIC;
use crate::error::{Code, Result};
use crate::imports::Imports;
use crate::records::{Content, Key, Marker, SERIES, Version};
use crate::series::Series;

/// How many of the newest markers are kept for their writers.
const MARKERS_MAX: usize = 1024;
/// The [`weight`] of all records from which on no version is added. A topic with twice as much is not read.
pub(crate) const STATE_BYTES_MAX: usize = 256 << 20;
/// The same for the records of one principal, and their number.
pub(crate) const USER_BYTES_MAX: usize = 16 << 20;
pub(crate) const USER_RECORDS_MAX: usize = 5000;

/// Settings by subject; `None` is the whole registry.
pub(crate) type Settings = OrdMap<Option<String>, Map<String, Value>>;

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct State {
    versions: OrdMap<(String, i32), Arc<Version>>,
    pub(crate) configs: Settings,
    pub(crate) modes: Settings,
    pub(crate) max_id: i32,
    pub(crate) series: Option<Series>,
    /// A hash of all replayed records.
    pub(crate) digest: u64,
    pub(crate) markers: Vector<Marker>,
    /// Whether another registry wrote the last valid record.
    pub(crate) is_foreign: bool,
    /// The weight and the owner of the newest record of each key, and the sum of the weights.
    sizes: OrdMap<Vec<u8>, (usize, String)>,
    pub(crate) bytes: usize,
    /// The number and the weight of the records of each owner.
    pub(crate) usage: OrdMap<String, (usize, usize)>,
}

/// Estimates the bytes of memory for a value. Small objects need far more than their text.
pub(crate) fn weight(value: &Value) -> usize {
    const TREE_NODE_BYTES: usize = 640;
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(weight).sum(),
            Value::Object(members) => {
                let member = |(name, value): (&String, _)| size_of::<String>() + name.len() + weight(value);
                TREE_NODE_BYTES + members.iter().map(member).sum::<usize>()
            }
            _ => 0,
        }
}

impl State {
    /// Applies a record. An invalid one is skipped with a warning, because it would otherwise block all schemas.
    pub(crate) fn replay(
        &mut self,
        offset: Option<i64>,
        owner: Option<&str>,
        key: &[u8],
        value: Option<&[u8]>,
    ) {
        let mut hasher = DefaultHasher::new();
        (self.digest, key, value).hash(&mut hasher);
        self.digest = hasher.finish();
        let mut apply = || {
            let value = match value {
                Some(value) if !value.is_empty() => parse_json(value)?,
                _ => Value::Null,
            };
            let size = (!value.is_null()).then(|| key.len() + weight(&value));
            self.apply(offset, parse_json(key)?, value).map(|()| size)
        };
        match apply() {
            Ok(size) => self.count(key, size, owner.unwrap_or_default()),
            Err(error) => {
                tracing::warn!(topic = TOPIC, offset, %error, "skipping invalid record of the schema registry")
            }
        }
    }

    fn count(&mut self, key: &[u8], size: Option<usize>, owner: &str) {
        if let Some((size, owner)) = self.sizes.remove(key) {
            self.bytes -= size;
            if let Some((count @ 2.., bytes)) = self.usage.remove(&owner) {
                self.usage.insert(owner, (count - 1, bytes - size));
            }
        }
        if let Some(size) = size {
            self.sizes.insert(key.to_vec(), (size, owner.to_owned()));
            self.bytes += size;
            let (count, bytes) = self.usage.entry(owner.to_owned()).or_default();
            *count += 1;
            *bytes += size;
        }
    }

    fn apply(&mut self, offset: Option<i64>, key: Value, value: Value) -> serde_json::Result<()> {
        let kind = Key::deserialize(&key)?;
        if matches!(kind, Key::Schema { .. }) {
            self.max_id = self.max_id.max(i32::deserialize(&value["id"]).unwrap_or(0));
        }
        // Redpanda puts the expected offset into the key. A record at another offset has lost a race.
        if !value.is_null()
            && key["seq"].as_i64().zip(offset).is_some_and(|(expected, real)| expected != real)
        {
            self.is_foreign = true;
            return Ok(());
        }
        match kind {
            Key::Schema { subject, version } if value.is_null() => {
                self.versions.remove(&(subject, version));
            }
            Key::Schema { .. } => self.insert(Version::deserialize(value)?),
            Key::Config { subject } => set(&mut self.configs, subject, value),
            Key::Mode { subject } => set(&mut self.modes, subject, value),
            Key::DeleteSubject { subject } if !value.is_null() => {
                let last = i32::deserialize(&value["version"])?;
                let before = self.clone();
                for version in before.of_subject(&subject, false).filter(|one| one.version <= last) {
                    self.insert(Version { deleted: true, ..version.clone() });
                }
            }
            Key::ClearSubject { subject } if !value.is_null() => {
                let is_cleared =
                    |one: &Version| one.deleted && subject.as_ref().is_none_or(|own| *own == one.subject);
                self.versions =
                    self.versions.clone().into_iter().filter(|(_, one)| !is_cleared(one)).collect();
            }
            Key::Noop { subject: None } if !value.is_null() => {
                let marker = Marker::deserialize(value)?;
                self.max_id = self.max_id.max(marker.max_id);
                self.is_foreign = false;
                self.markers.push_front(marker);
                if self.markers.len() > MARKERS_MAX {
                    self.markers.pop_back();
                }
                return Ok(());
            }
            Key::Noop { subject: Some(subject) } if subject == SERIES => {
                self.series = Option::deserialize(value)?
            }
            Key::Other => return Ok(()),
            _ => {}
        }
        self.is_foreign = true;
        Ok(())
    }

    fn insert(&mut self, mut version: Version) {
        if version.guid.is_empty() {
            version.guid = version.content.guid();
        }
        self.versions.insert((version.subject.clone(), version.version), Arc::new(version));
    }

    /// Returns all versions, including deleted ones, by subject and number.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.values().map(Arc::as_ref)
    }

    pub(crate) fn of_subject<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let versions = self.versions.range((subject.to_owned(), 0)..=(subject.to_owned(), i32::MAX));
        versions.map(|(_, version)| &**version).filter(move |version| with_deleted || !version.deleted)
    }

    /// Returns the newest version, or that the subject does not exist.
    pub(crate) fn latest(&self, subject: &str, with_deleted: bool) -> Result<&Version> {
        let latest = self.of_subject(subject, with_deleted).next_back();
        latest.ok_or_else(|| Code::UnknownSubject.error(format_args!("Subject '{subject}' not found.")))
    }

    /// Returns the version with this number, or the newest one for `None`.
    pub(crate) fn version(&self, subject: &str, number: Option<i32>, with_deleted: bool) -> Result<&Version> {
        let latest = self.latest(subject, with_deleted)?;
        let Some(number) = number else { return Ok(latest) };
        let found = self.of_subject(subject, with_deleted).find(|one| one.version == number);
        found.ok_or_else(|| Code::UnknownVersion.error(format_args!("Version {number} not found.")))
    }

    /// Returns the versions that refer to `target`, including deleted ones.
    pub(crate) fn referring_to<'a>(&'a self, target: &'a Version) -> impl Iterator<Item = &'a Version> {
        self.all().filter(|one| {
            one.content
                .references
                .iter()
                .any(|to| to.subject == target.subject && to.version == target.version)
        })
    }

    pub(crate) fn parse(&self, content: &Content) -> Result<Schema> {
        let mut imports = Imports::of(content.clone());
        while let Some(reference) = imports.missing() {
            let found = self.version(&reference.subject, Some(reference.version), true);
            imports.add(reference, found.map(|version| version.content.clone()))?;
        }
        imports.parse()
    }
}

fn set(settings: &mut Settings, subject: Option<String>, value: Value) {
    if let Value::Object(mut values) = value {
        values.retain(|key, value| !value.is_null() && !["subject", "offset", "ts"].contains(&key.as_str()));
        settings.insert(subject, values);
    } else {
        settings.remove(&subject);
    }
}
