//! Merges, with readers, damage, expiry and crashes.

use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{At, Error, Faults, READER_DELAY, Writer};
use headwater_env::sim;
use tokio::time::sleep;

use crate::logs::{TOPIC, append, backup, batch, content, delete_replaced, keys, marker, merge_now, start};

/// Commits each batch separately.
async fn rounds(writer: &mut Writer, batches: &[Bytes]) -> Vec<Error> {
    let mut damage = Vec::new();
    for batch in batches.chunks(1) {
        append(writer, batch).await.unwrap();
        writer.merge(None, &mut damage).await.unwrap();
    }
    delete_replaced(writer).await;
    damage.into_iter().map(|one| one.error).collect()
}

fn plain(count: i64) -> Vec<Bytes> {
    (0..count).map(|offset| batch(offset, 1, None)).collect()
}

#[test]
fn earlier_states_and_running_readers_follow_merged_batches() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let all = plain(64);
        rounds(&mut writer, &all[..11]).await;
        let backup = backup(&env, &bucket);
        let early = writer.state().clone();
        let mut running = backup.reader(early.logs(TOPIC).remove(0));
        assert_eq!(running.read(0..11).await.unwrap().end_offset, 8);
        rounds(&mut writer, &all[11..]).await;
        assert_eq!((keys(&bucket, "data").len(), keys(&bucket, "index").len()), (1, 4));

        assert_eq!(running.read(8..11).await.unwrap().bytes, all[8..11].concat());
        assert_eq!(running.offset_for_timestamp(101).await, Ok(None));
        assert_eq!((running.end_at(2, 55).await, running.records_from(4).await), (Ok(6), Ok(7)));
        for state in [&backup.state(At::Manifest(early.number)).await.unwrap(), &early] {
            assert_eq!(content(&backup, state, 1).await.unwrap(), all[..11].concat());
        }
        assert_eq!(content(&backup, writer.state(), 1).await.unwrap(), all.concat());
    });
}

#[test]
fn large_objects_stay_where_they_are() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let mut all = plain(8);
        all[3] = batch(3, 3 << 20, None);
        rounds(&mut writer, &all[..7]).await;
        let large = keys(&bucket, "data").remove(3);
        rounds(&mut writer, &all[7..]).await;
        assert_eq!((&keys(&bucket, "data")[0], writer.state().objects), (&large, 2));
        assert!(content(writer.backup(), writer.state(), 1).await.unwrap() == all.concat());
    });
}

#[test]
fn a_transaction_is_aborted_by_a_marker_in_a_later_segment() {
    sim::run(0, |env| async move {
        let (_, mut writer) = start(&env).await;
        let mut all = plain(24);
        all[1] = batch(1, 1, Some(7));
        all[20] = marker(20, 7, false);
        rounds(&mut writer, &all).await;
        let mut reader = writer.backup().reader(writer.state().logs(TOPIC).remove(0));
        assert_eq!(reader.read(0..1).await.unwrap().aborted[0].first_offset, 1);
        assert_eq!(reader.records_from(18).await, Ok(5));
    });
}

#[test]
fn a_merge_goes_around_damage_which_can_still_be_repaired() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let all = plain(8);
        rounds(&mut writer, &all[..7]).await;
        let key = keys(&bucket, "data").remove(2);
        let intact = bucket.objects()[&key].clone();
        bucket.replace(&key, Some([&[9], &intact[1..]].concat().into()));
        let damage = rounds(&mut writer, &all[7..]).await;
        assert_eq!(damage, [content(writer.backup(), writer.state(), 0).await.unwrap_err()]);
        assert!(damage[0].to_string().starts_with("t-0: cannot read offsets 2 to 2"));
        bucket.replace(&key, Some(intact));
        assert_eq!(content(writer.backup(), writer.state(), 0).await.unwrap(), all.concat());
    });
}

