//! Explains an advertised address that this client has never reached.
//!
//! Behind a tunnel or a port-forward, the bootstrap address works, but the addresses that the brokers advertise do not.
//! For one broker, that looks like an outage, so the client keeps trying, and logs the possible cause once. If the
//! cluster answers but none of its advertised addresses does, waiting cannot help, and the call fails.
//!
//! A client that has reached any broker at its advertised address never fails in this way. So a running client waits
//! for a tunnel or a name server that is down.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_macros::boxed;
use tokio::time::{Instant, timeout};

use super::Client;
use crate::error::{ClientError, UnreachableBroker};
use crate::metadata::Scope;
use crate::net::Address;

/// How long an address must fail before it is examined, and the limit for each step of that.
const PATIENCE: Duration = Duration::from_secs(3);

impl Client {
    /// Returns the error for an attempt to connect to `node`, which started at `began` and failed for `reason`.
    #[boxed]
    pub(super) async fn unreachable(
        &self,
        node: i32,
        address: &Address,
        began: Instant,
        reason: String,
    ) -> ClientError {
        let pool = &self.inner.pool;
        let own = if self.is_bootstrap(address) { None } else { pool.own_cluster() };
        let Some((own, since)) = own.zip(pool.never_reached_since(address, began)) else {
            return ClientError::Unreachable { node: address.to_string(), reason };
        };
        let is_due = self.env().now() - since >= PATIENCE;
        let affects_all = is_due && self.reaches_no_broker(address).await;
        let error = ClientError::Advertised(Box::new(UnreachableBroker {
            bootstrap: own.address.to_string(),
            node,
            address: address.to_string(),
            reason,
            affects_all,
        }));
        if is_due && !affects_all && pool.should_report(address) {
            tracing::warn!("still trying: {error}");
        }
        error
    }

    /// Returns whether the cluster answers and still advertises `address`, but none of its addresses works.
    async fn reaches_no_broker(&self, address: &Address) -> bool {
        let pool = &self.inner.pool;
        let advertised =
            || BTreeSet::from_iter(self.metadata().nodes.values().filter_map(|node| self.address_of(node)));
        // The user has given the bootstrap addresses, so one that fails is an outage and not a wrong address.
        let is_right = |address: &Address| pool.has_reached(address) || self.is_bootstrap(address);
        if advertised().iter().any(is_right) {
            return false;
        }
        let scope = Scope::Topics(BTreeSet::new());
        let Ok(Ok(answer)) = timeout(PATIENCE, self.request_metadata(&scope, false)).await else {
            return false;
        };
        self.inner.metadata.publish(&answer, false);
        let all = advertised();
        if !all.contains(address) || all.iter().any(is_right) {
            return false;
        }
        let reached = join_all(all.iter().map(|address| pool.probe(address, PATIENCE))).await;
        !reached.contains(&true)
    }
}
