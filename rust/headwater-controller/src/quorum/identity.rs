//! The identity of a metadata directory: `quorum.properties`, written once when the directory is created.
//!
//! The file is text with one `key=value` per line, like Kafka's `meta.properties`, so that an operator can read it. The
//! last line is the CRC-32C of all lines before it.

use std::path::Path;

use headwater_env::{Disk, Env, LONG_PATIENCE, crashsafe};
use headwater_record::{Uuid, crc32c};

use super::scan::{damaged, io_error};
use crate::decide::members::FIRST_RAFT_ID;
use crate::error::OpenError;

const FILE_NAME: &str = "quorum.properties";
const FILE_SIZE_MAX: usize = 4096;
const VERSION: u64 = 1;

/// How a metadata directory became part of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It created the cluster, and does so again while its log is empty.
    Founder,
    /// It joined, and waits for the log of the other members.
    Joined,
}

impl Origin {
    fn name(self) -> &'static str {
        match self {
            Origin::Founder => "founder",
            Origin::Joined => "joined",
        }
    }
}

/// The properties of a metadata directory that never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: Uuid,
    pub(crate) node_id: i32,
    /// Random id, generated when the directory was created: a deleted and recreated directory has another one.
    pub(crate) directory: Uuid,
    pub(crate) raft_id: u64,
    pub(crate) origin: Origin,
}

/// Returns a random id.
pub(crate) fn random_uuid(env: &Env) -> Uuid {
    Uuid::random(|bytes| env.fill_random(bytes))
}

/// Returns the identity of the first node of a new cluster.
pub(super) fn first(env: &Env, node_id: i32, cluster_id: Option<Uuid>) -> Identity {
    Identity {
        cluster_id: cluster_id.unwrap_or_else(|| random_uuid(env)),
        node_id,
        directory: random_uuid(env),
        raft_id: FIRST_RAFT_ID,
        origin: Origin::Founder,
    }
}

/// Reads the identity of the directory; `None` if it has none yet.
pub(crate) fn read(disk: &Disk, directory: &Path) -> Result<Option<Identity>, OpenError> {
    let path = directory.join(FILE_NAME);
    if !disk.exists(&path).map_err(|source| io_error("look for", &path, source))? {
        return Ok(None);
    }
    let bytes =
        crashsafe::read_file(disk, &path, FILE_SIZE_MAX).map_err(|source| io_error("read", &path, source))?;
    parse(&bytes, &path).map(Some)
}

pub(super) fn write(disk: &Disk, directory: &Path, identity: &Identity) -> Result<(), OpenError> {
    let path = directory.join(FILE_NAME);
    crashsafe::write_file(&disk.with_patience(LONG_PATIENCE), &path, format(identity).as_bytes())
        .map_err(|source| io_error("write", &path, source))
}

fn format(identity: &Identity) -> String {
    let Identity { cluster_id, node_id, directory, raft_id, origin } = identity;
    let text = format!(
        "version={VERSION}\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={directory}\nraft.id={raft_id}\n\
         origin={}\n",
        origin.name()
    );
    let crc = crc32c(text.as_bytes());
    format!("{text}crc32c={crc:08x}\n")
}

fn parse(bytes: &[u8], path: &Path) -> Result<Identity, OpenError> {
    let wrong = |reason: &str| damaged(path, 0, reason);
    let text = std::str::from_utf8(bytes).map_err(|_| wrong("it is not text"))?;
    let (covered, crc) = text.trim_end().rsplit_once("crc32c=").ok_or_else(|| wrong("it has no checksum"))?;
    if u32::from_str_radix(crc, 16).ok() != Some(crc32c(covered.as_bytes())) {
        return Err(wrong("its checksum is wrong"));
    }
    let value = |key: &str| {
        covered
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
            .ok_or_else(|| damaged(path, 0, format!("`{key}` is missing")))
    };
    let unreadable = |key: &str| damaged(path, 0, format!("`{key}` cannot be read"));
    let version: u64 = value("version")?.parse().map_err(|_| unreadable("version"))?;
    if version != VERSION {
        return Err(OpenError::Newer { path: path.to_owned(), found: version, supported: VERSION });
    }
    Ok(Identity {
        cluster_id: value("cluster.id")?.parse().map_err(|_| unreadable("cluster.id"))?,
        node_id: value("node.id")?.parse().map_err(|_| unreadable("node.id"))?,
        directory: value("directory.id")?.parse().map_err(|_| unreadable("directory.id"))?,
        raft_id: value("raft.id")?.parse().map_err(|_| unreadable("raft.id"))?,
        origin: match value("origin")? {
            name if name == Origin::Founder.name() => Origin::Founder,
            name if name == Origin::Joined.name() => Origin::Joined,
            _ => return Err(unreadable("origin")),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_version_stays_readable() {
        let identity = Identity {
            cluster_id: Uuid::ZERO,
            node_id: 3,
            directory: Uuid::from_bytes([1; 16]),
            raft_id: 1,
            origin: Origin::Joined,
        };
        let text = format(&identity);
        let golden = "version=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAA\nnode.id=3\ndirectory.id=AQEBAQEBAQEBAQEBAQEBAQ\n\
                      raft.id=1\norigin=joined\ncrc32c=";
        assert!(text.starts_with(golden), "{text}");
        assert_eq!(parse(text.as_bytes(), Path::new("x")).unwrap(), identity);
    }

    #[test]
    fn damage_and_newer_versions_have_different_errors() {
        let identity = Identity {
            cluster_id: Uuid::ZERO,
            node_id: 3,
            directory: Uuid::ZERO,
            raft_id: 1,
            origin: Origin::Founder,
        };
        let text = format(&identity).replace("node.id=3", "node.id=4");
        assert!(matches!(parse(text.as_bytes(), Path::new("x")), Err(OpenError::Damaged { .. })));
        let newer = "version=2\n";
        let newer = format!("{newer}crc32c={:08x}\n", crc32c(newer.as_bytes()));
        assert!(matches!(parse(newer.as_bytes(), Path::new("x")), Err(OpenError::Newer { found: 2, .. })));
    }
}
