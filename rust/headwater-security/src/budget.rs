//! Budgets: amounts of memory, threads or connections that the users of a node share fairly.
//!
//! ```text
//!   Budget ── share(user) ──► Share ── take, try_take, charge ──► Lease, returned when it is dropped
//! ```
//!
//! One rule applies to all of them: **a user may hold three times as much as it leaves free.** So one user gets three
//! quarters, the next one three quarters of the rest, and the number of users need not be known. Among those who
//! wait, the one who would hold least goes first, and equal ones take turns.
//!
//! What exists already, such as state from a log, is charged even if it does not fit. So that this locks no user out,
//! each user may hold a small minimum until the budget is exceeded by half.
//!
//! Deliberately absent: taking a lease away. `docs/reference/budgets.md` lists the budgets of both ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::sync::{Notify, oneshot};

/// A user may hold this many times what it leaves free.
const HELD_PER_FREE: usize = 3;
/// The minimum of each user is the capacity divided by this.
const MINIMUM_DIVISOR: usize = 64;
/// A longer wait is a shortage, and is logged.
const SHORTAGE_AFTER: Duration = Duration::from_secs(1);

/// Returns whether a user may hold `held` while all users together hold `used`.
pub fn is_fair(held: usize, used: usize, capacity: usize) -> bool {
    held <= capacity.saturating_sub(used).saturating_mul(HELD_PER_FREE)
}

/// Returns what a user can hold if it is alone.
fn share_max(capacity: usize) -> usize {
    (capacity - capacity.div_ceil(HELD_PER_FREE + 1)).max(1)
}

