"""The pool: results are the same with any number of threads, and it works beside other threads and after a fork."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import warnings
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import Topic
from headwater._headwater import forget_inferences
from headwater.errors import CorruptRecordError, MisuseError
from support.protos import message_class

THREADS = (1, 2, 16)
COUNT = 24_000
PROTO = 'syntax = "proto3"; message M { int64 n = 1; string text = 2; repeated double xs = 3; M inner = 4; }'


def row(n: int) -> dict[str, Any]:
    return {"n": n, "text": f"{n} " * 30, "xs": [n / 7] * (n % 3)}


@pytest.fixture(scope="module", params=["json", "avro", "protobuf"])
def filled(request: pytest.FixtureRequest, broker: Any, tmp_path_factory: Any) -> tuple[str, dict[str, Any]]:
    """A topic with two partitions and two bad records, and the options that read it. Its JSON widens late."""
    topic = request.param
    rows = list(map(row, range(COUNT)))
    options = {"value_format": topic}
    headwater.Admin(broker).create_topic(topic, partitions=2)
    if topic == "protobuf":
        kind = message_class(file := tmp_path_factory.mktemp("proto") / "m.proto", PROTO, "M")
        values = [kind(**each).SerializeToString() for each in rows]
        options["value_schema"] = str(file)
    else:
        values = [json.dumps(each | {"n": 0.5, "late": 1} if each["n"] == 20_000 else each).encode() for each in rows]
    with headwater.Producer(broker, compression_type="lz4") as producer:
        for partition, first, end in [(0, 0, 9000), (0, 9000, 15_000), (1, 15_000, COUNT)]:
            if first:
                producer.produce(topic, b"\xff", partition=0)
            if topic == "avro":
                table = pa.Table.from_pylist([each | {"at": partition} for each in rows[first:end]])
                producer.send_arrow(topic, table, value_format="avro", partition="at")
            else:
                producer.produce_many(topic, values[first:end], partition=partition)
    return topic, options


def observed(read: Any, threads: int) -> tuple[Any, list[str]]:
    forget_inferences()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            result = read(threads)
        except CorruptRecordError as error:
            result = str(error)
    return result, [str(each.message) for each in caught]


@pytest.mark.long
def test_rows_warnings_and_the_first_error(target: Any, filled: Any) -> None:
    topic = Topic(filled[0], target)
    options = filled[1]
    for bad_rows in ("column", "fail"):
        first, *others = (
            observed(lambda threads, how=bad_rows: topic.to_arrow(**options, bad_rows=how, threads=threads), threads)
            for threads in THREADS
        )
        assert others == [first, first]
        assert "offset 9000" in first[0] if bad_rows == "fail" else len(first[0]) == COUNT + 2


@pytest.mark.long
def test_unselected_fields_change_no_value(broker: Any, filled: Any) -> None:
    topic = Topic(filled[0], broker)
    options = filled[1] | {"bad_rows": "column"}
    whole = topic.to_arrow(**options)
    for name in ("n", "text", "xs"):
        assert topic.to_arrow(**options, columns=[name]).select([name, "__value_raw"]) == whole.select(
            [name, "__value_raw"]
        )


@pytest.mark.long
def test_queries_and_exports(broker: Any, filled: Any, tmp_path: Path) -> None:
    topic = filled[0]
    options = filled[1] | {"bad_rows": "column"}
    expected = (
        Topic(topic, broker)
        .to_arrow(**options, include_metadata=True, threads=1)
        .select(["n", "xs", "__offset"])
        .to_pylist()
    )
    for threads in THREADS:
        result = headwater.sql(f"SELECT n, xs, __offset FROM {topic}", broker, **options, threads=threads)
        headwater.export(topic, broker, folder := tmp_path / str(threads), **options, threads=threads, progress=False)
        assert (
            result.to_arrow_table().to_pylist() == pq.read_table(folder, columns=result.columns).to_pylist() == expected
        )
    # The table does not store the option.
    assert headwater.export(topic, broker, folder, threads=3, progress=False).records == 0


@pytest.mark.long
@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_sent_records(broker: Any, value_format: str) -> None:
    table = pa.Table.from_pylist(list(map(row, range(COUNT))))
    sent = []
    with headwater.Producer(broker) as producer:
        for threads in THREADS:
            headwater.Admin(broker).create_topic(topic := f"sent-{value_format}-{threads}", partitions=3)
            producer.send_arrow(topic, table, key="text", value_format=value_format, threads=threads)
            producer.flush()
            sent.append(Topic(topic, broker).to_arrow(columns=["__key", "__partition", "__fields"]))
    assert sent[0] == sent[1] == sent[2]
    assert len(sent[0]) == COUNT


@pytest.mark.parametrize("threads", [0, -1, 257, "2", 1.5])
def test_an_invalid_number(broker: Any, topic: str, threads: Any, tmp_path: Path) -> None:
    for call in (
        lambda: headwater.scan(topic, broker, threads=threads),
        lambda: headwater.sql(f'FROM "{topic}"', broker, threads=threads),
        lambda: headwater.export(topic, broker, tmp_path, threads=threads),
        lambda: headwater.Producer(broker).send_arrow(topic, pa.table({"a": [1]}), threads=threads),
    ):
        with pytest.raises(MisuseError, match=r"threads.*expects a number from 1 to 256"):
            call()


@pytest.mark.parametrize("filled", ["json"], indirect=True)
@pytest.mark.linux("the context switches of a thread")
def test_a_scan_needs_the_gil_only_at_its_ends(broker: Any, filled: Any) -> None:
    """Another thread keeps the GIL as long as it may, and counts how often it has to give it up."""
    import resource

    is_done = threading.Event()
    switches = 0

    def spin() -> None:
        nonlocal switches
        while not is_done.is_set():
            before = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
            sum(range(1000))
            switches += resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw > before

    scan = headwater.scan(
        "json", broker, value_format="json", value_schema="text string", bad_rows="column", batch_size=24
    )
    (busy := threading.Thread(target=spin)).start()
    table = pa.table(scan)
    is_done.set()
    busy.join()
    assert table["text"].num_chunks >= 1000 > 10 * switches


@pytest.mark.long
@pytest.mark.parametrize("filled", ["json"], indirect=True)
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_child_has_its_own_threads(broker: Any, filled: Any) -> None:
    program = f"""
import os, headwater, pyarrow as pa
scan = lambda: headwater.scan("json", "{broker.bootstrap_servers}", value_format="json", bad_rows="column", threads=2)
running = pa.RecordBatchReader.from_stream(scan())
begun = sum(len(running.read_next_batch()) for _ in range(3))
if not os.fork():
    print(len(pa.table(scan())), flush=True)
    del running
    os._exit(0)
print(os.wait()[1], begun + len(running.read_all()))
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=True)
    assert done.stdout.split() == [str(COUNT + 2), "0", str(COUNT + 2)]
