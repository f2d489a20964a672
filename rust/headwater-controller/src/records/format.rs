//! The byte format of each record type. To add a field, increase the type's version and decode both versions.

use super::codec::{Decoder, Encoder};
use super::{
    BrokerRecord, BrokerState, BrokerStateRecord, CompletedRecord, ConfigRecord, ConfigResource,
    ConfigResourceKind, Demotion, Endpoint, MetadataRecord, MinInsyncRecord, PartitionChangeRecord,
    PartitionRecord, ProducerIdsRecord, RaftIdRecord, RecordError, TopicRecord, access,
};

/// The size of type, version and length.
pub(super) const RECORD_SIZE_MIN: usize = 7;

/// The first version of every type.
const VERSION: u8 = 1;
/// The version of partitions and their changes that end with the epoch of an unclean election.
const WITH_UNCLEAN_EPOCH: u8 = 2;

const NO_OP: u16 = 0;
const FEATURE_LEVEL: u16 = 1;
const RAFT_ID: u16 = 2;
const BROKER: u16 = 3;
const REMOVE_BROKER: u16 = 4;
const BROKER_STATE: u16 = 5;
const TOPIC: u16 = 6;
const PARTITION: u16 = 7;
const PARTITION_CHANGE: u16 = 8;
const REMOVE_TOPIC: u16 = 9;
const CONFIG: u16 = 10;
const PRODUCER_IDS: u16 = 11;
const MIN_INSYNC: u16 = 12;
const COMPLETED: u16 = 13;
const CHECKSUM: u16 = 14;
const DELETED_TOPIC: u16 = 15;
// The types 16 to 19 are in `access.rs`.
const MIRROR: u16 = 20;
const DEMOTIONS: u16 = 21;

/// The encoded epoch of a broker record that uses the index of its entry.
const EPOCH_OF_ENTRY: i64 = -1;

impl MetadataRecord {
    fn record_type(&self) -> u16 {
        match self {
            MetadataRecord::NoOp => NO_OP,
            MetadataRecord::FeatureLevel { .. } => FEATURE_LEVEL,
            MetadataRecord::RaftId(_) => RAFT_ID,
            MetadataRecord::Broker(_) => BROKER,
            MetadataRecord::RemoveBroker { .. } => REMOVE_BROKER,
            MetadataRecord::BrokerState(_) => BROKER_STATE,
            MetadataRecord::Topic(_) => TOPIC,
            MetadataRecord::Partition(_) => PARTITION,
            MetadataRecord::PartitionChange(_) => PARTITION_CHANGE,
            MetadataRecord::RemoveTopic { .. } => REMOVE_TOPIC,
            MetadataRecord::DeletedTopic { .. } => DELETED_TOPIC,
            MetadataRecord::Config(_) => CONFIG,
            MetadataRecord::ProducerIds(_) => PRODUCER_IDS,
            MetadataRecord::MinInsync(_) => MIN_INSYNC,
            MetadataRecord::Completed(_) => COMPLETED,
            MetadataRecord::Checksum { .. } => CHECKSUM,
            MetadataRecord::Access(change) => access::record_type(change),
            MetadataRecord::Mirror(_) => MIRROR,
            MetadataRecord::Demotions(_) => DEMOTIONS,
        }
    }

    /// Returns the oldest version that can hold the record. The checksums in existing logs depend on this.
    fn version(&self) -> u8 {
        match self {
            MetadataRecord::Partition(PartitionRecord { unclean_epoch: Some(_), .. })
            | MetadataRecord::PartitionChange(PartitionChangeRecord { unclean_epoch: Some(_), .. }) => {
                WITH_UNCLEAN_EPOCH
            }
            _ => VERSION,
        }
    }

