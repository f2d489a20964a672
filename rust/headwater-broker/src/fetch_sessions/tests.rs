//! Tests of fetch sessions.

use headwater_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic};

use super::*;

const OWNER: &str = "User:alice";
const IDLE: Answer =
    Answer { high_watermark: 0, log_start: 0, has_records: false, is_error: false, is_complete: false };

fn request(session_id: i32, session_epoch: i32, partitions: &[(&str, i32)]) -> FetchRequest {
    let topic = |(name, partition): &(&str, i32)| FetchTopic {
        topic: Str::from(*name),
        partitions: vec![FetchPartition { partition: *partition, ..FetchPartition::default() }],
        ..FetchTopic::default()
    };
    FetchRequest {
        session_id,
        session_epoch,
        topics: partitions.iter().map(topic).collect(),
        ..FetchRequest::default()
    }
}

fn run(
    sessions: &FetchSessions,
    request: &FetchRequest,
    answer: Answer,
    now_ms: i64,
) -> Result<(i32, Vec<(String, bool)>), ErrorCode> {
    let (kind, requested) = sessions.begin(request, false, (OWNER, None), now_ms)?;
    let answers: Vec<_> = requested.into_iter().map(|requested| (requested, answer)).collect();
    let mut next = 100;
    let (id, sent) = sessions.finish(kind, &answers, now_ms, || {
        next += 1;
        next
    });
    let names = answers.iter().map(|(requested, _)| match &requested.topic {
        TopicKey::Name(name) => format!("{name}-{}", requested.partition),
        TopicKey::Id(id) => format!("{id}-{}", requested.partition),
    });
    Ok((id, names.zip(sent).collect()))
}

#[test]
fn only_changes_are_sent_and_epochs_must_be_consecutive() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let (id, sent) = run(&sessions, &request(0, 0, &[("a", 0), ("b", 0)]), IDLE, 0).unwrap();
    assert_eq!((id, sent.len()), (101, 2));
    let (same, sent) = run(&sessions, &request(id, 1, &[]), IDLE, 0).unwrap();
    assert_eq!((same, sent.iter().any(|(_, sent)| *sent)), (id, false));
    let moved = Answer { high_watermark: 5, ..IDLE };
    let (_, sent) = run(&sessions, &request(id, 2, &[]), moved, 0).unwrap();
    assert!(sent.iter().all(|(_, sent)| *sent));
    let error = Answer { is_error: true, high_watermark: -1, log_start: -1, ..IDLE };
    assert!(run(&sessions, &request(id, 3, &[]), error, 0).unwrap().1[0].1);
    assert!(
        run(&sessions, &request(id, 4, &[]), moved, 0).unwrap().1[0].1,
        "the first answer after an error"
    );
    assert_eq!(run(&sessions, &request(id, 4, &[]), IDLE, 0), Err(ErrorCode::InvalidFetchSessionEpoch));
    assert_eq!(run(&sessions, &request(7, 1, &[]), IDLE, 0), Err(ErrorCode::FetchSessionIdNotFound));
    let with_ids = sessions.begin(&request(id, 5, &[]), true, (OWNER, None), 0);
    assert!(matches!(with_ids, Err(ErrorCode::FetchSessionTopicIdError)));
}

#[test]
fn other_principals_can_neither_use_nor_close_a_session() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let (id, _) = run(&sessions, &request(0, 0, &[("a", 0)]), IDLE, 0).unwrap();
    let as_other = |epoch| sessions.begin(&request(id, epoch, &[]), false, ("User:eve", None), 0).err();
    assert_eq!((as_other(1), as_other(FINAL_EPOCH)), (Some(ErrorCode::FetchSessionIdNotFound), None));
    assert_eq!(run(&sessions, &request(id, 1, &[]), IDLE, 0).unwrap().0, id);
}

#[test]
fn a_name_that_no_topic_can_have_is_not_kept() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let long = "x".repeat(250);
    assert_eq!(run(&sessions, &request(0, 0, &[(&long, 0)]), IDLE, 0).unwrap().0, 0);
    let (id, _) = run(&sessions, &request(0, 0, &[(&long[1..], 0)]), IDLE, 0).unwrap();
    assert_eq!(
        (id, run(&sessions, &request(id, 1, &[(&long, 0)]), IDLE, 0)),
        (101, Err(ErrorCode::FetchSessionIdNotFound))
    );
}

