//! Small files in which a node remembers something for its next start.
//!
//! ```text
//!   version u8 | the value in postcard | CRC-32C of all before
//! ```

use std::io;
use std::path::Path;

use headwater_env::{Disk, crashsafe};
use headwater_record::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::peers::{decode, encode};

const FILE_BYTES_MAX: usize = 4096;

/// Returns `None` if the file does not exist or is damaged. Blocking.
pub(crate) fn read<T: DeserializeOwned>(disk: &Disk, path: &Path) -> io::Result<Option<T>> {
    if !disk.exists(path)? {
        return Ok(None);
    }
    let bytes = crashsafe::read_file(disk, path, FILE_BYTES_MAX)?;
    let content =
        bytes.split_last_chunk().filter(|(content, crc)| crc32c(content) == u32::from_be_bytes(**crc));
    let value = content.and_then(|(content, _)| decode(content));
    if value.is_none() {
        tracing::warn!(path = %path.display(), "replacing a damaged file");
    }
    Ok(value)
}

/// Replaces the file durably. Blocking.
pub(crate) fn write(disk: &Disk, path: &Path, value: &impl Serialize) -> io::Result<()> {
    let content = encode(value);
    crashsafe::write_file(disk, path, &[&content[..], &crc32c(&content).to_be_bytes()].concat())
}
