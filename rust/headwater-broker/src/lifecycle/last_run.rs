//! The file in which a data directory remembers the registrations of its node. Comparing the file with the cluster's
//! metadata shows whether the directory or the metadata was restored from a backup.
//!
//! ```text
//!   version u8 | `LastRun` in postcard | CRC-32C of all before
//! ```

use std::io;
use std::path::Path;

use headwater_controller::LastRun;
use headwater_env::{Disk, Env, crashsafe, is_full};
use headwater_record::{Uuid, crc32c};

use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::peers::{decode, encode};
use crate::start_error::StartError;

const FILE_NAME: &str = "headwater-last-run";
const FILE_BYTES_MAX: usize = 4096;
/// The number of starts that are remembered.
const INCARNATIONS_MAX: usize = 32;

/// Records that a process is about to register, and returns what the directory remembers.
pub(super) async fn begin(
    env: &Env,
    config: &BrokerConfig,
    incarnation: Uuid,
) -> Result<LastRun, StartError> {
    change(env, config, move |last_run| {
        last_run.incarnations.insert(0, incarnation);
        last_run.incarnations.truncate(INCARNATIONS_MAX);
    })
    .await
}

/// Records the registration of this process, and how far its metadata has come.
pub(super) async fn update(env: &Env, config: &BrokerConfig, cluster: &Cluster) -> Result<(), StartError> {
    let reached = (Some(cluster.broker_epoch()), cluster.controller.image().index);
    change(env, config, move |last_run| (last_run.epoch, last_run.metadata_index) = reached).await.map(drop)
}

async fn change(
    env: &Env,
    config: &BrokerConfig,
    change: impl FnOnce(&mut LastRun) + Send + 'static,
) -> Result<LastRun, StartError> {
    let (owned_env, path) = (env.clone(), config.data_dir().join(FILE_NAME));
    env.blocking(move || {
        let changed = read(owned_env.disk(), &path).and_then(|mut last_run| {
            change(&mut last_run);
            write(owned_env.disk(), &path, &last_run).map(|()| last_run)
        });
        changed.map_err(|source| StartError::File { path, source })
    })
    .await
}

fn read(disk: &Disk, path: &Path) -> io::Result<LastRun> {
    if !disk.exists(path)? {
        return Ok(LastRun::default());
    }
    let bytes = crashsafe::read_file(disk, path, FILE_BYTES_MAX)?;
    let content =
        bytes.split_last_chunk().filter(|(content, crc)| crc32c(content) == u32::from_be_bytes(**crc));
    Ok(content.and_then(|(content, _)| decode(content)).unwrap_or_else(|| {
        tracing::warn!(path = %path.display(), "replacing a damaged file");
        LastRun::default()
    }))
}

fn write(disk: &Disk, path: &Path, last_run: &LastRun) -> io::Result<()> {
    let content = encode(last_run);
    match crashsafe::write_file(disk, path, &[&content[..], &crc32c(&content).to_be_bytes()].concat()) {
        // On a full disk, remove the file and continue. If the old file stayed, the next start would mistake the
        // directory for a restored backup.
        Err(error) if is_full(&error) => crashsafe::remove_file_durably(disk, path),
        written => written,
    }
}