    pub(super) fn encode(&self, encoder: &mut Encoder) {
        encoder.u16(self.record_type());
        encoder.u8(self.version());
        let opened = encoder.open_length();
        match self {
            MetadataRecord::NoOp => {}
            MetadataRecord::FeatureLevel { name, level } => {
                encoder.string(name);
                encoder.i32(i32::from(*level));
            }
            MetadataRecord::RaftId(record) => {
                encoder.u64(record.raft_id);
                encoder.i32(record.node_id);
                encoder.uuid(record.directory);
                encoder.list(&record.endpoints, encode_endpoint);
                encoder.bool(record.retired);
            }
            MetadataRecord::Broker(record) => encode_broker(record, encoder),
            MetadataRecord::RemoveBroker { node_id, epoch } => {
                encoder.i32(*node_id);
                encoder.i64(*epoch);
            }
            MetadataRecord::BrokerState(record) => {
                encoder.i32(record.node_id);
                encoder.i64(record.epoch);
                encoder.u8(record.state.code());
            }
            MetadataRecord::Topic(record) => {
                encoder.string(&record.name);
                encoder.uuid(record.id);
                encoder.i32(record.min_insync_replicas);
            }
            MetadataRecord::MinInsync(record) => {
                encoder.uuid(record.topic_id);
                encoder.i32(record.min_insync_replicas);
            }
            MetadataRecord::Partition(record) => encode_partition(record, encoder),
            MetadataRecord::PartitionChange(record) => encode_partition_change(record, encoder),
            MetadataRecord::RemoveTopic { id } | MetadataRecord::DeletedTopic { id } => encoder.uuid(*id),
            MetadataRecord::Config(record) => {
                encoder.u8(record.resource.kind.code());
                encoder.string(&record.resource.name);
                encoder.string(&record.key);
                encoder.option(record.value.as_deref(), Encoder::string);
            }
            MetadataRecord::Demotions(demoted) => encoder.list(demoted, |encoder, (node_id, reason)| {
                encoder.i32(*node_id);
                encoder.u8(match reason {
                    Demotion::SlowDisk => 0,
                    Demotion::BrokenLink => 1,
                    Demotion::Silent => 2,
                });
            }),
            MetadataRecord::ProducerIds(record) => {
                encoder.i32(record.node_id);
                encoder.i64(record.broker_epoch);
                encoder.i64(record.next);
            }
            MetadataRecord::Completed(record) => {
                encoder.uuid(record.request_id);
                encoder.raw(&record.reply);
            }
            MetadataRecord::Checksum { crc } => encoder.u32(*crc),
            MetadataRecord::Access(change) => access::encode(change, encoder),
            MetadataRecord::Mirror(record) => encoder.raw(&headwater_mirror::encode(record)),
        }
        encoder.close_length(opened);
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<MetadataRecord, RecordError> {
        let record_type = decoder.u16()?;
        let version = decoder.u8()?;
        let length = decoder.u32()? as usize;
        let mut body = Decoder::new(decoder.raw(length)?);
        if !matches!(
            (record_type, version),
            (_, VERSION) | (PARTITION | PARTITION_CHANGE, WITH_UNCLEAN_EPOCH)
        ) {
            return Err(RecordError::Newer { record_type, version });
        }
        let record = match record_type {
            NO_OP => MetadataRecord::NoOp,
            FEATURE_LEVEL => {
                MetadataRecord::FeatureLevel { name: body.string()?, level: decode_level(&mut body)? }
            }
            RAFT_ID => MetadataRecord::RaftId(RaftIdRecord {
                raft_id: body.u64()?,
                node_id: body.i32()?,
                directory: body.uuid()?,
                endpoints: body.list(ENDPOINT_SIZE_MIN, decode_endpoint)?,
                retired: body.bool()?,
            }),
            BROKER => MetadataRecord::Broker(decode_broker(&mut body)?),
            REMOVE_BROKER => MetadataRecord::RemoveBroker { node_id: body.i32()?, epoch: body.i64()? },
            BROKER_STATE => MetadataRecord::BrokerState(BrokerStateRecord {
                node_id: body.i32()?,
                epoch: body.i64()?,
                state: decode_state(&mut body)?,
            }),
            TOPIC => MetadataRecord::Topic(TopicRecord {
                name: body.string()?,
                id: body.uuid()?,
                min_insync_replicas: body.i32()?,
            }),
            MIN_INSYNC => MetadataRecord::MinInsync(MinInsyncRecord {
                topic_id: body.uuid()?,
                min_insync_replicas: body.i32()?,
            }),
            PARTITION => MetadataRecord::Partition(decode_partition(&mut body, version)?),
            PARTITION_CHANGE => MetadataRecord::PartitionChange(decode_partition_change(&mut body, version)?),
            REMOVE_TOPIC => MetadataRecord::RemoveTopic { id: body.uuid()? },
            DELETED_TOPIC => MetadataRecord::DeletedTopic { id: body.uuid()? },
            CONFIG => MetadataRecord::Config(decode_config(&mut body, record_type)?),
            DEMOTIONS => MetadataRecord::Demotions(body.list(5, |body| {
                let node_id = body.i32()?;
                match body.u8()? {
                    0 => Ok((node_id, Demotion::SlowDisk)),
                    1 => Ok((node_id, Demotion::BrokenLink)),
                    2 => Ok((node_id, Demotion::Silent)),
                    other => Err(RecordError::Malformed(format!("{other} is not a reason for a demotion"))),
                }
            })?),
            PRODUCER_IDS => MetadataRecord::ProducerIds(ProducerIdsRecord {
                node_id: body.i32()?,
                broker_epoch: body.i64()?,
                next: body.i64()?,
            }),
            COMPLETED => MetadataRecord::Completed(CompletedRecord {
                request_id: body.uuid()?,
                reply: body.raw(body.remaining())?.to_vec(),
            }),
            CHECKSUM => MetadataRecord::Checksum { crc: body.u32()? },
            MIRROR => headwater_mirror::decode(body.raw(body.remaining())?)
                .map(MetadataRecord::Mirror)
                .ok_or_else(|| RecordError::Malformed("invalid state of a mirror".into()))?,
            access::ADD_ACL..=access::QUOTA => {
                MetadataRecord::Access(access::decode(record_type, &mut body)?)
            }
            _ => return Err(RecordError::Newer { record_type, version }),
        };
        body.finish()?;
        Ok(record)
    }
}

fn decode_level(body: &mut Decoder<'_>) -> Result<i16, RecordError> {
    let level = body.i32()?;
    i16::try_from(level).map_err(|_| RecordError::Malformed(format!("{level} is not a feature level")))
}

fn decode_state(body: &mut Decoder<'_>) -> Result<BrokerState, RecordError> {
    let code = body.u8()?;
    BrokerState::from_code(code)
        .ok_or_else(|| RecordError::Malformed(format!("{code} is not the state of a broker")))
}

fn decode_config(body: &mut Decoder<'_>, record_type: u16) -> Result<ConfigRecord, RecordError> {
    let code = body.u8()?;
    // An unknown kind of resource comes from a newer version, like an unknown record type.
    let kind =
        ConfigResourceKind::from_code(code).ok_or(RecordError::Newer { record_type, version: VERSION })?;
    Ok(ConfigRecord {
        resource: ConfigResource { kind, name: body.string()? },
        key: body.string()?,
        value: body.option(Decoder::string)?,
    })
}

pub(crate) fn encode_endpoint(encoder: &mut Encoder, endpoint: &Endpoint) {
    encoder.string(&endpoint.name);
    encoder.string(&endpoint.host);
    encoder.u16(endpoint.port);
}

pub(crate) fn decode_endpoint(decoder: &mut Decoder<'_>) -> Result<Endpoint, RecordError> {
    Ok(Endpoint { name: decoder.string()?, host: decoder.string()?, port: decoder.u16()? })
}

/// The minimum size of an endpoint: two empty strings and a port.
pub(crate) const ENDPOINT_SIZE_MIN: usize = 10;

fn encode_broker(record: &BrokerRecord, encoder: &mut Encoder) {
    encoder.i32(record.node_id);
    encoder.i64(record.raft_id.cast_signed());
    encoder.uuid(record.incarnation);
    encoder.i64(record.epoch.unwrap_or(EPOCH_OF_ENTRY));
    encoder.list(&record.endpoints, encode_endpoint);
    encoder.option(record.rack.as_deref(), Encoder::string);
    encoder.list(&record.directories, |encoder, id| encoder.uuid(*id));
    encoder.u8(record.state.code());
    encoder.u16(record.metadata_level_max.cast_unsigned());
}

fn decode_broker(body: &mut Decoder<'_>) -> Result<BrokerRecord, RecordError> {
    Ok(BrokerRecord {
        node_id: body.i32()?,
        raft_id: body.i64()?.cast_unsigned(),
        incarnation: body.uuid()?,
        epoch: Some(body.i64()?).filter(|epoch| *epoch != EPOCH_OF_ENTRY),
        endpoints: body.list(ENDPOINT_SIZE_MIN, decode_endpoint)?,
        rack: body.option(Decoder::string)?,
        directories: body.list(16, Decoder::uuid)?,
        state: decode_state(body)?,
        metadata_level_max: body.u16()?.cast_signed(),
    })
}

fn encode_ids(encoder: &mut Encoder, ids: &[i32]) {
    encoder.list(ids, |encoder, id| encoder.i32(*id));
}

fn encode_directories(encoder: &mut Encoder, directories: &[headwater_record::Uuid]) {
    encoder.list(directories, |encoder, id| encoder.uuid(*id));
}

fn decode_ids(decoder: &mut Decoder<'_>) -> Result<Vec<i32>, RecordError> {
    decoder.list(4, Decoder::i32)
}

fn decode_directories(decoder: &mut Decoder<'_>) -> Result<Vec<headwater_record::Uuid>, RecordError> {
    decoder.list(16, Decoder::uuid)
}

fn encode_partition(record: &PartitionRecord, encoder: &mut Encoder) {
    encoder.uuid(record.topic_id);
    encoder.i32(record.partition);
    encode_ids(encoder, &record.replicas);
    encode_ids(encoder, &record.isr);
    encode_ids(encoder, &record.elr);
    encode_ids(encoder, &record.last_known_elr);
    encode_ids(encoder, &record.adding);
    encode_ids(encoder, &record.removing);
    encoder.i32(record.leader);
    encoder.i32(record.leader_epoch);
    encoder.i32(record.partition_epoch);
    encode_directories(encoder, &record.directories);
    if let Some(epoch) = record.unclean_epoch {
        encoder.i32(epoch);
    }
}

fn decode_partition(body: &mut Decoder<'_>, version: u8) -> Result<PartitionRecord, RecordError> {
    Ok(PartitionRecord {
        topic_id: body.uuid()?,
        partition: body.i32()?,
        replicas: decode_ids(body)?,
        isr: decode_ids(body)?,
        elr: decode_ids(body)?,
        last_known_elr: decode_ids(body)?,
        adding: decode_ids(body)?,
        removing: decode_ids(body)?,
        leader: body.i32()?,
        leader_epoch: body.i32()?,
        partition_epoch: body.i32()?,
        directories: decode_directories(body)?,
        unclean_epoch: (version >= WITH_UNCLEAN_EPOCH).then(|| body.i32()).transpose()?,
    })
}

fn encode_partition_change(record: &PartitionChangeRecord, encoder: &mut Encoder) {
    encoder.uuid(record.topic_id);
    encoder.i32(record.partition);
    encoder.option(record.replicas.as_deref(), encode_ids);
    encoder.option(record.isr.as_deref(), encode_ids);
    encoder.option(record.elr.as_deref(), encode_ids);
    encoder.option(record.last_known_elr.as_deref(), encode_ids);
    encoder.option(record.adding.as_deref(), encode_ids);
    encoder.option(record.removing.as_deref(), encode_ids);
    encoder.option(record.leader, Encoder::i32);
    encoder.option(record.directories.as_deref(), encode_directories);
    if let Some(epoch) = record.unclean_epoch {
        encoder.i32(epoch);
    }
}

fn decode_partition_change(
    body: &mut Decoder<'_>,
    version: u8,
) -> Result<PartitionChangeRecord, RecordError> {
    Ok(PartitionChangeRecord {
        topic_id: body.uuid()?,
        partition: body.i32()?,
        replicas: body.option(decode_ids)?,
        isr: body.option(decode_ids)?,
        elr: body.option(decode_ids)?,
        last_known_elr: body.option(decode_ids)?,
        adding: body.option(decode_ids)?,
        removing: body.option(decode_ids)?,
        leader: body.option(Decoder::i32)?,
        directories: body.option(decode_directories)?,
        unclean_epoch: (version >= WITH_UNCLEAN_EPOCH).then(|| body.i32()).transpose()?,
    })
}
