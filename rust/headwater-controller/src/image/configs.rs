//! The configurations that were set explicitly. The broker defines the defaults and the meaning of each key.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use crate::records::{ConfigRecord, ConfigResource, ConfigResourceKind, MetadataRecord};

type Values = Arc<BTreeMap<String, String>>;

/// Configurations by resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigsImage {
    by_kind: BTreeMap<ConfigResourceKind, OrdMap<String, Values>>,
}

impl ConfigsImage {
    /// Returns all values set on a resource; `None` if there are none.
    pub fn of(&self, kind: ConfigResourceKind, name: &str) -> Option<&Arc<BTreeMap<String, String>>> {
        self.by_kind.get(&kind)?.get(name)
    }

    /// Returns the value set for `key` on a resource.
    pub fn value(&self, kind: ConfigResourceKind, name: &str, key: &str) -> Option<&str> {
        self.of(kind, name)?.get(key).map(String::as_str)
    }

    /// Returns all resources of a kind with configurations.
    pub fn resources(
        &self,
        kind: ConfigResourceKind,
    ) -> impl Iterator<Item = (&str, &Arc<BTreeMap<String, String>>)> {
        self.by_kind.get(&kind).into_iter().flatten().map(|(name, values)| (name.as_str(), values))
    }

    pub(super) fn replay(&mut self, record: &ConfigRecord) {
        let names = self.by_kind.entry(record.resource.kind).or_default();
        match &record.value {
            Some(value) => {
                let values = names.entry(record.resource.name.clone()).or_default();
                Arc::make_mut(values).insert(record.key.clone(), value.clone());
            }
            None => {
                let Some(values) = names.get_mut(&record.resource.name) else { return };
                Arc::make_mut(values).remove(&record.key);
                if values.is_empty() {
                    self.forget(record.resource.kind, &record.resource.name);
                }
            }
        }
    }

    /// Removes all configurations of a resource. Empty maps are removed, too, because an image restored from a snapshot
    /// must equal the saved one.
    pub(super) fn forget(&mut self, kind: ConfigResourceKind, name: &str) {
        if let Some(names) = self.by_kind.get_mut(&kind) {
            names.remove(name);
            if names.is_empty() {
                self.by_kind.remove(&kind);
            }
        }
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        for (kind, names) in &self.by_kind {
            for (name, values) in names {
                records.extend(values.iter().map(|(key, value)| {
                    MetadataRecord::Config(ConfigRecord {
                        resource: ConfigResource { kind: *kind, name: name.clone() },
                        key: key.clone(),
                        value: Some(value.clone()),
                    })
                }));
            }
        }
    }
}
