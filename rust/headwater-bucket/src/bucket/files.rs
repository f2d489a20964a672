//! What exported tables need besides `Bucket`: objects that are replaced, large files, and folders.
//!
//! These calls are not in the trait, because a table in a local directory uses renames and locks instead. Each makes
//! one attempt.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use headwater_env::OpenMode;
use object_store::list::PaginatedListOptions;
use object_store::{GetOptions, GetRange, ObjectStoreExt, PutMode, UpdateVersion};

use super::Answer;
use super::cloud::Cloud;
use super::http::element;
use super::remote::RemoteBucket;
use crate::{Error, Result};

/// A larger file is uploaded in parts of this size.
const PART_BYTES: u64 = 16 << 20;
/// The limit of S3 and Google Cloud Storage.
const PARTS_MAX: u64 = 10_000;
const PARTS_IN_FLIGHT_MAX: usize = 4;

/// Which bytes of an object to read.
pub enum Part {
    /// All of them.
    Whole,
    /// A range that is not empty.
    Range(Range<u64>),
    /// Up to so many at its end.
    Last(u64),
}

/// A [`Part`] of one version of an object. All fields are empty if the part begins after its end.
#[derive(Default)]
pub struct Download {
    /// The bytes of the part.
    pub bytes: Bytes,
    /// The size of the whole object.
    pub size: u64,
    /// Its `ETag`, or its generation at Google, which changes with its content.
    pub tag: String,
}

impl RemoteBucket {
    /// Reads a part of an object, or fails with [`Error::Missing`].
    pub fn download<'a>(&'a self, key: &'a str, part: Part) -> Answer<'a, Download> {
        let range = match part {
            Part::Whole => None,
            Part::Range(range) => Some(GetRange::Bounded(range)),
            Part::Last(count) if self.settings.cloud == Cloud::Azure => return self.download_end(key, count),
            Part::Last(count) => Some(GetRange::Suffix(count)),
        };
        Box::pin(async move {
            let failed = |error| self.error(key, &error);
            let found =
                match self.store.get_opts(&self.path(key)?, GetOptions::default().with_range(range)).await {
                    Err(error) if element(&error.to_string(), "Code") == Some("InvalidRange") => {
                        return Ok(Download::default());
                    }
                    found => found.map_err(failed)?,
                };
            let tag =
                if self.settings.cloud == Cloud::Google { &found.meta.version } else { &found.meta.e_tag };
            let size = found.meta.size;
            let tag = tag.clone().unwrap_or_default();
            Ok(Download { bytes: found.bytes().await.map_err(failed)?, size, tag })
        })
    }

    /// Azure has no ranges that count from the end. A small object still takes only one request.
    fn download_end<'a>(&'a self, key: &'a str, count: u64) -> Answer<'a, Download> {
        Box::pin(async move {
            let start = self.download(key, Part::Range(0..count)).await?;
            if start.size <= count {
                return Ok(start);
            }
            self.download_more(key, &start, start.size - count..start.size).await
        })
    }

    /// Reads another range of the same version of an object.
    async fn download_more(&self, key: &str, first: &Download, range: Range<u64>) -> Result<Download> {
        match self.download(key, Part::Range(range)).await? {
            more if more.tag == first.tag => Ok(more),
            _ => Err(Error::Unavailable(format!("`{key}` was replaced while it was read").into())),
        }
    }

