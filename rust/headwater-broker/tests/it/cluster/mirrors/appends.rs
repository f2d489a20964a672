//! What a mirror accepts from its copier, and from others.

use headwater_client::admin::{ConfigChange, ConfigResource};
use headwater_client::mirror::{StopKind, Stopped};
use headwater_protocol::messages::ApiVersionsRequest;

use super::*;
use crate::transactional::committed_values;

#[test]
fn only_the_leader_epoch_of_a_batch_changes() {
    sim::run(1, |env| async move {
        let configs = [
            ("message.timestamp.type", "LogAppendTime"),
            ("compression.type", "gzip"),
            ("max.message.bytes", "62"),
        ];
        let mut target = Target::new(&env, 1, &configs).await;
        let mut copied =
            [at(0, batch_at(1000, &["a", "b"])), at(7, record(&env, (0, 5), "c")), at(9, commit(&env, 1))];
        patch::set_log_append_time(&mut copied[1], 2000);
        assert_eq!(target.append(0, &copied).await, 10);
        let epoch = target.log().await.leader_epoch().unwrap();
        target.promote().await;
        target.restart().await;
        copied.iter_mut().for_each(|batch| patch::set_leader_epoch(batch, epoch));
        assert_eq!(target.batches(0).await[..3], copied);
    });
}

#[test]
fn repeated_lost_and_replaced_writers_change_nothing() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[]).await;
        let admin = &target.admin;
        target.append(0, &[at(0, batch(&["a"]))]).await;
        for end in [0, 2] {
            let answer = target.send(target.request(end, &[at(end, batch(&["x"]))])).await.unwrap();
            assert_eq!((answer.is_accepted, answer.end), (false, 1));
        }
        assert_eq!(code(target.produce(batch(&["x"])).await), ErrorCode::PolicyViolation);
        let mut deleted = admin.delete_records(&[(TopicPartition::new(TOPIC, 0), 1)].into()).await.unwrap();
        assert_eq!(code(deleted.pop_first().unwrap().1), ErrorCode::PolicyViolation);
        let mut grown = admin.create_partitions(&[(TOPIC.to_owned(), 3.into())].into(), false).await.unwrap();
        assert_eq!(code(grown.pop_first().unwrap().1), ErrorCode::PolicyViolation);
        assert_eq!(
            code(admin.start_mirror(&new_topic(&[]), Start::default()).await),
            ErrorCode::TopicAlreadyExists
        );

        let next = admin.start_mirror(&new_topic(&[]), start()).await.unwrap();
        let late = target.request(1, &[at(1, batch(&["x"]))]);
        assert_eq!(code(target.send(late.clone()).await), ErrorCode::ProducerFenced);
        assert_eq!(
            code(admin.alter_mirror(&target.mirror, Change::Grow { count: 4 }).await),
            ErrorCode::ProducerFenced
        );
        assert_eq!(admin.alter_mirror(&next, Change::Grow { count: 3 }).await.unwrap().partitions.len(), 3);
        assert_eq!(target.promote().await.end, 1);
        assert_eq!(
            code(target.send(Append { generation: next.generation, ..late }).await),
            ErrorCode::ProducerFenced
        );
        assert_eq!(code(admin.start_mirror(&new_topic(&[]), start()).await), ErrorCode::TopicAlreadyExists);
    });
}

#[test]
fn a_copy_has_no_gap_or_duplicate_after_power_failures() {
    // The second start is too far from 0 for the index of one segment.
    for seed in sim::seeds(2) {
        let first = if seed % 2 == 0 { 0 } else { 1 << 40 };
        sim::run(seed, |env| async move {
            let mut target = Target::new(&env, 3, &[]).await;
            let offsets = move || (0..30).map(move |index: i64| first + index * 3);
            let admin = target.admin.clone();
            let request = target.request(0, &[]);
            let copying = async {
                let mut expected_end = 0;
                while let Some(offset) = offsets().find(|offset| *offset >= expected_end) {
                    let batches = at(offset, batch(&["v"])).into();
                    let append = Append { expected_end, batches, source_start: first, ..request.clone() };
                    expected_end = send(&admin, append).await.unwrap().end;
                }
            };
            let failing = async {
                target.fail(&env, 200).await;
                target.fail(&env, 1500).await;
            };
            tokio::join!(Box::pin(copying), Box::pin(failing));
            assert_eq!(target.finish().await, Vec::from_iter(offsets().map(|offset| format!("{offset}:v"))));
        });
    }
}

