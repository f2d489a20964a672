//! Counts the open connections of each IP address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use headwater_env::sync::Mutex;

/// What a connection is counted as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// Within `max.connections.per.ip`.
    Admitted,
    /// Above that limit, and open only because it may come from another node.
    Excess,
}

/// The number of connections, by address and standing.
#[derive(Default)]
pub(crate) struct AddressCounts(Mutex<BTreeMap<(IpAddr, Standing), usize>>);

/// One counted connection. Dropping it makes room for another.
pub(crate) struct Counted {
    counts: Arc<AddressCounts>,
    address: IpAddr,
    pub(crate) standing: Standing,
}

impl AddressCounts {
    /// Counts a connection, unless the address already has `count_max` with this standing.
    pub(crate) fn add(
        self: &Arc<Self>,
        address: IpAddr,
        standing: Standing,
        count_max: usize,
    ) -> Option<Counted> {
        let mut counts = self.0.lock();
        let count = counts.get(&(address, standing)).copied().unwrap_or(0);
        (count < count_max).then(|| {
            counts.insert((address, standing), count + 1);
            Counted { counts: self.clone(), address, standing }
        })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let (mut counts, key) = (self.counts.0.lock(), (self.address, self.standing));
        if let Some(count @ 2..) = counts.remove(&key) {
            counts.insert(key, count - 1);
        }
    }
}
