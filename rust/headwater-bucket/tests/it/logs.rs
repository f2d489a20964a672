//! Builds batches, and backups of the topic `t` with two partitions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{Backup, ObjectBuilder, Partition, Result, SimulatedBucket, State, Topic, Writer};
use headwater_env::Env;
use headwater_record::control::EndTransactionMarker;
use headwater_record::{BatchBuilder, Compression, TopicPartition, Uuid, patch};

pub(crate) const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

/// Returns one record with a value of `size` bytes. Its timestamp is ten times its offset.
pub(crate) fn batch(offset: i64, size: usize, transaction_of: Option<i64>) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_base_offset(offset);
    builder.set_leader_epoch((offset / 4) as i32);
    if let Some(producer_id) = transaction_of {
        builder.set_producer(producer_id, 0, 0);
        builder.set_transactional(true);
    }
    builder.append(offset * 10, None, Some(&vec![1; size]), &[]).unwrap();
    builder.finish().unwrap()
}

pub(crate) fn marker(offset: i64, producer_id: i64, commit: bool) -> Bytes {
    let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
    let mut bytes = marker.to_batch(offset * 10, producer_id, 0).unwrap().to_vec();
    patch::set_base_offset(&mut bytes, offset);
    bytes.into()
}

pub(crate) fn backup(env: &Env, bucket: &SimulatedBucket) -> Backup {
    Backup::new(env, Arc::new(bucket.clone()), Duration::MAX)
}

pub(crate) async fn start(env: &Env) -> (SimulatedBucket, Writer) {
    let bucket = SimulatedBucket::new(0);
    let writer = Writer::start(backup(env, &bucket), "cluster").await.unwrap();
    (bucket, writer)
}

/// Uploads one object with these batches in both partitions, and returns the state that has it.
pub(crate) async fn upload(writer: &Writer, batches: &[Bytes]) -> Result<State> {
    let (mut state, mut builder) = (writer.state().clone(), ObjectBuilder::new(TOPIC));
    let topic = Topic { name: "t".into(), partitions: vec![Partition::default(); 2], ..Topic::default() };
    let partitions = &mut state.topics.entry(TOPIC).or_insert(topic).partitions;
    for batch in batches {
        for (partition, number) in partitions.iter_mut().zip(0..) {
            builder.add(&TopicPartition::new("t", number), partition, batch.clone())?;
        }
    }
    state.add(writer.upload(builder).await?);
    Ok(state)
}

pub(crate) async fn append(writer: &mut Writer, batches: &[Bytes]) -> Result<()> {
    let state = upload(writer, batches).await?;
    writer.commit(state).await
}

/// Returns all batches of a partition.
pub(crate) async fn content(backup: &Backup, state: &State, partition: usize) -> Result<Vec<u8>> {
    let mut reader = backup.reader(state.logs(TOPIC).remove(partition));
    let (mut offsets, mut content) = (reader.log().state.start..reader.log().state.end, Vec::new());
    while !offsets.is_empty() {
        let read = reader.read(offsets.clone()).await?;
        content.extend_from_slice(&read.bytes);
        offsets.start = read.end_offset;
    }
    Ok(content)
}
