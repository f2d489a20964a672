//! Tests of the rules for the high watermark and the ISR.

use proptest::prelude::*;

use super::*;

const LAG: Duration = Duration::from_secs(30);

#[expect(clippy::disallowed_methods, reason = "the time does not matter, and there is no environment here")]
fn now() -> Instant {
    std::time::Instant::now().into()
}

fn alone(durability: Durability, offsets: LeaderOffsets) -> ReplicaState {
    ReplicaState::new(1, durability, LAG, offsets)
}

/// The leader, as a member of a proposed ISR.
const LEADER: IsrMember = IsrMember { node_id: 1, broker_epoch: -1 };

fn follower(node_id: i32) -> IsrMember {
    IsrMember { node_id, broker_epoch: 7 }
}

fn members(isr: &[i32], needed: usize, partition_epoch: i32) -> Members {
    Members {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        active: vec![1, 2, 3],
        needed,
        partition_epoch,
        image_index: 0,
    }
}

#[tokio::test]
async fn with_fsync_only_what_is_flushed_is_committed() {
    let now = now();
    let mut state = alone(Durability::Fsync, LeaderOffsets::default());
    assert_eq!(state.apply(Event::Local { log_end: 10, flushed: 0 }, now), None);
    assert_eq!(state.apply(Event::Local { log_end: 12, flushed: 10 }, now), Some(10));
    assert_eq!(state.leader_durable(), 10);
    assert_eq!(state.apply(Event::DurabilityChanged(Durability::PageCache), now), Some(12));
    assert_eq!(state.apply(Event::DurabilityChanged(Durability::Fsync), now), None, "it never decreases");
    assert_eq!(state.high_watermark, 12);
}

#[tokio::test]
async fn with_the_page_cache_an_append_commits() {
    let mut state = alone(Durability::PageCache, LeaderOffsets { log_end: 3, flushed: 0, high_watermark: 3 });
    assert_eq!(state.apply(Event::Local { log_end: 5, flushed: 0 }, now()), Some(5));
}

fn at(offset: i64) -> FollowerPosition {
    FollowerPosition { offset, log_start: 0, is_flushed: true, can_write: true }
}

/// A leader with two followers.
struct Fixture {
    state: ReplicaState,
    now: Instant,
}

impl Fixture {
    fn new(durability: Durability, needed: usize) -> Fixture {
        let now = now();
        let mut state = alone(durability, LeaderOffsets::default());
        state.apply(Event::MembersChanged(members(&[1, 2, 3], needed, 1)), now);
        Fixture { state, now }
    }

    fn follower_report(&self, node_id: i32) -> FollowerReport {
        FollowerReport { node_id, broker_epoch: 7, at: self.now }
    }

    fn fetched(&mut self, node_id: i32, offset: i64) -> Option<i64> {
        self.state.apply(Event::Fetched(self.follower_report(node_id), at(offset)), self.now)
    }
}

#[tokio::test]
async fn the_slowest_in_sync_replica_limits_the_high_watermark() {
    let mut one = Fixture::new(Durability::Fsync, 2);
    one.state.apply(Event::Local { log_end: 10, flushed: 10 }, one.now);
    assert_eq!(one.fetched(2, 10), None);
    assert_eq!(one.fetched(3, 4), Some(4));
    assert_eq!(one.fetched(3, 10), Some(10));
}

#[tokio::test]
async fn a_follower_that_fetches_while_it_flushes_counts_for_what_it_reports() {
    let mut one = Fixture::new(Durability::Fsync, 2);
    one.state.apply(Event::Local { log_end: 10, flushed: 10 }, one.now);
    one.fetched(2, 10);
    let sender = one.follower_report(3);
    let mut apply = |event| one.state.apply(event, sender.at);
    assert_eq!(apply(Event::Flushed(sender, 4)), None, "it has not fetched yet");
    assert_eq!(apply(Event::Fetched(sender, FollowerPosition { is_flushed: false, ..at(10) })), None);
    assert_eq!(apply(Event::Flushed(sender, 4)), Some(4));
    for broker_epoch in [6, 8] {
        assert_eq!(
            apply(Event::Flushed(FollowerReport { broker_epoch, ..sender }, 10)),
            None,
            "another process"
        );
    }
    assert_eq!(apply(Event::Flushed(sender, 11)), None, "another log");
    assert_eq!(apply(Event::Flushed(sender, 10)), Some(10));
}

