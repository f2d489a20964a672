//! Snapshots: an image in one file, which replaces the log before it.
//!
//! ```text
//!   file   := magic "HWMETASN" | version u32 | block(header) | block(batch of records)*
//!   header := cluster id | last log id? | log id of the membership? | membership | number of batches u32
//!   block  := length u32 | crc u32 | bytes
//! ```
//!
//! The file is written under a temporary name, synced and renamed; then the previous one is removed. A snapshot from
//! the leader is written before openraft installs it, because openraft would stop if the disk were full.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use headwater_env::crashsafe::TEMPORARY_SUFFIX;
use headwater_env::sync::Mutex;
use headwater_env::{DirEntry, Disk, Env, LONG_PATIENCE, crashsafe};
use headwater_record::{Uuid, crc32c};
use openraft::storage::SnapshotMeta;

use super::scan::{damaged, io_error};
use super::types::{
    CommittedLeaderId, Members, StoredMembers, decode_log_id, decode_members, encode_log_id, encode_members,
};
use crate::error::OpenError;
use crate::image::MetadataImage;
use crate::records::{Decoder, Encoder, RecordError, decode_batch, encode_batch};

const MAGIC: &[u8; 8] = b"HWMETASN";
const VERSION: u32 = 1;
const SUFFIX: &str = ".snapshot";
/// The suffix of a snapshot from the leader that openraft has not installed yet.
const RECEIVED_SUFFIX: &str = ".snapshot.received";
/// The maximum size of a snapshot that can be read.
pub(super) const SNAPSHOT_SIZE_MAX: usize = 1 << 30;
const RECORDS_PER_BATCH: usize = 1000;

/// The content of a snapshot file.
pub(crate) type SnapshotBytes = Bytes;
pub(super) type Meta = SnapshotMeta<CommittedLeaderId, Members>;

/// Encodes an image.
pub(super) fn encode(image: &MetadataImage, meta: &Meta) -> SnapshotBytes {
    let records = image.to_records();
    let batches = records.chunks(RECORDS_PER_BATCH);
    let mut header = Encoder::new();
    header.uuid(image.cluster_id);
    encode_meta_fields(&mut header, meta);
    header.u32(batches.len() as u32);
    let mut encoder = Encoder::new();
    encoder.raw(MAGIC);
    encoder.u32(VERSION);
    write_block(&mut encoder, &header.into_bytes());
    for batch in batches {
        write_block(&mut encoder, &encode_batch(batch));
    }
    encoder.into_bytes().into()
}

/// The last entry and the members that a snapshot includes.
pub(super) fn encode_meta_fields(encoder: &mut Encoder, meta: &Meta) {
    encoder.option(meta.last_log_id.as_ref(), encode_log_id);
    encoder.option(meta.last_membership.log_id().as_ref(), encode_log_id);
    encode_members(encoder, meta.last_membership.membership());
}

/// Decodes what [`encode_meta_fields`] wrote.
pub(super) fn decode_meta_fields(decoder: &mut Decoder<'_>) -> Result<Meta, RecordError> {
    let last_log_id = decoder.option(decode_log_id)?;
    let membership_log_id = decoder.option(decode_log_id)?;
    let last_membership = StoredMembers::new(membership_log_id, decode_members(decoder)?);
    Ok(Meta { last_log_id, last_membership })
}

fn write_block(encoder: &mut Encoder, bytes: &[u8]) {
    encoder.u32(bytes.len() as u32);
    encoder.u32(crc32c(bytes));
    encoder.raw(bytes);
}

fn read_block<'a>(decoder: &mut Decoder<'a>) -> Result<&'a [u8], RecordError> {
    let length = decoder.u32()? as usize;
    let crc = decoder.u32()?;
    let bytes = decoder.raw(length)?;
    if crc32c(bytes) != crc {
        return Err(RecordError::Malformed("the checksum of a block is wrong".into()));
    }
    Ok(bytes)
}

struct Header {
    cluster_id: Uuid,
    meta: Meta,
    batches: u32,
}

fn decode_header(decoder: &mut Decoder<'_>) -> Result<Header, RecordError> {
    if decoder.raw(MAGIC.len())? != MAGIC {
        return Err(RecordError::Malformed("not a metadata snapshot".into()));
    }
    let version = decoder.u32()?;
    if version != VERSION {
        return Err(RecordError::Newer { record_type: 0, version: u8::try_from(version).unwrap_or(u8::MAX) });
    }
    let mut header = Decoder::new(read_block(decoder)?);
    let cluster_id = header.uuid()?;
    let meta = decode_meta_fields(&mut header)?;
    let batches = header.u32()?;
    header.finish()?;
    Ok(Header { cluster_id, meta, batches })
}

/// The metadata of a snapshot.
pub(super) fn decode_meta(bytes: &[u8]) -> Result<Meta, RecordError> {
    Ok(decode_header(&mut Decoder::new(bytes))?.meta)
}

