//! Manifests, and writers that compete, lose answers or crash.

use std::sync::Arc;
use std::time::Duration;

use headwater_bucket::{At, Backup, Error, Faults, SimulatedBucket, State, Writer};
use headwater_env::sim;

use crate::logs::{append, backup, batch, content, keys, start, upload};

fn manifest_key(number: u64) -> String {
    format!("manifests/{number:020}")
}

/// Commits states that each have another catalog, up to manifest 105.
async fn history(writer: &mut Writer) -> Vec<State> {
    let mut states = vec![writer.state().clone()];
    for offset in 0..105 - writer.state().number as i64 {
        let (mut next, objects) = upload(writer, &[batch(offset, 1, None)]).await.unwrap();
        next.time_ms += 1000;
        next.schemas = [(offset.to_string(), "schema".into())].into();
        writer.commit(next, objects).await.unwrap();
        states.push(writer.state().clone());
    }
    states
}

#[test]
fn every_state_is_found_by_number_and_by_time() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let mut states = history(&mut writer).await;
        let backup = writer.backup();
        states.iter_mut().for_each(|state| state.use_index_of(writer.state()));
        for state in [0, 1, 102, 103, 105].map(|number| &states[number]) {
            for at in [At::Manifest(state.number), At::Time(state.time_ms), At::Time(state.time_ms + 999)] {
                assert_eq!(&backup.state(at).await.unwrap(), state, "{at:?}");
            }
        }

        writer.delete_history_before(states[100].time_ms + 1).await.unwrap();
        assert_eq!(backup.manifests().await.unwrap(), Vec::from_iter(100..=105));
        assert_eq!(keys(&bucket, "catalogs").len(), 2 * 6);
        for at in [At::Manifest(99), At::Manifest(106), At::Time(states[99].time_ms)] {
            assert!(matches!(backup.state(at).await, Err(Error::Invalid(_))), "{at:?}");
        }

        let key = keys(&bucket, "history").remove(1);
        for content in [Some("damaged".into()), None] {
            bucket.replace(&key, content);
            let error = backup.state(At::Manifest(101)).await.unwrap_err();
            let instead = backup.state(At::Time(states[101].time_ms)).await.unwrap();
            assert_eq!((instead.number, instead.skipped), (100, Some(error)));
            assert_eq!(backup.state(At::Time(states[102].time_ms)).await.unwrap(), states[102]);
        }
    });
}

#[test]
fn a_writer_that_was_paused_cannot_commit_under_a_freed_number() {
    sim::run(0, |env| async move {
        let (bucket, mut paused) = start(&env).await;
        let mut writer = Writer::start(backup(&env, &bucket), "cluster").await.unwrap();
        history(&mut writer).await;
        writer.delete_history_before(i64::MAX).await.unwrap();
        assert!(matches!(append(&mut paused, &[batch(0, 1, None)]).await, Err(Error::Superseded { .. })));
        assert!(matches!(paused.delete_strays().await, Err(Error::Superseded { .. })));
        assert_eq!(&writer.backup().state(At::Latest).await.unwrap(), writer.state());
    });
}

/// Returns the offsets that a writer commits before it is superseded, each with the size that identifies the writer.
async fn compete(backup: Backup, size: usize) -> Vec<(i64, usize)> {
    let mut committed = Vec::new();
    let outcome = async {
        let mut writer = Writer::start(backup, "cluster").await?;
        writer.delete_strays().await?;
        for _ in 0..5 {
            let offset = writer.state().topic("t").map_or(0, |(_, topic)| topic.partitions[0].end);
            append(&mut writer, &[batch(offset, size, None)]).await?;
            committed.push((offset, size));
        }
        Ok::<(), Error>(())
    };
    let outcome = outcome.await;
    assert!(matches!(outcome, Ok(()) | Err(Error::Superseded { .. })), "{outcome:?}");
    committed
}

