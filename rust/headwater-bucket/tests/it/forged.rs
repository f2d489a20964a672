//! Backups with arbitrary content, whose checksums do not matter. The fuzz target `backup` also uses this file.
//!
//! An input replaces the parts of a sample backup: the JSON of its state, a line break, each of its data and index
//! objects with the original size, and the index of its manifest.

use bytes::Bytes;
use headwater_bucket::{At, Backup, Error, LogReader, SimulatedBucket};
use headwater_env::{Env, sim};
use headwater_record::crc32c;

use crate::logs::{append, backup, batch, keys, marker, merge_now, start};

/// Returns a backup with one segment and one recent object, the keys of its objects, and that of its manifest.
async fn sample(env: &Env) -> (SimulatedBucket, Vec<String>, String) {
    let (bucket, mut writer) = start(env).await;
    append(&mut writer, &[batch(0, 1, Some(7)), marker(1, 7, false)]).await.unwrap();
    merge_now(&mut writer).await;
    append(&mut writer, &[batch(2, 1, None)]).await.unwrap();
    let mut objects = [keys(&bucket, "data"), keys(&bucket, "index")].concat();
    objects.retain(|key| !key.ends_with(".spare"));
    let manifest = keys(&bucket, "manifests").pop().unwrap();
    (bucket, objects, manifest)
}

/// Returns a valid input.
pub(crate) fn seed() -> Vec<u8> {
    sim::run(0, |env| async move {
        let (bucket, keys, manifest) = sample(&env).await;
        let objects = bucket.objects();
        let (size, rest) = objects[&manifest][8..].split_first_chunk().unwrap();
        let (state, index) = rest.split_at(u32::from_be_bytes(*size) as usize);
        let content = keys.iter().flat_map(|key| objects[key].to_vec()).collect();
        [zstd::decode_all(state).unwrap(), vec![b'\n'], content, zstd::decode_all(index).unwrap()].concat()
    })
}

/// Reads each input in turn, and returns the number of successful reads. Panics if a reader does not advance.
pub(crate) fn read(inputs: &[&[u8]]) -> usize {
    sim::run(0, |env| async move {
        let (bucket, keys, manifest) = sample(&env).await;
        let objects = bucket.objects();
        let mut reads = 0;
        for input in inputs {
            let mut parts = input.splitn(2, |byte| *byte == b'\n');
            let state = parts.next().unwrap_or_default();
            let mut rest = Bytes::copy_from_slice(parts.next().unwrap_or_default());
            for key in &keys {
                bucket.replace(key, Some(rest.split_to(objects[key].len().min(rest.len()))));
            }
            let [state, index] = [state, &rest].map(|part| zstd::bulk::compress(part, 1).unwrap());
            let body =
                [&3_u32.to_be_bytes(), &(state.len() as u32).to_be_bytes(), &state[..], &index].concat();
            bucket.replace(&manifest, Some([&crc32c(&body).to_be_bytes(), &body[..]].concat().into()));
            reads += read_backup(&backup(&env, &bucket).ignoring_checksums()).await;
        }
        reads
    })
}

async fn read_backup(backup: &Backup) -> usize {
    let Some(state) = backup.state(At::Latest).await.ok().filter(|state| state.skipped.is_none()) else {
        return 0;
    };
    backup.audit(&state, true).await.ok();
    let mut reads = 0;
    for log in state.topics.keys().flat_map(|id| state.logs(*id)) {
        reads += read_log(backup.reader(log)).await;
    }
    reads
}

async fn read_log(mut reader: LogReader) -> usize {
    reader.offset_for_timestamp(5).await.ok();
    reader.end_at(0, 5).await.ok();
    reader.records_from(1).await.ok();
    let mut left = reader.log().state.start..reader.log().state.end;
    let mut reads = 0;
    while !left.is_empty() {
        let next = match reader.read(left.clone()).await {
            Ok(batches) => {
                reads += 1;
                batches.end_offset
            }
            Err(Error::Records { offsets, .. } | Error::Gap { offsets, .. }) => offsets.end,
            Err(error) => panic!("an error without offsets: {error}"),
        };
        assert!(next > left.start);
        left.start = next;
    }
    reads
}

#[test]
fn forged_numbers_cause_no_panic_and_no_endless_read() {
    let seed = seed();
    let mut inputs = Vec::new();
    assert_eq!(read(&[&seed]), 4);
    let json_end = seed.iter().position(|byte| *byte == b'\n').unwrap();
    for colon in (0..json_end).filter(|position| seed[*position] == b':') {
        let (before, rest) = seed.split_at(colon + 1);
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        for number in ["-1", "0", "3", "9223372036854775807", "18446744073709551615"] {
            inputs.push([before, number.as_bytes(), &rest[digits..]].concat());
        }
    }
    for position in json_end..seed.len() {
        for varint in [&[0][..], &[6], &[254, 255, 255, 255, 255, 255, 255, 255, 255, 1]] {
            inputs.push([&seed[..position], varint, &seed[position + 1..]].concat());
        }
    }
    read(&Vec::from_iter(inputs.iter().map(Vec::as_slice)));
}
