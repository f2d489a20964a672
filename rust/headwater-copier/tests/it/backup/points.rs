//! Recovery points, and the choice between topics with one name.

use super::*;

#[test]
fn a_restore_ends_at_the_last_point_before_a_time() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.source.commit("g", "t", 0, 1).await;
        let first = sites.back_up().await.unwrap().recovery_point.unwrap();
        sites.source.write("t", 0, 2..3).await;
        sites.source.commit("g", "t", 0, 3).await;
        let at = sites.moment().await;
        for offset in 3..12 {
            sites.source.write("t", 0, offset..offset + 1).await;
            sites.back_up().await.unwrap();
        }
        assert_eq!(sites.keys("data").len(), 3, "the point is inside a merged piece");
        for (beyond, name, end, later) in [(None, "point", 2, 10), (Some(Beyond::Keep), "kept", 3, 1)] {
            sites.beyond = beyond;
            let point = sites.restore_as(name, at).await.unwrap().recovery_point.unwrap();
            assert_eq!((point.time_ms, point.records_beyond), (first.time_ms, later));
            assert!(point.age_ms >= 2000);
            assert_eq!(point.may_repeat, beyond.is_some() || !first.exact);
            assert_eq!(sites.warns_of_repeats, point.may_repeat);
            assert_eq!(sites.target.offsets(name, 0).await, Vec::from_iter(0..end));
            assert_eq!(sites.target.committed("g", name, 0).await, Some(1));
        }
    });
}

#[test]
fn a_stopped_partition_holds_back_the_point_only_of_restores_with_its_topic() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.create("results", 1, &[]).await;
        let mut first = None;
        for offsets in [0..2, 2..5] {
            sites.source.write("t", 0, offsets.clone()).await;
            sites.source.write("results", 0, offsets.clone()).await;
            sites.source.commit("g", "t", 0, offsets.end).await;
            if first.is_none() {
                first = sites.back_up().await.unwrap().recovery_point;
            }
        }
        sites.source.delete_before("results", 0, 4).await;
        sites.back_up().await.unwrap_err();
        let stored = sites.check(false).await.backup.unwrap();
        assert_eq!((stored.complete, stored.recovery_point), (false, first));

        sites.restore().await.unwrap();
        assert_says(&sites.warnings, "leaving out 3 records beyond the last recovery point");
        sites.restore_as("alone", At::Latest).await.unwrap();
        for (name, end) in [("t", 2), ("alone", 5)] {
            assert_eq!(sites.target.offsets(name, 0).await, Vec::from_iter(0..end));
            assert_eq!(sites.target.committed("g", name, 0).await, Some(end));
        }
    });
}

#[test]
fn a_point_that_is_older_than_the_retention_needs_a_decision() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.options.retention = Some(5 * SECOND);
        sites.source.create("logs", 1, &[]).await;
        sites.back_up().await.unwrap();
        sites.source.write("logs", 0, 0..2).await;
        sites.source.delete_before("logs", 0, 2).await;
        for offset in 0..6 {
            sites.source.write("t", 0, offset..offset + 1).await;
            sites.back_up().await.unwrap_err();
            sleep(2 * SECOND).await;
        }
        assert_says(&sites.restore().await.unwrap_err(), "older than all records of t-0");
        sites
            .restore_with(At::Latest, Options { beyond: Some(Beyond::Keep), ..Options::default() })
            .await
            .unwrap();
        assert_eq!(sites.target.offsets("t", 0).await.last(), Some(&5));
    });
}

#[test]
fn a_restore_reports_a_topic_with_another_point_and_records_in_an_earlier_copy() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.create("results", 1, &[]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        sites.source.delete("results").await;
        sites.source.write("t", 0, 2..5).await;
        sites.source.delete_before("t", 0, 3).await;
        sites.options.recopies = true;
        sites.back_up().await.unwrap();
        let topics = Selection::of(&["t", "results"]);
        sites.restore_with(At::Latest, Options { topics, ..Options::default() }).await.unwrap();
        assert_says(&sites.warnings, "`results` has another recovery point");
        let hinted = sites.warnings.split_once("from manifest ").unwrap().1.lines().next().unwrap();
        sites.restore_as("earlier", At::Manifest(hinted.parse().unwrap())).await.unwrap();
        assert_eq!(sites.target.offsets("earlier", 0).await, [0, 1]);
    });
}

