//! Causes that reach a cluster and its backup at once: wrong clocks, rollbacks, offline topics and full disks.

use headwater_bucket::bucket_at;

use super::*;

const DAY_MS: i64 = 86_400_000;

#[test]
fn a_clock_that_is_ahead_expires_nothing_and_leaves_no_future_behind() {
    for is_cluster_wrong_too in [false, true] {
        sim::run(1, async move |env| {
            let mut sites = Sites::start(env, 1, &[("retention.ms", "-1")]).await;
            sites.options.retention = Some(600 * SECOND);
            sites.source.write("t", 0, 0..5).await;
            sites.back_up().await.unwrap();
            sites.source.delete_before("t", 0, 5).await;
            sites.source.write("t", 0, 5..8).await;
            let set_skew = |sites: &Sites, skew_ms| {
                sites.env.set_wall_skew_ms(skew_ms);
                sites.source.machines[0].set_wall_skew_ms(if is_cluster_wrong_too { skew_ms } else { 0 });
            };
            set_skew(&sites, 60 * DAY_MS);
            for _ in 0..3 {
                sleep(10 * SECOND).await;
                assert_eq!(sites.back_up().await.unwrap().topics[0].records, 8);
            }
            assert_eq!(sites.warnings.contains("ahead of the cluster's"), !is_cluster_wrong_too);
            set_skew(&sites, 0);
            sleep(10 * SECOND).await;
            let stored = sites.back_up().await.unwrap();
            assert!(stored.time_ms <= sites.env.wall_ms() && stored.topics[0].records == 8);
            let moment = sites.moment().await;
            sites.source.write("t", 0, 8..9).await;
            sites.back_up().await.unwrap();
            sites.restore_as("then", moment).await.unwrap();
            assert_eq!(sites.target.offsets("then", 0).await, Vec::from_iter(0..8));
            sleep(700 * SECOND).await;
            assert_eq!(sites.back_up().await.unwrap().topics[0].records, 0);
        });
    }
}

#[test]
fn a_source_that_was_rolled_back_and_has_grown_is_noticed() {
    sim::run(1, async |env| {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..3).await;
        let snapshot = sites.source.snapshot().await;
        sites.source.write("t", 0, 3..6).await;
        sites.back_up().await.unwrap();
        let compare = async |sites: &Sites| {
            let bucket = Arc::new(sites.bucket.clone());
            let source = Some(sites.source.admin.clone());
            lines(&check_backup(bucket, false, source, &Job::new(&sites.env, false)).await.unwrap().problems)
        };
        assert_eq!(compare(&sites).await, "");
        sites.source.roll_back(&snapshot).await;
        sites.source.write("t", 0, 10..15).await;
        assert_says(&compare(&sites).await, "t-0: the source was rolled back");
        assert_says(&sites.back_up().await.unwrap_err(), "t-0: the source was rolled back");
        sites.options.recopies = true;
        sites.back_up().await.unwrap();
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
    });
}

#[test]
fn an_offline_topic_does_not_hold_back_the_others() {
    sim::run(1, async |env| {
        let mut sites = Sites::start(env.clone(), 1, &[]).await;
        sites.source = Cluster::start(&env, 3).await;
        sites.source.create("t", 1, &[]).await;
        sites.source.write("t", 0, 0..3).await;
        sites.source.commit("g", "t", 0, 3).await;
        sites.back_up().await.unwrap();
        sites.source.lose_topic("scratch").await;
        sites.source.write("t", 0, 3..9).await;
        sites.source.commit("g", "t", 0, 9).await;
        assert_says(&sites.back_up().await.unwrap_err(), "`scratch` has a partition without a leader");
        sites.restore().await.unwrap();
        assert_says(&sites.warnings, "`scratch` was offline");
        assert_eq!(
            (sites.target.offsets("t", 0).await.len(), sites.target.committed("g", "t", 0).await),
            (9, Some(9))
        );
        sites.source.restart().await;
        sleep(10 * SECOND).await;
        assert!(sites.back_up().await.unwrap().complete);
    });
}

#[test]
fn a_shorter_retention_frees_a_full_disk() {
    sim::run(1, async |env| {
        let sites = Sites::start(env.clone(), 1, &[]).await;
        let machine = env.new_machine();
        let back_up = async |retention| {
            let bucket = bucket_at(&machine, "/backup", &[]).unwrap();
            let job = Job::new(&machine, false);
            let options = BackupOptions { retention, ..BackupOptions::default() };
            backup(&sites.source.admin, None, bucket, &options, &job).await
        };
        let producer = sites.source.producer(&[]);
        let value = "x".repeat(400_000);
        for _ in 0..3 {
            send(&producer, "t", 0, "", Some(&value)).await;
            back_up(None).await.unwrap();
        }
        let space = machine.disk().space("/".as_ref()).unwrap();
        machine.disk().set_capacity(space.total - space.usable);
        sleep(600 * SECOND).await;
        send(&producer, "t", 0, "", Some(&value)).await;
        assert_says(&back_up(None).await.unwrap_err(), "shorter retention");
        assert_says(&back_up(Some(3600 * SECOND)).await.unwrap_err(), "shorter retention");
        let stored = back_up(Some(300 * SECOND)).await.unwrap();
        assert_eq!((stored.topics[0].partitions[0].start, stored.topics[0].records), (3, 1));
        let bucket = bucket_at(&machine, "/backup", &[]).unwrap();
        let job = Job::new(&machine, false);
        assert_eq!(check_backup(bucket, true, None, &job).await.unwrap().problems, []);
    });
}

#[test]
fn a_clock_that_is_behind_does_not_make_records_old() {
    for is_cluster_wrong_too in [false, true] {
        sim::run(1, async move |env| {
            let mut sites = Sites::start(env, 1, &[("retention.ms", "-1")]).await;
            sites.options.retention = Some(600 * SECOND);
            sites.source.write("t", 0, 0..5).await;
            if is_cluster_wrong_too {
                sites.back_up().await.unwrap();
            }
            for skew_ms in [-60 * DAY_MS, 0, 0] {
                sites.env.set_wall_skew_ms(skew_ms);
                sites.source.machines[0].set_wall_skew_ms(if is_cluster_wrong_too { skew_ms } else { 0 });
                sleep(10 * SECOND).await;
                assert_eq!(sites.back_up().await.unwrap().topics[0].records, 5);
                sites.source.delete_before("t", 0, 4).await;
            }
        });
    }
}

#[test]
fn a_rollback_also_stops_the_partitions_that_compaction_keeps_from_being_compared() {
    sim::run(1, async |env| {
        let compacted =
            [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
        let mut sites = Sites::start(env, 2, &compacted).await;
        let write = async |sites: &Sites, partition, keys: &[&str]| {
            let producer = sites.source.producer(&[]);
            for key in keys {
                send(&producer, "t", partition, key, Some("value")).await;
                sleep(SECOND).await;
            }
        };
        write(&sites, 0, &["a"]).await;
        write(&sites, 1, &["a"]).await;
        let snapshot = sites.source.snapshot().await;
        write(&sites, 0, &["undone"]).await;
        write(&sites, 1, &["undone"]).await;
        sites.back_up().await.unwrap();
        sites.source.roll_back(&snapshot).await;
        write(&sites, 0, &["hot", "hot", "last"]).await;
        write(&sites, 1, &["new", "last"]).await;
        until("compaction", async || !sites.source.offsets("t", 0).await.contains(&1)).await;
        sites.back_up().await.unwrap_err();
        assert_says(
            &lines(&sites.check(false).await.problems),
            "t-0: the source was rolled back in another partition",
        );
    });
}
