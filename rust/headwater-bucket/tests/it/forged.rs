//! Backups with arbitrary content and correct checksums. The fuzz target `backup` also uses this file.
//!
//! An input is the JSON of manifest 0, a line break, and the content of its data objects.

use headwater_bucket::{At, Error, LogReader};
use headwater_env::sim;
use headwater_record::crc32c;
use serde_json::{Value, json};

use crate::logs::{append, batch, content, marker, start};

/// Returns a valid input. Only its first partition is read through the index.
pub(crate) fn seed() -> Vec<u8> {
    sim::run(0, |env| async move {
        let (bucket, mut writer) = start(&env).await;
        append(&mut writer, &[batch(0, 1, Some(7)), marker(1, 7, false)]).await.unwrap();
        content(writer.backup(), writer.state(), 0).await.unwrap();
        let mut objects = bucket.objects();
        let mut manifest =
            serde_json::from_slice::<Value>(&objects.pop_last().unwrap().1).unwrap()["manifest"].take();
        manifest["number"] = 0.into();
        manifest["added"][0]["spans"][0]["crc"] = Value::Null;
        [format!("{manifest}\n").as_bytes(), &objects[writer.state().objects.keys().next().unwrap()][..]]
            .concat()
    })
}

/// Reads all partitions, and returns the number of successful reads. Panics if a reader does not advance.
pub(crate) fn read(input: &[u8]) -> usize {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (text, data) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    sim::run(0, |env| async move {
        let (bucket, writer) = start(&env).await;
        let manifest =
            serde_json::from_slice(text).map_or_else(|_| text.to_vec(), |json| with_checksums(json, data));
        bucket.replace("manifests/00000000000000000000.json", Some(manifest.into()));
        let Ok(state) = writer.backup().state(At::Latest).await else { return 0 };
        let (data, mut reads) = (bytes::Bytes::copy_from_slice(data), 0);
        state.objects.keys().for_each(|key| bucket.replace(key, Some(data.clone())));
        for log in state.topics.keys().flat_map(|id| state.logs(*id)) {
            assert!(log.holes().iter().all(|hole| !hole.is_empty()));
            reads += read_log(writer.backup().reader(log)).await;
        }
        reads
    })
}

async fn read_log(mut reader: LogReader) -> usize {
    reader.offset_for_timestamp(5).await.ok();
    let (mut left, mut reads) = (reader.log().state.start..reader.log().state.end, 0);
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

fn with_checksums(mut manifest: Value, data: &[u8]) -> Vec<u8> {
    let from = |position: &Value| data.get(position.as_u64()? as usize..);
    for object in manifest.get_mut("added").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(index) = from(&object["index_position"]) {
            (object["size"], object["index_crc"]) = (data.len().into(), crc32c(index).into());
        }
        for span in object.get_mut("spans").and_then(Value::as_array_mut).into_iter().flatten() {
            let bytes = from(&span["position"]).and_then(|rest| rest.get(..span["size"].as_u64()? as usize));
            if let Some(bytes) = bytes.filter(|_| span["crc"].is_number()) {
                span["crc"] = crc32c(bytes).into();
            }
        }
    }
    json!({"crc": crc32c(manifest.to_string().as_bytes()), "manifest": manifest}).to_string().into_bytes()
}

#[test]
fn forged_numbers_cause_no_panic_and_no_endless_read() {
    let seed = seed();
    assert_eq!(read(&seed), 2);
    for colon in (0..seed.len()).filter(|position| seed[*position] == b':') {
        let (before, rest) = seed.split_at(colon + 1);
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        for number in ["-1", "0", "3", "9223372036854775807", "18446744073709551615"] {
            read(&[before, number.as_bytes(), &rest[digits..]].concat());
        }
    }
}
