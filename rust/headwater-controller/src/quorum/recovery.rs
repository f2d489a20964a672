//! Replaces a metadata directory when a lost quorum is recovered.
//!
//! The survivor gets a directory that starts the new generation of the quorum. Every other node gets an empty one, with
//! which it joins that generation. `decide::recovery` explains generations.
//!
//! ```text
//!   write DIR.headwater-new ─▶ rename DIR to DIR.headwater-old ─▶ rename DIR.headwater-new to DIR
//! ```
//!
//! If the power fails between the renames, the next start completes them. The old directory is never used again. It
//! is not deleted either, because it may have files of the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_env::{Disk, Env, crashsafe};
use headwater_macros::boxed;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};

use super::frame::Frame;
use super::identity::{self, Identity, Origin};
use super::scan::{create_segment, damaged, io_error};
use super::snapshot::{self, Meta, SnapshotStore};
use super::state_machine::{Published, StateMachine};
use super::types::{LeaderId, Members, RaftLogId, RaftVote, StoredMembers, Voter, log_id};
use super::{Quorum, Stored, create_joined};
use crate::decide::members::Membership;
use crate::decide::recovery::{self, Generation};
use crate::error::OpenError;
use crate::image::MetadataImage;

/// The extension of the directory that is about to replace a metadata directory.
const NEW: &str = "headwater-new";
/// The extension of the directory that was replaced.
const OLD: &str = "headwater-old";

/// The generation of the quorum that a member belongs to, and how much of the metadata it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Its node id.
    pub node_id: i32,
    /// Term and index of its last entry. The member with the greatest pair has the newest metadata.
    pub position: (u64, u64),
    raft_id: u64,
    /// Whether a broker has registered in its generation.
    has_served: bool,
    /// The node ids of the voters by raft id. There are two sets while the voters change.
    voters: Vec<BTreeMap<u64, i32>>,
}

impl Standing {
    fn new(
        identity: &Identity,
        last: Option<RaftLogId>,
        members: &Members,
        image: &MetadataImage,
    ) -> Standing {
        let Identity { node_id, raft_id, .. } = *identity;
        let generation = Generation::of(raft_id);
        let node_ids = |voters: &BTreeSet<u64>| {
            voters.iter().filter_map(|id| Some((*id, members.get_node(id)?.node_id))).collect()
        };
        Standing {
            node_id,
            position: last.map_or((0, 0), |id| (id.leader_id.term, id.index)),
            raft_id,
            has_served: raft_id != generation.first_raft_id()
                || image.brokers.iter().any(|broker| Generation::of(broker.raft_id) == generation),
            voters: members.get_joint_config().iter().map(node_ids).collect(),
        }
    }

    /// Returns whether both belong to the same generation of the quorum.
    pub fn is_in_quorum_of(&self, other: &Standing) -> bool {
        Generation::of(self.raft_id) == Generation::of(other.raft_id)
    }

    /// Returns whether `other` must join the quorum of this member, because that is the result of a later recovery. Of
    /// two recoveries of the same quorum, one that is in use wins.
    pub fn supersedes(&self, other: &Standing) -> bool {
        let rank = |standing: &Standing| {
            let generation = Generation::of(standing.raft_id);
            (generation.recoveries(), standing.has_served, generation)
        };
        !self.is_in_quorum_of(other) && rank(self) > rank(other)
    }

    /// Returns the node ids of the voters that this member knows.
    pub fn voters(&self) -> BTreeSet<i32> {
        self.voters.iter().flat_map(BTreeMap::values).copied().collect()
    }

    /// Returns whether `members` include a majority of the voters that this member knows.
    pub fn has_majority_in(&self, members: &[&Standing]) -> bool {
        let is_present = |raft_id: &&u64| members.iter().any(|member| member.raft_id == **raft_id);
        let has_majority =
            |voters: &BTreeMap<u64, i32>| 2 * voters.keys().filter(is_present).count() > voters.len();
        self.voters.iter().all(has_majority)
    }
}

impl Quorum {
    pub(crate) fn standing(&self) -> Standing {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        Standing::new(&self.identity, self.wal.status().last, members.membership(), &self.published.load())
    }
}

/// The metadata directory of a stopped node, from which a lost quorum can be recovered.
pub struct Survivor {
    directory: PathBuf,
    identity: Identity,
    /// Its place in the lost quorum.
    pub standing: Standing,
    /// Its metadata, including entries that it does not know to be committed: the lost voters may have known it.
    pub image: MetadataImage,
}

impl Survivor {
    /// Reads a metadata directory; `None` if it belongs to no cluster.
    ///
    /// # Errors
    /// [`OpenError`] as from [`Controller::open`](crate::Controller::open).
    #[boxed]
    pub async fn read(env: &Env, directory: PathBuf) -> Result<Option<Survivor>, OpenError> {
        let owned_env = env.clone();
        let path = directory.clone();
        let open = move || {
            finish_replacement(owned_env.disk(), &path)?;
            let identity = identity::read(owned_env.disk(), &path)?;
            identity.map(|identity| Stored::open(&owned_env, &path, None, identity)).transpose()
        };
        let Some(Stored { identity, wal, snapshots }) = env.blocking(open).await? else { return Ok(None) };
        let published = Arc::new(Published::new(MetadataImage::empty(identity.cluster_id)));
        let replayed = StateMachine::new(snapshots, published).replay_all(&wal).await;
        wal.close().await;
        let (image, Meta { last_log_id, last_membership }) =
            replayed.map_err(|source| io_error("read", &directory, source))?;
        let standing = Standing::new(&identity, last_log_id, last_membership.membership(), &image);
        Ok(Some(Survivor { directory, identity, standing, image }))
    }

