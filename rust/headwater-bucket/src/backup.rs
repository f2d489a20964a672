//! [`Backup`]: finds and loads the states of a backup, and retries during outages of its store.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use headwater_env::Env;
use headwater_env::time::Backoff;
use headwater_error::Explain;
use headwater_record::crc32c;
use serde_json::{Value, json};

use crate::manifest::{self, Manifest};
use crate::object::{DATA_FOLDER, Piece, parse_key};
use crate::{Answer, Bucket, Entry, Error, LogReader, Object, Result, State, StoredLog};

/// The object that marks a location as a backup, with the version of the format and the id of the cluster.
pub const IDENTITY_KEY: &str = "backup.json";
/// The usual time for which a request is retried.
pub const RETRY_FOR: Duration = Duration::from_secs(60);
const FORMAT_VERSION: u64 = 1;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));
const MANIFEST_READS_MAX: usize = 16;

/// Selects a state of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The last manifest.
    Latest,
    /// The manifest with this number.
    Manifest(u64),
    /// The last manifest at or before this time, in ms since 1970.
    Time(i64),
}

/// Reads a backup, also while it is written. Cheap to clone.
///
/// The futures are boxed, so that other crates do not compile them again.
#[derive(Clone)]
pub struct Backup {
    pub(crate) env: Env,
    bucket: Arc<dyn Bucket>,
    retry_for: Duration,
}

impl Backup {
    /// Uses the backup in `bucket`. A request fails with [`Error::Unavailable`] after retries for `retry_for`.
    pub fn new(env: &Env, bucket: Arc<dyn Bucket>, retry_for: Duration) -> Backup {
        Backup { env: env.clone(), bucket, retry_for }
    }

    /// Returns the directory or URL.
    pub fn location(&self) -> &str {
        self.bucket.location()
    }

