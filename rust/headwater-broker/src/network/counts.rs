//! Counts the connections of clients, and the connections that are not authenticated yet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use headwater_env::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The number of client connections, in total and by address. Connections of other nodes are not counted.
#[derive(Default)]
pub(super) struct Clients(Mutex<(usize, BTreeMap<Option<IpAddr>, usize>)>);

/// One counted connection. Dropping it makes room for another.
pub(super) struct Client {
    clients: Arc<Clients>,
    address: Option<IpAddr>,
}

impl Clients {
    /// Counts a connection, or returns why there is no room for it.
    pub(super) fn add(
        self: &Arc<Self>,
        address: Option<IpAddr>,
        (total_max, of_address_max): (usize, usize),
    ) -> Result<Client, &'static str> {
        let (total, by_address) = &mut *self.0.lock();
        if *total >= total_max {
            return Err("the broker has reached `max.connections`");
        }
        if by_address.get(&address).copied().unwrap_or(0) >= of_address_max {
            return Err("its address has reached `max.connections.per.ip`");
        }
        *total += 1;
        *by_address.entry(address).or_default() += 1;
        Ok(Client { clients: self.clone(), address })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let (total, by_address) = &mut *self.clients.0.lock();
        *total -= 1;
        if let Some(count @ 2..) = by_address.remove(&self.address) {
            by_address.insert(self.address, count - 1);
        }
    }
}

/// The connections of one listener that have not authenticated yet, or that may only stay if they come from a node.
///
/// If there are too many, the address with the most connections loses its oldest one. Rejecting the new one would let
/// an attacker lock out all clients with connections that stay silent.
pub(super) struct Newcomers {
    count_max: usize,
    state: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    by_address: BTreeMap<Option<IpAddr>, BTreeMap<u64, CancellationToken>>,
    count: usize,
    next_id: u64,
}

/// One of the [`Newcomers`], until it is dropped.
pub(super) struct Newcomer {
    newcomers: Arc<Newcomers>,
    address: Option<IpAddr>,
    id: u64,
}

impl Newcomers {
    pub(super) fn new(count_max: usize) -> Arc<Self> {
        Arc::new(Newcomers { count_max, state: Mutex::default() })
    }

    /// Adds a connection. `evicted` is cancelled if it has to make room.
    pub(super) fn add(self: &Arc<Self>, address: Option<IpAddr>, evicted: CancellationToken) -> Newcomer {
        let mut state = self.state.lock();
        if state.count >= self.count_max {
            let oldest = state
                .by_address
                .iter()
                .filter_map(|(address, own)| Some((own.len(), Reverse(*own.keys().next()?), *address)));
            if let Some((_, Reverse(id), address)) = oldest.max()
                && let Some(evicted) = state.remove(address, id)
            {
                evicted.cancel();
            }
        }
        let id = state.next_id;
        state.next_id += 1;
        state.count += 1;
        state.by_address.entry(address).or_default().insert(id, evicted);
        Newcomer { newcomers: self.clone(), address, id }
    }
}

impl Waiting {
    fn remove(&mut self, address: Option<IpAddr>, id: u64) -> Option<CancellationToken> {
        let own = self.by_address.get_mut(&address)?;
        let token = own.remove(&id)?;
        if own.is_empty() {
            self.by_address.remove(&address);
        }
        self.count -= 1;
        Some(token)
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.newcomers.state.lock().remove(self.address, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_only_evicts_its_own_connections() {
        let newcomers = Newcomers::new(3);
        let add = |last: u8| {
            let token = CancellationToken::new();
            (newcomers.add(Some(IpAddr::from([10, 0, 0, last])), token.clone()), token)
        };
        let all: Vec<_> = [1, 2, 2, 2, 2].into_iter().map(add).collect();
        assert_eq!(
            Vec::from_iter(all.iter().map(|(_, token)| token.is_cancelled())),
            [false, true, true, false, false]
        );
        drop(all);
        assert!(newcomers.state.lock().by_address.is_empty());
    }
}
