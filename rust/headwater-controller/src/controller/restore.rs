//! The operations that protect a cluster from copies of data directories: restored backups, and copies that are
//! started beside the original.

use std::collections::BTreeSet;

use headwater_macros::boxed;
use headwater_record::Uuid;

use super::{Controller, Inner};
use crate::cluster_monitor::probe;
use crate::command::Command;
use crate::decide::brokers::BrokerRegistration;
use crate::decide::restore::TakeOver;
use crate::error::{BrokerError, PartitionError};
use crate::peer::REGISTERED;

impl Controller {
    /// Lets this node take part in the elections of the quorum, unless its directory may lack entries that it has
    /// acknowledged. Run this while its broker registers. `report` receives what the operator has to do.
    ///
    /// Only returns if this node cannot follow the quorum at all.
    pub async fn guard_vote(
        &self,
        registration: &BrokerRegistration,
        report: impl Fn(String),
    ) -> BrokerError {
        BrokerError::CannotFollow(
            self.inner.quorum.guard_vote(&*self.inner.transport, registration, report).await,
        )
    }

    /// Makes a starting broker active. It is not elected for the partitions in `behind`, given by topic id and index,
    /// because a replica with a longer log is starting, too.
    #[boxed]
    pub async fn activate_broker(
        &self,
        node_id: i32,
        epoch: i64,
        behind: BTreeSet<(Uuid, i32)>,
    ) -> Result<(), BrokerError> {
        self.broker(Command::Activate { node_id, epoch, behind }).await
    }

    /// Makes a broker the leader of partitions whose leaders lack records that it has committed.
    #[boxed]
    pub async fn take_over(
        &self,
        node_id: i32,
        broker_epoch: i64,
        requests: Vec<TakeOver>,
    ) -> Vec<Result<(), PartitionError>> {
        self.partitions(requests.len(), Command::TakeOver { node_id, broker_epoch, requests }).await
    }

    /// Checks that a node that registers with a new address does not still run at its old one.
    pub(super) async fn check_not_running(&self, request: &BrokerRegistration) -> Result<(), BrokerError> {
        let Inner { quorum, transport, liveness, .. } = &*self.inner;
        let node_id = request.node_id;
        let predecessor = || {
            let known = self.image().brokers.get(node_id).cloned()?;
            let has_moved = known.raft_id == request.raft_id && known.endpoints != request.listeners;
            (has_moved && !known.is_fenced() && known.incarnation != request.incarnation).then_some(known)
        };
        let Some(known) = predecessor() else { return Ok(()) };
        let is_running = match node_id == quorum.identity().node_id {
            true => liveness.answer_probe() == REGISTERED,
            false => probe(&**transport, &known).await == Ok(true),
        };
        // Another attempt of the same process may have succeeded during the probe.
        if is_running
            && predecessor().is_some()
            && let Some(endpoint) = known.endpoints.first()
        {
            return Err(BrokerError::Running {
                node_id,
                address: format!("{}:{}", endpoint.host, endpoint.port),
            });
        }
        Ok(())
    }

    /// Returns whether no other node can have become the leader of the quorum.
    pub(super) async fn is_confirmed_leader(&self) -> bool {
        let others_vote =
            self.members().iter().any(|member| member.is_voter && member.raft_id != self.raft_id());
        !others_vote || self.inner.quorum.has_majority().await
    }
}
