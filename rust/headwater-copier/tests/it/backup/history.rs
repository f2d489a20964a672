//! Earlier times, deleted topics and the retention of a backup.

use headwater_bucket::{Backup, Writer};

use super::*;

#[test]
fn a_restore_ends_at_any_time_with_groups_behind_the_records() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        let mut times = Vec::new();
        sites.beyond = Some(Beyond::Keep);
        for offset in 0..4 {
            sites.source.write("t", 0, offset..offset + 1).await;
            sites.source.commit("g", "t", 0, offset + 1).await;
            if offset % 2 == 1 {
                sites.back_up().await.unwrap();
            }
            times.push(sites.moment().await);
        }
        let expected =
            [(None, "before the oldest round"), (Some(2), ""), (Some(2), ""), (Some(4), "the backup ends")];
        for ((at, (committed, warning)), count) in times.iter().zip(expected).zip(1..) {
            let name = format!("t{count}");
            sites.restore_as(&name, *at).await.unwrap();
            assert_eq!(sites.target.offsets(&name, 0).await, Vec::from_iter(0..count));
            assert_eq!(sites.target.committed("g", &name, 0).await, committed);
            assert_says(&sites.warnings, warning);
            assert_eq!(sites.warnings.is_empty(), warning.is_empty(), "{}", sites.warnings);
        }
        assert_says(&sites.restore_as("none", At::Time(5)).await.unwrap_err(), "at that time");
        // A writable topic gets no more records, so it cannot stand for another time.
        assert_says(&sites.restore_as("t1", times[2]).await.unwrap_err(), "already restored up to offset 1");
        sites.restore_with(At::Latest, Options { read_only: true, ..Options::default() }).await.unwrap();
        assert_says(&sites.restore_as("t", times[1]).await.unwrap_err(), "already restored up to offset 4");
    });
}

/// Redpanda's manual describes this limit of restores.
#[test]
fn a_cut_through_a_committed_transaction_reports_the_aborted_part() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 2, &[]).await;
        sites.back_up().await.unwrap();
        let producer = sites.source.transaction("payer").await;
        send(&producer, "t", 0, "debit", Some("")).await;
        send(&producer, "t", 1, "credit", Some("")).await;
        // This timestamp puts the cut of one partition before its marker.
        let timestamp = Some(sites.env.wall_ms() + 60_000);
        let record = ProduceRecord { partition: Some(1), timestamp, ..ProduceRecord::default() };
        producer.send(&producer.topic("t").unwrap(), &record).await.unwrap().wait().await.unwrap();
        producer.commit_transaction(None).await.unwrap();
        let at = sites.moment().await;
        sites.back_up().await.unwrap();

        sites.beyond = Some(Beyond::Keep);
        let partitions = sites.restore_as("t", at).await.unwrap().copy.topics.remove(0).partitions;
        assert_eq!((partitions[0].aborted_count, partitions[1].aborted[0].first_offset), (0, 0));
        assert_eq!(sites.target.offsets("t", 0).await, [0]);
        sites.target.write("t", 1, 0..1).await;
        assert_eq!(sites.target.offsets("t", 1).await, [3]);
    });
}

#[test]
fn deleted_and_recreated_topics_stay_until_they_expire() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.options =
            BackupOptions { topics: Selection::of(&["t"]), retention: Some(30 * SECOND), ..sites.options };
        sites.source.write("t", 0, 0..2).await;
        sites.source.commit("g", "t", 0, 1).await;
        sites.back_up().await.unwrap();
        let before = sites.moment().await;
        sites.source.delete("t").await;
        assert!(sites.back_up().await.unwrap().topics[0].deleted_ms.is_some());
        assert!(sites.restore().await.unwrap().copy.topics.is_empty());
        assert_says(&sites.warnings, "leaving out topic `t`");
        sites.restore_as("deleted", At::Latest).await.unwrap();
        assert_eq!(sites.target.committed("g", "deleted", 0).await, Some(1));

        sites.source.create("t", 1, &[]).await;
        sites.source.write("t", 0, 10..15).await;
        assert_eq!(sites.back_up().await.unwrap().topics.len(), 2);
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
        assert_eq!(sites.target.committed("g", "t", 0).await, None);
        sites.restore_as("old", before).await.unwrap();
        assert_eq!(sites.target.offsets("old", 0).await, [0, 1]);

        sleep(31 * SECOND).await;
        let stored = sites.back_up().await.unwrap();
        assert_eq!((stored.topics.len(), stored.groups.len()), (1, 0));
    });
}

#[test]
fn retention_deletes_after_a_delay_and_keeps_the_keys_of_compacted_topics() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.options.retention = Some(10 * SECOND);
        sites.source.create("keys", 1, COMPACTED).await;
        sites.source.write("keys", 0, 0..2).await;
        let mut manifests = Vec::new();
        // The first record of `t` expires in the second round, and is deleted in the third.
        for (offset, is_stored) in (0..).zip([true, true, false, false]) {
            sleep(11 * SECOND).await;
            send(&sites.source.producer(&[]), "t", 0, &format!("secret {offset}"), Some("")).await;
            let stored = sites.back_up().await.unwrap();
            assert_eq!((stored.topics[1].records, stored.topics[1].partitions[0].start), (1, offset));
            manifests.push(At::Manifest(stored.manifest));
            let bytes = Vec::from_iter(sites.bucket.objects().into_values()).concat();
            assert_eq!(String::from_utf8_lossy(&bytes).contains("secret 0"), is_stored);
        }
        assert_says(
            &sites.warnings,
            "topic `t` have expired in the backup, although the cluster still has them",
        );
        assert_says(
            &sites.restore_with(manifests[0], Options::default()).await.unwrap_err(),
            "keys would be missing",
        );
        sites.restore_as("old", manifests[1]).await.unwrap();
        assert_says(&sites.warnings, "t-0: the retention of the backup has removed offset 1");
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "keys").await;
        assert_eq!(sites.target.offsets("t", 0).await, [3]);
    });
}

