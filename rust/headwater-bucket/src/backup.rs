//! [`Backup`]: finds and loads the states of a backup, and retries during outages of its store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_env::time::Backoff;
use headwater_error::Explain;
use headwater_record::crc32c;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::catalog::Catalog;
use crate::index::{Folder, Index, ObjectId, Place};
use crate::manifest::{self, FORMAT_VERSION, HISTORY, NEWEST, NEWEST_COUNT};
use crate::{Answer, Bucket, Error, Result, State};

/// The object that marks a location as a backup, with the version of the format and the id of the cluster.
pub const IDENTITY_KEY: &str = "backup.json";
/// The usual time for which a request is retried.
pub const RETRY_FOR: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));
/// The most requests that one operation has in flight.
pub(crate) const REQUESTS_MAX: usize = 16;
/// How often a reader starts again because a writer has moved what it was about to read.
pub(crate) const RELOADS_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
struct Identity {
    version: u32,
    cluster_id: Option<String>,
}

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
    /// The newest index that a reader has reloaded, so that the readers of other partitions need not.
    pub(crate) reloaded: Arc<Mutex<Arc<Index>>>,
    ignores_checksums: bool,
}

impl Backup {
    /// Uses the backup in `bucket`. A request fails with [`Error::Unavailable`] after retries for `retry_for`.
    pub fn new(env: &Env, bucket: Arc<dyn Bucket>, retry_for: Duration) -> Backup {
        Backup { env: env.clone(), bucket, retry_for, reloaded: Arc::default(), ignores_checksums: false }
    }

