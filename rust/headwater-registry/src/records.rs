//! The keys and values in `_schemas`, in Confluent's format.

use std::sync::OnceLock;

use headwater_schema::Format;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

/// Compaction compares the bytes of keys, so the order of the fields matters.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Key {
    Schema {
        subject: String,
        version: i32,
    },
    /// Without a subject: for the whole registry.
    Config {
        subject: Option<String>,
    },
    Mode {
        subject: Option<String>,
    },
    /// Marks all versions up to the one in the value as deleted.
    DeleteSubject {
        subject: String,
    },
    /// Removes the deleted versions. Only other registries write it.
    ClearSubject {
        subject: Option<String>,
    },
    /// A record whose value other registries ignore. Headwater stores a [`Marker`] in it, or its series of ids.
    Noop {
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<String>,
    },
    #[serde(other)]
    Other,
}

/// The subject in the key of the series of ids.
pub(crate) const SERIES: &str = "headwater.series";

impl Key {
    pub(crate) fn series() -> Self {
        Self::Noop { subject: Some(SERIES.into()) }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Versioned<'a> {
            #[serde(flatten)]
            key: &'a Key,
            magic: u8,
        }
        let versioned = Versioned { key: self, magic: matches!(self, Self::Schema { .. }).into() };
        serde_json::to_vec(&versioned).expect("a key has only strings and numbers")
    }
}

/// A key with its value, or with `None` for a tombstone.
pub(crate) type Record = (Key, Option<Value>);

/// The last record of each write. Compaction keeps the newest one, and with it the header of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Marker {
    /// The sequence number of the batch.
    pub(crate) sequence: i32,
    /// A random number by which the writer recognizes its batch.
    pub(crate) nonce: u64,
    /// The highest id before this write. It outlives the permanent deletion of its schema.
    pub(crate) max_id: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Version {
    /// The subject.
    pub subject: String,
    /// The number of the version.
    pub version: i32,
    /// The id of its schema.
    pub id: i32,
    /// The GUID of its schema; empty if the registry has none.
    #[serde(default, deserialize_with = "or_default")]
    pub guid: String,
    /// Its schema.
    #[serde(flatten)]
    pub content: Content,
    /// Whether it is hidden from lists.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted: bool,
    /// Hashes of the canonical and the normalized text, so that a lookup parses each version only once.
    #[serde(skip)]
    pub(crate) forms: OnceLock<Option<[md5::Digest; 2]>>,
}

/// Ignores the GUID, which not all registries have.
impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        (&self.subject, self.version, self.id, &self.content, self.deleted)
            == (&other.subject, other.version, other.id, &other.content, other.deleted)
    }
}

impl Version {
    pub(crate) fn key(&self) -> Key {
        Key::Schema { subject: self.subject.clone(), version: self.version }
    }

    pub(crate) fn record(&self, deleted: bool) -> Record {
        let mut value = json!(self);
        value["deleted"] = deleted.into();
        (self.key(), Some(value))
    }
}

/// What an id stands for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Content {
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) schema: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "is_default")]
    pub(crate) schema_type: Format,
    /// The versions that it imports.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "is_default")]
    pub references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) metadata: Value,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) rule_set: Value,
}

impl Content {
    /// Returns the GUID. Without metadata and rules, it is the same in Confluent's registry.
    pub(crate) fn guid(&self) -> String {
        let mut hash = md5::Context::new();
        hash.consume(&self.schema);
        for Reference { name, subject, version } in &self.references {
            hash.consume([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        for part in [&self.metadata, &self.rule_set].into_iter().filter(|part| !part.is_null()) {
            hash.consume(part.to_string());
        }
        guid_text(hash.finalize().0)
    }
}

pub(crate) fn guid_text(bytes: [u8; 16]) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// The version that a schema imports under a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    pub(crate) name: String,
    /// The subject.
    pub subject: String,
    /// The number of the version.
    pub version: i32,
}

fn or_default<'a, D: Deserializer<'a>, T: Deserialize<'a> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