#[test]
fn a_continuous_backup_deletes_its_old_manifests() {
    sim::run(0, |env| async move {
        let sites = Sites::start(env, 1, &[]).await;
        let options =
            BackupOptions { interval: SECOND / 10, retention: Some(SECOND), ..BackupOptions::default() };
        let job = Job::new(&sites.env, true);
        let (stored, ()) = tokio::join!(
            backup(&sites.source.admin, None, Arc::new(sites.bucket.clone()), &options, &job),
            async {
                until("manifests are deleted", async || {
                    sites.keys("history").first().is_some_and(|key| *key > format!("history/{:020}", 100))
                })
                .await;
                job.stop();
            }
        );
        assert!(stored.unwrap().manifest >= 200);
        assert_eq!(sites.check(true).await.problems, []);
    });
}

#[test]
fn a_restore_warns_if_a_topic_may_end_too_early() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.options.accepts_loss = true;
        sites.source.write("t", 0, 0..1).await;
        sites.back_up().await.unwrap();
        sites.source.write("t", 0, 1..3).await;
        let at = sites.moment().await;
        sites.source.write("t", 0, 3..4).await;
        sites.source.delete_before("t", 0, 3).await;
        sites.back_up().await.unwrap();
        sites.beyond = Some(Beyond::Keep);
        sites.restore_as("early", at).await.unwrap();
        assert_says(&sites.warnings, "a gap at offsets 1 to 2");

        sites.source.create("other", 1, &[]).await;
        sites.options.topics = Selection::of(&["other"]);
        sites.back_up().await.unwrap();
        sites.restore_with(At::Latest, Options { accepts_loss: true, ..Options::default() }).await.unwrap();
        assert_says(&sites.warnings, "has left out topic `t`");
    });
}

#[test]
fn records_that_new_partitions_lose_before_their_first_round_are_reported() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.back_up().await.unwrap();
        only(sites.source.admin.create_partitions(&[("t".into(), 2.into())].into(), false).await);
        sites.source.create("new", 2, &[]).await;
        for topic in ["t", "new"] {
            sites.source.write(topic, 1, 0..3).await;
            sites.source.delete_before(topic, 1, 2).await;
        }
        assert_says(&sites.back_up().await.unwrap_err(), "t-1: the source removed offsets 0 to 1");
        assert_says(&sites.warnings, "new-1 is new in the backup and begins at offset 2");
    });
}

#[test]
fn a_clock_that_was_ahead_once_does_not_expire_new_records() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        let first = sites.back_up().await.unwrap();
        let stored = Backup::new(&sites.env, Arc::new(sites.bucket.clone()), SECOND);
        let mut writer = Writer::start(stored, &first.cluster_id).await.unwrap();
        let mut ahead = writer.state().clone();
        ahead.time_ms += 86_400_000;
        writer.commit(ahead, Vec::new()).await.unwrap();
        sites.options.retention = Some(3600 * SECOND);
        sites.source.write("t", 0, 0..2).await;
        assert_eq!(sites.back_up().await.unwrap().topics[0].records, 2);
        assert_says(&sites.warnings, "a clock that was ahead");
    });
}

#[test]
fn a_key_that_is_overwritten_and_compacted_during_a_round_is_not_lost() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, COMPACTED).await;
        let producer = sites.source.producer(&[]);
        for key in ["a", "b", "c", "d", "hot"] {
            send(&producer, "t", 0, key, Some(&"old".repeat(1000))).await;
        }
        let options = BackupOptions { rate: Some(500), ..BackupOptions::default() };
        let job = Job::new(&sites.env, false);
        let (stored, ()) = tokio::join!(
            backup(&sites.source.admin, None, Arc::new(sites.bucket.clone()), &options, &job),
            async {
                until("the old value is gone", async || {
                    sleep(SECOND).await;
                    send(&producer, "t", 0, "hot", Some("new")).await;
                    !sites.source.offsets("t", 0).await.contains(&4)
                })
                .await;
                assert!(job.progress().records < 4, "the backup was too fast");
            }
        );
        assert!(stored.unwrap().complete);
        sites.restore().await.unwrap();
        let records = sites.target.read("t", 0, IsolationLevel::ReadCommitted).await;
        assert_eq!(records.last().unwrap().1.as_deref(), Some("hot"));
    });
}

#[test]
fn lost_manifests_are_noticed_by_a_check_and_by_a_running_writer() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        let first = sites.back_up().await.unwrap();
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        let second =
            sites.bucket.objects().into_iter().find(|(key, _)| key.starts_with("manifests")).unwrap();
        let stored = Backup::new(&sites.env, Arc::new(sites.bucket.clone()), SECOND);
        let mut writer = Writer::start(stored, &first.cluster_id).await.unwrap();
        for key in &sites.keys("manifests") {
            sites.bucket.replace(key, None);
        }
        sites.bucket.replace(&second.0, Some(second.1));
        assert_says(&sites.check(false).await.problems[0], "the manifests after 1 are missing");
        let next = writer.state().clone();
        assert_says(&writer.commit(next, Vec::new()).await.unwrap_err(), "something has deleted `manifests/");
    });
}
