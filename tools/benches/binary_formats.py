"""Reads a topic of Avro or Protobuf as an Arrow table, and compares that with pyruhvro and ptars.

Headwater's time includes fetching and inference. The others get the values in memory, without their schema ids.
The records are the flat and the nested orders of tables.py.

Aim: for flat records, Headwater takes less time and less CPU time. That of an embedded broker counts too.
"""

from __future__ import annotations

import argparse
import gc
import io
import json
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import fastavro
import headwater
import ptars
import pyarrow as pa
import pyruhvro
import requests
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc
from headwater._headwater import forget_inferences
from results import record
from tables import rows_of, write_lines

#: Encoding in Python is slow, so a topic repeats this many records.
DISTINCT_ROWS = 50_000
SCALARS = {
    pa.bool_(): ("boolean", "bool"),
    pa.int64(): ("long", "int64"),
    pa.float64(): ("double", "double"),
    pa.string(): ("string", "string"),
    pa.timestamp("us"): ({"type": "long", "logicalType": "timestamp-micros"}, "google.protobuf.Timestamp"),
}


class Encoded(NamedTuple):
    schema: str
    values: list[bytes]
    peer: str
    #: Decodes values with the peer, and returns the number of rows.
    decode: Callable[[list[bytes]], int]


def avro_type(name: str, kind: pa.DataType) -> Any:
    if pa.types.is_list(kind):
        return {"type": "array", "items": avro_type(name, kind.value_type)}
    if pa.types.is_struct(kind):
        fields = [{"name": field.name, "type": avro_type(field.name, field.type)} for field in kind]
        return {"type": "record", "name": name.title(), "fields": fields}
    return SCALARS[kind][0]


def as_avro(rows: pa.Table, _: Path) -> Encoded:
    schema = avro_type("order", pa.struct(rows.schema))
    parsed = fastavro.parse_schema(schema)
    text = json.dumps(schema)

    def encode(row: dict[str, Any]) -> bytes:
        fastavro.schemaless_writer(out := io.BytesIO(), parsed, row)
        return out.getvalue()

    def decode(values: list[bytes]) -> int:
        return sum(map(len, pyruhvro.deserialize_array_threaded(values, text, os.cpu_count() or 1)))

    return Encoded(text, [encode(row) for row in rows.to_pylist()], "pyruhvro", decode)


def message_text(name: str, kind: pa.StructType) -> str:
    lines = []
    for number, field in enumerate(kind, 1):
        is_list = pa.types.is_list(field.type)
        single = field.type.value_type if is_list else field.type
        if pa.types.is_struct(single):
            lines.append(message_text(field.name.title(), single))
        type_name = field.name.title() if pa.types.is_struct(single) else SCALARS[single][1]
        lines.append(f"{'repeated ' * is_list}{type_name} {field.name} = {number};")
    return f"message {name} {{ {' '.join(lines)} }}"


def as_protobuf(rows: pa.Table, folder: Path) -> Encoded:
    text = (
        f'syntax = "proto3"; import "google/protobuf/timestamp.proto"; {message_text("Order", pa.struct(rows.schema))}'
    )
    (folder / "order.proto").write_text(text)
    compiled = folder / "order.bin"
    built_in = Path(protoc.__file__).with_name("_proto")
    protoc.main(["protoc", "--include_imports", f"-I{folder}", f"-I{built_in}", f"-o{compiled}", "order.proto"])
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
        pool.Add(file)
    descriptor = pool.FindMessageTypeByName("Order")
    order = message_factory.GetMessageClass(descriptor)
    handler = ptars.HandlerPool([descriptor.file])

    def decode(values: list[bytes]) -> int:
        return len(handler.get_for_message(descriptor).list_to_record_batch(values))

    return Encoded(text, [order(**row).SerializeToString() for row in rows.to_pylist()], "ptars", decode)


FORMATS = {"Avro": as_avro, "Protobuf": as_protobuf}


def timed(work: Callable[[], int], rows: int) -> tuple[float, float]:
    """Returns the seconds and the CPU time."""
    forget_inferences()
    gc.collect()
    start = time.perf_counter()
    cpu = time.process_time()
    assert work() == rows
    return time.perf_counter() - start, time.process_time() - cpu


def register(broker: headwater.Broker, topic: str, name: str, schema: str) -> bytes:
    """Registers the schema of a topic's values, and returns what comes before each of them."""
    body = {"schemaType": name.upper(), "schema": schema}
    answer = requests.post(f"{broker.schema_registry_url}/subjects/{topic}-value/versions", json=body, timeout=30)
    return b"\0" + answer.json()["id"].to_bytes(4, "big") + b"\0" * (name == "Protobuf")


def compare(shape: str, name: str, folder: Path, options: argparse.Namespace) -> None:
    write_lines(file := folder / "rows.json", f"{shape} JSON", min(options.rows, DISTINCT_ROWS))
    encoded = FORMATS[name](rows_of(file), folder)
    values = [encoded.values[at % len(encoded.values)] for at in range(options.rows)]
    with headwater.Broker(folder / "data", config={"headwater.flush": "none"}) as broker:
        cluster = broker.bootstrap_servers if options.tcp else broker
        topics: dict[str, tuple[bytes, dict[str, Any]]] = {
            "file": (b"", {"value_format": name.lower(), "value_schema": encoded.schema}),
            "registry": (register(broker, "registry", name, encoded.schema), {}),
        }
        for topic, (frame, schema) in topics.items():
            with headwater.Producer(broker, compression_type="none") as producer:
                producer.produce_many(topic, [frame + value for value in values])

            def scan(topic: str = topic, schema: dict[str, Any] = schema) -> int:
                return len(headwater.scan(topic, cluster, columns=["__fields"], **schema).to_arrow())

            works = {"Headwater": scan, encoded.peer: lambda: encoded.decode(values)}
            rounds = [[timed(work, options.rows) for work in works.values()] for _ in range(options.rounds)]
            workload = f"{shape} {name}, schema from a {topic}{', over TCP' * options.tcp}"
            for at, unit in enumerate(["s", "s of CPU time"]):
                times = {who: [each[side][at] for each in rounds] for side, who in enumerate(works)}
                ours, theirs = map(median, times.values())
                print(f"{workload}: {ours:.3f} {unit}, {encoded.peer} {theirs:.3f}: {theirs / ours:.2f}x", flush=True)
                record(workload, unit, times)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", nargs="+", choices=["flat", "nested"], default=["flat", "nested"])
    parser.add_argument("--formats", nargs="+", choices=FORMATS, default=list(FORMATS))
    parser.add_argument("--tcp", action="store_true", help="read over Kafka's protocol, not from the broker's files")
    # `make bench NAME=tables` gives the same options to tables.py, which has more.
    options, _ = parser.parse_known_args()
    for shape in options.records:
        for name in options.formats:
            with tempfile.TemporaryDirectory() as folder:
                compare(shape, name, Path(folder), options)


if __name__ == "__main__":
    main()
