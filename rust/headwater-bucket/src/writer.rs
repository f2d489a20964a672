//! [`Writer`]: uploads objects and commits manifests.
//!
//! Each manifest continues the last intact one before it. A new writer takes the next free number, which
//! becomes its generation. The previous writer then finds its own next number taken, and stops. So the objects that
//! earlier generations have not committed will never be committed, and can be deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join;
use headwater_env::CLOCK_TOLERANCE_MS;
use headwater_error::Explain;

use crate::audit::Nodes;
use crate::catalog::Catalog;
use crate::index::{Folder, Index, ObjectId, Period};
use crate::manifest::{self, HISTORY, NEWEST, NEWEST_COUNT};
use crate::{Answer, Audit, Backup, Error, Object, ObjectBuilder, Result, State};

/// How many numbers a starting writer tries while another one keeps committing.
const START_ATTEMPTS_MAX: usize = 1000;
const CORRECTIONS_MAX: usize = 16;

/// The one process that changes a backup.
pub struct Writer {
    pub(crate) backup: Backup,
    pub(crate) state: State,
    generation: u64,
    pub(crate) nodes: Nodes,
    /// The index objects that a merge could not read. Their segments stay as they are.
    pub(crate) unreadable: BTreeSet<ObjectId>,
    /// All objects that became unused at or before this manifest have been deleted.
    deleted_until: u64,
    /// Whether merges must free space at once, and take none.
    pub(crate) lacks_space: bool,
    /// What is added to the clock of this machine, if that is known to be wrong.
    pub clock_correction_ms: i64,
}

/// The outcome of creating a manifest.
enum Proposal {
    /// The manifest was created. Holds the numbers of the manifests that are in `manifests/` now.
    Accepted(Vec<u64>),
    /// With the id of the writer that has taken the number, if that is known.
    Taken(Option<u64>),
}

