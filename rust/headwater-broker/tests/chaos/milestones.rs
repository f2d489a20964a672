//! Situations that the workloads are meant to reach. If no seed reaches one, a workload has stopped testing something.

use std::collections::{BTreeMap, BTreeSet};

use headwater_env::sync::Mutex;

use super::History;
use super::clients::{BULK, Event, HELD};
use super::nodes::Nodes;

/// With this many seeds, every milestone must be reached.
const SEEDS_MIN: usize = 200;

/// Defines `Milestone` and `ALL` from one list.
macro_rules! milestones {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Milestone {
            $($(#[$doc])* $name,)*
        }

        const ALL: &[Milestone] = &[$(Milestone::$name),*];
    };
}

milestones! {
    ZombieFenced,
    /// A worker of the exactly-once job had lost its partitions, and could not commit its offsets.
    WorkerFenced,
    /// A member of a consumer group has given up a partition for another one.
    PartitionReleased,
    TransactionOfVersion1,
    /// More requests than a coordinator handles in one turn were all successful.
    LargeBurstAnswered,
    /// A record of the share group was delivered for the last time.
    LastDelivery,
    SegmentFilled,
    SettingChanged,
    PartitionAdded,
    RecordsDeleted,
    HeldRecordsReleased,
    OffsetsRewritten,
    TransactionsRewritten,
    ArbitraryStaticMemberSynced,
    ArbitraryTransactionEnded,
    ArbitraryRecordsFetched,
    /// A node answered a consumer that did not know whether it is the leader.
    ProbeAnswered,
    RedirectedToFollower,
    /// A schema registry has failed, and another one has continued its registration.
    RegistrationRepeated,
}

impl Milestone {
    /// Returns the milestones that show in the logs.
    pub(super) fn of(nodes: &Nodes) -> impl Iterator<Item = Milestone> {
        nodes.observe().flat_map(|node| node.replicas).filter_map(|replica| {
            let log = &replica.log;
            match &*log.identity().topic {
                "__consumer_offsets" if log.log_start() > 0 => Some(Milestone::OffsetsRewritten),
                "__transaction_state" if log.log_start() > 0 => Some(Milestone::TransactionsRewritten),
                HELD if log.log_start() > 0 => Some(Milestone::HeldRecordsReleased),
                BULK if log.size() > u64::from(log.config().segment_bytes) => Some(Milestone::SegmentFilled),
                _ => None,
            }
        })
    }
}

/// The milestones of each seed.
#[derive(Default)]
pub(super) struct Coverage(Mutex<Vec<BTreeSet<Milestone>>>);

impl Coverage {
    pub(super) fn add(&self, history: &History) {
        let reached = history.iter().filter_map(|(_, event)| match event {
            Event::Reached(milestone) => Some(*milestone),
            _ => None,
        });
        self.0.lock().push(reached.collect());
    }

    /// Prints how many seeds have reached each milestone. Panics if none of many seeds has.
    pub(super) fn check(self) {
        let seeds = self.0.into_inner();
        let count = |milestone| seeds.iter().filter(|reached| reached.contains(milestone)).count();
        let counts: BTreeMap<_, _> = ALL.iter().map(|milestone| (milestone, count(milestone))).collect();
        eprintln!("milestones of {} seeds: {counts:?}", seeds.len());
        let is_complete = counts.values().all(|count| *count > 0);
        assert!(is_complete || seeds.len() < SEEDS_MIN, "a milestone was never reached");
    }
}
