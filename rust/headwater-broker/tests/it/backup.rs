//! Copies of folders on simulated disks.

use std::io;
use std::path::{Path, PathBuf};

use headwater_env::sim::SimEnv;
use headwater_env::{Disk, LONG_PATIENCE, crashsafe};

/// The content of a folder at one moment, like a snapshot of the file system.
pub(crate) struct Backup {
    folder: PathBuf,
    /// The files with their content, and the folders. A folder comes before what it contains.
    entries: Vec<(PathBuf, Option<Vec<u8>>)>,
}

impl Backup {
    pub(crate) fn take(machine: &SimEnv, folder: impl Into<PathBuf>) -> io::Result<Backup> {
        let mut backup = Backup { folder: folder.into(), entries: Vec::new() };
        backup.add(machine.disk(), &backup.folder.clone())?;
        Ok(backup)
    }

    fn add(&mut self, disk: &Disk, folder: &Path) -> io::Result<()> {
        self.entries.push((folder.to_owned(), None));
        for entry in disk.read_dir(folder)? {
            let path = folder.join(entry.name);
            match entry.is_dir {
                true => self.add(disk, &path)?,
                false => {
                    self.entries.push((path.clone(), Some(crashsafe::read_file(disk, &path, usize::MAX)?)))
                }
            }
        }
        Ok(())
    }

    /// Durably replaces the folder on a machine with the copy.
    pub(crate) fn restore(&self, machine: &SimEnv) {
        let disk = &machine.disk().with_patience(LONG_PATIENCE);
        crashsafe::remove_dir_durably(disk, &self.folder).unwrap();
        for (path, content) in &self.entries {
            match content {
                Some(bytes) => crashsafe::write_file(disk, path, bytes).unwrap(),
                None => crashsafe::create_dir_all(disk, path).unwrap(),
            }
        }
    }
}