    /// Returns the id of the source cluster.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no backup, or its format is unknown.
    pub fn cluster_id(&self) -> Answer<'_, String> {
        Box::pin(async move {
            let location = self.location();
            let bytes = self.read(IDENTITY_KEY, None).await.map_err(|error| match error {
                Error::Missing { .. } => Error::Invalid(
                    format!("there is no backup in `{location}`")
                        .with_hint(&format!("name the directory or prefix that contains `{IDENTITY_KEY}`")),
                ),
                other => other,
            })?;
            let identity: Value =
                serde_json::from_slice(&bytes).map_err(|error| Error::damaged(IDENTITY_KEY, error))?;
            match (identity["version"].as_u64(), identity["cluster_id"].as_str()) {
                (Some(FORMAT_VERSION), Some(id)) => Ok(id.to_owned()),
                (Some(version), _) if version > FORMAT_VERSION => Err(Error::Invalid(
                    format!("the backup in `{location}` has the format {version}")
                        .with_hint("upgrade Headwater"),
                )),
                _ => Err(Error::damaged(IDENTITY_KEY, "it has no version or no cluster id")),
            }
        })
    }

    /// Returns the numbers of the manifests, in order.
    pub fn manifests(&self) -> Answer<'_, Vec<u64>> {
        Box::pin(self.manifests_after(""))
    }

    /// Loads a state.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the backup has no such state. If a manifest that the state needs is missing or damaged,
    /// that is the error: an older state is never returned in its place.
    pub fn state(&self, at: At) -> Answer<'_, State> {
        Box::pin(async move {
            self.cluster_id().await?;
            let number = match at {
                At::Latest => {
                    self.manifests().await?.pop().ok_or_else(|| self.lacks("yet", "run the backup first"))?
                }
                At::Manifest(number) => number,
                At::Time(time_ms) => self.last_until(time_ms).await?,
            };
            let state = self.load(number).await;
            if let Err(Error::Missing { .. }) = state
                && let numbers = self.manifests().await?
                && let (Some(&first), Some(&last)) = (numbers.first(), numbers.last())
                && !(first..=last).contains(&number)
            {
                return Err(self.lacks(&number.to_string(), &format!("choose one from {first} to {last}")));
            }
            state
        })
    }

    /// Applies the manifest that follows `state`.
    ///
    /// # Errors
    /// [`Error::Missing`] if there is none.
    pub fn next_state(&self, state: State) -> Answer<'_, State> {
        Box::pin(async move { self.manifest(state.number + 1).await?.apply(state) })
    }

    /// Lists the data objects in the bucket, including those that no manifest names.
    pub fn data_objects(&self) -> Answer<'_, Vec<Entry>> {
        Box::pin(async move {
            let mut entries = self.retry(&|| self.bucket.list(DATA_FOLDER, "")).await?;
            entries.retain(|entry| parse_key(&entry.key).is_some());
            Ok(entries)
        })
    }

    /// Returns a reader of a partition. It fetches nothing yet.
    pub fn reader(&self, log: StoredLog) -> LogReader {
        LogReader::new(self.clone(), log)
    }

    /// Verifies the index of an object, which readers of small spans do not fetch.
    pub fn check_index<'a>(&'a self, object: &'a Object) -> Answer<'a, ()> {
        Box::pin(async move { self.index(object).await.map(drop) })
    }

    fn lacks(&self, which: &str, hint: &str) -> Error {
        Error::Invalid(format!("the backup in `{}` has no manifest {which}", self.location()).with_hint(hint))
    }

    async fn last_until(&self, time_ms: i64) -> Result<u64> {
        let mut numbers = self.manifests().await?;
        // An interrupted deletion leaves manifests whose complete one is gone.
        let unusable = numbers.iter().position(|number| manifest::base_of(*number) == *number);
        numbers.drain(..unusable.unwrap_or(0));
        let (mut low, mut high) = (0, numbers.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.manifest(numbers[middle]).await?.time_ms <= time_ms {
                low = middle + 1
            } else {
                high = middle
            }
        }
        let found = *numbers[..low]
            .last()
            .ok_or_else(|| self.lacks("from that time or earlier", "choose a later time"))?;
        match numbers.get(low) {
            Some(&next) if next != found + 1 => Err(Error::Missing { key: manifest::key(found + 1) }),
            _ => Ok(found),
        }
    }

    pub(crate) async fn load(&self, last: u64) -> Result<State> {
        let (numbers, mut state) = (Vec::from_iter(manifest::base_of(last)..=last), State::default());
        for numbers in numbers.chunks(MANIFEST_READS_MAX) {
            let reads: Vec<_> = numbers.iter().map(|number| self.manifest(*number)).collect();
            for manifest in try_join_all(reads).await? {
                state = manifest.apply(state)?;
            }
        }
        Ok(state)
    }

    async fn manifest(&self, number: u64) -> Result<Manifest> {
        Manifest::decode(number, &self.read(&manifest::key(number), None).await?)
    }

    pub(crate) async fn manifests_after(&self, key: &str) -> Result<Vec<u64>> {
        let entries = self.retry(&|| self.bucket.list(manifest::FOLDER, key)).await?;
        Ok(entries.iter().filter_map(|entry| manifest::number_in(&entry.key)).collect())
    }

    /// Reserves the location for one cluster, and tests whether the store rejects the second creation of a key.
    pub(crate) async fn claim(&self, cluster_id: &str) -> Result<()> {
        let location = self.location();
        let identity =
            [Bytes::from(format!("{}\n", json!({"version": FORMAT_VERSION, "cluster_id": cluster_id})))];
        // Reading comes first, so that a store without conditions does not lose the identity of another backup.
        match self.read(IDENTITY_KEY, None).await {
            Err(Error::Missing { .. }) => _ = self.create(IDENTITY_KEY, &identity).await?,
            found => _ = found?,
        }
        let owner = self.cluster_id().await?;
        if owner != cluster_id {
            return Err(Error::Invalid(
                format!("`{location}` holds a backup of another cluster ({owner}, not {cluster_id})")
                    .with_hint("choose another directory or prefix"),
            ));
        }
        if self.create(IDENTITY_KEY, &identity).await? {
            return Err(Error::Failed(
                format!(
                    "the store of `{location}` ignores conditional writes, so two backups could overwrite \
                     each other"
                )
                .with_hint("use a store that supports `If-None-Match`, or a directory"),
            ));
        }
        Ok(())
    }

    pub(crate) async fn index(&self, object: &Object) -> Result<Vec<Piece>> {
        object.pieces(
            &self.read_verified(&object.key, object.index_position..object.size, object.index_crc).await?,
        )
    }

    pub(crate) async fn read_verified(&self, key: &str, range: Range<u64>, crc: u32) -> Result<Bytes> {
        let Range { start, end } = range;
        if start >= end {
            return Err(Error::damaged(key, format!("it has an empty piece at byte {start}")));
        }
        let bytes = self.read(key, Some(range)).await?;
        if bytes.len() as u64 != end - start {
            return Err(Error::damaged(key, format!("it has fewer than {end} bytes")));
        }
        if crc32c(&bytes) != crc {
            return Err(Error::damaged(
                key,
                format!("the checksum of bytes {start} to {} is wrong", end - 1),
            ));
        }
        Ok(bytes)
    }

    pub(crate) async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.retry(&|| self.bucket.read(key, range.clone())).await
    }

    /// Returns whether the key was free at the last attempt. If not, an earlier attempt may have taken it.
    pub(crate) async fn create(&self, key: &str, parts: &[Bytes]) -> Result<bool> {
        match self.retry(&|| self.bucket.create(key, parts)).await {
            Err(Error::Exists { .. }) => Ok(false),
            other => other.map(|()| true),
        }
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<()> {
        self.retry(&|| self.bucket.delete(key)).await
    }

    async fn retry<F: Future<Output = Result<T>>, T>(&self, request: &impl Fn() -> F) -> Result<T> {
        let (mut backoff, mut first_failure) = (BACKOFF, None);
        loop {
            let error = match request().await {
                Err(error @ Error::Unavailable(_)) => error,
                answer => return answer,
            };
            let now = self.env.now();
            if now - *first_failure.get_or_insert(now) >= self.retry_for {
                return Err(error);
            }
            if backoff.is_at_max() {
                tracing::warn!(%error, "the bucket is unavailable, still retrying");
            }
            backoff.sleep().await;
        }
    }
}
