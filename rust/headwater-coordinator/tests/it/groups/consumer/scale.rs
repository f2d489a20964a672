//! Measures the longest step of a coordinator with 1,000 members on 10,000 partitions, for `make bench-groups`.

use std::time::{Duration, Instant};

use headwater_coordinator::{Decision, RecordPosition, ReplyToken};

use super::*;

const MEMBERS: usize = 1_000;
const PARTITIONS: usize = 10_000;

/// Unlike [`Driver`], it does not check the whole state after each step.
struct Timed {
    shard: GroupShard,
    members: Vec<Member>,
    offset: i64,
    longest: Duration,
}

impl Timed {
    /// Measures a decision together with the replay of its records.
    #[expect(clippy::disallowed_methods, reason = "measures real time")]
    fn step(&mut self, decide: impl FnOnce(&mut GroupShard) -> Decision<GroupShard>) {
        let start = Instant::now();
        let decision = decide(&mut self.shard);
        for record in &decision.records {
            self.shard
                .replay(RecordPosition::plain(self.offset), &record.key, record.value.as_deref())
                .unwrap();
            self.offset += 1;
        }
        self.shard.committed(self.offset);
        self.longest = self.longest.max(start.elapsed());
        for (token, reply) in decision.parked {
            let GroupReply::ConsumerHeartbeat(reply) = reply else { panic!("{reply:?}") };
            let member = &mut self.members[token.0 as usize];
            (member.member_epoch, member.owned) = (reply.member_epoch, reply.assignment);
        }
    }

    fn turn(&mut self, members: std::ops::Range<usize>) {
        for number in members {
            let request = request(&self.members[number]);
            self.step(|shard| shard.handle(0, ReplyToken(number as u64), request));
        }
        while self.shard.next_deadline() == Some(0) {
            self.step(|shard| shard.on_time(0));
        }
        self.step(|shard| {
            std::hint::black_box(shard.sizes());
            Decision::default()
        });
    }
}

fn longest_step(assignor: &str, topics: usize, are_different: bool) -> Duration {
    let names: Vec<Name> = (0..topics).map(|number| format!("topic-{number}").into()).collect();
    let mut driver = driver();
    driver.set_topics(&names.iter().map(|name| (&**name, (PARTITIONS / topics) as i32)).collect::<Vec<_>>());
    let members = (0..MEMBERS).map(|number| {
        let subscribed = (0..topics).filter(|topic| !are_different || (number >> (topic % 10)) & 1 == 0);
        let topics = Some(subscribed.map(|topic| names[topic].clone()).collect());
        Member { topics, assignor: Some(assignor.into()), ..member(&format!("{number:022}")) }
    });
    let mut timed =
        Timed { shard: driver.shard, members: members.collect(), offset: 0, longest: Duration::ZERO };
    // The largest change: one member has everything when nearly all others join.
    for members in [0..1, 1..MEMBERS - 1, 0..MEMBERS, 0..MEMBERS, 0..MEMBERS, 0..MEMBERS] {
        timed.turn(members);
    }
    assert_eq!(timed.members.iter().map(|one| owned(one).len()).sum::<usize>(), PARTITIONS);
    timed.longest
}

#[test]
#[ignore = "a benchmark"]
fn steps_of_a_large_group() {
    println!("\n| assignor | topics | subscriptions | longest step |\n|---|--:|---|--:|");
    for assignor in ["uniform", "range"] {
        for (topics, subscriptions) in [(1, "equal"), (1_000, "equal"), (100, "all different")] {
            let longest = longest_step(assignor, topics, subscriptions != "equal");
            println!("| {assignor} | {topics} | {subscriptions} | {longest:.1?} |");
        }
    }
}
