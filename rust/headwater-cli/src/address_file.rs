//! The file in which a running broker leaves its address, for the error of a second process that wants its directory.

use std::path::Path;

use headwater_env::{Disk, LockHolder, OpenMode};

const NAME: &str = ".headwater-address";

/// Stores the id of this process and its address. The file only improves a message, so errors are ignored.
pub fn write_address(directory: &Path, address: Option<&str>) {
    let path = directory.join(NAME);
    let text = format!("{} {}", std::process::id(), address.unwrap_or_default());
    drop(Disk::REAL.remove_file(&path));
    drop(Disk::REAL.open(&path, OpenMode::CreateNew).and_then(|file| file.write_all_at(text.as_bytes(), 0)));
}

/// Returns the address of the broker that holds the lock of a data directory, if it has one.
pub fn address_of(holder: &LockHolder, lock_file: &Path) -> Option<String> {
    let file = Disk::REAL.open(&lock_file.with_file_name(NAME), OpenMode::Read).ok()?;
    let mut bytes = [0; 300];
    let length = file.read_at(&mut bytes, 0).ok()?;
    let address = str::from_utf8(&bytes[..length]).ok()?.strip_prefix(&format!("{} ", holder.pid))?;
    if address.is_empty() || !address.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    Some(address.to_owned())
}
