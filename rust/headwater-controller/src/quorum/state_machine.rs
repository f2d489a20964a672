//! The state machine: replays committed records on the image and publishes the result.
//!
//! The image is in memory. At the start it is rebuilt from the last snapshot and the log after it.
//!
//! Every node applies the same entries by the same rules, so all images are equal. If the records of an entry do not
//! match the image, every node skips the whole entry. A record of an unknown type or version is never skipped: this
//! node stops applying the log.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::{Stream, StreamExt};
use headwater_env::sync::{Mutex, MutexGuard};
use openraft::OptionalSend;
use openraft::impls::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use tokio::sync::watch;

use super::snapshot::{self, Meta, SnapshotBytes, SnapshotStore};
use super::types::{
    Applied, CommittedLeaderId, Members, Payload, Proposal, RaftLogId, StoredMembers, TypeConfig, Voter,
};
use super::wal::Wal;
use crate::image::{MetadataImage, RaftIdOwner};
use crate::records::{Endpoint, RecordError, decode_batch};
use crate::transport::Peer;

type RaftSnapshot = Snapshot<CommittedLeaderId, Members, SnapshotBytes>;

/// The published image, as the rest of the program sees it.
#[derive(Debug)]
pub(crate) struct Published {
    current: ArcSwap<MetadataImage>,
    watch: watch::Sender<Arc<MetadataImage>>,
    /// Why replay stopped.
    defect: Mutex<Option<RecordError>>,
    /// The new endpoints of brokers that have asked to register again, by node id, with the epoch of their old
    /// registration. The image cannot contain these endpoints while the quorum has no leader.
    requested: Mutex<BTreeMap<i32, (i64, Vec<Endpoint>)>>,
}

impl Published {
    pub(super) fn new(image: MetadataImage) -> Published {
        let image = Arc::new(image);
        Published {
            current: ArcSwap::new(image.clone()),
            watch: watch::Sender::new(image),
            defect: Mutex::new(None),
            requested: Mutex::default(),
        }
    }

    pub(crate) fn load(&self) -> Arc<MetadataImage> {
        self.current.load_full()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.watch.subscribe()
    }

    fn store(&self, image: Arc<MetadataImage>) {
        self.current.store(image.clone());
        self.watch.send_replace(image);
    }

    /// Returns the possible addresses of a quorum member: the one its broker wants to register, the one it has
    /// registered, and the one it joined with. The address of a fenced registration comes last, because the machine may
    /// have been replaced.
    pub(super) fn peer(&self, voter: &Voter) -> Peer {
        let image = self.load();
        let broker = image.brokers.get(voter.node_id);
        let registered = broker.map(|broker| broker.endpoints.clone()).unwrap_or_default();
        let mut known = [registered, voter.endpoints.clone()];
        if broker.is_some_and(|broker| broker.is_fenced()) {
            known.reverse();
        }
        let requested = self.requested().get(&voter.node_id).cloned();
        let mut endpoints = match (requested, broker) {
            (Some((epoch, endpoints)), Some(broker)) if broker.epoch == epoch => endpoints,
            _ => Vec::new(),
        };
        for endpoint in known.into_iter().flatten() {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        Peer { node_id: voter.node_id, endpoints }
    }

    /// Stores the endpoints of a broker that has asked to register again.
    pub(crate) fn remember_request(&self, node_id: i32, endpoints: &[Endpoint]) {
        if let Some(broker) = self.load().brokers.get(node_id) {
            self.requested().insert(node_id, (broker.epoch, endpoints.to_vec()));
        }
    }

    fn requested(&self) -> MutexGuard<'_, BTreeMap<i32, (i64, Vec<Endpoint>)>> {
        self.requested.lock()
    }

    /// Returns the error that stopped this node from applying the log, if any.
    pub(crate) fn defect(&self) -> Option<RecordError> {
        self.defect.lock().clone()
    }