/// Also KAFKA-12635, where all records have expired, and KAFKA-17076, where compaction has removed the last batch.
#[test]
fn a_compacted_copy_has_the_start_and_the_end_of_its_source() {
    for (start, end, has_records) in [(100, 100, false), (1 << 40, 1 << 40, false), (100, 120, true)] {
        sim::run(1, |env| async move {
            let mut target = Target::new(&env, 3, &[("cleanup.policy", "compact")]).await;
            target.change(PartitionChange::Begin { start }).await;
            let batches = Vec::from_iter(has_records.then(|| at(99, batch(&["hidden", "first"]))));
            let answer =
                target.send(Append { next_offset: end, ..target.request(0, &batches) }).await.unwrap();
            assert_eq!((answer.start, answer.high_watermark), (start, end));
            assert!(
                target.cluster.machines.iter().all(|one| one.env.disk().counters().synced_by_task.is_none())
            );
            target.restart().await;
            assert_eq!(target.promote().await.barrier, end);
            assert_eq!(target.log().await.log_start(), start);
            target.finish().await;
        });
    }
}

#[test]
fn retention_only_begins_with_the_promotion() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[]).await;
        target.append(0, &[at(0, batch_at(now_ms(&env) - 8 * 86_400_000, &["a", "b", "c"]))]).await;
        target.send(Append { source_start: 1, ..target.request(3, &[]) }).await.unwrap();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(target.log().await.log_start(), 1);
        target.promote().await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(target.log().await.log_start(), 3);
    });
}

#[test]
fn a_gap_must_be_accepted_and_aborts_open_transactions() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 3, &[]).await;
        target.append(0, &[at(0, in_transaction(&env, 1, "undecided"))]).await;
        let next = target.request(1, &[at(10, in_transaction(&env, 1, "later")), at(11, commit(&env, 1))]);
        let error = target.send(Append { source_start: 10, ..next.clone() }).await.unwrap_err();
        assert!(error.to_string().contains("offsets 1 to 9"), "{error}");
        target.change(PartitionChange::Stop(Stopped::new(StopKind::Removed, &"too late".into()))).await;
        assert_eq!(code(target.send(next.clone()).await), ErrorCode::PolicyViolation);
        assert!(target.leader().await.scrape().contains("mirror_stopped{topic=\"t\",partition=\"0\"} 1\n"));
        let gap = Gap { offsets: 1..10, reason: "too late".into() };
        target.change(PartitionChange::AcceptGap(gap.clone())).await;
        target.send(next).await.unwrap();
        assert_eq!(
            committed_values(&mut Client::memory(target.leader().await).await, TOPIC, 0).await,
            ["later"]
        );
        assert_eq!(target.describe().await.mirror.partitions[0].gaps, [gap]);
    });
}

#[test]
fn no_replica_keeps_records_of_a_partition_that_is_copied_again() {
    for seed in sim::seeds(4) {
        sim::run(seed, |env| async move {
            let mut target = Target::new(&env, 3, &[]).await;
            let old = target.request(0, &[at(0, batch(&["old"; 2]))]);
            target.send(Append { source_start: (seed % 3) as i64, ..old }).await.unwrap();
            sleep(Duration::from_secs(10)).await;
            let absent = (target.cluster.wait_for_leader(0).await + 1) % 3;
            if seed % 2 == 0 {
                target.cluster.kill(absent).await;
            }
            target.change(PartitionChange::Clear).await;
            if seed % 2 == 1 {
                target.fail(&env, 60).await;
            }
            assert_eq!(target.append(-1, &[]).await, 0);
            target.append(0, &[0, 1, 2].map(|offset| at(offset, batch(&["new"])))).await;
            if seed % 2 == 0 {
                target.cluster.start(&[absent]).await;
            }
            assert_eq!(target.finish().await, ["0:new", "1:new", "2:new"]);
        });
    }
}

#[test]
fn invalid_batches_leave_the_log_unchanged() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[("cleanup.policy", "compact")]).await;
        let valid = at(1, batch(&["a"]));
        let with_byte = |position: usize, byte: u8| {
            let mut batch = valid.clone();
            batch[position] = byte;
            // This makes the checksum correct again.
            patch::set_producer(&mut batch, -1, -1, -1);
            batch
        };
        let cases = [
            ("checksum", [&valid[..valid.len() - 1], &[9]].concat()),
            ("incomplete", valid[..62].to_vec()),
            ("old format", with_byte(16, 1)),
            ("codec", with_byte(22, 7)),
            ("huge offset delta", with_byte(23, 0x7f)),
            ("negative offset delta", with_byte(23, 0xff)),
            ("record count", with_byte(57, 0x7f)),
            ("record length", with_byte(61, 0x7e)),
            ("overlap", at(0, batch(&["a"]))),
            ("overflow", at(i64::MAX, batch(&["a", "b"]))),
            ("reserved id", at(1, record(&env, (BARRIER_PRODUCER_ID, 0), "a"))),
            ("expansion", at(1, record(&env, (0, 0), &"a".repeat(1_100_000)))),
        ];
        for (name, bad) in cases {
            let outcome = target.send(target.request(0, &[at(0, batch(&["a"])), bad])).await;
            assert_eq!(code(outcome), ErrorCode::InvalidRecord, "{name}");
        }
        let request = target.request(0, &[valid]);
        assert_eq!(
            code(target.send(Append { next_offset: i64::MAX, ..request.clone() }).await),
            ErrorCode::InvalidRecord
        );
        assert!(target.send(request).await.unwrap().is_accepted);
    });
}