#[tokio::test]
async fn with_too_few_replicas_in_sync_the_high_watermark_stands_still() {
    let mut one = Fixture::new(Durability::PageCache, 2);
    one.state.apply(Event::MembersChanged(members(&[1], 2, 2)), one.now);
    assert_eq!(one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now), None);
    one.fetched(2, 10);
    assert!(one.state.is_isr_outdated(one.now));
    let proposal = one.state.propose(one.now).unwrap();
    assert_eq!(proposal, IsrProposal { isr: vec![LEADER, follower(2)], partition_epoch: 2 });
    assert_eq!(one.state.propose(one.now), None, "one proposal at a time");
    assert_eq!(one.state.apply(Event::MembersChanged(members(&[1, 2], 2, 3)), one.now), Some(10));
}

#[tokio::test]
async fn older_metadata_of_the_same_partition_epoch_is_ignored() {
    let mut one = Fixture::new(Durability::PageCache, 1);
    one.state.apply(Event::MembersChanged(Members { image_index: 8, ..members(&[1], 2, 2) }), one.now);
    one.state.apply(Event::MembersChanged(Members { image_index: 7, ..members(&[1], 1, 2) }), one.now);
    assert_eq!(one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now), None);
}

#[tokio::test]
async fn a_proposed_isr_member_counts_before_the_controller_confirms_it() {
    let mut one = Fixture::new(Durability::PageCache, 1);
    one.state.apply(Event::MembersChanged(members(&[1], 1, 2)), one.now);
    one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now);
    one.fetched(2, 10);
    one.state.propose(one.now).unwrap();
    assert_eq!(one.state.apply(Event::Local { log_end: 20, flushed: 0 }, one.now), None);
    assert_eq!(one.fetched(2, 15), Some(15));
    one.state.drop_proposal(2);
    assert_eq!(one.state.apply(Event::Local { log_end: 21, flushed: 0 }, one.now), None, "it can still join");
    let fenced = Members { active: vec![1, 3], ..members(&[1], 1, 2) };
    assert_eq!(one.state.apply(Event::MembersChanged(fenced), one.now), Some(21));
}

#[tokio::test]
async fn followers_leave_when_they_lag_or_cannot_write() {
    let mut one = Fixture::new(Durability::PageCache, 1);
    one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now);
    one.fetched(2, 10);
    one.fetched(3, 10);
    // Replica 2 always lags a little, but never for long. Replica 3 makes no progress.
    for round in 1..10 {
        one.now += LAG / 4;
        one.state.apply(Event::Local { log_end: 10 + 10 * round, flushed: 0 }, one.now);
        one.fetched(2, 5 + 10 * round);
    }
    let proposal = one.state.propose(one.now).unwrap();
    assert_eq!(proposal.isr, [LEADER, follower(2)]);
    one.state.apply(Event::MembersChanged(members(&[1, 2], 1, 2)), one.now);
    assert_eq!(one.state.propose(one.now), None);
    assert!(!one.state.is_isr_outdated(one.now));
    let full = FollowerPosition { can_write: false, ..at(95) };
    one.state.apply(Event::Fetched(one.follower_report(2), full), one.now);
    assert!(one.state.is_isr_outdated(one.now));
    assert_eq!(one.state.propose(one.now).unwrap().isr, [LEADER]);
}

#[tokio::test]
async fn a_leader_without_space_resigns_if_enough_followers_are_in_sync() {
    for (needed, resigns) in [(2, true), (3, false)] {
        let mut one = Fixture::new(Durability::Fsync, needed);
        one.state.apply(Event::Local { log_end: 10, flushed: 10 }, one.now);
        one.fetched(2, 10);
        one.fetched(3, 10);
        one.state.apply(Event::DiskFull, one.now);
        assert_eq!(one.state.is_isr_outdated(one.now), resigns);
        let mut with_space = one.state.clone();
        with_space.apply(Event::Local { log_end: 12, flushed: 10 }, one.now);
        assert_eq!(with_space.propose(one.now), None);
        let proposed = one.state.propose(one.now).map(|proposal| proposal.isr);
        assert_eq!(proposed, resigns.then(|| vec![follower(2), follower(3)]));
    }
}

