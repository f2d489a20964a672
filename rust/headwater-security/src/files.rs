//! Reads the files that settings name, up to a limit.

use std::io;
use std::path::Path;

use headwater_env::{Env, crashsafe};

/// Maximum size of a key store, a certificate bundle or a token file.
const FILE_BYTES_MAX: usize = 16 << 20;

pub(crate) fn read(env: &Env, path: &Path) -> io::Result<Vec<u8>> {
    crashsafe::read_file(env.disk(), path, FILE_BYTES_MAX)
}

/// What the path of a store held when it was read.
#[derive(PartialEq)]
pub(crate) enum Content {
    File(Vec<u8>),
    /// The readable files of a directory.
    Directory(Vec<Vec<u8>>),
    Unreadable(String),
}

impl Content {
    pub(crate) fn read(env: &Env, path: &Path) -> Self {
        let content = match read(env, path) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Self::read_directory(env, path),
            outcome => outcome.map(Self::File),
        };
        content.unwrap_or_else(|error| Self::Unreadable(error.to_string()))
    }

    fn read_directory(env: &Env, path: &Path) -> io::Result<Self> {
        let entries = env.disk().read_dir(path)?;
        let files = entries.iter().filter_map(|entry| read(env, &path.join(&entry.name)).ok());
        Ok(Self::Directory(files.collect()))
    }
}
