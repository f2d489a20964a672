//! Random histories of a group with both protocols: no partition has two owners, and the group converges.

use std::collections::BTreeMap;

use headwater_coordinator::Rejection;
use proptest::prelude::*;

use super::migration::Classic;
use super::*;

#[derive(Debug, Clone, Copy)]
enum Action {
    Heartbeat,
    /// The member starts to use what it was last assigned, and stops using the rest.
    Release,
    Leave,
    Resubscribe,
    ClassicSteps,
    ClassicLeave,
    Wait(i64),
    Compact,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    None,
    LostReply,
    FailedAppend,
    /// The next coordinator finds only this many of the action's records.
    Crash(usize),
}

fn event() -> impl Strategy<Value = (usize, Action, Fault)> {
    let action = prop_oneof![
        12 => Just(Action::Heartbeat),
        6 => Just(Action::Release),
        4 => Just(Action::Leave),
        2 => Just(Action::Resubscribe),
        10 => Just(Action::ClassicSteps),
        1 => Just(Action::ClassicLeave),
        1 => (0..25_000i64).prop_map(Action::Wait),
        1 => Just(Action::Compact),
    ];
    let fault = prop_oneof![
        12 => Just(Fault::None),
        1 => Just(Fault::LostReply),
        1 => Just(Fault::FailedAppend),
        2 => (0..12usize).prop_map(Fault::Crash),
    ];
    (0..6usize, action, fault)
}

struct World {
    driver: Driver,
    /// Each member with its last assignment.
    new: Vec<(Member, Vec<Partition>)>,
    old: [Classic; 2],
    /// The owner of each partition in each epoch, since the group has last changed its type.
    history: BTreeMap<(i32, Partition), Name>,
}

impl World {
    fn act(&mut self, who: usize, action: Action, fault: Fault) {
        let d = &mut self.driver;
        let count = self.new.len();
        let (member, assigned) = &mut self.new[who % count];
        let written = d.log.len();
        let mut token = None;
        d.reject = matches!(fault, Fault::FailedAppend).then_some(Rejection::Storage);
        d.hold = matches!(fault, Fault::Crash(_));
        match action {
            Action::Heartbeat => token = Some(d.send(request(member))),
            Action::Release => member.owned = Some(assigned.clone()),
            Action::Leave => {
                member.member_epoch = if member.instance_id.is_some() { -2 } else { -1 };
                d.send(request(member));
                member.member_id = format!("{}+", member.member_id).into();
                member.member_epoch = 0;
                member.owned = Some(Vec::new());
                *assigned = Vec::new();
            }
            Action::Resubscribe => {
                member.topics = Some(vec![["t", "u"][written % 2].into()]);
                member.assignor = Some(["uniform", "range"][who % 2].into());
            }
            Action::ClassicSteps => (0..=who).for_each(|_| self.old[who % 2].step(d)),
            Action::ClassicLeave => self.old[who % 2].leave(d),
            Action::Wait(ms) => d.advance(ms),
            Action::Compact if d.hold => {}
            Action::Compact => restart_compacted(d, who < 3),
        }
        d.advance(0);
        d.reject = None;
        d.hold = false;
        if let Fault::Crash(kept) = fault {
            d.log.truncate(written + kept);
            d.restart();
        }
        match token.map(|token| d.outcome(token).expect("an answer")) {
            _ if matches!(fault, Fault::LostReply) => {}
            Some(Ok(GroupReply::ConsumerHeartbeat(reply))) => {
                member.member_epoch = reply.member_epoch;
                *assigned = reply.assignment.unwrap();
                let used: Partitions = owned(member).iter().chain(&*assigned).copied().collect();
                member.owned = Some(used.into_iter().collect());
            }
            Some(Ok(GroupReply::Failed(error))) if !matches!(error, GroupError::Rejected(_)) => {
                member.member_epoch = 0;
                member.owned = Some(Vec::new());
                *assigned = Vec::new();
            }
            _ => {}
        }
    }

    /// Checks that no partition is used twice by members that could still commit. Returns the number in use.
    fn check_owners(&mut self) -> usize {
        let Ok(group) = find(&mut self.driver) else {
            self.history.clear();
            return 0;
        };
        // KAFKA-19974. The processes of a static member count as one.
        for one in group.members.iter().filter(|one| one.epoch > 0) {
            let owner = one.instance_id.as_ref().unwrap_or(&one.member_id);
            for partition in &one.assignment {
                assert_eq!(*self.history.entry((one.epoch, *partition)).or_insert(owner.clone()), *owner);
            }
        }
        let new = self.new.iter().map(|(one, _)| (&one.member_id, owned(one)));
        let all = new.chain(self.old.iter().map(|one| (&one.join.member_id, &one.owned[..])));
        let is_member = |id: &Name| group.members.iter().any(|one| one.member_id == *id && one.epoch > 0);
        let used: Vec<Partition> =
            all.filter(|(id, _)| is_member(id)).flat_map(|(_, used)| used).copied().collect();
        assert_eq!(used.iter().copied().collect::<Partitions>().len(), used.len(), "{group:?}");
        used.len()
    }
}

fn check(count: usize, events: Vec<(usize, Action, Fault)>) {
    let new = [member("a"), static_member("b", "one"), member("c")].into_iter().take(count);
    let new = new.map(|one| (one, Vec::new())).collect();
    let mut world = World { driver: driver(), new, old: [1, 2].map(Classic::new), history: BTreeMap::new() };
    for (who, action, fault) in events {
        world.act(who, action, fault);
        world.check_owners();
    }
    for who in (0..6).cycle().take(48) {
        for action in [Action::Heartbeat, Action::Release, Action::ClassicSteps, Action::Wait(2_000)] {
            world.act(who, action, Fault::None);
        }
        world.check_owners();
    }
    let group = described(&mut world.driver);
    assert_eq!((group.state, group.members.len()), (GroupState::Stable, count + 2), "{group:?}");
    let reads_u = group.members.iter().any(|one| &*one.topics[0] == "u");
    assert_eq!(world.check_owners(), if reads_u { 12 } else { 6 });
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(48),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_histories(count in 1..4usize, events in proptest::collection::vec(event(), 1..120)) {
        check(count, events);
    }
}
