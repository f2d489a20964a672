//! A minimal runtime for tests: an in-memory log, with commits, append failures and time under control of the test. The
//! shard's invariants are checked after every step.

use std::collections::{HashMap, VecDeque};

use headwater_coordinator::{Decision, Record, RecordPosition, Rejection, ReplyToken, Shard};

/// How the driver creates and checks a shard.
pub(crate) trait TestShard: Shard<Reply: Clone> {
    type Config: Clone + Default;
    fn empty(config: Self::Config) -> Self;
    fn check(&self) -> Result<(), String>;
}

type Outcome<S> = Result<<S as Shard>::Reply, Rejection>;

struct Write<S: Shard> {
    end: i64,
    parked: Vec<(ReplyToken, S::Reply)>,
    effects: Vec<S::Effect>,
    then: Option<S::Then>,
}

pub(crate) struct Driver<S: TestShard> {
    pub(crate) shard: S,
    pub(crate) log: Vec<Record>,
    /// The producers of the records that were written in transactions, by offset.
    producers: HashMap<i64, i64>,
    pub(crate) now: i64,
    /// The most bytes that a timer may add.
    pub(crate) payment_max: usize,
    /// While set, appends fail with this error.
    pub(crate) reject: Option<Rejection>,
    /// While set, commits wait for [`Driver::commit`].
    pub(crate) hold: bool,
    /// Effects that have not been carried out yet.
    pub(crate) effects: Vec<S::Effect>,
    pub(crate) config: S::Config,
    writes: VecDeque<Write<S>>,
    replies: HashMap<ReplyToken, Outcome<S>>,
    next_token: u64,
}

impl<S: TestShard> Driver<S> {
    pub(crate) fn new() -> Self {
        Driver::with(S::Config::default())
    }

    pub(crate) fn with(config: S::Config) -> Self {
        let mut driver = Driver {
            shard: S::empty(config.clone()),
            log: Vec::new(),
            producers: HashMap::new(),
            now: 1_000_000,
            payment_max: usize::MAX,
            reject: None,
            hold: false,
            effects: Vec::new(),
            config,
            writes: VecDeque::new(),
            replies: HashMap::new(),
            next_token: 0,
        };
        let decision = driver.shard.loaded(driver.now);
        driver.apply(decision);
        driver
    }

    /// Simulates a failover: a new shard replays the log.
    pub(crate) fn restart(&mut self) {
        let mut shard = S::empty(self.config.clone());
        for (offset, record) in (0..).zip(&self.log) {
            replay(&mut shard, offset, self.producers.get(&offset).copied(), record);
        }
        for token in std::mem::replace(&mut self.shard, shard).unload() {
            self.replies.insert(token, Err(Rejection::NotCoordinator));
        }
        for write in self.writes.drain(..) {
            for (token, _) in write.parked {
                self.replies.insert(token, Err(Rejection::NotCoordinator));
            }
        }
        let decision = self.shard.loaded(self.now);
        self.apply(decision);
    }

    pub(crate) fn send(&mut self, request: S::Request) -> ReplyToken {
        let token = ReplyToken(self.next_token);
        self.next_token += 1;
        let decision = self.shard.handle(self.now, token, request);
        self.apply(decision);
        token
    }

    fn apply(&mut self, decision: Decision<S>) {
        for (token, reply) in decision.replies {
            self.answer(token, Ok(reply));
        }
        let first = self.log.len() as i64;
        for (offset, record) in (first..).zip(&decision.records) {
            let producer = decision.transaction.map(|transaction| transaction.producer.id);
            replay(&mut self.shard, offset, producer, record);
            self.producers.extend(producer.map(|producer| (offset, producer)));
        }
        match self.reject {
            Some(rejection) if !decision.records.is_empty() => {
                self.shard.revert(first);
                for (token, _) in decision.parked {
                    self.answer(token, Err(rejection));
                }
                if let Some(then) = decision.then {
                    let next = self.shard.resume(self.now, then, Err(rejection));
                    self.apply(next);
                }
            }
            _ => {
                self.log.extend(decision.records);
                let end = self.log.len() as i64;
                let parked = decision.parked;
                self.writes.push_back(Write { end, parked, effects: decision.effects, then: decision.then });
                if !self.hold {
                    self.commit();
                }
            }
        }
        self.shard.check().expect("a valid shard");
    }

    fn answer(&mut self, token: ReplyToken, outcome: Outcome<S>) {
        let previous = self.replies.insert(token, outcome);
        assert!(previous.is_none(), "{token:?} was answered twice");
    }

    /// Moves the high watermark to the end of the log.
    pub(crate) fn commit(&mut self) {
        while let Some(write) = self.writes.pop_front() {
            self.shard.committed(write.end);
            self.effects.extend(write.effects);
            for (token, reply) in write.parked {
                self.answer(token, Ok(reply));
            }
            if let Some(then) = write.then {
                let next = self.shard.resume(self.now, then, Ok(()));
                self.apply(next);
            }
        }
    }

    /// Simulates a commit timeout: waiting requests get an error, the records stay in the log.
    pub(crate) fn time_out(&mut self) {
        for mut write in std::mem::take(&mut self.writes) {
            for (token, _) in std::mem::take(&mut write.parked) {
                self.answer(token, Err(Rejection::TimedOut));
            }
            let then = write.then.take();
            self.writes.push_back(write);
            if let Some(then) = then {
                let next = self.shard.resume(self.now, then, Err(Rejection::TimedOut));
                self.apply(next);
            }
        }
    }

    /// Advances the clock and runs timers when they are due.
    pub(crate) fn advance(&mut self, ms: i64) {
        let end = self.now + ms;
        let mut at_once = 0;
        while let Some(deadline) = self.shard.next_deadline().filter(|deadline| *deadline <= end) {
            at_once = if deadline > self.now { 0 } else { at_once + 1 };
            assert!(at_once < 10_000, "timers keep firing although no time passes");
            self.now = self.now.max(deadline);
            let decision =
                self.shard.on_time_within_budget(self.now, &mut |_, bytes| bytes <= self.payment_max);
            self.apply(decision);
        }
        self.now = end;
    }

    pub(crate) fn outcome(&mut self, token: ReplyToken) -> Option<Outcome<S>> {
        self.replies.remove(&token)
    }

    pub(crate) fn is_waiting(&self, token: ReplyToken) -> bool {
        !self.replies.contains_key(&token)
    }

    pub(crate) fn request(&mut self, request: S::Request) -> S::Reply {
        let token = self.send(request);
        self.outcome(token).expect("an immediate reply").expect("no rejection")
    }
}

fn replay<S: Shard>(shard: &mut S, offset: i64, producer: Option<i64>, record: &Record) {
    let position = RecordPosition { offset, transactional_producer_id: producer };
    shard.replay(position, &record.key, record.value.as_deref()).expect("the shard replays its own records");
}
