//! A bucket below a prefix of an object store. `object_store` signs the requests and parses the listings.
//!
//! Deliberately absent: the library's retries, because a backup retries in the same way for all stores.

use std::error::Error as StdError;
use std::ops::Range;

use bytes::Bytes;
use futures_util::StreamExt;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use serde_json::Value;

use super::azure::Deleter;
use super::cloud::Cloud;
use super::files::Part;
use super::http::element;
use super::settings::{Settings, invalid};
use super::{Answer, Bucket, Entry, aws, azure, google};
use crate::{Error, Result};

pub(super) trait Objects: ObjectStore + PaginatedListStore + MultipartStore {}

impl<T: ObjectStore + PaginatedListStore + MultipartStore> Objects for T {}

/// A prefix of a bucket of S3 or Google Cloud Storage, or of a container of Azure.
pub struct RemoteBucket {
    pub(super) env: Env,
    location: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) settings: Settings,
    pub(super) store: Box<dyn Objects>,
    deleter: Option<Deleter>,
}

/// Returns whether a location has the scheme of an object store.
pub fn is_remote(location: &str) -> bool {
    Cloud::of_url(location).is_some()
}

impl RemoteBucket {
    /// Resolves the settings of a URL without accessing it. The `options` take precedence over variables and profiles.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn new(env: &Env, url: &str, options: &[(String, String)]) -> Result<Self> {
        let (cloud, path) =
            Cloud::of_url(url).ok_or(Error::Invalid("expected the URL of a bucket".into()))?;
        let path = path.trim_end_matches('/');
        let (authority, prefix) = path.split_once('/').unwrap_or((path, ""));
        let (bucket, host) = match authority.split_once('@') {
            Some((container, host)) if cloud == Cloud::Azure => (container, Some(host)),
            _ => (authority, None),
        };
        let is_name = |name: &str| name.chars().all(|of| of.is_ascii_alphanumeric() || ".-_".contains(of));
        let is_host = |host: &str| is_name(host) && (host.contains(".dfs.") || host.contains(".blob."));
        let has_signature = prefix.contains('?') && prefix.to_ascii_lowercase().contains("sig");
        if bucket.is_empty()
            || !is_name(bucket)
            || !host.is_none_or(is_host)
            || prefix.starts_with('/')
            || has_signature
        {
            // The URL may contain credentials, so the message does not quote it.
            return Err(invalid("the URL has no valid bucket and prefix", cloud.url_hint()));
        }
        let mut settings = Settings::of_options(cloud, options)?;
        let mut deleter = None;
        let store = match cloud {
            Cloud::Aws => aws::open(env, bucket, &mut settings)?.map(boxed),
            Cloud::Google => google::open(env, bucket, &mut settings)?.map(boxed),
            Cloud::Azure => match azure::open(env, bucket, host, &mut settings)? {
                Ok((store, single)) => {
                    deleter = Some(single);
                    Ok(boxed(store))
                }
                Err(error) => Err(error),
            },
        };
        let location = url.trim_end_matches('/').to_owned();
        let store = store.map_err(|error| {
            let hint = format!("check the variables that start with {}", cloud.prefix().to_ascii_uppercase());
            let problem = format!("cannot use `{location}`: {error}");
            Error::Invalid(settings.redact(problem.with_hint(&format!("{hint}, and the storage options"))))
        })?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { env: env.clone(), location, prefix, settings, store, deleter })
    }

    pub(super) fn path(&self, key: &str) -> Result<Path> {
        Path::parse(format!("{}{key}", self.prefix))
            .map_err(|error| Error::Invalid(format!("cannot use `{}`: {error}", self.location).into()))
    }

    /// A data lake has real folders, and may fail to list one that does not exist.
    pub(super) fn is_absent_folder(&self, error: &Error) -> bool {
        self.settings.cloud == Cloud::Azure && matches!(error, Error::Missing { .. })
    }

    pub(super) fn error(&self, key: &str, error: &StoreError) -> Error {
        let about = |problem: Explanation| {
            self.settings.redact(problem).context(&format!("cannot access `{}/{key}`", self.location))
        };
        let mut cause: &(dyn StdError + 'static) = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        // The library only provides the body of an answer as part of its message.
        let text = cause.to_string();
        let cloud = self.settings.cloud;
        let code = element(&text, "Code");
        // Azure answers with the same statuses for a lease or an immutable blob.
        let is_condition = cloud != Cloud::Azure
            || matches!(code, None | Some("BlobAlreadyExists" | "PathAlreadyExists" | "ConditionNotMet"));
        match (cause.downcast_ref::<Error>(), error, code) {
            (Some(Error::Unavailable(reason)), ..) => Error::Unavailable(about(reason.clone())),
            (Some(own), ..) => Error::Failed(about(own.explain())),
            (_, StoreError::AlreadyExists { .. } | StoreError::Precondition { .. }, _) if is_condition => {
                Error::Exists { key: key.to_owned() }
            }
            (_, StoreError::NotFound { .. }, None | Some("NoSuchKey" | "BlobNotFound" | "PathNotFound")) => {
                Error::Missing { key: key.to_owned() }
            }
            // A copy or an upload can fail after the status 200, and two uploads can discard each other's blocks.
            (.., Some(code @ ("InternalError" | "SlowDown" | "InvalidBlockList"))) => {
                Error::Unavailable(about(code.into()))
            }
            (.., Some(code)) => {
                // The rest of the body may repeat the headers of the request, with a session token.
                let message = first_line(element(&text, "Message").unwrap_or_default());
                Error::Failed(about(format!("{message} ({code})").with_hint(cloud.hint(code))))
            }
            _ => Error::Failed(about(match login_error(&text) {
                Some(reason) => format!("the login was rejected: {reason}").with_hint(cloud.login_hint()),
                None => first_line(&text).with_hint(cloud.hint("")),
            })),
        }
    }
}