#[test]
fn an_interrupted_round_adds_no_point() {
    for has_point in [false, true] {
        sim::run(0, |env| async move {
            let mut sites = Sites::start(env, 1, &[]).await;
            if has_point {
                sites.back_up().await.unwrap();
            }
            sites.source.write("t", 0, 0..30).await;
            sites.source.commit("g", "t", 0, 30).await;
            let job = Job::new(&sites.env, false);
            let bucket = Arc::new(sites.bucket.clone());
            sites.options.rate = Some(100);
            let (outcome, ()) =
                tokio::join!(backup(&sites.source.admin, None, bucket, &sites.options, &job), async {
                    until("some records are read", async || job.progress().records >= 3).await;
                    job.stop();
                });
            assert!(matches!(outcome, Err(Error::Interrupted)));
            let stored = job.progress().records;
            let point = sites.restore().await.unwrap().recovery_point;
            assert_eq!(point.map(|point| point.records_beyond), has_point.then_some(stored));
            assert_eq!(sites.target.offsets("t", 0).await.len() as u64, if has_point { 0 } else { stored });
            assert_eq!(sites.warnings.contains("no recovery point"), !has_point);
            assert_eq!(sites.target.committed("g", "t", 0).await, None);
        });
    }
}

#[test]
fn an_interrupted_restore_of_a_deleted_topic_continues_although_its_copy_was_backed_up() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..30).await;
        sites.source.commit("g", "t", 0, 20).await;
        let id = sites.back_up().await.unwrap().topics.remove(0).topic_id;
        sites.source.delete("t").await;
        let job = Job::new(&sites.env, false);
        let bucket = Arc::new(sites.bucket.clone());
        let named = Options { topics: Selection::of(&["t"]), ..Options::default() };
        let slow = Options { rate: Some(100), ..named.clone() };
        let (outcome, ()) =
            tokio::join!(restore(bucket.clone(), At::Latest, &sites.source.admin, &slow, &job), async {
                until("some records are restored", async || job.progress().records >= 3).await;
                job.stop();
            });
        assert!(matches!(outcome, Err(Error::Interrupted)));
        assert_eq!(sites.back_up().await.unwrap().topics.len(), 2);
        sites.restore().await.unwrap();
        assert_eq!(sites.target.offsets("t", 0).await.len(), 30, "an unfinished copy is never the default");
        sites.target.delete("t").await;
        restore(bucket, At::Latest, &sites.source.admin, &named, &Job::new(&sites.env, false)).await.unwrap();

        // Once the copy is writable, another cluster cannot know which topic is meant.
        sites.back_up().await.unwrap();
        let with = |id: &str| Options { topic_ids: vec![id.into()], ..named.clone() };
        for options in [named.clone(), with("typo")] {
            let error = sites.restore_with(At::Latest, options).await.unwrap_err();
            assert_says(&error, &format!("{id} (30 records, deleted)"));
        }
        sites.restore_with(At::Latest, with(&id)).await.unwrap();
        for cluster in [&sites.source, &sites.target] {
            assert_eq!(cluster.offsets("t", 0).await, Vec::from_iter(0..30));
            assert_eq!(cluster.committed("g", "t", 0).await, Some(20));
        }
    });
}

#[test]
fn a_restore_at_any_time_keeps_a_running_pipeline_exact() {
    for seed in sim::seeds(1) {
        sim::run(seed, async |env| {
            let mut sites = Sites::start(env.clone(), 2, &[]).await;
            let pipeline = crate::recovery::start_pipeline(&env, &sites.source).await;
            for _ in 0..3 {
                sleep(SECOND).await;
                sites.back_up().await.unwrap();
            }
            pipeline.kill().await;
            let at = At::Time(env.wall_ms() - env.random_below(2000) as i64);
            assert!(sites.restore_with(at, Options::default()).await.unwrap().recovery_point.unwrap().exact);
            assert_eq!(crate::recovery::repeats(&sites.target).await, 0);
        });
    }
}
