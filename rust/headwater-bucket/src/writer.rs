//! [`Writer`]: uploads objects and commits manifests.
//!
//! Manifest `n + 1` always continues the state of manifest `n`. A new writer takes the next free number, which
//! becomes its generation. The previous writer then finds its own next number taken, and stops. So the objects that
//! earlier generations have not committed will never be committed, and can be deleted.

use futures_util::future::join;
use headwater_error::Explain;
use headwater_record::Uuid;

use crate::bucket::READ_BYTES_MAX;
use crate::manifest::{self, Manifest};
use crate::object::parse_key;
use crate::{Answer, Backup, Entry, Error, Object, ObjectBuilder, Result, State};

/// How many numbers a starting writer tries while another one keeps committing.
const START_ATTEMPTS_MAX: usize = 1000;

/// The one process that changes a backup.
pub struct Writer {
    backup: Backup,
    id: String,
    state: State,
}

impl Writer {
    /// Creates the backup if necessary, tests the store, and takes over from any other writer.
    ///
    /// # Errors
    /// [`Error::Invalid`] for the backup of another cluster, and [`Error::Failed`] if the store ignores conditions.
    pub fn start(backup: Backup, cluster_id: &str) -> Answer<'_, Writer> {
        Box::pin(async move {
            backup.claim(cluster_id).await?;
            let (state, first) = match backup.manifests().await?.pop() {
                Some(last) => (backup.load(last).await?, last + 1),
                None if backup.data_objects().await?.is_empty() || !backup.manifests().await?.is_empty() => {
                    (State { time_ms: backup.env.wall_ms(), ..State::default() }, 0)
                }
                // A new history would delete all of these objects as strays.
                None => {
                    return Err(Error::Invalid(
                        format!("the backup in `{}` has lost its manifests", backup.location())
                            .with_hint("bring them back, or choose another location"),
                    ));
                }
            };
            let mut writer = Writer { id: random_id(&backup), backup, state };
            for number in (first..).take(START_ATTEMPTS_MAX) {
                let next = State { number, generation: number, ..writer.state.clone() };
                match writer.propose(&next).await? {
                    Some(other) => writer.state = other.apply(writer.state)?,
                    None => return Ok(Writer { state: next, ..writer }),
                }
            }
            Err(writer.superseded())
        })
    }

    /// Returns the state of the last commit.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the backup, for reading.
    pub fn backup(&self) -> &Backup {
        &self.backup
    }

    /// Stores a data object. It becomes part of the backup when this writer commits a state with it.
    pub fn upload(&self, builder: ObjectBuilder) -> Answer<'static, Object> {
        let backup = self.backup.clone();
        let key =
            format!("{}{}-{}", Object::prefix(builder.topic), self.state.generation, random_id(&backup));
        Box::pin(async move {
            let timestamps = backup.env.blocking(builder.smallest_timestamps());
            let (mut object, parts) = builder.finish(key, backup.env.wall_ms());
            let (created, timestamps) = join(backup.create(&object.key, &parts), timestamps).await;
            // The key is random, so only an earlier attempt can have taken it.
            created?;
            for (span, timestamp) in object.spans.iter_mut().zip(timestamps) {
                span.timestamp_min = timestamp;
            }
            Ok(object)
        })
    }

    /// Makes `next` the state of the backup, under the next number.
    ///
    /// # Errors
    /// [`Error::Superseded`]. After any error or a cancellation, the commit may have taken effect. The next commit
    /// replaces its state.
    pub fn commit(&mut self, mut next: State) -> Answer<'_, ()> {
        Box::pin(async move {
            loop {
                (next.number, next.generation) = (self.state.number + 1, self.state.generation);
                next.time_ms = next.time_ms.max(self.state.time_ms);
                match self.propose(&next).await? {
                    Some(earlier) if earlier.writer == self.id => {
                        self.state = earlier.apply(self.state.clone())?
                    }
                    Some(_) => return Err(self.superseded()),
                    None => {
                        self.state = next;
                        return Ok(());
                    }
                }
            }
        })
    }

    /// Deletes a data object.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the last commit lists it.
    pub fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            if parse_key(key).is_none() || self.state.objects.contains_key(key) {
                return Err(Error::Invalid(
                    format!("cannot delete `{key}`, which is not an unused data object").into(),
                ));
            }
            self.backup.delete(key).await
        })
    }

    /// Deletes the objects that earlier writers have left behind, and returns them.
    pub fn delete_strays(&self) -> Answer<'_, Vec<Entry>> {
        Box::pin(async move {
            let mut strays = self.backup.data_objects().await?;
            strays.retain(|Entry { key, .. }| {
                Object::generation_of(key).is_some_and(|generation| generation < self.state.generation)
                    && !self.state.objects.contains_key(key)
                    && !self.state.expired.contains_key(key)
            });
            for stray in &strays {
                self.backup.delete(&stray.key).await?;
            }
            Ok(strays)
        })
    }

    /// Deletes the manifests that the states from `number` on do not need, oldest first.
    pub fn delete_manifests_before(&self, number: u64) -> Answer<'_, ()> {
        let kept = manifest::base_of(number.min(self.state.number));
        Box::pin(async move {
            for old in self.backup.manifests().await? {
                if old < kept {
                    self.backup.delete(&manifest::key(old)).await?;
                }
            }
            Ok(())
        })
    }

    /// Tries to create the manifest of `next`. Returns the different manifest that has its number, if there is one.
    async fn propose(&self, next: &State) -> Result<Option<Manifest>> {
        let (key, manifest) = (manifest::key(next.number), Manifest::between(&self.state, next, &self.id));
        let content = [manifest.encode()];
        if let Some(defect) = manifest.defect() {
            return Err(Error::Invalid(format!("cannot write `{key}`: {defect}").into()));
        }
        if content[0].len() > READ_BYTES_MAX {
            return Err(Error::Failed(
                format!("`{key}` would have more than {READ_BYTES_MAX} bytes")
                    .with_hint("start a new backup with longer intervals or a shorter retention"),
            ));
        }
        if !self.backup.create(&key, &content).await? {
            match self.backup.read(&key, None).await {
                Ok(found) if found == content[0] => {}
                Err(Error::Missing { .. }) => return Err(self.superseded()),
                found => return Manifest::decode(next.number, &found?).map(Some),
            }
        }
        self.check_history(next.number).await.map(|()| None)
    }

    /// Checks that a new manifest is the last one, and that those which it continues still exist.
    async fn check_history(&self, number: u64) -> Result<()> {
        let base = manifest::base_of(self.state.number);
        let listed =
            self.backup.manifests_after(&base.checked_sub(1).map(manifest::key).unwrap_or_default()).await?;
        // The number may only have been free because a later writer has deleted its old manifests.
        if listed.last() > Some(&number) {
            return Err(self.superseded());
        }
        match (base..number).find(|earlier| !listed.contains(earlier)) {
            Some(lost) => Err(Error::Failed(
                format!(
                    "something has deleted `{}` from the backup in `{}`",
                    manifest::key(lost),
                    self.backup.location()
                )
                .with_hint("bring it back, or choose another location"),
            )),
            None => Ok(()),
        }
    }

    fn superseded(&self) -> Error {
        Error::Superseded { location: self.backup.location().to_owned() }
    }
}

fn random_id(backup: &Backup) -> String {
    Uuid::random(|bytes| backup.env.fill_random(bytes)).to_string()
}