/// Returns the user of a client without a login. A machine can choose among all addresses of its IPv6 network.
pub fn user_at(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("{}/64", Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Something that users share. Clones refer to the same budget.
#[derive(Clone)]
pub struct Budget(Arc<Pool>);

struct Pool {
    name: &'static str,
    remedy: &'static str,
    capacity: usize,
    /// How much of what one user holds counts against the others.
    counted_max: usize,
    /// The counted sum of all [`Account::held`]. Both only change while `state` is locked.
    used: AtomicUsize,
    waits: AtomicUsize,
    rejections: AtomicUsize,
    shortage: Notify,
    /// What the user held who reported the last shortage.
    held_in_shortage: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    accounts: BTreeMap<Arc<str>, Weak<Account>>,
    /// The users who wait. Dropping the last reference to an account takes this lock. That cannot happen here, because
    /// each waiter has its own reference.
    queues: BTreeMap<Arc<str>, Queue>,
    /// Counts waits and grants.
    clock: u64,
}

struct Queue {
    account: Arc<Account>,
    /// By amount and arrival. Never empty.
    waiters: BTreeMap<(usize, u64), oneshot::Sender<()>>,
}

struct Account {
    pool: Arc<Pool>,
    user: Arc<str>,
    held: AtomicUsize,
    served_at: AtomicU64,
}

/// One user's access to a budget.
#[derive(Clone)]
pub struct Share(Arc<Account>);

/// An amount that a user holds until this is dropped.
#[must_use]
pub struct Lease {
    share: Share,
    amount: usize,
}

/// A user has asked for more than its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the user has used up its share of the budget `{budget}`; {remedy}")]
pub struct OverBudget {
    /// The name of the budget.
    pub budget: &'static str,
    /// What to do.
    pub remedy: &'static str,
}

impl Budget {
    /// Creates a budget. `remedy` tells a user who exceeds it what to do.
    pub fn new(name: &'static str, capacity: usize, remedy: &'static str) -> Self {
        Self::counting(usize::MAX, name, capacity, remedy)
    }

    /// Creates a budget for responses, whose size is only known afterwards. What a user is charged beyond its share
    /// does not count against others, or one huge response would stop them all.
    pub fn for_responses(capacity: usize, remedy: &'static str) -> Self {
        Self::counting(share_max(capacity), "responses", capacity, remedy)
    }

    /// Creates one queue of the budget `turns`, for work of which `capacity` pieces run at a time.
    ///
    /// Each kind of work has its own queue, because one kind can wait for another while it holds its turn. An operator
    /// cannot size them, so they have one name.
    pub fn for_turns(capacity: usize) -> Self {
        Self::new("turns", capacity, "try again later, with fewer requests at a time")
    }

    fn counting(counted_max: usize, name: &'static str, capacity: usize, remedy: &'static str) -> Self {
        Self(Arc::new(Pool {
            name,
            remedy,
            capacity,
            counted_max,
            used: AtomicUsize::new(0),
            waits: AtomicUsize::new(0),
            rejections: AtomicUsize::new(0),
            shortage: Notify::new(),
            held_in_shortage: AtomicUsize::new(0),
            state: Mutex::default(),
        }))
    }

    /// Returns the share of a user. The budget remembers a user only while it has a share or a lease.
    pub fn share(&self, user: &str) -> Share {
        let mut state = self.0.state.lock();
        if let Some(account) = state.accounts.get(user).and_then(Weak::upgrade) {
            return Share(account);
        }
        let account = Arc::new(Account {
            pool: self.0.clone(),
            user: user.into(),
            held: AtomicUsize::new(0),
            served_at: AtomicU64::new(0),
        });
        state.accounts.insert(account.user.clone(), Arc::downgrade(&account));
        Share(account)
    }

    /// Returns the size of the budget.
    pub fn capacity(&self) -> usize {
        self.0.capacity
    }

    /// Returns what all users hold.
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }
}

/// Turns for checking passwords. A client can claim any name, so the turns are first divided among addresses, and then
/// among the names at each address.
pub struct Logins {
    addresses: Budget,
    names: Mutex<BTreeMap<String, Weak<Pool>>>,
}

impl Logins {
    /// Shares the turns of a budget.
    pub fn new(addresses: Budget) -> Self {
        Self { addresses, names: Mutex::default() }
    }

    /// Waits for a turn. Cancel-safe.
    pub async fn turn(&self, address: &str, name: &str) -> [Lease; 2] {
        let of_name = self.names_at(address).share(&format!("{name:.100}"));
        let of_address = self.addresses.share(address);
        [of_name.take(1).await, of_address.take(1).await]
    }

    fn names_at(&self, address: &str) -> Budget {
        let mut names = self.names.lock();
        if let Some(pool) = names.get(address).and_then(Weak::upgrade) {
            return Budget(pool);
        }
        names.retain(|_, pool| pool.strong_count() > 0);
        let budget = Budget::new(self.addresses.0.name, self.addresses.capacity(), self.addresses.0.remedy);
        names.insert(address.to_owned(), Arc::downgrade(&budget.0));
        budget
    }
}

/// Returns the metrics of budgets in the text format of Prometheus. They name no users, whose number has no limit.
/// Neighbours with the same name are added up.
pub fn metrics(prefix: &str, budgets: &[&Budget]) -> String {
    let mut text = String::new();
    let mut add = |name: &str, kind: &str, help: &str, value: fn(&Pool) -> usize| {
        text += &format!("# HELP {prefix}_{name} {help}.\n# TYPE {prefix}_{name} {kind}\n");
        for same in budgets.chunk_by(|one, next| one.0.name == next.0.name) {
            let sum: usize = same.iter().map(|budget| value(&budget.0)).sum();
            text += &format!("{prefix}_{name}{{budget=\"{}\"}} {sum}\n", same[0].0.name);
        }
    };
    add("capacity", "gauge", "The size of a budget", |pool| pool.capacity);
    add("used", "gauge", "What all users hold of a budget", |pool| pool.used.load(Relaxed));
    add("waits_total", "counter", "Waits for a budget", |pool| pool.waits.load(Relaxed));
    add("rejections_total", "counter", "Rejections by a budget", |pool| pool.rejections.load(Relaxed));
    text
}

impl State {
    /// Returns the user who is served next, what it would then hold, and the key of its waiter.
    fn next(&self) -> Option<(&Arc<Account>, usize, (usize, u64))> {
        let firsts = self.queues.values().filter_map(|Queue { account, waiters }| {
            let key = *waiters.keys().next()?;
            Some((account, account.held.load(Relaxed) + key.0, key))
        });
        firsts.min_by_key(|(account, total, key)| (*total, account.served_at.load(Relaxed), key.1))
    }

    fn remove(&mut self, user: &str, key: (usize, u64)) -> Option<oneshot::Sender<()>> {
        let waiters = &mut self.queues.get_mut(user)?.waiters;
        let waiter = waiters.remove(&key);
        if waiters.is_empty() {
            self.queues.remove(user);
        }
        waiter
    }

    fn add(&mut self, account: &Account, amount: usize) {
        self.clock += 1;
        account.served_at.store(self.clock, Relaxed);
        account.set_held(account.held.load(Relaxed) + amount);
    }

    fn release(&mut self, account: &Account, amount: usize) {
        account.set_held(account.held.load(Relaxed) - amount);
        self.serve();
    }

    fn serve(&mut self) {
        while let Some((account, _, key @ (amount, _))) = self.next()
            && account.fits(amount)
        {
            let account = account.clone();
            self.add(&account, amount);
            if let Some(waiter) = self.remove(&account.user, key) {
                // This fails if the waiter is being cancelled, which then returns the amount itself.
                waiter.send(()).ok();
            }
        }
    }
}

impl Account {
    fn fits(&self, amount: usize) -> bool {
        let held = self.held.load(Relaxed) + amount;
        let used = self.pool.used.load(Relaxed) + amount;
        let capacity = self.pool.capacity;
        let is_first = held == amount && used <= capacity && amount <= share_max(capacity);
        let is_within_minimum =
            held <= capacity / MINIMUM_DIVISOR && used.saturating_sub(capacity) <= capacity / 2;
        is_first || is_fair(held, used, capacity) || is_within_minimum
    }

    /// Requires the lock of the state.
    fn set_held(&self, held: usize) {
        let Pool { used, counted_max, .. } = &*self.pool;
        let before = self.held.load(Relaxed);
        self.held.store(held, Relaxed);
        used.store(used.load(Relaxed) - before.min(*counted_max) + held.min(*counted_max), Relaxed);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let accounts = &mut self.pool.state.lock().accounts;
        // The user may have a new account already.
        if accounts.get(&self.user).is_some_and(|account| account.strong_count() == 0) {
            accounts.remove(&self.user);
        }
    }
}

/// A place in a queue. Dropping it leaves the queue, or returns what was granted meanwhile.
struct Waiting<'a>(&'a Account, (usize, u64));

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Waiting(account, key) = *self;
        let mut state = account.pool.state.lock();
        let (amount, _) = key;
        let was_waiting = state.remove(&account.user, key).is_some();
        let granted = if was_waiting { 0 } else { amount };
        state.release(account, granted);
    }
}