#[tokio::test]
async fn a_leader_resigns_only_if_its_flushes_make_no_progress() {
    let hung = (Durability::Fsync, 0, true);
    for (durability, flushed, resigns) in
        [hung, (Durability::Fsync, 5, false), (Durability::PageCache, 0, false)]
    {
        let mut one = Fixture::new(durability, 2);
        one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now);
        one.state.apply(Event::Local { log_end: 20, flushed }, one.now + LAG / 2);
        one.fetched(2, 20);
        one.fetched(3, 20);
        assert_eq!(one.state.propose(one.now + LAG), None);
        let proposed = one.state.propose(one.now + LAG + LAG / 4).map(|proposal| proposal.isr);
        assert_eq!(proposed, resigns.then(|| vec![follower(2), follower(3)]));
    }
}

#[tokio::test]
async fn followers_join_before_a_leader_without_space_resigns() {
    let mut one = Fixture::new(Durability::Fsync, 1);
    one.state.apply(Event::MembersChanged(members(&[1, 2], 1, 2)), one.now);
    one.fetched(2, 0);
    one.fetched(3, 0);
    one.state.apply(Event::DiskFull, one.now);
    assert_eq!(one.state.propose(one.now).unwrap().isr, [LEADER, follower(2), follower(3)]);
}

#[tokio::test]
async fn a_follower_that_does_not_flush_commits_nothing_with_fsync() {
    let mut one = Fixture::new(Durability::Fsync, 2);
    one.state.apply(Event::Local { log_end: 10, flushed: 10 }, one.now);
    one.fetched(3, 10);
    let unflushed = FollowerPosition { is_flushed: false, ..at(10) };
    assert_eq!(one.state.apply(Event::Fetched(one.follower_report(2), unflushed), one.now), None);
    assert_eq!(one.fetched(2, 10), Some(10));
}

#[tokio::test]
async fn a_follower_that_left_the_isr_joins_after_its_next_fetch() {
    let mut one = Fixture::new(Durability::Fsync, 1);
    one.fetched(2, 0);
    one.state.apply(Event::MembersChanged(members(&[1, 3], 1, 2)), one.now);
    assert!(!one.state.is_isr_outdated(one.now));
    one.fetched(2, 0);
    assert!(one.state.is_isr_outdated(one.now));
}

/// A follower that always has what the leader had at its last fetch.
#[tokio::test]
async fn a_follower_that_is_slower_than_the_leader_joins_under_continuous_writes() {
    let mut one = Fixture::new(Durability::Fsync, 1);
    one.state.apply(Event::MembersChanged(members(&[1], 1, 2)), one.now);
    let mut has_joined = false;
    for round in 1..5 {
        one.now += Duration::from_millis(100);
        one.state.apply(Event::Local { log_end: 10 * round, flushed: 10 * round }, one.now);
        one.fetched(2, 10 * (round - 1));
        has_joined |= one.state.propose(one.now).is_some();
    }
    assert!(has_joined);
}

#[tokio::test]
async fn the_high_watermark_does_not_wait_for_followers_that_cannot_join() {
    let mut one = Fixture::new(Durability::Fsync, 1);
    one.state.apply(Event::MembersChanged(members(&[1], 1, 2)), one.now);
    for offset in [0, 10] {
        one.state.apply(Event::Local { log_end: offset + 10, flushed: offset + 10 }, one.now);
        one.fetched(2, offset);
    }
    let log_end = Event::Local { log_end: 30, flushed: 30 };
    assert_eq!(one.state.apply(log_end.clone(), one.now), None, "it has caught up");
    let mut silent = one.state.clone();
    assert_eq!(silent.apply(log_end, one.now + LAG * 2), Some(30));
    let fenced = Members { active: vec![1, 3], ..members(&[1], 1, 2) };
    assert_eq!(one.state.apply(Event::MembersChanged(fenced), one.now), Some(30));
}