#[test]
fn unchecked_records_cause_no_repair_and_no_unlimited_expansion() {
    for is_huge in [false, true] {
        sim::run(1, |env| async move {
            let target = Target::new(&env, 1, &[("segment.ms", "1")]).await;
            let mut bad = at(0, record(&env, (0, 0), &"a".repeat(if is_huge { 2_100_000 } else { 1 })));
            if !is_huge {
                bad[61] ^= 1;
                patch::set_producer(&mut bad, -1, -1, -1);
            }
            target.append(0, &[bad]).await;
            sleep(Duration::from_secs(1)).await;
            target.append(1, &[at(1, record(&env, (0, 1), "b"))]).await;
            let topic = ConfigResource::Topic(TOPIC.into());
            let compact = vec![ConfigChange::Set("cleanup.policy".into(), "compact".into())];
            target.admin.alter_configs(&[(topic, compact)].into(), false).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            let log = target.log().await;
            assert_eq!(log.offset_for_timestamp(0).unwrap().unwrap().offset, 0);
            // A mirror without a recovery point is not compacted.
            assert_eq!(log.compact(now_ms(&env), 100).unwrap().segments, 0);
            log.set_compaction_limit(i64::MAX);
            let error = log.compact(now_ms(&env), 100).unwrap_err();
            assert!(error.to_string().contains("the batch at offset 0"), "{error}");
            assert!(log.damage().is_empty());
        });
    }
}

#[test]
fn a_mirror_on_a_full_disk_still_follows_the_log_start() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[]).await;
        target.append(0, &[at(0, batch(&["a", "b"]))]).await;
        let request = Append { source_start: 1, ..target.request(2, &[at(2, batch(&["c"]))]) };
        let machine = &target.cluster.machines[0].env;
        machine.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on("/t-").lasting());
        let error = send(&target.admin.within(Duration::from_secs(2)), request.clone()).await.unwrap_err();
        assert!(error.is(ErrorCode::KafkaStorageError) && error.to_string().contains("offset 2"), "{error}");
        assert_eq!(target.log().await.log_start(), 1);
        machine.disk().clear_faults();
        assert!(target.send(request).await.unwrap().is_accepted);
    });
}

#[test]
fn only_producers_with_open_transactions_use_the_budget() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[]).await;
        let of_many = |template: Bytes| {
            Vec::from_iter((0..12_000).map(|id| {
                let mut batch = at(id, template.clone());
                patch::set_producer(&mut batch, id, 0, 0);
                batch
            }))
        };
        let open = target.request(0, &of_many(in_transaction(&env, 0, "v")));
        assert_eq!(code(target.send(open).await), ErrorCode::PolicyViolation);
        target.append(0, &of_many(batch(&["v"]))).await;
        assert_eq!(target.log().await.producer_count(), 0);
    });
}

#[test]
fn the_lag_has_the_age_of_its_report() {
    sim::run(1, |env| async move {
        let mut target = Target::new(&env, 3, &[]).await;
        target.change(PartitionChange::Progress { source_end: 5, caught_up_ms: None, forgotten: 0 }).await;
        target.send(Append { source_end: 9, ..target.request(0, &[at(0, batch(&["a"]))]) }).await.unwrap();
        sleep(Duration::from_secs(10)).await;
        let described = target.describe().await;
        assert_eq!((described.logs[0].unwrap().lag(), described.lag()), (Some(8), None));
        assert!((10_000..11_000).contains(&described.report_age_ms().unwrap()));
        assert!(target.leader().await.scrape().contains("mirror_lag{topic=\"t\",partition=\"0\"} 8\n"));
        target.restart().await;
        target.append(-1, &[]).await;
        assert_eq!(target.describe().await.logs[0].unwrap().lag(), Some(4));
    });
}

#[test]
fn only_our_own_client_learns_the_apis_and_the_tombstone_limit() {
    sim::run(1, |env| async move {
        let target = Target::new(&env, 1, &[]).await;
        target.append(0, &[at(0, batch(&["a", "b", "c"]))]).await;
        target.log().await.inherit_forgotten(2);
        for (name, expected) in [("apache-kafka-java", (0, 0)), ("headwater", (5, 2))] {
            let mut client = Client::memory(target.leader().await).await;
            let hello = ApiVersionsRequest {
                client_software_name: name.into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            let own = client.call(&hello, 3).await.api_keys.iter().filter(|api| api.api_key > 1000).count();
            let fetched = client.call(&fetch_request(TOPIC, 0, 0), FETCH).await;
            assert_eq!((own, fetched.responses[0].partitions[0].forgotten_offset), expected);
        }
    });
}
