//! Reads the files that settings name, up to a limit.

use std::io;
use std::path::Path;

use headwater_env::{Env, crashsafe};

/// Maximum size of a key store, a certificate bundle or a token file.
const FILE_BYTES_MAX: usize = 16 << 20;

pub(crate) fn read(env: &Env, path: &Path) -> io::Result<Vec<u8>> {
    crashsafe::read_file(env.disk(), path, FILE_BYTES_MAX)
}

/// Returns the content of the readable files of a directory.
pub(crate) fn read_all(env: &Env, directory: &Path) -> io::Result<Vec<Vec<u8>>> {
    let entries = env.disk().read_dir(directory)?;
    Ok(entries.iter().filter_map(|entry| read(env, &directory.join(&entry.name)).ok()).collect())
}
