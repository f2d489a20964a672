//! Manifests: the difference between two states, as JSON with a checksum.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_record::crc32c;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::object::parse_key;
use crate::{Error, Object, Result, State, Topic};

pub(crate) const FOLDER: &str = "manifests";
/// A manifest whose number is a multiple of this is complete: it is the difference from an empty state.
const COMPLETE_EVERY: u64 = 100;

/// The new value of each key that has changed; `None` removes the key.
type Changes<T> = BTreeMap<String, Option<T>>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    number: u64,
    generation: u64,
    /// The random id by which a writer recognizes its manifest after a lost answer.
    pub(crate) writer: String,
    pub(crate) time_ms: i64,
    topics: Changes<Topic>,
    added: Vec<Object>,
    removed: Vec<String>,
    expired: Changes<i64>,
    schemas: Changes<Value>,
    cluster: Changes<Value>,
}

#[derive(Deserialize)]
struct Envelope<'a> {
    crc: u32,
    #[serde(borrow)]
    manifest: &'a RawValue,
}

pub(crate) fn key(number: u64) -> String {
    format!("{FOLDER}/{number:020}.json")
}

pub(crate) fn number_in(name: &str) -> Option<u64> {
    // The range of `i64` leaves room to count on.
    let number: i64 = name.rsplit('/').next()?.strip_suffix(".json")?.parse().ok()?;
    u64::try_from(number).ok().filter(|number| key(*number) == name)
}

/// Returns the complete manifest with which the loading of `number` begins.
pub(crate) fn base_of(number: u64) -> u64 {
    number - number % COMPLETE_EVERY
}

impl Manifest {
    pub(crate) fn between(old: &State, new: &State, writer: &str) -> Manifest {
        let empty = State::default();
        let old = if base_of(new.number) == new.number { &empty } else { old };
        let is_new = |object: &&Arc<Object>| {
            old.objects.get(&object.key).is_none_or(|known| !Arc::ptr_eq(known, object) && known != *object)
        };
        Manifest {
            number: new.number,
            generation: new.generation,
            writer: writer.to_owned(),
            time_ms: new.time_ms,
            topics: changes(&old.topics, &new.topics),
            added: new.objects.values().filter(is_new).map(|object| Object::clone(object)).collect(),
            removed: old.objects.keys().filter(|key| !new.objects.contains_key(*key)).cloned().collect(),
            expired: changes(&old.expired, &new.expired),
            schemas: changes(&old.schemas, &new.schemas),
            cluster: changes(&old.cluster, &new.cluster),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let json = serde_json::to_string(self).expect("all keys are text or numbers");
        format!("{{\"crc\":{},\"manifest\":{json}}}\n", crc32c(json.as_bytes())).into()
    }

    pub(crate) fn decode(number: u64, bytes: &[u8]) -> Result<Manifest> {
        let key = key(number);
        let envelope: Envelope<'_> =
            serde_json::from_slice(bytes).map_err(|error| Error::damaged(&key, error))?;
        let json = envelope.manifest.get().as_bytes();
        if crc32c(json) != envelope.crc {
            return Err(Error::damaged(&key, "its checksum is wrong"));
        }
        let manifest: Manifest = serde_json::from_slice(json).map_err(|error| Error::damaged(&key, error))?;
        if manifest.number != number {
            return Err(Error::damaged(&key, format!("it contains manifest {}", manifest.number)));
        }
        manifest.defect().map_or(Ok(manifest), |defect| Err(Error::damaged(&key, defect)))
    }

    /// Checks what readers rely on. In particular, a forged key must not lead outside of the backup.
    pub(crate) fn defect(&self) -> Option<String> {
        let mut keys = self.added.iter().map(|object| &object.key).chain(self.expired.keys());
        if let Some(key) = keys.find(|key| parse_key(key).is_none()) {
            return Some(format!("`{key}` is not the key of a data object"));
        }
        let partitions = || self.topics.values().flatten().flat_map(|topic| &topic.partitions);
        let gaps = partitions().flat_map(|partition| &partition.gaps).map(|gap| gap.offsets.clone());
        let spans = self.added.iter().flat_map(|object| &object.spans).map(|span| span.offsets.clone());
        let mut ranges =
            partitions().map(|partition| partition.start..partition.end).chain(gaps).chain(spans);
        let invalid = ranges.find(|range| range.start < 0 || range.start > range.end);
        invalid.map(|range| format!("the offsets {range:?} are invalid"))
    }

    /// Returns the state at this manifest, given the one at the previous manifest.
    pub(crate) fn apply(self, mut state: State) -> Result<State> {
        let damaged = |reason: &str| Error::damaged(&key(self.number), reason);
        if base_of(self.number) == self.number {
            state = State::default();
        } else if ![state.generation, self.number].contains(&self.generation) {
            return Err(damaged("it does not continue the manifest before it"));
        }
        for (id, topic) in self.topics {
            set(&mut state.topics, id.parse().map_err(|_| damaged("it has an invalid topic id"))?, topic);
        }
        self.removed.into_iter().for_each(|key| set(&mut state.objects, key, None));
        self.added.into_iter().for_each(|object| state.add(object));
        self.expired.into_iter().for_each(|(key, time_ms)| set(&mut state.expired, key, time_ms));
        self.schemas.into_iter().for_each(|(key, value)| set(&mut state.schemas, key, value));
        self.cluster.into_iter().for_each(|(key, value)| set(&mut state.cluster, key, value));
        Ok(State { number: self.number, generation: self.generation, time_ms: self.time_ms, ..state })
    }
}

fn changes<K: Ord + ToString, T: Clone + PartialEq>(
    old: &BTreeMap<K, T>,
    new: &BTreeMap<K, T>,
) -> Changes<T> {
    let mut changes = Changes::new();
    for key in new.keys().chain(old.keys().filter(|key| !new.contains_key(*key))) {
        if old.get(key) != new.get(key) {
            changes.insert(key.to_string(), new.get(key).cloned());
        }
    }
    changes
}

fn set<K: Ord, T>(map: &mut BTreeMap<K, T>, key: K, value: Option<T>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