impl Share {
    /// Returns the name of the user.
    pub fn user(&self) -> &str {
        &self.0.user
    }

    /// Returns what the user holds. Takes no lock.
    pub fn held(&self) -> usize {
        self.0.held.load(Relaxed)
    }

    /// Returns what the user can hold if it is alone.
    pub fn held_max(&self) -> usize {
        share_max(self.0.pool.capacity)
    }

    /// Returns whether the user may take `amount` more. Takes no lock.
    pub fn has_room(&self, amount: usize) -> bool {
        self.0.fits(amount)
    }

    /// Returns whether charges have taken the user beyond its share, and all users beyond the budget.
    pub fn is_overdrawn(&self) -> bool {
        self.0.pool.used.load(Relaxed).max(self.held()) > self.0.pool.capacity && !self.has_room(0)
    }

    /// Takes `amount` whether it fits or not, for something that exists already.
    pub fn charge(&self, amount: usize) -> Lease {
        let mut lease = Lease { share: self.clone(), amount: 0 };
        lease.resize(amount);
        lease
    }

    /// Takes `amount` if it fits, and no waiting user comes first.
    pub fn try_take(&self, amount: usize) -> Option<Lease> {
        let mut state = self.0.pool.state.lock();
        if !self.0.fits(amount) || state.next().is_some_and(|(_, total, _)| total <= self.held() + amount) {
            return None;
        }
        state.add(&self.0, amount);
        Some(Lease { share: self.clone(), amount })
    }

