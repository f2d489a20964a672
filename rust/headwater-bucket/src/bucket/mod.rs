//! [`Bucket`]: the operations that a backup needs from a store.

mod aws;
mod azure;
mod cloud;
mod directory;
pub(crate) mod files;
mod google;
mod http;
pub(crate) mod remote;
mod settings;
pub(crate) mod simulated;
pub(crate) mod vendor;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use headwater_env::{Env, path_of_file_url};
use headwater_error::Explanation;

use crate::{Error, Result};

/// The most bytes that one read returns. It limits the size of a manifest and of a batch.
pub(crate) const READ_BYTES_MAX: usize = 1 << 30;

/// The future of a call to a [`Bucket`].
pub type Answer<'a, T> = BoxFuture<'a, Result<T>>;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Its key, including the folder.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
}

/// Objects that never change, under keys with slashes.
///
/// Each call makes one attempt, and can fail with [`Error::Unavailable`] or [`Error::Failed`].
pub trait Bucket: Send + Sync {
    /// Returns the directory or URL, for messages.
    fn location(&self) -> &str;

    /// Stores the concatenated `parts` atomically and durably, or fails with [`Error::Exists`].
    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()>;

    /// Returns an object, or as much as it has of a range that is not empty. Fails with [`Error::Missing`].
    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes>;

    /// Returns the objects in `folder` whose keys are greater than `after`, sorted by key. It may leave out those in
    /// subfolders, and those whose names do not start with ten digits, as those of a backup do.
    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> Answer<'a, Vec<Entry>>;

    /// Deletes an object if it exists.
    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()>;

    /// Returns a warning if two writers could both create the same key. Call it after an object has been created.
    fn exclusion_warning(&self) -> BoxFuture<'_, Option<Explanation>> {
        Box::pin(async { None })
    }
}

/// Returns the bucket at a path, a `file://` URL or the URL of an object store, without accessing it.
///
/// `options` are the `storage_options` of an object store. Its other settings come from variables and profiles.
///
/// # Errors
/// [`Error::Invalid`].
pub fn bucket_at(env: &Env, location: &str, options: &[(String, String)]) -> Result<Arc<dyn Bucket>> {
    if remote::is_remote(location) {
        return Ok(Arc::new(remote::RemoteBucket::new(env, location, options)?));
    }
    let of_url = path_of_file_url(location);
    let path = of_url.as_deref().unwrap_or(location);
    // A URL can have a single slash: `dbfs:/mnt` has one, and libraries for paths turn `s3://` into `s3:/`.
    let scheme =
        path.split_once(":/").filter(|(scheme, _)| !scheme.contains('/') && !Path::new(path).is_absolute());
    if path.is_empty() || scheme.is_some() || path.starts_with("s3:") {
        // The rest of a URL may contain credentials.
        let end =
            scheme.map_or(path.len().min(3), |(_, rest)| path.len() - rest.trim_start_matches('/').len());
        let rest = if end < path.len() { "…" } else { "" };
        return Err(Error::Invalid(
            format!(
                "expected a local directory or a URL with s3://, gs://, az:// or abfss://, got `{}{rest}`",
                &path[..end]
            )
            .into(),
        ));
    }
    Ok(Arc::new(directory::Directory::new(env, path)))
}

/// Returns the part of `range` that an object of `size` bytes has.
fn within(range: Option<Range<u64>>, size: u64) -> Range<u64> {
    range.map_or(0..size, |range| range.start.min(size)..range.end.max(range.start).min(size))
}
