//! Builds batches, and backups of the topic `t` with two partitions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{
    Backup, LogId, Object, ObjectBuilder, Partition, Result, SimulatedBucket, State, Topic, Writer,
};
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

/// Uploads one object with these batches in both partitions, and returns it with the next state.
pub(crate) async fn upload(writer: &Writer, batches: &[Bytes]) -> Result<(State, Vec<Object>)> {
    let mut state = writer.state().clone();
    let mut builder = ObjectBuilder::default();
    let topic = Topic { name: "t".into(), partitions: vec![Partition::default(); 2], ..Topic::default() };
    let partitions = &mut state.topics.entry(TOPIC).or_insert(topic).partitions;
    for batch in batches {
        for (partition, number) in partitions.iter_mut().zip(0..) {
            let log = LogId { topic: TOPIC, copy: 0, partition: number };
            builder.add(log, &TopicPartition::new("t", number), partition, batch.clone())?;
        }
    }
    Ok((state, vec![writer.upload(builder).await?]))
}

pub(crate) async fn append(writer: &mut Writer, batches: &[Bytes]) -> Result<()> {
    let (state, objects) = upload(writer, batches).await?;
    writer.commit(state, objects).await
}

/// Puts the recent objects into a segment.
pub(crate) async fn merge_now(writer: &mut Writer) {
    writer.merge(Some(Duration::ZERO), &mut Vec::new()).await.unwrap();
}

/// Commits until no manifest needs the objects that merges have replaced.
#[cfg(test)]
pub(crate) async fn delete_replaced(writer: &mut Writer) {
    for _ in 0..2 {
        writer.commit(writer.state().clone(), Vec::new()).await.unwrap();
    }
}

pub(crate) fn keys(bucket: &SimulatedBucket, folder: &str) -> Vec<String> {
    bucket.objects().into_keys().filter(|key| key.starts_with(folder)).collect()
}

/// Returns all batches of a partition.
#[cfg(test)]
pub(crate) async fn content(backup: &Backup, state: &State, partition: usize) -> Result<Vec<u8>> {
    let mut reader = backup.reader(state.logs(TOPIC).remove(partition));
    let mut offsets = reader.log().state.start..reader.log().state.end;
    let mut content = Vec::new();
    while !offsets.is_empty() {
        let read = reader.read(offsets.clone()).await?;
        content.extend_from_slice(&read.bytes);
        offsets.start = read.end_offset;
    }
    Ok(content)
}