#[tokio::test]
async fn records_are_deleted_once_all_live_followers_have_deleted_them() {
    let mut one = Fixture::new(Durability::Fsync, 1);
    one.state.apply(Event::Local { log_end: 10, flushed: 10 }, one.now);
    let deleted = FollowerPosition { log_start: 7, ..at(10) };
    one.state.apply(Event::Fetched(one.follower_report(2), deleted), one.now);
    assert!(one.state.followers_start() < 7);
    let without_3 = Members { active: vec![1, 2], ..members(&[1, 2, 3], 1, 1) };
    one.state.apply(Event::MembersChanged(without_3), one.now);
    assert_eq!(one.state.followers_start(), 7);
    let alone = Members { active: vec![1], ..members(&[1], 2, 2) };
    one.state.apply(Event::MembersChanged(alone), one.now);
    assert!(one.state.followers_start() < 7, "too few replicas are in sync");
}

#[tokio::test]
async fn the_progress_of_a_restarted_follower_is_reset() {
    let mut one = Fixture::new(Durability::PageCache, 1);
    one.state.apply(Event::Local { log_end: 10, flushed: 0 }, one.now);
    one.fetched(2, 10);
    let restarted = FollowerReport { broker_epoch: 8, ..one.follower_report(2) };
    one.state.apply(Event::Fetched(restarted, at(3)), one.now);
    assert_eq!(one.fetched(2, 10), None, "a late report of the old process");
    assert_eq!(one.fetched(3, 10), Some(3));
}

proptest! {
    #[test]
    fn the_order_of_reports_does_not_affect_the_result(
        mut reports in prop::collection::vec((0..1000_i64, 0..1000_i64), 1..50),
        swap in any::<prop::sample::Index>(),
    ) {
        for (log_end, flushed) in &mut reports {
            *flushed = (*flushed).min(*log_end);
        }
        let now = now();
        let run = |reports: &[(i64, i64)]| {
            let mut state = alone(Durability::Fsync, LeaderOffsets::default());
            let mut last = 0;
            for (log_end, flushed) in reports {
                let event = Event::Local { log_end: *log_end, flushed: *flushed };
                if let Some(moved) = state.apply(event, now) {
                    assert!(moved > last);
                    last = moved;
                }
            }
            state
        };
        let straight = run(&reports);
        let middle = swap.index(reports.len());
        reports.rotate_left(middle);
        prop_assert_eq!(run(&reports), straight);
    }

    /// For any order of events, all in-sync replicas have all committed records.
    #[test]
    fn the_committed_part_is_on_every_replica_in_sync(
        steps in prop::collection::vec((0..6_u8, 2..4_i32, 1..20_i64), 1..100),
        needed in 1..4_usize,
    ) {
        let now = now();
        let mut one = Fixture { state: alone(Durability::Fsync, LeaderOffsets::default()), now };
        one.state.apply(Event::MembersChanged(members(&[1, 2, 3], needed, 1)), now);
        let mut leader = (0, 0);
        let mut have = [(0, 0); 4];
        for (kind, node, by) in steps {
            let follower = &mut have[node as usize];
            match kind {
                0 => leader.0 += by,
                1 => leader.1 = leader.0,
                2 => follower.0 = leader.0.min(follower.0 + by),
                3 => follower.1 = follower.0,
                4 => drop(one.state.propose(now)),
                _ => {
                    let epoch = one.state.members.partition_epoch + 1;
                    let isr: Vec<i32> = match &one.state.pending_isr {
                        Some(pending_isr) => pending_isr.isr.iter().map(|member| member.node_id).collect(),
                        None => one.state.members.isr.iter().copied().filter(|id| *id != node).collect(),
                    };
                    one.state.apply(Event::MembersChanged(members(&isr, needed, epoch)), now);
                }
            }
            let (log_end, flushed) = leader;
            one.state.apply(Event::Local { log_end, flushed }, now);
            // Followers only fetch from offsets below which everything is flushed.
            one.fetched(node, have[node as usize].1);
            let committed = one.state.high_watermark;
            prop_assert!(committed <= leader.1);
            for id in one.state.members.isr.iter().filter(|id| **id != 1) {
                prop_assert!(committed <= have[*id as usize].1, "{:?}", one.state);
            }
        }
    }
}