    /// Returns a tag of the right form that no object has.
    pub fn unused_tag(&self) -> &'static str {
        match self.settings.cloud {
            Cloud::Aws => "\"00000000000000000000000000000000\"",
            Cloud::Azure => "\"0x8D0000000000000\"",
            Cloud::Google => "1",
        }
    }

    /// Creates or replaces an object. With a `tag`, fails with [`Error::Exists`] unless the object has that tag.
    pub fn replace<'a>(&'a self, key: &'a str, content: Bytes, tag: Option<String>) -> Answer<'a, ()> {
        let mode = tag.map_or(PutMode::Overwrite, |tag| {
            PutMode::Update(UpdateVersion { e_tag: Some(tag.clone()), version: Some(tag) })
        });
        Box::pin(async move {
            let stored = self.store.put_opts(&self.path(key)?, content.into(), mode.into()).await;
            stored.map(drop).map_err(|error| self.error(key, &error))
        })
    }

    /// Creates or replaces an object with the content of a local file.
    pub fn upload<'a>(&'a self, key: &'a str, local: &'a Path) -> Answer<'a, ()> {
        Box::pin(async move {
            let unreadable =
                |error| Error::Failed(format!("cannot read `{}`: {error}", local.display()).into());
            let file = Arc::new(self.env.disk().open(local, OpenMode::Read).map_err(unreadable)?);
            let size = file.len().map_err(unreadable)?;
            let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
            let read = |index: usize| -> Answer<'_, Bytes> {
                let file = Arc::clone(&file);
                let start = index as u64 * part_bytes;
                let reading = self.env.blocking(move || {
                    let mut bytes = vec![0; part_bytes.min(size - start) as usize];
                    file.read_exact_at(&mut bytes, start).map(|()| bytes.into())
                });
                Box::pin(async move { reading.await.map_err(unreadable) })
            };
            match size.div_ceil(part_bytes) as usize {
                0 | 1 => self.replace(key, read(0).await?, None).await,
                count => self.upload_parts(key, count, &read).await,
            }
        })
    }

    async fn upload_parts<'a>(
        &self,
        key: &str,
        count: usize,
        read: &(dyn Fn(usize) -> Answer<'a, Bytes> + Sync),
    ) -> Result<()> {
        let path = &self.path(key)?;
        let failed = |error| self.error(key, &error);
        let id = &self.store.create_multipart(path).await.map_err(failed)?;
        let send = |index| async move {
            self.store.put_part(path, id, index, read(index).await?.into()).await.map_err(failed)
        };
        let sending = async {
            let mut parts = Vec::new();
            while parts.len() < count {
                for part in join_all((parts.len()..count).take(PARTS_IN_FLIGHT_MAX).map(send)).await {
                    parts.push(part?);
                }
            }
            self.store.complete_multipart(path, id, parts).await.map(drop).map_err(failed)
        };
        let outcome = sending.await;
        if outcome.is_err()
            && let Err(error) = self.store.abort_multipart(path, id).await.map_err(failed)
        {
            tracing::warn!(%error, "cannot remove the parts of a failed upload");
        }
        outcome
    }

    /// Copies an object inside the store, or fails with [`Error::Missing`].
    pub fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> Answer<'a, ()> {
        if self.settings.cloud == Cloud::Azure {
            return Box::pin(self.download_and_upload(from, to));
        }
        Box::pin(async move {
            self.store
                .copy(&self.path(from)?, &self.path(to)?)
                .await
                .map_err(|error| self.error(from, &error))
        })
    }

    /// Copies an object through this process. Azure may finish a copy of its own only after it has answered. Until then,
    /// the new blob is empty and the source must stay.
    async fn download_and_upload(&self, from: &str, to: &str) -> Result<()> {
        let first = &self.download(from, Part::Range(0..PART_BYTES)).await?;
        let read = |index: usize| -> Answer<'_, Bytes> {
            let start = index as u64 * PART_BYTES;
            Box::pin(async move {
                match index {
                    0 => Ok(first.bytes.clone()),
                    _ => Ok(self.download_more(from, first, start..start + PART_BYTES).await?.bytes),
                }
            })
        };
        match first.size.div_ceil(PART_BYTES) as usize {
            0 | 1 => self.replace(to, first.bytes.clone(), None).await,
            count => self.upload_parts(to, count, &read).await,
        }
    }

    /// Returns the names of the objects and folders directly in `folder` that begin with `start`.
    pub fn names<'a>(&'a self, folder: &'a str, start: &'a str) -> Answer<'a, Vec<String>> {
        Box::pin(async move {
            let parent = format!("{}{folder}{}", self.prefix, if folder.is_empty() { "" } else { "/" });
            let mut prefix = format!("{parent}{start}");
            // The client for Azure leaves out a blob whose name equals the prefix.
            if self.settings.cloud == Cloud::Azure && !start.is_empty() {
                prefix.pop();
            }
            let mut names = Vec::new();
            let mut page_token = None;
            loop {
                let options =
                    PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
                let page =
                    self.store.list_paginated(Some(&*prefix).filter(|text| !text.is_empty()), options).await;
                let page = match page.map_err(|error| self.error(folder, &error)) {
                    Err(error) if names.is_empty() && self.is_absent_folder(&error) => return Ok(names),
                    other => other?,
                };
                let paths =
                    page.result.objects.iter().map(|one| &one.location).chain(&page.result.common_prefixes);
                let listed = paths.filter_map(|path| path.as_ref().strip_prefix(&parent));
                names.extend(listed.filter(|name| name.starts_with(start)).map(str::to_owned));
                page_token = page.page_token.filter(|token| !token.is_empty());
                if page_token.is_none() {
                    return Ok(names);
                }
            }
        })
    }
}