#[test]
fn partitions_can_be_added_and_removed_and_an_empty_session_is_closed() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let (id, _) = run(&sessions, &request(0, 0, &[("a", 0)]), IDLE, 0).unwrap();
    let (_, sent) = run(&sessions, &request(id, 1, &[("b", 1)]), IDLE, 0).unwrap();
    assert_eq!(sent, [("a-0".to_owned(), false), ("b-1".to_owned(), true)]);
    let mut forget = request(id, 2, &[]);
    forget.forgotten_topics_data = [("a", 0), ("b", 1)]
        .map(|(name, partition)| ForgottenTopic {
            topic: Str::from(name),
            partitions: vec![partition],
            ..ForgottenTopic::default()
        })
        .to_vec();
    assert_eq!(run(&sessions, &forget, IDLE, 0), Ok((0, vec![])));
    assert_eq!(sessions.count(), 0);
}

#[test]
fn partitions_with_records_move_to_the_end_of_the_queue() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let (id, _) = run(&sessions, &request(0, 0, &[("a", 0), ("b", 0), ("c", 0)]), IDLE, 0).unwrap();
    let (kind, requested) = sessions.begin(&request(id, 1, &[]), false, (OWNER, None), 0).unwrap();
    let answers: Vec<_> = (0..)
        .zip(requested)
        .map(|(index, requested)| (requested, Answer { has_records: index == 0, ..IDLE }))
        .collect();
    sessions.finish(kind, &answers, 0, || 1);
    let (_, order) = run(&sessions, &request(id, 2, &[]), IDLE, 0).unwrap();
    assert_eq!(order.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["b-0", "c-0", "a-0"]);
}

#[test]
fn a_full_cache_only_evicts_unused_or_smaller_sessions() {
    let sessions = FetchSessions::new(1, Memory::FULL);
    let (first, _) = run(&sessions, &request(0, 0, &[("a", 0)]), IDLE, 0).unwrap();
    assert_ne!(first, 0);
    let big = request(0, 0, &[("a", 0), ("a", 1)]);
    assert_eq!(run(&sessions, &big, IDLE, 1000).unwrap().0, 0, "the cache is full");
    assert_ne!(run(&sessions, &big, IDLE, STALE_AFTER_MS + 1).unwrap().0, 0, "the old one was not used");
    assert_eq!(sessions.count(), 1);
    let none = FetchSessions::new(0, Memory::FULL);
    assert_eq!(run(&none, &big, IDLE, 0).unwrap().0, 0);
}

#[test]
fn followers_replace_consumers_but_not_the_other_way_round() {
    let sessions = FetchSessions::new(1, Memory::FULL);
    let big = request(0, 0, &[("a", 0), ("a", 1)]);
    let create = |follower, now_ms| {
        let (kind, requested) = sessions.begin(&big, false, (OWNER, follower), now_ms).unwrap();
        let answers: Vec<_> = requested.into_iter().map(|requested| (requested, IDLE)).collect();
        sessions.finish(kind, &answers, now_ms, || 7).0
    };
    assert_eq!(create(None, 0), 7);
    assert_eq!(create(Some(2), 1), 7);
    assert_eq!(create(None, STALE_AFTER_MS), 0);
    assert_eq!(create(Some(3), 2), 0);
}

#[expect(clippy::disallowed_methods, reason = "the time does not matter, and there is no environment here")]
fn now() -> Instant {
    std::time::Instant::now().into()
}