/// Decodes the image that was passed to [`encode`].
pub(super) fn decode(bytes: &[u8], cluster_id: Uuid) -> Result<MetadataImage, RecordError> {
    let mut decoder = Decoder::new(bytes);
    let header = decode_header(&mut decoder)?;
    if header.cluster_id != cluster_id {
        return Err(RecordError::Mismatch(format!(
            "the snapshot is of cluster {}, not of {cluster_id}",
            header.cluster_id
        )));
    }
    let mut image = MetadataImage::empty(cluster_id);
    if let Some(last) = header.meta.last_log_id {
        image.index = last.index;
        image.term = last.leader_id.term;
    }
    for _ in 0..header.batches {
        for record in decode_batch(read_block(&mut decoder)?)? {
            image.replay(&record, image.index)?;
        }
    }
    decoder.finish()?;
    Ok(image)
}

/// For `tools/fuzz/`: decodes the image in a snapshot of any cluster, encodes it, and decodes it again. Returns both
/// images.
#[cfg(fuzzing)]
pub(crate) fn decode_twice(bytes: &[u8]) -> Option<(MetadataImage, MetadataImage)> {
    let header = decode_header(&mut Decoder::new(bytes)).ok()?;
    let image = decode(bytes, header.cluster_id).ok()?;
    let again = decode(&encode(&image, &header.meta), header.cluster_id);
    Some((image, again.expect("a snapshot of ours can be read")))
}

/// The snapshot file of a metadata directory. Clones share it.
#[derive(Clone)]
pub(super) struct SnapshotStore {
    env: Env,
    directory: PathBuf,
    current: Arc<Mutex<Option<(Meta, PathBuf)>>>,
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl SnapshotStore {
    /// Finds the newest snapshot in `directory`. Blocking.
    pub(super) fn open(env: &Env, directory: &Path) -> Result<SnapshotStore, OpenError> {
        let disk = env.disk();
        let entries = disk.read_dir(directory).map_err(|source| io_error("list", directory, source))?;
        // Names begin with the index, so the last one is the newest. Older ones are left over from a crash before their
        // removal.
        let newest = entries.iter().rev().find(|entry| suffix_of(entry) == Some(SUFFIX));
        let current = match newest {
            None => None,
            Some(entry) => {
                let path = directory.join(&entry.name);
                let bytes = crashsafe::read_file(disk, &path, SNAPSHOT_SIZE_MAX)
                    .map_err(|source| io_error("read", &path, source))?;
                let meta = decode_meta(&bytes).map_err(|error| match error {
                    RecordError::Newer { version, .. } => OpenError::Newer {
                        path: path.clone(),
                        found: u64::from(version),
                        supported: u64::from(VERSION),
                    },
                    other => damaged(&path, 0, other.to_string()),
                })?;
                Some((meta, path))
            }
        };
        let current = Arc::new(Mutex::new(current));
        Ok(SnapshotStore {
            env: env.clone(),
            directory: directory.to_owned(),
            current,
            writing: Arc::default(),
        })
    }

    pub(super) fn meta(&self) -> Option<Meta> {
        self.current().as_ref().map(|(meta, _)| meta.clone())
    }

    fn current(&self) -> headwater_env::sync::MutexGuard<'_, Option<(Meta, PathBuf)>> {
        self.current.lock()
    }

    /// Reads the newest snapshot.
    pub(super) async fn read(&self) -> io::Result<Option<(Meta, SnapshotBytes)>> {
        loop {
            let Some((meta, path)) = self.current().clone() else { return Ok(None) };
            let disk = self.env.disk().clone();
            let read = self.env.blocking(move || crashsafe::read_file(&disk, &path, SNAPSHOT_SIZE_MAX)).await;
            match read {
                // A newer snapshot has replaced it in the meantime.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && self.meta().as_ref() != Some(&meta) => {}
                read => return read.map(|bytes| Some((meta, bytes.into()))),
            }
        }
    }

    fn path(&self, meta: &Meta, suffix: &str) -> PathBuf {
        let (term, index) = meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        self.directory.join(format!("{index:020}-{term:010}{suffix}"))
    }

    /// Writes a snapshot from the leader to disk. [`SnapshotStore::write`] then only renames the file.
    pub(super) async fn receive(&self, meta: &Meta, bytes: SnapshotBytes) -> io::Result<()> {
        let _write_guard = self.writing.lock().await;
        let disk = self.env.disk().clone();
        let path = self.path(meta, RECEIVED_SUFFIX);
        self.env.blocking(move || crashsafe::write_file(&disk, &path, &bytes)).await
    }

