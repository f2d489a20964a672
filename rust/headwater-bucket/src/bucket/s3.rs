//! A bucket below a prefix of S3. `object_store` finds the credentials, signs the requests and parses the listings.
//!
//! Deliberately absent: the library's retries, because a backup retries in the same way for all stores.

use std::error::Error as StdError;
use std::ops::Range;

use bytes::Bytes;
use futures_util::StreamExt;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use headwater_security::http::Url;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig};

use super::files::Part;
use super::http::{Connector, element};
use super::profile::{Profile, fits_header};
use super::{Answer, Bucket, Entry};
use crate::{Error, Result};

/// A prefix of an S3 bucket.
pub struct S3 {
    /// The URL of the server; `None` for AWS.
    pub endpoint: Option<String>,
    /// The region of the bucket.
    pub region: String,
    pub(super) env: Env,
    location: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) store: AmazonS3,
}

impl S3 {
    /// Reads the variables and the profile of AWS. `path` is `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(env: &Env, path: &str) -> Result<S3> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_name = |of: char| of.is_ascii_alphanumeric() || ".-_".contains(of);
        if bucket.is_empty() || !bucket.chars().all(is_name) || prefix.starts_with('/') {
            // The URL may contain credentials, so the message does not quote it.
            return Err(Error::Invalid(
                "the URL has no valid bucket".with_hint("write `s3://BUCKET/PREFIX`"),
            ));
        }
        let profile = Profile::load(env)?;
        let builder = profile.builder(env);
        for key in [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::Token, AmazonS3ConfigKey::Region] {
            if builder.get_config_value(&key).is_some_and(|value| !fits_header(&value)) {
                let name = key.as_ref().to_ascii_uppercase();
                return Err(Error::Invalid(
                    format!("{name} contains a space, a line break or another invalid character").into(),
                ));
            }
        }
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or("us-east-1".into());
        let builder = builder
            .with_bucket_name(bucket)
            .with_allow_http(true)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Connector {
                env: env.clone(),
                region: region.clone(),
                ca_bundle: profile.ca_bundle(),
            });
        let endpoints = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        let endpoint = endpoints.iter().find_map(|key| builder.get_config_value(key));
        if endpoint.as_ref().is_some_and(|url| Url::parse(url).is_none()) {
            return Err(Error::Invalid(
                "AWS_ENDPOINT_URL is invalid".with_hint("write a URL such as `https://host:9000`"),
            ));
        }
        let location = format!("s3://{path}");
        let store = builder.build().map_err(|error| {
            Error::Invalid(
                format!("cannot use `{location}`: {error}")
                    .with_hint("check the variables that start with AWS_"),
            )
        })?;
        Ok(S3 {
            endpoint,
            region,
            env: env.clone(),
            location,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            store,
        })
    }

    pub(super) fn path(&self, key: &str) -> Result<Path> {
        Path::parse(format!("{}{key}", self.prefix))
            .map_err(|error| Error::Invalid(format!("cannot use `{}`: {error}", self.location).into()))
    }

    pub(super) fn error(&self, key: &str, error: &object_store::Error) -> Error {
        let about =
            |problem: Explanation| problem.context(&format!("cannot access `{}/{key}`", self.location));
        let mut cause: &(dyn StdError + 'static) = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        // The library only provides the body of an answer as part of its message.
        let text = cause.to_string();
        match (cause.downcast_ref::<Error>(), error, element(&text, "Code")) {
            (Some(Error::Unavailable(reason)), ..) => Error::Unavailable(about(reason.clone())),
            (Some(own), ..) => Error::Failed(about(own.explain())),
            (_, object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }, _) => {
                Error::Exists { key: key.to_owned() }
            }
            (_, object_store::Error::NotFound { .. }, None | Some("NoSuchKey")) => {
                Error::Missing { key: key.to_owned() }
            }
            // A copy or a multipart upload can fail after the status 200.
            (.., Some(code @ ("InternalError" | "SlowDown"))) => Error::Unavailable(about(code.into())),
            (.., Some(code)) => {
                // The rest of the body may repeat the headers of the request, with a session token.
                let message = element(&text, "Message").unwrap_or_default().trim_end_matches('.');
                Error::Failed(about(format!("{message} ({code})").with_hint(hint(code))))
            }
            _ => Error::Failed(about(text.lines().next().unwrap_or_default().into())),
        }
    }
}

fn hint(code: &str) -> &'static str {
    match code {
        "NoSuchBucket" => "create the bucket, or check its name and AWS_ENDPOINT_URL",
        "AccessDenied" => {
            "reading needs s3:ListBucket and s3:GetObject, writing also s3:PutObject and s3:DeleteObject"
        }
        "NotImplemented" => "use a store that supports conditional writes",
        "XMinioStorageFull" | "QuotaExceeded" => "free some space there, and try again",
        _ => "check AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    }
}

impl Bucket for S3 {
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
            let (path, mut entries) = (self.path(folder)?, Vec::new());
            let mut listing = match after {
                "" => self.store.list(Some(&path)),
                _ => self.store.list_with_offset(Some(&path), &self.path(after)?),
            };
            while let Some(object) = listing.next().await {
                let object = object.map_err(|error| self.error(folder, &error))?;
                let key =
                    object.location.as_ref().strip_prefix(self.prefix.as_str()).filter(|key| *key > after);
                entries.extend(key.map(|key| Entry { key: key.to_owned(), size: object.size }));
            }
            entries.sort_unstable();
            Ok(entries)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path(key)?).await.map_err(|error| self.error(key, &error)) {
                Err(Error::Missing { .. }) => Ok(()),
                other => other,
            }
        })
    }
}