    /// Makes this node the only voter of a new generation of the quorum.
    ///
    /// # Errors
    /// [`OpenError::Io`]; the directory is then either unchanged or recovered.
    #[boxed]
    pub async fn recover(self, env: &Env) -> Result<(), OpenError> {
        let Survivor { directory, identity, image, .. } = self;
        let generation = Generation::of(identity.raft_id).next(env.random_u64() as u16);
        let identity = Identity { raft_id: generation.first_raft_id(), origin: Origin::Joined, ..identity };
        let invalid = |error: &dyn std::fmt::Display| damaged(&directory, 0, error.to_string());
        let Identity { node_id, raft_id, .. } = identity;
        let image = recovery::recover(&image, generation, (node_id, identity.directory))
            .map_err(|error| invalid(&error))?;
        let endpoints = image.brokers.get(node_id).map(|broker| broker.endpoints.clone()).unwrap_or_default();
        let voter = Voter { node_id, directory: identity.directory, endpoints };
        let members = Members::new(vec![BTreeSet::from([raft_id])], BTreeMap::from([(raft_id, voter)]))
            .map_err(|error| invalid(&error))?;
        let last = log_id(image.term, image.index);
        let meta = Meta { last_log_id: Some(last), last_membership: StoredMembers::new(Some(last), members) };
        let vote =
            RaftVote { leader_id: LeaderId { term: image.term, voted_for: raft_id }, committed: false };
        let marks = [Frame::Vote(vote), Frame::Purged(last), Frame::Committed(Some(last))];

        let owned_env = env.clone();
        let new = directory.with_extension(NEW);
        let create = move || {
            let disk = owned_env.disk();
            remove_if_present(disk, &new)?;
            crashsafe::create_dir_all(disk, &new)
                .and_then(|()| create_segment(disk, &new, 1, &marks, 1))
                .map_err(|source| io_error("create", &new, source))?;
            identity::write(disk, &new, &identity)?;
            SnapshotStore::open(&owned_env, &new)
        };
        let snapshots = env.blocking(create).await?;
        let written = snapshots.write(&meta, snapshot::encode(&image, &meta)).await;
        written.map_err(|source| io_error("write a snapshot in", &directory.with_extension(NEW), source))?;
        let owned_env = env.clone();
        env.blocking(move || replace(owned_env.disk(), &directory)).await
    }
}

/// See `Owner::rejoin`.
pub(crate) fn create_rejoined(env: &Env, path: &Path, membership: Membership) -> Result<(), OpenError> {
    let disk = env.disk();
    let new = path.with_extension(NEW);
    let identity = identity::read(disk, path)?.ok_or_else(|| damaged(path, 0, "it has no identity"))?;
    remove_if_present(disk, &new)?;
    create_joined(env, &new, identity.directory, membership)?;
    replace(disk, path)
}

/// Returns where the metadata `directory` is kept after a recovery has replaced it.
pub fn metadata_before_recovery(directory: &Path) -> PathBuf {
    directory.with_extension(OLD)
}

fn replace(disk: &Disk, directory: &Path) -> Result<(), OpenError> {
    let old = metadata_before_recovery(directory);
    if exists(disk, &old)? {
        let numbered = |number: u32| old.with_added_extension(number.to_string());
        let mut number = 1;
        while exists(disk, &numbered(number))? {
            number += 1;
        }
        crashsafe::rename(disk, &old, &numbered(number))
            .map_err(|source| io_error("rename", &old, source))?;
    }
    crashsafe::rename(disk, directory, &old).map_err(|source| io_error("rename", directory, source))?;
    finish_replacement(disk, directory)
}

/// Moves the new directory into place if the old one has been renamed, which proves that the new one is complete.
pub(crate) fn finish_replacement(disk: &Disk, directory: &Path) -> Result<(), OpenError> {
    let new = directory.with_extension(NEW);
    if exists(disk, &new)? && !exists(disk, directory)? && exists(disk, &metadata_before_recovery(directory))?
    {
        crashsafe::rename(disk, &new, directory).map_err(|source| io_error("rename", &new, source))?;
    }
    Ok(())
}

fn remove_if_present(disk: &Disk, path: &Path) -> Result<(), OpenError> {
    match exists(disk, path)? {
        true => crashsafe::remove_dir_durably(disk, path).map_err(|source| io_error("remove", path, source)),
        false => Ok(()),
    }
}

fn exists(disk: &Disk, path: &Path) -> Result<bool, OpenError> {
    disk.exists(path).map_err(|source| io_error("look for", path, source))
}
