//! `meta.properties`: the cluster and node that a data directory belongs to. Java's properties format, Kafka 4's
//! version 1.

use std::path::Path;

use headwater_env::{Disk, Env, crashsafe};
use headwater_record::Uuid;

use super::{LogDir, LogDirOptions, OpenDirError};
use crate::checkpoint::read_text;
use crate::context::{Context, read_failed};

/// Name of the file.
pub(crate) const FILE_NAME: &str = "meta.properties";
const VERSION: &str = "1";
/// An empty file that marks a directory without a default retention by time. It is separate, so that the choice survives
/// the loss of `meta.properties`.
pub(super) const UNLIMITED_RETENTION_FILE: &str = "headwater-unlimited-retention";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// Kafka allows any text; Headwater generates UUIDs.
    pub(crate) cluster_id: String,
    pub(crate) node_id: i32,
    pub(crate) directory_id: Uuid,
}

impl Metadata {
    fn encode(&self) -> String {
        // Sorted like Kafka's. No value has characters that the format escapes.
        format!(
            "#\ncluster.id={}\ndirectory.id={}\nnode.id={}\nversion={VERSION}\n",
            self.cluster_id, self.directory_id, self.node_id
        )
    }

    fn decode(text: &str) -> Result<Metadata, String> {
        let mut values = std::collections::BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            if line.starts_with('#') || line.starts_with('!') {
                continue;
            }
            let (key, value) =
                line.split_once('=').ok_or_else(|| format!("expected `key=value`, not `{line}`"))?;
            values.insert(key.trim(), value.trim());
        }
        let get = |key: &str| values.get(key).copied().ok_or_else(|| format!("`{key}` is missing"));
        let version = get("version")?;
        if version != VERSION {
            return Err(format!(
                "unsupported version {version}, expected {VERSION}: use the version of Headwater that wrote this directory, or a newer one"
            ));
        }
        Ok(Metadata {
            cluster_id: get("cluster.id")?.to_owned(),
            node_id: get("node.id")?.parse().map_err(|_| "`node.id` is not a number".to_owned())?,
            directory_id: get("directory.id")?
                .parse()
                .map_err(|_| "`directory.id` is not a UUID".to_owned())?,
        })
    }

    /// Reads the file; `None` if there is none.
    pub(crate) fn read(disk: &Disk, directory: &Path) -> Result<Option<Metadata>, OpenDirError> {
        let path = directory.join(FILE_NAME);
        let text = read_text(disk, &path).map_err(|error| read_failed(&path, error))?;
        text.as_deref()
            .map(Metadata::decode)
            .transpose()
            .map_err(|reason| OpenDirError::Malformed { path, reason })
    }

    /// Reads the file and checks it against the expected ids, or creates it.
    pub(crate) fn open(
        context: &Context,
        directory: &Path,
        options: &LogDirOptions,
    ) -> Result<Metadata, OpenDirError> {
        let LogDirOptions { node_id, cluster_id, .. } = *options;
        let foreign = |what, found: String, expected: String| OpenDirError::Foreign {
            directory: directory.to_owned(),
            what,
            found,
            expected,
        };
        if let Some(found) = Metadata::read(context.env.disk(), directory)? {
            if found.node_id != node_id {
                return Err(foreign("node.id", found.node_id.to_string(), node_id.to_string()));
            }
            return match cluster_id {
                Some(expected) if expected.to_string() != found.cluster_id => {
                    Err(foreign("cluster.id", found.cluster_id, expected.to_string()))
                }
                _ => Ok(found),
            };
        }
        if options.unlimited_retention_if_new {
            // First, because the directory is no longer new once it has `meta.properties`.
            LogDir::store_unlimited_retention(context.env.disk(), directory).map_err(|error| {
                context.write_failed(&directory.join(UNLIMITED_RETENTION_FILE), "create", error)
            })?;
        }
        let cluster_id = cluster_id.unwrap_or_else(|| random_uuid(&context.env)).to_string();
        let made = Metadata { cluster_id, node_id, directory_id: random_uuid(&context.env) };
        let path = directory.join(FILE_NAME);
        crashsafe::write_file(context.env.disk(), &path, made.encode().as_bytes())
            .map_err(|error| context.write_failed(&path, "write", error))?;
        Ok(made)
    }
}

pub(super) fn has_unlimited_retention(disk: &Disk, directory: &Path) -> Result<bool, OpenDirError> {
    let path = directory.join(UNLIMITED_RETENTION_FILE);
    Ok(disk.exists(&path).map_err(|error| read_failed(&path, error))?)
}

/// Returns a random id that Kafka accepts.
fn random_uuid(env: &Env) -> Uuid {
    Uuid::random(|bytes| env.fill_random(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        let metadata = Metadata {
            cluster_id: "4L6g3nShT-eMCtK--X86sw".to_owned(),
            node_id: 7,
            directory_id: Uuid::from_bytes([9; 16]),
        };
        assert_eq!(Metadata::decode(&metadata.encode()), Ok(metadata));
    }

    #[test]
    fn files_written_by_kafka_are_readable() {
        let text = "#\n#Mon Nov 23 07:00:00 UTC 2026\ncluster.id=4L6g3nShT-eMCtK--X86sw\n\
                    directory.id=CQkJCQkJCQkJCQkJCQkJCQ\nnode.id=1\nversion=1\n";
        assert_eq!(Metadata::decode(text).unwrap().node_id, 1);
        for text in ["", "version=1\n", "version=0\nnode.id=1\n", "what\n"] {
            assert!(Metadata::decode(text).is_err(), "{text:?}");
        }
    }
}