    /// Waits for `amount`, or for the whole share if that is less. Cancel-safe.
    pub async fn take(&self, amount: usize) -> Lease {
        let amount = amount.min(share_max(self.0.pool.capacity));
        match self.try_take(amount) {
            Some(lease) => lease,
            None => Box::pin(self.wait_for(amount)).await,
        }
    }

    async fn wait_for(&self, amount: usize) -> Lease {
        let account = &self.0;
        let pool = &self.0.pool;
        let (waiter, mut granted) = oneshot::channel();
        pool.waits.fetch_add(1, Relaxed);
        let waiting = {
            let mut state = pool.state.lock();
            state.clock += 1;
            let key = (amount, state.clock);
            let empty = || Queue { account: account.clone(), waiters: BTreeMap::new() };
            state.queues.entry(account.user.clone()).or_insert_with(empty).waiters.insert(key, waiter);
            state.serve();
            Waiting(account, key)
        };
        let mut is_logged = false;
        while tokio::time::timeout(SHORTAGE_AFTER, &mut granted).await.is_err() {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    user = self.user(),
                    budget = pool.name,
                    "a request waits for its user's share of a budget"
                );
            }
            pool.held_in_shortage.store(self.held(), Relaxed);
            pool.shortage.notify_waiters();
        }
        std::mem::forget(waiting);
        Lease { share: self.clone(), amount }
    }

    /// Like [`take`](Self::take), but waits at most `wait`.
    ///
    /// # Errors
    /// After that time.
    pub async fn take_within(&self, amount: usize, wait: Duration) -> Result<Lease, OverBudget> {
        tokio::time::timeout(wait, self.take(amount)).await.map_err(|_| self.reject())
    }

    /// Runs `work` on the blocking pool in the user's turn. The turn lasts as long as the work, even if the caller
    /// stops waiting.
    pub async fn run<T: Send + 'static>(&self, env: &Env, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.take(1).await;
        env.blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    /// Returns when a user who holds no more than this one has waited for a while.
    pub async fn shortage(&self) {
        loop {
            self.0.pool.shortage.notified().await;
            if self.0.pool.held_in_shortage.load(Relaxed) <= self.held() {
                return;
            }
        }
    }

    /// Logs and counts that a request is rejected, and returns its error.
    pub fn reject(&self) -> OverBudget {
        let Pool { name: budget, remedy, capacity, .. } = *self.0.pool;
        self.0.pool.rejections.fetch_add(1, Relaxed);
        let user = self.user();
        let held = self.held();
        tracing::warn!(user, budget, held, capacity, "a user has used up its share of a budget; {remedy}");
        OverBudget { budget, remedy }
    }
}

impl Lease {
    /// Returns the amount.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Returns the share that it counts against.
    pub fn share(&self) -> &Share {
        &self.share
    }

    /// Changes the amount, whether it fits or not. Takes no lock if it stays the same.
    pub fn resize(&mut self, amount: usize) {
        let account = &self.share.0;
        let before = std::mem::replace(&mut self.amount, amount);
        if amount > before {
            account.pool.state.lock().add(account, amount - before);
        } else if amount < before {
            account.pool.state.lock().release(account, before - amount);
        }
    }

    /// Adds `amount`.
    ///
    /// # Errors
    /// If it does not fit.
    pub fn grow(&mut self, amount: usize) -> Result<(), OverBudget> {
        if amount > 0 {
            let mut added = self.share.try_take(amount).ok_or_else(|| self.share.reject())?;
            self.amount += std::mem::take(&mut added.amount);
        }
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.resize(0);
    }
}
