//! Encoding and decoding of the records of `__transaction_state`, compatible with Kafka 4.4.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_protocol::records::transaction_log::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use headwater_protocol::{
    DecodeError, EncodeError, RecordKey, Str, decode_key, decode_versioned, encode_key, encode_versioned,
    record_type,
};
use headwater_record::TopicPartition;

use super::message::TransactionVersion;
use super::state::TransactionState;
use super::transaction::Transaction;
use crate::shard::{Name, Producer, Record};

/// The value version: flexible, with the fields that KIP-890 needs.
const VALUE: i16 = 1;

/// The longest id that fits into a key. Requests of flexible versions can contain longer ones.
pub(super) const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Returns a record that sets the state of an id.
pub(super) fn record(id: &str, transaction: &Transaction) -> Result<Record, EncodeError> {
    Ok(Record { key: key(id)?, value: Some(encode_versioned(&value(transaction), VALUE)?) })
}

/// Returns a record that removes an id.
pub(super) fn tombstone(id: &str) -> Result<Record, EncodeError> {
    Ok(Record { key: key(id)?, value: None })
}

fn key(id: &str) -> Result<Bytes, EncodeError> {
    encode_key(&TransactionLogKey { transactional_id: Str::from(id) })
}

fn value(transaction: &Transaction) -> TransactionLogValue {
    let is_empty = transaction.state == TransactionState::Empty;
    TransactionLogValue {
        producer_id: transaction.producer.id,
        previous_producer_id: transaction.previous_id,
        next_producer_id: transaction.next_id.unwrap_or(-1),
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state.number(),
        transaction_partitions: (!is_empty).then(|| by_topic(&transaction.partitions)),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.started_ms,
        client_transaction_version: transaction.version.number().into(),
        ..TransactionLogValue::default()
    }
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<PartitionsSchema> {
    let mut topics: Vec<PartitionsSchema> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        match topics.last_mut() {
            Some(last) if *last.topic == **topic => last.partition_ids.push(*partition),
            _ => {
                topics.push(PartitionsSchema { topic: Str::from(&**topic), partition_ids: vec![*partition] })
            }
        }
    }
    topics
}

/// Returns the transactional id in a key; `None` for keys of unknown types.
pub(super) fn decode_id(key: &[u8]) -> Result<Option<Name>, DecodeError> {
    let key = Bytes::copy_from_slice(key);
    if record_type(&key)? != TransactionLogKey::RECORD_TYPE {
        return Ok(None);
    }
    let key: TransactionLogKey = decode_key(key)?;
    Ok(Some(Name::from(key.transactional_id.as_str())))
}

/// Returns the state of an id; `None` for a state that Kafka never writes.
pub(super) fn decode(value: &[u8]) -> Result<Option<Transaction>, DecodeError> {
    let (_, value) = decode_versioned::<TransactionLogValue>(Bytes::copy_from_slice(value))?;
    let Some(state) = TransactionState::from_number(value.transaction_status) else { return Ok(None) };
    let topics = value.transaction_partitions.unwrap_or_default();
    let partitions = topics.iter().flat_map(|topic| {
        let name = Name::from(topic.topic.as_str());
        topic.partition_ids.iter().map(move |partition| TopicPartition::new(name.clone(), *partition))
    });
    Ok(Some(Transaction {
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        previous_id: value.previous_producer_id,
        next_id: (value.next_producer_id >= 0).then_some(value.next_producer_id),
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions: partitions.collect(),
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        version: TransactionVersion::from_number(value.client_transaction_version),
    }))
}