    /// Lets a fuzzer reach the code behind the checksums of the index.
    #[doc(hidden)]
    pub fn ignoring_checksums(self) -> Backup {
        Backup { ignores_checksums: true, ..self }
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
            let identity: Identity =
                serde_json::from_slice(&bytes).map_err(|error| Error::damaged(IDENTITY_KEY, error))?;
            manifest::check_version(&format!("the backup in `{location}`"), identity.version)?;
            identity.cluster_id.ok_or_else(|| Error::damaged(IDENTITY_KEY, "it has no cluster id"))
        })
    }

    /// Returns the numbers of all manifests, in order.
    pub fn manifests(&self) -> Answer<'_, Vec<u64>> {
        Box::pin(async move {
            // A manifest is copied to the history before it is deleted. So in this order, one that is being moved is
            // listed at least once.
            let mut numbers = BTreeSet::from_iter(self.numbers_in(NEWEST).await?);
            numbers.extend(self.numbers_in(HISTORY).await?);
            Ok(numbers.into_iter().collect())
        })
    }

    /// Loads a state. Unless `at` is a number, the manifest before a damaged one takes its place: see [`State::skipped`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the backup has no such state.
    pub fn state(&self, at: At) -> Answer<'_, State> {
        Box::pin(async move {
            self.cluster_id().await?;
            let (newest, _) =
                self.newest().await?.ok_or_else(|| self.lacks("yet", "run the backup first"))?;
            let index = newest.index.clone();
            let state = match at {
                At::Manifest(number) if number != newest.number => self.numbered(number).await?,
                At::Time(time_ms) if time_ms < newest.time_ms => self.last_until(time_ms, &newest).await?,
                _ => newest,
            };
            self.with_catalog(State { index, ..state }).await
        })
    }

    /// Loads the state with this number. Reuses the index and the catalog of `known` where possible.
    pub fn other_state<'a>(&'a self, known: &'a State, number: u64) -> Answer<'a, State> {
        Box::pin(async move {
            if number > known.index.number {
                return self.state(At::Manifest(number)).await;
            }
            let state = State { index: known.index.clone(), ..self.manifest(number).await? };
            if state.catalog == known.catalog {
                return Ok(State { schemas: known.schemas.clone(), cluster: known.cluster.clone(), ..state });
            }
            self.with_catalog(state).await
        })
    }

    fn lacks(&self, which: &str, hint: &str) -> Error {
        Error::Invalid(format!("the backup in `{}` has no manifest {which}", self.location()).with_hint(hint))
    }

    /// Returns the newest intact manifest without its catalog, and the highest number that is taken.
    pub(crate) async fn newest(&self) -> Result<Option<(State, u64)>> {
        let mut reloads = 0;
        'listing: loop {
            let Some(last) = self.numbers_in(NEWEST).await?.pop() else { return Ok(None) };
            let mut skipped = None;
            for number in (0..=last).rev().take(NEWEST_COUNT as usize) {
                match self.manifest_in(NEWEST, number).await {
                    Ok(state) => return Ok(Some((State { skipped, ..state }, last))),
                    Err(Error::Missing { .. }) if number == last && reloads < RELOADS_MAX => {
                        reloads += 1;
                        continue 'listing;
                    }
                    Err(error) if error.is_damage() => _ = skipped.get_or_insert(error),
                    Err(error) => return Err(error),
                }
            }
            return skipped.map_or(Ok(None), Err);
        }
    }

    async fn numbered(&self, number: u64) -> Result<State> {
        let state = self.manifest(number).await;
        if let Err(Error::Missing { .. }) = state
            && let numbers = self.manifests().await?
            && let (Some(&first), Some(&last)) = (numbers.first(), numbers.last())
            && !(first..=last).contains(&number)
        {
            return Err(self.lacks(&number.to_string(), &format!("choose one from {first} to {last}")));
        }
        state
    }

    pub(crate) async fn last_until(&self, time_ms: i64, newest: &State) -> Result<State> {
        let mut numbers = self.manifests().await?;
        let mut found = None;
        let mut low = 0;
        let mut high = numbers.len();
        while low < high {
            let middle = low + (high - low) / 2;
            match self.manifest(numbers[middle]).await {
                Ok(state) if state.time_ms.min(newest.time_limit_of(state.number)) <= time_ms => {
                    low = middle + 1;
                    found = Some(state);
                }
                Ok(_) => high = middle,
                Err(error) if error.is_damage() => {
                    numbers.remove(middle);
                    high -= 1;
                }
                Err(error) => return Err(error),
            }
        }
        let mut found =
            found.ok_or_else(|| self.lacks("from that time or earlier", "choose a later time"))?;
        if numbers.get(low).is_some_and(|next| *next != found.number + 1) {
            found.skipped = self.manifest(found.number + 1).await.err();
        }
        Ok(found)
    }

    /// Loads a manifest. The one in `history/` takes precedence, because a superseded writer can create another one
    /// with the same number in `manifests/`.
    async fn manifest(&self, number: u64) -> Result<State> {
        let is_missing = |outcome: &Result<State>| matches!(outcome, Err(Error::Missing { .. }));
        let moved = self.manifest_in(HISTORY, number).await;
        if !is_missing(&moved) {
            return moved;
        }
        let new = self.manifest_in(NEWEST, number).await;
        let moved = self.manifest_in(HISTORY, number).await;
        if is_missing(&moved) && !is_missing(&new) { new } else { moved }
    }

    async fn manifest_in(&self, folder: &str, number: u64) -> Result<State> {
        let key = manifest::key(folder, number);
        manifest::decode(&key, &self.read(&key, None).await?)
    }

    pub(crate) async fn with_catalog(&self, state: State) -> Result<State> {
        let Some(place) = &state.catalog else { return Ok(state) };
        let Catalog { schemas, cluster } =
            manifest::from_json(&place.object.key(), &self.read_place(place).await?)?;
        Ok(State { schemas, cluster, ..state })
    }

    pub(crate) async fn numbers_in(&self, folder: &str) -> Result<Vec<u64>> {
        let entries = self.retry(&|| self.bucket.list(folder, "")).await?;
        Ok(entries.iter().filter_map(|entry| manifest::number_in(&entry.key)).collect())
    }

    /// Returns the id and the size of each object in a folder, by key.
    pub(crate) async fn objects(&self, folder: Folder) -> Result<BTreeMap<String, (ObjectId, u64)>> {
        let entries = self.retry(&|| self.bucket.list(folder.name(), "")).await?.into_iter();
        Ok(entries
            .filter_map(|one| ObjectId::parse(folder, &one.key).map(|id| (one.key, (id, one.size))))
            .collect())
    }

    /// Reserves the location for one cluster, and tests whether the store rejects the second creation of a key.
    pub(crate) async fn claim(&self, cluster_id: &str) -> Result<()> {
        let location = self.location();
        let identity = Identity { version: FORMAT_VERSION, cluster_id: Some(cluster_id.to_owned()) };
        let identity = [Bytes::from(format!("{}\n", json!(identity)))];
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

    /// Returns verified bytes, from the second copy of their object if necessary.
    pub(crate) async fn read_place(&self, place: &Place) -> Result<Bytes> {
        match (self.read_copy(place.object.key(), place).await, place.object.spare_key()) {
            (Err(first), Some(spare)) if first.is_damage() => self.read_copy(spare, place).await,
            (outcome, _) => outcome,
        }
    }

    pub(crate) async fn read_copy(&self, key: String, place: &Place) -> Result<Bytes> {
        let bytes = self.read_range(key.clone(), place.range()).await?;
        self.verified(&key, place, bytes)
    }

    pub(crate) async fn read_range(&self, key: String, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Err(Error::damaged(&key, format!("it has an empty piece at byte {}", range.start)));
        }
        self.read(&key, Some(range)).await
    }

    pub(crate) fn verified(&self, key: &str, place: &Place, bytes: Bytes) -> Result<Bytes> {
        let Range { start, end } = place.range();
        if bytes.len() as u64 != place.size {
            return Err(Error::damaged(key, format!("it has fewer than {end} bytes")));
        }
        if crc32c(&bytes) != place.crc && !self.ignores_checksums {
            let last = end.saturating_sub(1);
            return Err(Error::damaged(key, format!("the checksum of bytes {start} to {last} is wrong")));
        }
        Ok(bytes)
    }

    /// Creates all copies of an object. Its key is random, so only an earlier attempt can have taken it.
    pub(crate) async fn store(&self, id: ObjectId, bytes: Vec<u8>) -> Result<Place> {
        let place = Place::of(id, 0, &bytes);
        let content = [Bytes::from(bytes)];
        for key in id.keys() {
            self.create(&key, &content).await?;
        }
        Ok(place)
    }

    pub(crate) async fn delete_objects(&self, ids: Vec<ObjectId>) -> Result<()> {
        let keys = Vec::from_iter(ids.iter().flat_map(ObjectId::keys));
        for keys in keys.chunks(REQUESTS_MAX) {
            let deletions = Vec::from_iter(keys.iter().map(|key| self.delete(key)));
            try_join_all(deletions).await?;
        }
        Ok(())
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
        let mut backoff = BACKOFF;
        let mut first_failure = None;
        loop {
            let error = match request().await {
                Err(error @ Error::Unavailable(_)) => error,
                answer => return answer,
            };
            let now = self.env.now();
            let failing_since = *first_failure.get_or_insert(now);
            if now - failing_since >= self.retry_for {
                return Err(error);
            }
            if backoff.is_at_max() {
                tracing::warn!(%error, "the bucket is unavailable, still retrying");
            }
            backoff.sleep().await;
        }
    }
}