impl Writer {
    /// Creates the backup if necessary, tests the store, and takes over from any other writer.
    ///
    /// # Errors
    /// [`Error::Invalid`] for the backup of another cluster, and [`Error::Failed`] if the store ignores conditions.
    pub fn start(backup: Backup, cluster_id: &str) -> Answer<'_, Writer> {
        Box::pin(async move {
            backup.claim(cluster_id).await?;
            let id = backup.env.random_u64();
            for _ in 0..START_ATTEMPTS_MAX {
                let (mut state, number) = starting_state(&backup).await?;
                state.number = number;
                state.writer = id;
                Arc::make_mut(&mut state.index).number = number;
                if let Proposal::Accepted(_) = propose(&backup, &state).await? {
                    let nodes = backup.nodes(&state.index).await;
                    if nodes.is_err() {
                        check_last(&backup, number).await?;
                    }
                    let nodes = nodes?;

                    return Ok(Writer {
                        backup,
                        state,
                        generation: number,
                        nodes,
                        unreadable: BTreeSet::new(),
                        deleted_until: 0,
                        lacks_space: false,
                        clock_correction_ms: 0,
                    });
                }
            }
            Err(superseded(&backup))
        })
    }

    /// Returns the state of the last commit.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the corrected time.
    pub fn now_ms(&self) -> i64 {
        self.backup.env.wall_ms().saturating_add(self.clock_correction_ms)
    }

    /// Returns the backup, for reading.
    pub fn backup(&self) -> &Backup {
        &self.backup
    }

    /// Stores a data object that is not empty. It becomes part of the backup when this writer commits it.
    pub fn upload(&self, builder: ObjectBuilder) -> Answer<'static, Object> {
        let backup = self.backup.clone();
        let id = self.new_id(Folder::Data);
        let now_ms = self.now_ms();
        Box::pin(async move {
            let timestamps = backup.env.blocking(builder.smallest_timestamps());
            let (mut object, parts) = builder.finish(id, now_ms);
            let (created, timestamps) = join(backup.create(&id.key(), &parts), timestamps).await;
            // The key is random, so only an earlier attempt can have taken it.
            created?;
            for ((_, piece), timestamp) in object.pieces.iter_mut().zip(timestamps) {
                piece.timestamp_min = timestamp;
            }
            Ok(object)
        })
    }

    /// Deletes objects instead of committing them.
    pub fn discard(&self, objects: Vec<Object>) -> Answer<'_, ()> {
        Box::pin(self.backup.delete_objects(objects.iter().map(|object| object.id).collect()))
    }

    /// Makes `next` the state of the backup, under the next number. `objects` have its new batches, in order.
    ///
    /// # Errors
    /// [`Error::Superseded`]. After any error or a cancellation, the commit may have taken effect. The next commit
    /// continues [`Writer::state`] in any case.
    pub fn commit(&mut self, mut next: State, objects: Vec<Object>) -> Answer<'_, ()> {
        Box::pin(async move {
            let mut index = Index::clone(&self.state.index);
            if !objects.is_empty() {
                index.recent.commits = index.recent.commits.saturating_add(1);
            }
            for Object { id, size, created_ms, pieces } in objects {
                // Use no time before the manifests. With a clock that is behind, the object would expire early.
                let created_ms = created_ms.max(next.time_ms).max(self.state.time_ms);
                let period = Period {
                    first_ms: created_ms,
                    last_ms: created_ms,
                    objects: 1,
                    pieces: pieces.len() as u64,
                };
                index.recent.period = index.recent.period.and(period);
                index.recent.sizes.insert(id, size);
                for (log, piece) in pieces {
                    index.roots.entry(log).or_default().push(piece);
                }
            }
            for segment in index.segments.iter_mut().filter(|segment| segment.expired_ms.is_none()) {
                if self.nodes_of(segment).iter().any(|(log, node)| !next.holds(*log, &node.offsets)) {
                    segment.expired_ms = Some(self.now_ms());
                }
            }
            next.catalog = self.state.catalog;
            if (&next.schemas, &next.cluster) != (&self.state.schemas, &self.state.cluster) {
                let bytes = manifest::to_json(&Catalog {
                    schemas: next.schemas.clone(),
                    cluster: next.cluster.clone(),
                })?;
                next.catalog = Some(self.backup.store(self.new_id(Folder::Catalogs), bytes).await?);
            }
            self.publish(next, index, &[]).await
        })
    }

    /// Returns whether [`Writer::correct_times`] would change anything.
    pub fn has_times_after(&self, now_ms: i64) -> bool {
        let index = &self.state.index;
        let periods = index.segments.iter().map(|one| one.period).chain([index.recent.period]);
        periods.map(|period| period.last_ms).fold(self.state.time_ms, i64::max)
            > now_ms.saturating_add_unsigned(CLOCK_TOLERANCE_MS)
    }

    /// Takes back the times after `now_ms`, which a clock that was ahead has left. The next commit stores the change.
    /// Returns whether there were any.
    pub fn correct_times(&mut self, now_ms: i64) -> bool {
        let has_future = self.has_times_after(now_ms);
        let state = &mut self.state;
        if state.time_ms > now_ms.saturating_add_unsigned(CLOCK_TOLERANCE_MS) {
            state.corrections.push((state.number, now_ms));
            state.corrections.drain(..state.corrections.len().saturating_sub(CORRECTIONS_MAX));
        }
        if has_future {
            state.limit_times(now_ms);
        }
        has_future
    }

    /// Deletes the objects that earlier writers have left behind, and returns the audit that has found them.
    pub fn delete_strays(&self) -> Answer<'_, Audit> {
        Box::pin(async move {
            let audit = self.backup.audit(&self.state, false).await;
            // If a later writer has taken over, its merges look like damage. So report the takeover first.
            check_last(&self.backup, self.state.number).await?;
            let audit = audit?;
            for (key, number) in &audit.strays {
                if *number < self.generation {
                    self.backup.delete(key).await?;
                }
            }
            Ok(audit)
        })
    }

    /// Deletes the manifests and catalogs that only times before `time_ms` need, oldest first.
    pub fn delete_history_before(&self, time_ms: i64) -> Answer<'_, ()> {
        Box::pin(async move {
            let oldest = match self.backup.last_until(time_ms, &self.state).await {
                // The backup is younger.
                Err(Error::Invalid(_)) => return Ok(()),
                oldest => oldest?,
            };
            for number in self.backup.numbers_in(HISTORY).await? {
                if number < oldest.number {
                    self.backup.delete(&manifest::key(HISTORY, number)).await?;
                }
            }
            // The newest manifests stay in any case, and may have earlier catalogs.
            let is_among_newest = oldest.number + NEWEST_COUNT > self.state.number;
            let kept = if is_among_newest { None } else { oldest.catalog };
            for (key, (id, _)) in self.backup.objects(Folder::Catalogs).await? {
                if kept.is_some_and(|kept| id.number < kept.object.number) {
                    self.backup.delete(&key).await?;
                }
            }
            Ok(())
        })
    }

    pub(crate) fn new_id(&self, folder: Folder) -> ObjectId {
        ObjectId { folder, number: self.state.number, random: self.backup.env.random_u64() }
    }

    /// Creates the next manifest, whose index no longer needs the `unused` objects.
    pub(crate) async fn publish(
        &mut self,
        mut next: State,
        mut index: Index,
        unused: &[ObjectId],
    ) -> Result<()> {
        index.unused.retain(|_, since| *since > self.deleted_until);
        next.objects =
            index.segments.iter().map(|one| one.period).fold(index.recent.period, Period::and).objects;
        next.time_ms = next.time_ms.max(self.state.time_ms);
        next.writer = self.state.writer;
        next.skipped = None;
        next.index = Arc::new(index);
        loop {
            let number = self.state.number + 1;
            let index = Arc::make_mut(&mut next.index);
            next.number = number;
            index.number = number;
            index.unused.extend(unused.iter().map(|id| (*id, number)));
            match propose(&self.backup, &next).await? {
                Proposal::Taken(writer) if writer == Some(next.writer) => self.state.number = number,
                Proposal::Taken(_) => return Err(superseded(&self.backup)),
                Proposal::Accepted(listed) => {
                    self.state = next;
                    return self.clean_up(listed).await;
                }
            }
        }
    }

    /// Moves all but the newest manifests to the history, and deletes the objects that only they have needed.
    async fn clean_up(&mut self, mut listed: Vec<u64>) -> Result<()> {
        let oldest = (self.state.number + 1).saturating_sub(NEWEST_COUNT);
        listed.retain(|number| *number < oldest);
        for number in listed {
            let key = manifest::key(NEWEST, number);
            let content = match self.backup.read(&key, None).await {
                Err(Error::Missing { .. }) => continue,
                content => [manifest::without_index(&key, &content?)],
            };
            self.backup.create(&manifest::key(HISTORY, number), &content).await?;
            self.backup.delete(&key).await?;
        }
        let due = Vec::from_iter(
            self.state.index.unused.iter().filter(|(_, since)| **since <= oldest).map(|(id, _)| *id),
        );
        self.backup.delete_objects(due).await?;
        self.deleted_until = oldest;
        Ok(())
    }
}

