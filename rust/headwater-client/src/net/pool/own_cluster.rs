//! Keeps a client with the cluster at its bootstrap addresses.
//!
//! An advertised address can lead to another cluster: a broker behind a tunnel advertises `localhost:9092`, or an
//! address is reused. So every new connection learns the cluster id of its broker before it is used. The first one sets
//! the client's cluster. If a later one has another id, the client asks the bootstrap servers over new connections:
//!
//! | Their answers | Result |
//! |---|---|
//! | one is still in the client's cluster, or none answers | the connection is refused |
//! | all are in other clusters | the client moves there, and closes its connections to the former cluster |
//!
//! On one machine, `localhost` can lead to two programs, such as a tunnel at `::1` and a broker at `127.0.0.1`. If the
//! first ends, that is no deliberate change. So the client asks the IP address at which it has found its cluster.
//!
//! The check of KIP-1242 is not used: few brokers have it, and its response does not name the other cluster.

use std::net::IpAddr;

use headwater_env::net::first_success;
use headwater_env::sync::{Mutex, MutexGuard};

use super::{Address, Opened, Pool, Purpose};
use crate::error::{ClientError, WrongCluster};
use crate::net::LATE_AFTER;

/// An address, and the cluster that has answered there.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) address: Address,
    /// The IP address that has answered, if it is on this machine.
    pub(super) local_ip: Option<IpAddr>,
    /// Servers without an id count as one cluster, which differs from every cluster that has an id.
    pub(super) cluster_id: Option<String>,
}

impl Pool {
    /// Returns the bootstrap server whose cluster this client uses, once one has answered.
    pub(crate) fn own_cluster(&self) -> Option<Member> {
        self.own_cluster.lock().clone()
    }

    /// Returns the id of this client's cluster, if a server has reported one.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.own_cluster.lock().as_ref()?.cluster_id.clone()
    }

    /// Fails unless `broker` belongs to the cluster at the bootstrap addresses.
    pub(super) async fn check_cluster(&self, broker: &Member) -> Result<(), ClientError> {
        // A client that does not know its cluster yet knows no other addresses than those of the bootstrap servers.
        let own = self.own_cluster.lock().get_or_insert_with(|| broker.clone()).clone();
        if own.cluster_id != broker.cluster_id
            && let Some(current) = self.ask_bootstrap_servers(&own, broker).await
        {
            self.move_to(&own, current);
        }
        self.lock_cluster_of(broker).map(drop)
    }

    /// Fails unless `broker` belongs to this client's cluster. The client stays there until the guard is dropped.
    pub(super) fn lock_cluster_of(
        &self,
        broker: &Member,
    ) -> Result<MutexGuard<'_, Option<Member>>, ClientError> {
        let guard = self.own_cluster.lock();
        match guard.as_ref().filter(|own| own.cluster_id != broker.cluster_id) {
            None => Ok(guard),
            Some(own) => Err(ClientError::WrongCluster(Box::new(WrongCluster {
                bootstrap: own.address.to_string(),
                expected_id: own.cluster_id.clone(),
                address: broker.address.to_string(),
                found_id: broker.cluster_id.clone(),
            }))),
        }
    }

    /// Returns a bootstrap server in the cluster of `own`, or else the first that answers. `broker` has just answered,
    /// and is not asked again.
    async fn ask_bootstrap_servers(&self, own: &Member, broker: &Member) -> Option<Member> {
        let first_other = &Mutex::new(None);
        let ask = |address: Address| async move {
            let mut server =
                if address == broker.address { broker.clone() } else { self.ask(&address).await? };
            if let (Address::Tcp { host, port }, Some(former_ip)) = (&address, own.local_ip)
                && matches!(&own.address, Address::Tcp { host: own_host, .. } if own_host == host)
                && server.cluster_id != own.cluster_id
                && server.local_ip.is_some_and(|ip| ip != former_ip)
            {
                let mapped = self.connector.config.headwater_address_map.get(host, *port);
                let port = mapped.map_or(*port, |(_, port)| port);
                let former = Address::Tcp { host: former_ip.to_string(), port };
                server = Member { address, ..self.ask(&former).await? };
            }
            if server.cluster_id == own.cluster_id {
                return Ok(server);
            }
            first_other.lock().get_or_insert(server);
            Err(())
        };
        let confirmed = first_success(self.bootstrap.clone(), LATE_AFTER, (), ask).await;
        confirmed.ok().or_else(|| first_other.lock().take())
    }

    async fn ask(&self, address: &Address) -> Result<Member, ()> {
        let Opened { local_ip, cluster_id, .. } =
            self.connect(address, Purpose::Requests).await.map_err(drop)?;
        Ok(Member { address: address.clone(), local_ip, cluster_id })
    }

    /// Makes the cluster of `current` this client's cluster, unless the client has already left that of `former`.
    fn move_to(&self, former: &Member, current: Member) {
        let mut guard = self.own_cluster.lock();
        let Some(own) = guard.as_mut().filter(|own| own.cluster_id == former.cluster_id) else { return };
        *own = current.clone();
        if current.cluster_id == former.cluster_id {
            return;
        }
        for slot in self.slots().values() {
            if let Some((_, connection)) = slot.current().as_ref() {
                connection.close("the bootstrap address leads to another cluster now");
            }
        }
        // Unlock before logging. A subscriber of the log can take other locks, such as Python's, and could deadlock.
        drop(guard);
        tracing::warn!(
            bootstrap = %current.address,
            former_id = former.cluster_id,
            cluster_id = current.cluster_id,
            "the bootstrap address leads to another cluster now; continuing with that one"
        );
    }
}
