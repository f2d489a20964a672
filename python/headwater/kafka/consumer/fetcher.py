"""Conversion of Headwater's records to kafka-python's."""

from typing import Any, NamedTuple

from headwater._headwater import Record
from headwater.kafka.serializer import Converter, sizes
from headwater.kafka.structs import epoch_or_unknown


class ConsumerRecord(NamedTuple):
    """One record as read.

    `leader_epoch` is -1 if it is unknown; timestamps are in milliseconds; `timestamp_type` is 0 if the producer set the
    timestamp and 1 if the broker did; `checksum` is always None; a size is -1 if the record has no such part.
    """

    topic: str
    partition: int
    leader_epoch: int
    offset: int
    timestamp: int
    timestamp_type: int
    key: Any
    value: Any
    headers: list[tuple[str, bytes | None]]
    checksum: int | None
    serialized_key_size: int
    serialized_value_size: int
    serialized_header_size: int


def deserialize(convert_key: Converter, convert_value: Converter, record: Record) -> ConsumerRecord:
    """Converts one record; an exception of a deserializer gets a note that names the record."""
    topic, partition, offset = record.topic, record.partition, record.offset
    key, value, headers = record.key, record.value, record.headers
    try:
        content = (convert_key(topic, headers, key), convert_value(topic, headers, value), headers)
    except Exception as error:
        error.add_note(
            f"{topic}-{partition} has a record at offset {offset} that cannot be deserialized; "
            f"consumer.seek(TopicPartition({topic!r}, {partition}), {offset + 1}) skips it"
        )
        raise
    origin = (topic, partition, epoch_or_unknown(record.leader_epoch), offset, record.timestamp, record.timestamp_type)
    return ConsumerRecord(*origin, *content, None, *sizes(key, value, headers))