    /// Stores why a record was not replayed, and returns it as the error type of openraft.
    pub(super) fn record_defect(&self, error: RecordError) -> io::Error {
        let text = error.to_string();
        self.defect.lock().get_or_insert(error);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

/// Applies committed entries to the image for openraft, and publishes the result.
pub(super) struct StateMachine {
    snapshots: SnapshotStore,
    published: Arc<Published>,
    image: MetadataImage,
    applied: Option<RaftLogId>,
    members: StoredMembers,
    /// Nothing is published while the log of earlier runs is replayed.
    is_live: bool,
}

impl StateMachine {
    pub(super) fn new(snapshots: SnapshotStore, published: Arc<Published>) -> StateMachine {
        let image = published.load().as_ref().clone();
        StateMachine {
            snapshots,
            published,
            image,
            applied: None,
            members: StoredMembers::default(),
            is_live: false,
        }
    }

    /// Called after recovery: publishes the current image, and all later ones.
    pub(super) fn go_live(&mut self) {
        self.is_live = true;
        self.show();
    }

    /// Replays the snapshot and every entry after it, committed or not, without raft.
    pub(super) async fn replay_all(mut self, wal: &Wal) -> io::Result<(MetadataImage, Meta)> {
        if let Some((meta, snapshot)) = self.snapshots.read().await? {
            self.install_snapshot(&meta, snapshot).await?;
        }
        for entry in wal.read(self.applied.map_or(0, |id| id.index + 1)..)? {
            self.replay(entry.log_id, &entry.payload)?;
        }
        Ok((self.image, Meta { last_log_id: self.applied, last_membership: self.members }))
    }

    fn show(&self) {
        if self.is_live {
            self.published.store(Arc::new(self.image.clone()));
        }
    }

    /// Applies an entry.
    ///
    /// # Errors
    /// For records of a newer version and for damaged entries: this node cannot apply anything after them.
    fn replay(&mut self, log_id: RaftLogId, payload: &Payload) -> io::Result<Applied> {
        self.image.index = log_id.index;
        self.image.term = log_id.leader_id.term;
        let applied = match payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) => {
                self.replay_proposal(log_id, proposal).map_err(|error| self.published.record_defect(error))?
            }
            EntryPayload::Membership(members) => {
                self.members = StoredMembers::new(Some(log_id), members.clone());
                for (raft_id, voter) in members.nodes() {
                    let Voter { node_id, directory, endpoints } = voter.clone();
                    let owner = RaftIdOwner { node_id, directory, endpoints, retired: false };
                    self.image.replay_member(*raft_id, owner);
                }
                None
            }
        };
        self.applied = Some(log_id);
        Ok(applied.unwrap_or_else(|| Applied::Changed(Arc::new(self.image.clone()))))
    }

    /// Replays the records of an entry, all or none. Returns `None` if the image has changed.
    fn replay_proposal(
        &mut self,
        log_id: RaftLogId,
        proposal: &Proposal,
    ) -> Result<Option<Applied>, RecordError> {
        let (term, batch) = proposal.parts()?;
        if term != log_id.leader_id.term {
            return Ok(Some(Applied::Stale));
        }
        let records = decode_batch(batch)?;
        let mut next = self.image.clone();
        let replayed = records.iter().try_for_each(|record| next.replay(record, log_id.index));
        match replayed {
            Ok(()) => {
                self.image = next;
                Ok(None)
            }
            Err(RecordError::Mismatch(reason)) => {
                tracing::error!(index = log_id.index, reason, "skipped an invalid metadata change");
                Ok(Some(Applied::Mismatch(reason)))
            }
            Err(other) => Err(other),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotBytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembers), io::Error> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let applied = self.replay(entry.log_id, &entry.payload)?;
            // The proposer must find its change in the published image. Without a proposer, publishing once at the end
            // is enough.
            if let Some(responder) = responder {
                self.published.store(Arc::new(self.image.clone()));
                responder.send(applied);
            }
        }
        self.show();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        let meta = Meta { last_log_id: self.applied, last_membership: self.members.clone() };
        SnapshotBuilder { snapshots: self.snapshots.clone(), image: self.image.clone(), meta }
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: SnapshotBytes) -> Result<(), io::Error> {
        let image = snapshot::decode(&snapshot, self.image.cluster_id)
            .map_err(|error| self.published.record_defect(error))?;
        self.snapshots.write(meta, snapshot).await?;
        self.image = image;
        self.applied = meta.last_log_id;
        self.members = meta.last_membership.clone();
        self.show();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        let current = self.snapshots.read().await?;
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes an image to disk.
pub(super) struct SnapshotBuilder {
    snapshots: SnapshotStore,
    image: MetadataImage,
    meta: Meta,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotBytes;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let bytes = snapshot::encode(&self.image, &self.meta);
        match self.snapshots.write(&self.meta, bytes.clone()).await {
            Ok(()) => Ok(Snapshot { meta: self.meta.clone(), snapshot: bytes }),
            // openraft would stop on an error, so the last snapshot is returned instead; openraft ignores it, because
            // it is not newer.
            Err(error) => {
                tracing::warn!(%error, "cannot write a snapshot of the metadata; the log keeps growing");
                let (meta, snapshot) = self.snapshots.read().await?.unwrap_or_default();
                Ok(Snapshot { meta, snapshot })
            }
        }
    }
}
