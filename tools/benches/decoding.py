"""Reads flights in Avro and Protobuf into an Arrow table, with `headwater.scan` and with confluent-kafka.

Both read over TCP and get the schema from the registry. Headwater's time includes connecting and inference.
confluent-kafka's begins at its first record, and it reads fewer records to keep the run short.
"""

from __future__ import annotations

import argparse
import operator
import time

import confluent_kafka
import headwater
import pyarrow as pa
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, message_factory
from headwater import demo
from headwater._headwater import forget_inferences
from results import record


def message_class(schema):
    file = descriptor_pb2.FileDescriptorProto(name="flight.proto", syntax="proto3")
    fields = file.message_type.add(name="Flight").field
    for number, column in enumerate(schema, 1):
        kind = "TYPE_STRING" if column.type == pa.string() else "TYPE_SINT64"
        fields.add(name=column.name, number=number, type=kind, label="LABEL_OPTIONAL")
    return message_factory.GetMessages([file])["Flight"]


def protobuf_messages(flights, flight, registry):
    """Registers the message class `flight` for the topic `protobuf`, and returns the rows as its values."""
    frame = ProtobufSerializer(flight, registry)(flight(), SerializationContext("protobuf", "value"))
    return [frame + flight(**row).SerializeToString() for batch in flights.to_batches() for row in batch.to_pylist()]


def with_confluent(address, topic, count, deserialize, getter, *, schema):
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": address, "group.id": topic, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    )
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    context = SerializationContext(topic, "value")
    fields = getter(*schema.names)
    deserialize(consumer.poll().value(), context)
    batches = []
    left = count - 1
    started = time.perf_counter()
    while left:
        rows = [fields(deserialize(one.value(), context)) for one in consumer.consume(min(left, 5000))]
        batches.append(pa.record_batch(list(zip(*rows, strict=True)), schema=schema))
        left -= len(rows)
    seconds = time.perf_counter() - started
    consumer.close()
    return pa.Table.from_batches(batches), seconds


def cpu_seconds(name, address, schema):
    """Returns the CPU time of one scan, including that of the broker."""
    forget_inferences()
    started = time.process_time()
    pa.table(headwater.scan(name, address, value_format=name, value_schema=schema, columns=["__fields"]))
    return time.process_time() - started


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--confluent-records", type=int, default=250_000)
    arguments = parser.parse_args()
    count = arguments.records
    flights = demo.read_csv()[:count]
    flight = message_class(flights.schema)
    with headwater.Broker() as broker, SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        messages = protobuf_messages(flights, flight, registry)
        with headwater.Producer(broker) as producer:
            for left in range(count, 0, -len(flights)):
                producer.send_arrow("avro", flights[:left], value_format="avro")
                producer.produce_many("protobuf", messages[:left])
        address = broker.bootstrap_servers
        for name, aim, deserialize, getter in [
            ("avro", 20, AvroDeserializer(registry), operator.itemgetter),
            ("protobuf", 10, ProtobufDeserializer(flight), operator.attrgetter),
        ]:
            theirs, seconds = with_confluent(
                address, name, min(count, arguments.confluent_records), deserialize, getter, schema=flights.schema
            )
            started = time.perf_counter()
            ours = pa.table(headwater.scan(name, address, value_format=name, columns=["__fields"]))
            rate = count / (time.perf_counter() - started)
            other = len(theirs) / seconds
            assert len(ours) == count
            assert ours.slice(1, len(theirs)).equals(theirs)
            print(f"{name}: {rate:,.0f} records/s, confluent-kafka {other:,.0f}: {rate / other:.1f}x (aim: {aim}x)")
            record(f"{name} to Arrow", "records/s", {"Headwater": [rate], "confluent-kafka": [other]})
            started = time.perf_counter()
            typed = headwater.scan(name, address, value_format=name, value_schema=flights.schema, columns=["__fields"])
            rate = len(pa.table(typed)) / (time.perf_counter() - started)
            print(f"{name} without inference: {rate:,.0f} records/s: {rate / other:.1f}x")
            pairs = [[cpu_seconds(name, address, schema) for schema in (flights.schema, None)] for _ in range(5)]
            chosen, inferred = map(min, zip(*pairs, strict=True))
            print(f"{name} with inference: {chosen / inferred:.2f} of that rate, by CPU time (aim: 0.9)")


if __name__ == "__main__":
    main()
