//! The file in which a data directory remembers the registrations of its node. Comparing the file with the cluster's
//! metadata shows whether the directory or the metadata was restored from a backup.

use std::io;
use std::path::Path;

use headwater_controller::LastRun;
use headwater_env::{Disk, Env, crashsafe, is_full};
use headwater_record::Uuid;

use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::start_error::StartError;
use crate::stored;

const FILE_NAME: &str = "headwater-last-run";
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
    let epoch = cluster.broker_epoch();
    let metadata_index = cluster.controller.image().index;
    let record = move |last_run: &mut LastRun| {
        last_run.epoch = Some(epoch);
        last_run.metadata_index = metadata_index;
    };
    change(env, config, record).await.map(drop)
}

async fn change(
    env: &Env,
    config: &BrokerConfig,
    change: impl FnOnce(&mut LastRun) + Send + 'static,
) -> Result<LastRun, StartError> {
    let owned_env = env.clone();
    let path = config.data_dir().join(FILE_NAME);
    env.blocking(move || {
        let failed = |source| StartError::File { path: path.clone(), source };
        let mut last_run = stored::read(owned_env.disk(), &path).map_err(failed)?.unwrap_or_default();
        change(&mut last_run);
        write(owned_env.disk(), &path, &last_run).map_err(failed)?;
        Ok(last_run)
    })
    .await
}

fn write(disk: &Disk, path: &Path, last_run: &LastRun) -> io::Result<()> {
    match stored::write(disk, path, last_run) {
        // On a full disk, remove the file and continue. If the old file stayed, the next start would mistake the
        // directory for a restored backup.
        Err(error) if is_full(&error) => crashsafe::remove_file_durably(disk, path),
        written => written,
    }
}
