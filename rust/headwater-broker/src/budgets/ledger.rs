//! Records who pays for state that outlives its request, by the name of a group, a transactional id or a topic.
//!
//! A request pays an estimate before it adds something. From time to time the state is measured, and the leases are
//! corrected. So the many ways in which state shrinks need no bookkeeping, and cannot leak.
//!
//! Logs do not say who has written them. State that was loaded or replicated is charged to the node itself, and leaves
//! less for all users.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Budget, Lease, OverBudget, Share};

/// The user who pays for what no request on this node has added.
const LOADED: &str = "(loaded)";
/// The user who pays if another node asks to extend such state.
const FORWARDED: &str = "(forwarded)";

/// The leases for named pieces of state. Dropping it returns them.
pub(crate) struct Ledger {
    budget: Budget,
    entries: BTreeMap<Arc<str>, Entry>,
    loaded: Lease,
}

#[derive(Default)]
struct Entry {
    /// One for each user who has added something.
    leases: Vec<Lease>,
    /// The user who last used this state, if it was loaded and has no lease yet. That user pays if the state grows
    /// without a request.
    user: Option<Share>,
    /// The part that is charged to the node.
    loaded: usize,
    /// What was paid since the last count. It may not exist yet.
    recent: usize,
    measured: usize,
}

impl Ledger {
    pub(crate) fn new(budget: &Budget) -> Self {
        Ledger { budget: budget.clone(), entries: BTreeMap::new(), loaded: budget.share(LOADED).charge(0) }
    }

    /// Pays for `bytes` that are about to be added to `name`. Without a `payer`, its latest user pays.
    pub(crate) fn pay(
        &mut self,
        name: impl AsRef<str> + Into<Arc<str>>,
        payer: Option<&Share>,
        bytes: usize,
    ) -> Result<(), OverBudget> {
        if bytes == 0 {
            if let Some(payer) = payer
                && let Some(entry) = self.entries.get_mut(name.as_ref())
            {
                entry.user = entry.leases.is_empty().then(|| payer.clone());
            }
            return Ok(());
        }
        let latest = || {
            let entry = self.entries.get(name.as_ref())?;
            entry.leases.last().map(Lease::share).or(entry.user.as_ref())
        };
        let payer = payer.or_else(latest).cloned().unwrap_or_else(|| self.budget.share(FORWARDED));
        self.add(name.into(), payer.try_take(bytes).ok_or_else(|| payer.reject())?);
        Ok(())
    }

    /// Keeps a lease for as long as `name` needs it.
    pub(crate) fn add(&mut self, name: Arc<str>, paid: Lease) {
        let entry = self.entries.entry(name).or_default();
        entry.recent += paid.amount();
        match entry.leases.iter_mut().find(|lease| lease.share().user() == paid.share().user()) {
            Some(lease) => lease.resize(lease.amount() + paid.amount()),
            None => {
                // Most entries have one user, and there can be millions.
                entry.leases.reserve_exact(1);
                entry.leases.push(paid);
            }
        }
    }

    /// Corrects the leases to the `sizes` of all state. Returns whether recent payments need another count.
    pub(crate) fn recount(&mut self, sizes: Vec<(Arc<str>, usize)>) -> bool {
        for (name, bytes) in sizes {
            self.entries.entry(name).or_default().measured += bytes;
        }
        let mut loaded = 0;
        let mut has_recent = false;
        self.entries.retain(|_, entry| {
            let measured = std::mem::take(&mut entry.measured);
            let recent = std::mem::take(&mut entry.recent);
            let paid = entry.loaded + entry.leases.iter().map(Lease::amount).sum::<usize>();
            let due = paid.clamp(measured, measured + recent);
            entry.loaded = due;
            // Users share a change in proportion to what they have paid.
            entry.leases.retain_mut(|lease| {
                lease.resize((lease.amount() as u128 * due as u128 / paid.max(1) as u128) as usize);
                entry.loaded -= lease.amount();
                lease.amount() > 0
            });
            loaded += entry.loaded;
            has_recent |= due > measured;
            due > 0
        });
        self.loaded.resize(loaded);
        has_recent
    }
}