#[test]
fn competing_writers_on_a_faulty_store_lose_no_commit() {
    for seed in sim::seeds(40) {
        sim::run(seed, |env| async move {
            let bucket = SimulatedBucket::new(seed);
            let backup = backup(&env, &bucket);
            bucket.set_faults(Faults {
                outage_percent: 15,
                lost_answer_percent: 15,
                late_write_percent: 15,
                ..Faults::default()
            });
            let mut tasks = Vec::new();
            let mut committed = Vec::new();
            for size in 1..=4 {
                tasks.push(env.spawn("writer", compete(backup.clone(), size)));
                tokio::time::sleep(Duration::from_millis(env.random_below(400))).await;
            }
            tasks.remove(1).abort();
            for task in tasks {
                committed.extend(task.await.unwrap());
            }
            bucket.set_faults(Faults::default());
            for _ in 0..100 {
                // Lets the late writes arrive.
                backup.cluster_id().await.unwrap();
            }
            committed.extend(compete(backup.clone(), 5).await);
            let state = backup.state(At::Latest).await.unwrap();
            let content = content(&backup, &state, 1).await.unwrap();
            let stored: Vec<_> = headwater_record::batches(&content).flatten().collect();
            for (offset, size) in committed {
                assert_eq!(stored[offset as usize].bytes(), &batch(offset, size, None)[..]);
            }
            assert_eq!(keys(&bucket, "data").len(), stored.len(), "no stray is left");
        });
    }
}

#[test]
fn a_commit_replaces_one_whose_answer_was_lost() {
    sim::run(0, |env| async move {
        let bucket = SimulatedBucket::new(0);
        let impatient = Backup::new(&env, Arc::new(bucket.clone()), Duration::from_secs(1));
        let mut writer = Writer::start(impatient.clone(), "cluster").await.unwrap();
        let (lost, objects) = upload(&writer, &[batch(0, 1, None)]).await.unwrap();
        bucket.set_faults(Faults { lost_answer_percent: 100, ..Faults::default() });
        assert!(matches!(writer.commit(lost, objects).await, Err(Error::Unavailable(_))));
        bucket.set_faults(Faults::default());
        append(&mut writer, &[batch(0, 2, None)]).await.unwrap();
        let state = impatient.state(At::Latest).await.unwrap();
        assert_eq!((state.number, state.objects), (2, 1));
        assert_eq!(content(&impatient, &state, 0).await.unwrap(), batch(0, 2, None));
    });
}

#[test]
fn a_writer_that_cannot_start_changes_nothing() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        append(&mut writer, &[batch(0, 1, None)]).await.unwrap();
        (0..2).for_each(|number| bucket.replace(&manifest_key(number), None));
        let before = bucket.objects();
        for (ignores_conditions, cluster_id, expected) in [
            (true, "cluster", "ignores conditional writes"),
            (true, "other", "another cluster"),
            (false, "cluster", "has lost its manifests"),
        ] {
            bucket.set_faults(Faults { ignores_conditions, ..Faults::default() });
            let error = Writer::start(backup(&env, &bucket), cluster_id).await.err().unwrap();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(bucket.objects(), before);
        }
    });
}

#[test]
fn other_formats_are_refused() {
    sim::run(0, |env| async move {
        let (bucket, writer) = start(&env).await;
        let body = 4_u32.to_be_bytes();
        let intact = bucket.objects()["backup.json"].clone();
        let newer = [headwater_record::crc32c(&body).to_be_bytes(), body].concat();
        for (key, content, expected) in [
            ("backup.json", r#"{"version":1}"#.into(), "has format 1"),
            ("backup.json", r#"{"version":4}"#.into(), "upgrade Headwater"),
            (&manifest_key(1), newer.into(), "upgrade Headwater"),
        ] {
            bucket.replace("backup.json", Some(intact.clone()));
            bucket.replace(key, Some(content));
            let before = bucket.objects();
            let error = writer.backup().state(At::Latest).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(Writer::start(backup(&env, &bucket), "cluster").await.err(), Some(error));
            assert_eq!(bucket.objects(), before);
        }
    });
}

#[test]
fn a_writer_continues_before_two_damaged_manifests() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let all = Vec::from_iter((0..9).map(|offset| batch(offset, 1, None)));
        for batch in all.chunks(1) {
            append(&mut writer, batch).await.unwrap();
            writer.merge(None, &mut Vec::new()).await.unwrap();
        }
        // Those of the merge and of the last batch.
        keys(&bucket, "manifests")[1..].iter().for_each(|key| bucket.replace(key, Some("damaged".into())));
        let mut writer = Writer::start(backup(&env, &bucket), "cluster").await.unwrap();
        assert!(writer.state().skipped.is_some());
        writer.delete_strays().await.unwrap();
        append(&mut writer, &all).await.unwrap();
        let state = writer.backup().state(At::Latest).await.unwrap();
        assert_eq!(content(writer.backup(), &state, 0).await.unwrap(), all.concat());
    });
}