fn boxed(store: impl Objects) -> Box<dyn Objects> {
    Box::new(store)
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim_end_matches(['.', ':', ' '])
}

/// Returns the reason in the error document of an OAuth server.
fn login_error(text: &str) -> Option<String> {
    let json: Value = serde_json::from_str(text.get(text.find('{')?..)?).ok()?;
    Some(first_line(json["error_description"].as_str().or(json["error"].as_str())?).to_owned())
}

impl Bucket for RemoteBucket {
    fn location(&self) -> &str {
        &self.location
    }

    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()> {
        let content: PutPayload = parts.iter().cloned().collect();
        Box::pin(async move {
            let created = self.store.put_opts(&self.path(key)?, content, PutMode::Create.into()).await;
            created.map(drop).map_err(|error| self.error(key, &error))
        })
    }

    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes> {
        Box::pin(async move { Ok(self.download(key, range.map_or(Part::Whole, Part::Range)).await?.bytes) })
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> Answer<'a, Vec<Entry>> {
        Box::pin(async move {
            let path = self.path(folder)?;
            let mut entries = Vec::new();
            // Not all services of Azure can start a listing at a key.
            let mut listing = if after.is_empty() || self.settings.cloud == Cloud::Azure {
                self.store.list(Some(&path))
            } else {
                self.store.list_with_offset(Some(&path), &self.path(after)?)
            };
            while let Some(object) = listing.next().await {
                let object = match object.map_err(|error| self.error(folder, &error)) {
                    Err(error) if entries.is_empty() && self.is_absent_folder(&error) => break,
                    other => other?,
                };
                if let Some(key) = object.location.as_ref().strip_prefix(self.prefix.as_str())
                    && key > after
                {
                    entries.push(Entry { key: key.to_owned(), size: object.size });
                }
            }
            entries.sort_unstable();
            Ok(entries)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            let deleted = match &self.deleter {
                Some(deleter) => deleter.delete(&self.path(key)?).await,
                None => self.store.delete(&self.path(key)?).await,
            };
            match deleted.map_err(|error| self.error(key, &error)) {
                Err(Error::Missing { .. }) => Ok(()),
                other => other,
            }
        })
    }
}
