//! The operations with which the nodes of a lost quorum join the recovered one.

use std::path::Path;

use headwater_env::Env;
use headwater_macros::boxed;
use headwater_record::Uuid;

use super::{Controller, Owner, unexpected};
use crate::command::{Command, Reply};
use crate::decide::members::{JoiningNode, Membership};
use crate::error::{JoinError, OpenError};
use crate::quorum::Standing;

impl Owner {
    /// Replaces the metadata `directory` by an empty one, after [`Controller::rejoin`] has returned `membership`.
    /// Blocking.
    ///
    /// # Errors
    /// [`OpenError`] as from [`Controller::open`].
    pub fn rejoin(env: &Env, directory: &Path, membership: Membership) -> Result<(), OpenError> {
        crate::quorum::create_rejoined(env, directory, membership)
    }
}

impl Controller {
    /// Returns the generation of this node's quorum, and how much of the metadata it has.
    pub fn standing(&self) -> Standing {
        self.inner.quorum.standing()
    }

    /// Returns the id of this node's metadata directory.
    pub fn directory_id(&self) -> Uuid {
        self.inner.quorum.identity().directory
    }

    /// Adds a node that was a member before the quorum was recovered. It keeps its node id and its partitions.
    #[boxed]
    pub async fn rejoin(&self, node: JoiningNode) -> Result<Membership, JoinError> {
        match self.submit(Command::Rejoin(node)).await? {
            Reply::Joined(joined) => joined,
            other => Err(unexpected(&other).into()),
        }
    }
}
