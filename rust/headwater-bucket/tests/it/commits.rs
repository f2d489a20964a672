//! Manifests, and writers that compete, lose answers or crash.

use std::sync::Arc;
use std::time::Duration;

use headwater_bucket::{At, Backup, Error, Faults, SimulatedBucket, State, Writer};
use headwater_env::sim;

use crate::logs::{TOPIC, append, backup, batch, content, start, upload};

fn manifest_key(number: u64) -> String {
    format!("manifests/{number:020}.json")
}

/// Commits states that add, change and remove entries of all kinds, up to manifest 105.
async fn history(writer: &mut Writer) -> Vec<State> {
    let mut states = vec![writer.state().clone()];
    for offset in 0..105 - writer.state().number as i64 {
        let mut next = upload(writer, &[batch(offset, 1, None)]).await.unwrap();
        next.time_ms += 1000;
        next.cluster.insert(format!("groups/{}", offset % 3), offset.into());
        next.schemas = [(offset.to_string(), "schema".into())].into();
        if offset % 2 == 0 {
            next.expired = [(next.objects.pop_first().unwrap().0, offset)].into();
        }
        writer.commit(next).await.unwrap();
        states.push(writer.state().clone());
    }
    states
}

#[test]
fn every_state_is_found_by_number_and_by_time() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let (states, backup) = (history(&mut writer).await, writer.backup());
        for state in [0, 1, 99, 100, 105].map(|number| &states[number]) {
            for at in [At::Manifest(state.number), At::Time(state.time_ms), At::Time(state.time_ms + 999)] {
                assert_eq!(&backup.state(at).await.unwrap(), state, "{at:?}");
            }
        }
        assert_eq!(backup.next_state(states[99].clone()).await.unwrap(), states[100]);

        writer.delete_manifests_before(103).await.unwrap();
        assert_eq!(backup.manifests().await.unwrap(), Vec::from_iter(100..=105));
        assert_eq!(backup.state(At::Latest).await.unwrap(), states[105]);
        for at in [At::Manifest(99), At::Manifest(106), At::Time(states[99].time_ms)] {
            assert!(matches!(backup.state(at).await, Err(Error::Invalid(_))), "{at:?}");
        }

        bucket.replace(&manifest_key(103), None);
        for at in [At::Latest, At::Time(states[103].time_ms)] {
            assert_eq!(backup.state(at).await, Err(Error::Missing { key: manifest_key(103) }));
        }
    });
}

#[test]
fn a_writer_that_was_paused_cannot_commit_under_a_freed_number() {
    sim::run(0, |env| async move {
        let (bucket, mut paused) = start(&env).await;
        let mut writer = Writer::start(backup(&env, &bucket), "cluster").await.unwrap();
        history(&mut writer).await;
        writer.delete_manifests_before(105).await.unwrap();
        assert!(matches!(append(&mut paused, &[batch(0, 1, None)]).await, Err(Error::Superseded { .. })));
        assert!(paused.delete_strays().await.unwrap().is_empty());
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
            let (mut tasks, mut committed) = (Vec::new(), Vec::new());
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
            assert!(state.logs(TOPIC)[1].holes().is_empty());
            for (offset, size) in committed {
                assert_eq!(stored[offset as usize].bytes(), &batch(offset, size, None)[..]);
            }
            assert_eq!(backup.data_objects().await.unwrap().len(), stored.len(), "no stray is left");
        });
    }
}

#[test]
fn a_commit_replaces_one_whose_answer_was_lost() {
    sim::run(0, |env| async move {
        let bucket = SimulatedBucket::new(0);
        let impatient = Backup::new(&env, Arc::new(bucket.clone()), Duration::from_secs(1));
        let mut writer = Writer::start(impatient.clone(), "cluster").await.unwrap();
        let lost = upload(&writer, &[batch(0, 1, None)]).await.unwrap();
        bucket.set_faults(Faults { lost_answer_percent: 100, ..Faults::default() });
        assert!(matches!(writer.commit(lost).await, Err(Error::Unavailable(_))));
        bucket.set_faults(Faults::default());
        append(&mut writer, &[batch(0, 2, None)]).await.unwrap();
        let state = impatient.state(At::Latest).await.unwrap();
        assert_eq!((state.number, state.objects.len()), (2, 1));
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
fn a_forged_key_cannot_lead_out_of_the_backup() {
    sim::run(0, |env| async move {
        let (bucket, writer) = start(&env).await;
        let mut stored: serde_json::Value =
            serde_json::from_slice(&bucket.objects()[&manifest_key(0)]).unwrap();
        stored["manifest"]["expired"]["data/../../file"] = 0.into();
        stored["crc"] = headwater_record::crc32c(stored["manifest"].to_string().as_bytes()).into();
        bucket.replace(&manifest_key(0), Some(stored.to_string().into()));
        let error = writer.backup().state(At::Latest).await.unwrap_err();
        assert!(error.to_string().contains("is not the key of a data object"), "{error}");
    });
}