/// Returns the state that a new writer continues, and the next free number.
async fn starting_state(backup: &Backup) -> Result<(State, u64)> {
    if let Some((state, last)) = backup.newest().await? {
        return Ok((backup.with_catalog(state).await?, last + 1));
    }
    let is_empty =
        backup.objects(Folder::Data).await?.is_empty() && backup.numbers_in(HISTORY).await?.is_empty();
    if is_empty || !backup.numbers_in(NEWEST).await?.is_empty() {
        return Ok((State { time_ms: backup.env.wall_ms(), ..State::default() }, 0));
    }
    // Do not start an empty backup here. Its writer would delete all existing objects as strays.
    Err(Error::Invalid(
        format!("the backup in `{}` has lost its manifests", backup.location())
            .with_hint("bring them back, or choose another location"),
    ))
}

async fn propose(backup: &Backup, next: &State) -> Result<Proposal> {
    let key = manifest::key(NEWEST, next.number);
    let content = [manifest::encode(next)?];
    if !backup.create(&key, &content).await? {
        match backup.read(&key, None).await {
            Ok(found) if found == content[0] => {}
            Err(Error::Missing { .. }) => return Ok(Proposal::Taken(None)),
            found => return Ok(Proposal::Taken(Some(manifest::decode(&key, &found?)?.writer))),
        }
    }
    check_last(backup, next.number).await.map(Proposal::Accepted)
}

/// Checks that a new manifest is the last one and that its predecessor exists. Creating it does not prove that: its
/// number is also free if a later writer has used it and moved that manifest to the history. Returns the numbers in
/// `manifests/`.
async fn check_last(backup: &Backup, number: u64) -> Result<Vec<u64>> {
    let listed = backup.numbers_in(NEWEST).await?;
    if listed.last() > Some(&number) {
        return Err(superseded(backup));
    }
    match number.checked_sub(1).filter(|previous| !listed.contains(previous)) {
        Some(lost) => Err(Error::Failed(
            format!(
                "something has deleted `{}` from the backup in `{}`",
                manifest::key(NEWEST, lost),
                backup.location()
            )
            .with_hint("check the backup, and start it again"),
        )),
        None => Ok(listed),
    }
}

fn superseded(backup: &Backup) -> Error {
    Error::Superseded { location: backup.location().to_owned() }
}