#[test]
fn a_caught_up_partition_is_only_read_again_after_a_change() {
    const FOLLOWER: Option<i32> = Some(2);
    let sessions = FetchSessions::new(10, Memory::FULL);
    let indexes =
        |requested: &[PartitionFetch]| requested.iter().map(|one| one.partition).collect::<Vec<_>>();
    let finish = |kind, requested: Vec<PartitionFetch>| {
        let answer = |one: PartitionFetch| {
            let is_complete = one.partition != 3;
            (one, Answer { is_complete, ..IDLE })
        };
        let answers: Vec<_> = requested.into_iter().map(answer).collect();
        sessions.finish(kind, &answers, 0, || 7).0
    };
    let all = request(0, 0, &[("", 0), ("", 1), ("", 2), ("", 3)]);
    let (kind, requested) = sessions.begin(&all, true, (OWNER, FOLLOWER), 0).unwrap();
    let changed = kind.changed();
    assert_eq!(indexes(&requested), [0, 1, 2, 3]);
    assert_eq!(finish(kind, requested), 7);

    changed.mark(Uuid::ZERO, 1);
    let (kind, requested) = sessions.begin(&request(7, 1, &[("", 0)]), true, (OWNER, FOLLOWER), 0).unwrap();
    assert_eq!(indexes(&requested), [0, 1, 3]);
    finish(kind, requested);

    let (kind, requested) = sessions.begin(&request(7, 2, &[]), true, (OWNER, FOLLOWER), 0).unwrap();
    assert_eq!(indexes(&requested), [3]);
    let now = now();
    let mut checked = Vec::new();
    let mut check = |now| {
        kind.check_unchanged(now, |one, _| {
            checked.push(one.partition);
            one.partition == 2
        })
    };
    assert_eq!(indexes(&check(now)), [2]);
    assert!(check(now + CHECK_INTERVAL / 2).is_empty());
    assert!(check(now + CHECK_INTERVAL).is_empty());
    assert_eq!(checked, [0, 1, 2, 0, 1]);
    let again = kind.read_again(std::iter::empty(), &BTreeSet::from([(Uuid::ZERO, 0), (Uuid::ZERO, 9)]));
    assert_eq!(indexes(&again), [0, 2, 3]);

    let consumer = sessions.begin(&request(7, 3, &[]), true, (OWNER, None), 0);
    assert!(matches!(consumer, Err(ErrorCode::FetchSessionIdNotFound)));
}

#[test]
fn closing_a_session_removes_it() {
    let sessions = FetchSessions::new(10, Memory::FULL);
    let (id, _) = run(&sessions, &request(0, 0, &[("a", 0)]), IDLE, 0).unwrap();
    assert_eq!(run(&sessions, &request(id, -1, &[]), IDLE, 0), Ok((0, vec![])));
    assert_eq!(sessions.count(), 0);
}

#[test]
fn the_partitions_of_all_sessions_are_limited() {
    // One user gets four of the six.
    let sessions = FetchSessions { partitions_max: 6, ..FetchSessions::new(10, Memory::FULL) };
    let [one, two] = [&[("a", 0)][..], &[("a", 0), ("a", 1)]];
    let four = [("a", 0), ("a", 1), ("a", 2), ("a", 3)];
    let start = |partitions, now_ms| run(&sessions, &request(0, 0, partitions), IDLE, now_ms).unwrap().0;
    let large = start(&four[..3], 0);
    assert_ne!(large, 0);
    assert_eq!(start(two, 0), 0, "too many in total");
    let small = start(one, 0);
    assert_ne!(small, 0);
    let grown = run(&sessions, &request(small, 1, two), IDLE, 0);
    assert_eq!(grown, Err(ErrorCode::FetchSessionIdNotFound), "the client starts again without a session");
    assert_eq!(sessions.count(), 1);
    assert_ne!(start(two, STALE_AFTER_MS + 1), 0, "the large session was not used");
    assert_eq!(sessions.count(), 1);
}

#[test]
fn one_user_cannot_occupy_all_sessions() {
    let sessions = FetchSessions::new(4, Memory::FULL);
    let full = request(0, 0, &[("a", 0)]);
    while run(&sessions, &full, IDLE, 0).unwrap().0 != 0 {}
    let (kind, requested) = sessions.begin(&full, false, ("User:bob", None), 0).unwrap();
    assert_eq!(sessions.finish(kind, &[(requested[0].clone(), IDLE)], 0, || 7).0, 7);
    assert_eq!(run(&sessions, &full, IDLE, 0).unwrap().0, 0);
}
