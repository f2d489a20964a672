//! Replaces an existing export. If the process is killed at any moment, either the old or the new export remains.
//!
//! Most file systems can exchange two names atomically. Where this is not possible, two renames are used, and
//! [`recover`] restores the old export if the process was killed between them.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::{Disk, crashsafe};

/// Atomically exchanges `staging` and `target`, syncs the directory, and removes the old export.
pub(super) fn replace(disk: &Disk, staging: &Path, target: &Path) -> io::Result<()> {
    let old = if disk.exchange(staging, target).is_ok() {
        staging.to_owned()
    } else {
        let aside = aside(target);
        crashsafe::rename(disk, target, &aside)?;
        if let Err(error) = disk.rename(staging, target) {
            crashsafe::rename(disk, &aside, target).ok();
            return Err(error);
        }
        aside
    };
    disk.sync_dir(crashsafe::parent(target))?;
    // The new export is in place; if this fails, the next export removes the old one.
    disk.remove_dir_all(&old).ok();
    Ok(())
}

/// Restores the old export if the process was killed right after moving it aside; otherwise removes its remains.
pub(super) fn recover(disk: &Disk, target: &Path) -> io::Result<()> {
    let aside = aside(target);
    if !disk.exists(&aside)? {
        return Ok(());
    }
    match disk.exists(target)? {
        true => crashsafe::remove_dir_durably(disk, &aside),
        false => crashsafe::rename(disk, &aside, target),
    }
}

fn aside(target: &Path) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(target.file_name().unwrap_or_default());
    name.push(".headwater-replaced");
    crashsafe::parent(target).join(name)
}