#[test]
fn one_copy_of_an_index_is_enough_and_a_lost_one_affects_only_its_segment() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let all = plain(72);
        rounds(&mut writer, &all[..16]).await;
        let index = keys(&bucket, "index");
        index.iter().step_by(2).for_each(|key| bucket.replace(key, None));
        assert_eq!(content(writer.backup(), writer.state(), 0).await.unwrap(), all[..16].concat());

        bucket.replace(&index[1], None);
        let mut writer = Writer::start(backup(&env, &bucket), "cluster").await.unwrap();
        let audit = writer.delete_strays().await.unwrap();
        assert_eq!((audit.copies.len(), audit.damage[0].offsets.clone()), (4, 0..8));
        assert_eq!(rounds(&mut writer, &all[16..]).await.len(), 2);
        assert_eq!(keys(&bucket, "data").len(), 2);
        let mut reader = writer.backup().reader(writer.state().logs(TOPIC).remove(0));
        assert_eq!(reader.read(8..72).await.unwrap().bytes, all[8..].concat());
    });
}

#[test]
fn expired_batches_leave_a_shared_object_after_the_delay() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        let all = plain(8);
        rounds(&mut writer, &all).await;
        let before = writer.state().clone();
        let mut next = writer.state().clone();
        writer.expire(&mut next, i64::MAX, &|log| log.partition == 0);
        writer.commit(next, Vec::new()).await.unwrap();
        for (pause, partitions) in [(READER_DELAY / 2, 2), (READER_DELAY, 1)] {
            sleep(pause).await;
            writer.merge(None, &mut Vec::new()).await.unwrap();
            delete_replaced(&mut writer).await;
            assert_eq!(bucket.objects()[&keys(&bucket, "data")[0]].len(), partitions * all.concat().len());
            assert_eq!(content(writer.backup(), &before, 0).await.is_ok(), partitions == 2);
            assert_eq!(content(writer.backup(), &before, 1).await.unwrap(), all.concat());
        }
        let mut reader = writer.backup().reader(before.logs(TOPIC).remove(0));
        assert_eq!(reader.offset_for_timestamp(35).await, Ok(Some(0)), "a scan must meet the loss");
    });
}

#[test]
fn writers_that_are_killed_or_replaced_during_merges_lose_nothing() {
    for seed in sim::seeds(4) {
        sim::run(seed, |env| async move {
            let (bucket, _) = start(&env).await;
            let faults = Faults { lost_answer_percent: 15, late_write_percent: 15, ..Faults::default() };
            bucket.set_faults(Faults { outage_percent: 15, ..faults });
            let backup = backup(&env, &bucket);
            let mut tasks = Vec::new();
            let mut count = 0;
            while count < 80 {
                tasks.push(env.spawn("writer", write_forever(backup.clone())));
                sleep(Duration::from_millis(env.random_below(3000))).await;
                if let Some(task) = tasks.pop_if(|_| env.random_below(2) == 0) {
                    task.abort();
                }
                let state = backup.state(At::Latest).await.unwrap();
                let end = state.topic("t").map_or(0, |(_, topic)| topic.partitions[1].end);
                assert!(end >= std::mem::replace(&mut count, end));
                assert!(end == 0 || content(&backup, &state, 1).await.unwrap() == plain(end).concat());
            }
            for task in tasks {
                task.abort();
                if let Ok(outcome) = task.await {
                    assert!(matches!(outcome, Err(Error::Superseded { .. })), "{outcome:?}");
                }
            }
            bucket.set_faults(Faults::default());
            for _ in 0..200 {
                // Lets the late writes arrive.
                backup.cluster_id().await.unwrap();
            }
            let mut writer = Writer::start(backup, "cluster").await.unwrap();
            let audit = writer.delete_strays().await.unwrap();
            assert_eq!((audit.damage, audit.copies), (vec![], vec![]));
            merge_now(&mut writer).await;
            delete_replaced(&mut writer).await;
            assert_eq!(keys(&bucket, "data").len() as u64, writer.state().objects);
        });
    }
}

async fn write_forever(backup: headwater_bucket::Backup) -> Result<(), Error> {
    let mut writer = Writer::start(backup, "cluster").await?;
    writer.delete_strays().await?;
    loop {
        let offset = writer.state().topic("t").map_or(0, |(_, topic)| topic.partitions[0].end);
        append(&mut writer, &[batch(offset, 1, None)]).await?;
        writer.merge(None, &mut Vec::new()).await?;
    }
}
