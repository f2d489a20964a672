//! Data objects: what is stored, what a reader fetches, and damage.

use bytes::Bytes;
use headwater_bucket::{At, Error, LogId, ObjectBuilder, Partition};
use headwater_env::sim;
use headwater_record::{TopicPartition, without_records};

use crate::logs::{TOPIC, append, batch, content, keys, marker, merge_now, start};

#[test]
fn a_reader_fetches_only_the_pieces_that_it_needs() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        // Two batches fit into a piece. Compaction has removed the odd offsets.
        let all: Vec<Bytes> = (0..16).map(|index| batch(2 * index, 400_000, None)).collect();
        for half in all.chunks(8) {
            append(&mut writer, half).await.unwrap();
        }
        merge_now(&mut writer).await;
        assert!(content(writer.backup(), writer.state(), 1).await.unwrap() == all.concat());
        let fetched = || bucket.take_reads().iter().map(|(_, size)| size / 400_000).collect::<Vec<_>>();
        fetched();

        let mut reader = writer.backup().reader(writer.state().logs(TOPIC).remove(1));
        assert!(reader.read(17..23).await.unwrap().bytes == all[9]);
        assert_eq!(reader.read(19..23).await.unwrap().end_offset, 23);
        assert_eq!(fetched(), [0, 0, 2, 2], "two nodes and two pieces");
        assert_eq!(reader.offset_for_timestamp(285).await, Ok(Some(30)));
        assert_eq!(reader.offset_for_timestamp(301).await, Ok(None));
        assert_eq!(fetched(), [2]);
    });
}

#[test]
fn transactions_are_followed_across_objects_and_gaps() {
    sim::run(0, |env| async move {
        let (_, mut writer) = start(&env).await;
        append(&mut writer, &[batch(0, 1, Some(7)), batch(1, 1, Some(8)), marker(2, 7, true)]).await.unwrap();
        assert_eq!(writer.state().logs(TOPIC)[0].state.stable_end(), 1);
        append(&mut writer, &[marker(3, 8, false), batch(4, 1, Some(8))]).await.unwrap();
        let mut next = writer.state().clone();
        next.topics.get_mut(&TOPIC).unwrap().partitions[0].skip_to(9);
        writer.commit(next, Vec::new()).await.unwrap();
        append(&mut writer, &[batch(9, 1, Some(8)), marker(10, 8, true)]).await.unwrap();

        let log = writer.backup().state(At::Latest).await.unwrap().logs(TOPIC).remove(0);
        assert_eq!(log.state.stable_end(), 11);
        assert_eq!(log.state.epochs, [(0, 0), (1, 4), (2, 9)]);
        let mut reader = writer.backup().reader(log);
        for (offset, expected) in [(0, vec![1]), (3, vec![1, 4]), (4, vec![4]), (9, vec![])] {
            let aborted = reader.read(offset..11).await.unwrap().aborted;
            assert_eq!(Vec::from_iter(aborted.iter().map(|aborted| aborted.first_offset)), expected);
        }
        assert_eq!(
            reader.read(5..11).await.unwrap_err().to_string(),
            "t-0: offsets 5 to 8 are not in the backup"
        );
    });
}

#[test]
fn only_new_whole_and_intact_batches_are_added() {
    let name = TopicPartition::new("t", 0);
    let mut builder = ObjectBuilder::default();
    let mut state = Partition::starting_at(1);
    let [old, new, next] = [0, 1, 2].map(|offset| batch(offset, 1, Some(7)));
    let log = LogId { topic: TOPIC, copy: 0, partition: 0 };
    builder.add(log, &name, &mut state, [&old[..], &new[..], &next[..65]].concat().into()).unwrap();
    let mut damaged = batch(3, 1, None).to_vec();
    damaged[65] ^= 1;
    let marker = marker(3, 7, true);
    let emptied = without_records(&headwater_record::BatchHeader::parse(&marker).unwrap());
    for bad in [&damaged[..], &next[..], &emptied[..]] {
        let error = builder.add(log, &name, &mut state, [&next[..], bad].concat().into()).unwrap_err();
        assert!(error.to_string().starts_with("t-0: cannot store the batch at offset 3"), "{error}");
    }
    assert_eq!((builder.size(), state.end), (new.len(), 2));
}

#[test]
fn every_changed_byte_is_noticed() {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        append(&mut writer, &[batch(0, 1, None), batch(1, 1, None)]).await.unwrap();
        merge_now(&mut writer).await;
        let backup = writer.backup();
        let check = async || {
            let state = backup.state(At::Latest).await?;
            content(backup, &state, 0).await?;
            content(backup, &state, 1).await?;
            for number in 0..state.number {
                backup.other_state(&state, number).await?;
            }
            backup.audit(&state, true).await?.copies.pop().or(state.skipped).map_or(Ok(()), Err)
        };
        for (key, intact) in bucket.objects().into_iter().filter(|(key, _)| key.contains('/')) {
            for position in 0..intact.len() {
                let mut changed = intact.to_vec();
                changed[position] ^= 1;
                bucket.replace(&key, Some(changed.into()));
                let error: Error = check().await.unwrap_err();
                assert!(error.to_string().contains(&format!("`{key}` is damaged")), "{error}");
            }
            bucket.replace(&key, Some(intact));
        }
        check().await.unwrap();
        let key = &keys(&bucket, "data")[0];
        bucket.replace(key, None);
        let expected = format!("t-0: cannot read offsets 0 to 1: the object `{key}` is missing");
        assert_eq!(check().await.unwrap_err().to_string(), expected);
    });
}