    /// Stores a snapshot and removes the previous one.
    pub(super) async fn write(&self, meta: &Meta, bytes: SnapshotBytes) -> io::Result<()> {
        // Only one at a time: a snapshot created here must not replace a newer one that the leader has sent.
        let _write_guard = self.writing.lock().await;
        if self.meta().is_some_and(|current| current.last_log_id >= meta.last_log_id) {
            return Ok(());
        }
        let path = self.path(meta, SUFFIX);
        let received = self.path(meta, RECEIVED_SUFFIX);
        let disk = self.env.disk().with_patience(LONG_PATIENCE);
        let target = path.clone();
        self.env
            .blocking(move || match disk.exists(&received)? {
                true => crashsafe::rename(&disk, &received, &target),
                false => crashsafe::write_file(&disk, &target, &bytes),
            })
            .await?;
        // Switch to the new snapshot before removing the old file, so that readers always find one.
        *self.current() = Some((meta.clone(), path.clone()));
        let disk = self.env.disk().clone();
        let directory = self.directory.clone();
        if let Err(error) = self.env.blocking(move || remove_others(&disk, &directory, &path)).await {
            tracing::warn!(%error, "cannot remove old snapshots of the metadata; the next snapshot removes them");
        }
        Ok(())
    }
}

/// Returns what follows the index and the term in the name of a file, if it starts like [`SnapshotStore::path`].
fn suffix_of(entry: &DirEntry) -> Option<&str> {
    let (numbers, suffix) = entry.name.split_at(entry.name.find('.')?);
    let (index, term) = numbers.split_once('-')?;
    let index: u64 = index.parse().ok()?;
    let term: u64 = term.parse().ok()?;
    (!entry.is_dir && numbers == format!("{index:020}-{term:010}")).then_some(suffix)
}

/// Removes older snapshots and the files of interrupted attempts. Newer files stay: one of them may be a snapshot from
/// the leader that openraft is about to install.
fn remove_others(disk: &Disk, directory: &Path, keep: &Path) -> io::Result<()> {
    for entry in disk.read_dir(directory)? {
        let path = directory.join(&entry.name);
        // The names start with the index of the last entry.
        let suffix = suffix_of(&entry).map(|suffix| suffix.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(suffix));
        if matches!(suffix, Some(SUFFIX | RECEIVED_SUFFIX)) && path.as_path() < keep {
            disk.remove_file(&path)?;
        }
    }
    disk.sync_dir(directory)
}

#[cfg(test)]
mod tests {
    use headwater_env::sim;

    use super::super::types::{Members, log_id};
    use super::*;
    use crate::decide::testing::{cluster, with_topic};

    fn snapshot() -> (MetadataImage, Meta, SnapshotBytes) {
        let mut image = cluster(3, &["a", "b"]);
        with_topic(&mut image, "one", 3, 2);
        with_topic(&mut image, "t.w.o", 1, 3);
        image.next_producer_id = 3000;
        image.term = 2;
        let meta = Meta {
            last_log_id: Some(log_id(2, image.index)),
            last_membership: StoredMembers::new(Some(log_id(1, 0)), Members::default()),
        };
        let bytes = encode(&image, &meta);
        (image, meta, bytes)
    }

    #[test]
    fn a_received_snapshot_stays_until_it_is_installed() {
        sim::run(1, |env| async move {
            let store = SnapshotStore::open(&env, Path::new("/")).unwrap();
            let (_, meta, bytes) = snapshot();
            let newer = Meta { last_log_id: Some(log_id(2, 1000)), ..meta.clone() };
            store.receive(&newer, bytes.clone()).await.unwrap();
            store.write(&meta, bytes).await.unwrap();
            assert!(env.disk().exists(&store.path(&newer, RECEIVED_SUFFIX)).unwrap());
        });
    }

    #[test]
    fn a_snapshot_can_be_read_while_it_is_replaced() {
        for seed in 0..20 {
            sim::run(seed, |env| async move {
                let store = SnapshotStore::open(&env, Path::new("/")).unwrap();
                let (_, mut meta, bytes) = snapshot();
                store.write(&meta, bytes.clone()).await.unwrap();
                let writes = async {
                    for index in 100..120 {
                        meta.last_log_id = Some(log_id(2, index));
                        store.write(&meta, bytes.clone()).await.unwrap();
                    }
                };
                let reads = async {
                    for _ in 0..60 {
                        assert!(store.read().await.unwrap().is_some());
                    }
                };
                tokio::join!(writes, reads);
            });
        }
    }

    #[test]
    fn images_round_trip() {
        let (image, meta, bytes) = snapshot();
        assert_eq!(decode_meta(&bytes), Ok(meta));
        assert_eq!(decode(&bytes, image.cluster_id), Ok(image));
    }

    #[test]
    fn another_clusters_snapshot_is_rejected() {
        let (_, _, bytes) = snapshot();
        assert!(matches!(decode(&bytes, Uuid::from_bytes([9; 16])), Err(RecordError::Mismatch(_))));
    }

    #[test]
    fn no_damage_goes_unnoticed() {
        let (image, _, bytes) = snapshot();
        for position in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[position] ^= 1;
            assert!(decode(&damaged, image.cluster_id).is_err(), "byte {position}");
            assert!(decode(&bytes[..position], image.cluster_id).is_err(), "cut at {position}");
        }
    }
}
