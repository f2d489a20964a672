"""The REST API of a node. The slow tests run it as `headwater console` in front of Apache Kafka."""

from __future__ import annotations

import io
import json
import random
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from support.apache_kafka import Kafka
from support.rest import Rest, console
from support.server import HEADWATER, QUICK_GROUPS, Server
from support.waiting import until

V2_JSON = {"Content-Type": "application/vnd.kafka.json.v2+json"}
V2_BINARY = {"Content-Type": "application/vnd.kafka.binary.v2+json"}
HOUR_AGO = int(time.time() * 1000) - 3_600_000


@pytest.fixture(scope="module", params=["headwater", pytest.param("kafka", marks=pytest.mark.slow)])
def rest(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rest]:
    data = tmp_path_factory.mktemp("data")
    if request.param == "headwater":
        with Server(data, *(f"{name}={value}" for name, value in QUICK_GROUPS.items())) as server:
            yield Rest(server.http_url)
        return
    kafka = Kafka(data, 1)
    try:
        with console("-b", kafka.start()) as (url, _):
            yield Rest(url)
    finally:
        kafka.run("stop")


@pytest.fixture(scope="module")
def address(rest: Rest) -> str:
    return rest.get("session")["bootstrap_servers"]


def stored(address: str, topic: str) -> list[Any]:
    table = pa.table(headwater.scan(topic, address, value_format="bytes", columns=["key", "value"]))
    return [(row["key"], row["value"]) for row in table.to_pylist()]


def test_records_keep_their_bytes_when_they_are_read_and_sent_again(rest: Rest, address: str) -> None:
    topic = rest.topic()
    copy = rest.topic()
    binary = {"key_base64": "/w==", "value_base64": "AP8=", "headers": [{"key": "a"}, {"key": "a", "value": "é"}]}
    offsets = rest.produce(topic, "text", {"key": "", "value": None}, {"value": {"n": 2**70}}, binary)
    assert [one["offset"] for one in offsets] == [0, 1, 2, 3]
    expected = [(None, b"text"), (b"", None), (None, b'{"n": %d}' % 2**70), (b"\xff", b"\0\xff")]
    assert stored(address, topic) == expected
    rest.produce(copy, *rest.records(topic))
    assert [record | {"topic": topic} for record in rest.records(copy)] == rest.records(topic)


def test_rest_proxy_v2(rest: Rest, address: str) -> None:
    answer = rest.call("POST", "/topics/v2", {"records": [{"key": "k", "value": {"a": [1, " é"]}}]}, headers=V2_JSON)
    offsets = [{"partition": 0, "offset": 0, "error_code": None, "error": None}]
    assert answer == {"offsets": offsets, "key_schema_id": None, "value_schema_id": None}
    rest.call("POST", "/topics/v2/partitions/0", {"records": [{"value": "/w=="}, {"key": "aw=="}]}, headers=V2_BINARY)
    assert stored(address, "v2") == [(b'"k"', '{"a":[1," é"]}'.encode()), (None, b"\xff"), (b"k", None)]

    [node] = rest.get("/brokers")["brokers"]
    partition = {"partition": 0, "leader": node, "replicas": [{"broker": node, "leader": True, "in_sync": True}]}
    assert "v2" in rest.get("/topics/")
    assert rest.get("/topics/v2")["configs"]["cleanup.policy"] == "delete"
    assert rest.get("/topics/v2/partitions") == [rest.get("/topics/v2/partitions/0")] == [partition]
    assert rest.get("/topics/v2/partitions/0/offsets") == {"beginning_offset": 0, "end_offset": 3}
    assert rest.fails(404, "GET", "/topics/missing")["error_code"] == 40401
    assert rest.fails(404, "GET", "/topics/v2/partitions/1")["error_code"] == 40402
    rest.fails(422, "POST", "/topics/v2", {"records": [{"value": "%"}]}, headers=V2_BINARY)
    rest.fails(415, "POST", "/topics/v2", {"records": [{"value": "aw=="}]})


def test_a_bad_request_writes_nothing(rest: Rest) -> None:
    topic = rest.topic()
    path = f"topics/{topic}/records"
    good = {"value": "good"}
    assert "record 1" in rest.fails(422, "POST", path, {"records": [good, {"valeu": 1}]})["message"]
    rest.fails(404, "POST", path, {"records": [good, {"value": 1, "partition": 1}]})
    rest.fails(422, "POST", path, {"records": [good] * 100_001})
    rest.fails(413, "POST", path, {"records": [good, {"value": "x" * 20_000_000}]})
    rest.fails(400, "POST", path, data="{", headers={"Content-Type": "application/json"})
    rest.fails(415, "POST", path, data='{"records":[{"value":1}]}', headers={"Content-Type": "text/plain"})
    rest.fails(404, "POST", "topics/missing/records", {"records": [good]})
    rest.fails(400, "POST", path + "?dry_run=true", {"records": [good]})
    rest.fails(405, "PUT", path)
    assert "ofset" in rest.fails(400, "GET", path + "?ofset=1")["message"]
    assert rest.values(topic) == []


def test_a_partial_failure_shows_which_records_are_stored(rest: Rest) -> None:
    topic = rest.topic(configs={"max.message.bytes": 1000})
    error = rest.fails(413, "POST", f"topics/{topic}/records", {"records": [{"value": "a"}, {"value": "x" * 2000}]})
    assert [(one["offset"], one["error"]) for one in error["offsets"]] == [(0, None), (None, "MESSAGE_TOO_LARGE")]
    assert rest.values(topic) == ["a"]


def test_each_request_with_expired_records_gets_a_warning(rest: Rest) -> None:
    def write(topic: str, *days_ago: int) -> Any:
        records = [{"value": "a", "timestamp": int(time.time() - days * 86_400) * 1000} for days in days_ago]
        return rest.call("POST", f"topics/{topic}/records", {"records": [*records, {"value": "a", "timestamp": None}]})

    weekly = rest.topic(configs={"retention.ms": 7 * 86_400_000})
    for _ in range(2):
        (warning,) = write(weekly, 0, 30)["warnings"]
        assert "have timestamps from 30 days ago, and the topic only keeps records for 7 days" in warning
    assert "warnings" not in write(weekly, 6)
    assert "warnings" not in write(rest.topic(configs={"retention.ms": -1}), 30)


def test_an_invalid_record_does_not_fail_other_requests(rest: Rest) -> None:
    topic = rest.topic(2, configs={"cleanup.policy": "compact"})

    def status(number: int) -> int:
        records = [{"key": number if number % 4 or at else None, "value": number, "partition": at} for at in (0, 1)]
        return rest.send("POST", f"topics/{topic}/records", {"records": records}).status_code

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(status, range(64))) == [400, 200, 200, 200] * 16
    assert sorted(map(int, rest.values(topic, partitions=1))) == list(range(64))
    assert sorted(map(int, rest.values(topic, partitions=0))) == [number for number in range(64) if number % 4]


def test_writes_follow_changes_of_the_topic(rest: Rest, address: str) -> None:
    topic = rest.topic()
    other = rest.topic()
    rest.produce(topic, "a")
    with headwater.Admin(address) as admin:
        admin.create_partitions(topic, 2)
        until(lambda: len(admin.describe_topic(topic).partitions) == 2, "the new partition")
        assert rest.produce(topic, {"value": "b", "partition": 1})[0]["partition"] == 1
        admin.delete_topics(topic)
        until(lambda: topic not in admin.list_topics(), "the deletion")
        # This refreshes the metadata of all topics of the shared producer.
        rest.produce(other, "c")
        rest.fails(404, "POST", f"topics/{topic}/records", {"records": [{"value": "d"}]})
        assert topic not in admin.list_topics()


@pytest.fixture(scope="module")
def shuffled(rest: Rest, address: str) -> tuple[str, dict[int, list[str]]]:
    """A topic with unordered timestamps, aborted transactions, and more bytes than a fetch or a page holds."""
    topic = rest.topic(4)
    draw = random.Random(1)
    committed = {0: [], 1: [], 2: []}
    with headwater.Producer(address, transactional_id=topic) as producer:
        producer.init_transactions()
        for number in range(8):
            producer.begin_transaction()
            for index in range(25):
                partition = draw.randrange(3)
                key = f"{number}-{index}"
                value = "x" * draw.choice([1, 9, 200_000])
                producer.produce(topic, value, key=key, partition=partition, timestamp=HOUR_AGO + draw.randrange(50))
                committed[partition] += [key] if number % 4 != 2 else []
            producer.flush()
            (producer.abort_transaction if number % 4 == 2 else producer.commit_transaction)()
    until(lambda: not rest.get(f"topics/{topic}/records", start="latest")["warnings"], "the markers")
    return topic, committed


@pytest.mark.long
@pytest.mark.parametrize("order", ["oldest", "newest"])
@pytest.mark.parametrize(("limit", "search"), [(40, ""), (10_000, ""), (2, "-7")])
def test_pages_have_each_record_once(rest: Rest, shuffled: Any, order: str, limit: int, search: str) -> None:
    topic, committed = shuffled
    records = rest.records(topic, order=order, limit=limit, search=search, search_in="key")
    for partition, keys in committed.items():
        found = [record["key"] for record in records if record["partition"] == partition]
        assert found[:: 1 if order == "oldest" else -1] == [key for key in keys if search in key]


def test_reading_by_time_offset_and_text(rest: Rest, address: str) -> None:
    topic = rest.topic(2)
    records = [{"value": value, "partition": n % 2, "timestamp": HOUR_AGO + n} for n, value in enumerate("abcdéf")]
    rest.produce(topic, *records[:5], records[5] | {"key": ".*", "headers": {"trace": "É"}})

    def read(**parameters: Any) -> str:
        return "".join(rest.values(topic, **parameters))

    assert (read(limit=1), read(order="newest", limit=4)) == ("abcdéf", "fédcba")
    assert read(start=f"@{HOUR_AGO + 1}", end=f"@{HOUR_AGO + 4}") == "bcd"
    assert (read(start="2"), read(start="0:3"), read(partitions="0"), read(start="2999-01-01")) == (
        "éf",
        "bdf",
        "acé",
        "",
    )
    assert (read(search="É"), read(search="é", search_in="headers"), read(search=".*")) == ("éf", "f", "f")

    with headwater.Admin(address) as admin:
        admin.delete_records({(topic, 0): 2})
    for start in ("0:1", "1:4", "4"):
        assert rest.fails(409, "GET", f"topics/{topic}/records?start={start}")["code"] == "OFFSET_OUT_OF_RANGE"
    assert "deleted" in rest.get(f"topics/{topic}/records", start=0)["warnings"][0]


@pytest.mark.parametrize("partitions", [2, 70])
def test_a_tail_continues_after_its_last_id(rest: Rest, partitions: int) -> None:
    topic = rest.topic(partitions)
    rest.produce(topic, "old")
    events = rest.tail(topic, limit=2)
    assert next(events)["event"] == "start"
    rest.produce(topic, *({"value": f"line\n{n}", "partition": 1} for n in range(4)))
    first, second, end = events
    assert (first["data"]["value"], second["data"]["value"], end["event"]) == ("line\n0", "line\n1", "end")
    events = rest.tail(topic, last_id=second["id"])
    assert [event["data"]["value"] for event in islice(events, 1, 3)] == ["line\n2", "line\n3"]


@pytest.mark.long
def test_a_tail_reads_new_partitions_and_reports_a_deletion(rest: Rest) -> None:
    topic = rest.topic()
    events = rest.tail(topic, search="new")
    next(events)
    rest.call("PATCH", f"topics/{topic}", {"partitions": 2})
    until(lambda: len(rest.get(f"topics/{topic}")["partitions"]) == 2, "the new partition")
    rest.produce(topic, "other", {"value": "new", "partition": 1})
    assert next(events)["data"]["value"] == "new"
    rest.call("DELETE", f"topics/{topic}")
    assert [(event["event"], event["data"]["status"]) for event in events] == [("failure", 404)]


def test_downloads_equal_a_scan(rest: Rest, address: str, shuffled: Any) -> None:
    topic, _ = shuffled
    expected = pa.table(headwater.scan(topic, address, value_format="bytes"))
    assert pa.ipc.open_stream(rest.send("GET", f"topics/{topic}/records.arrow").content).read_all() == expected
    parquet = pq.read_table(pa.BufferReader(rest.send("GET", f"topics/{topic}/records.parquet").content))
    assert parquet.to_pylist() == expected.to_pylist()


def test_fields_keep_their_names_in_downloads(rest: Rest) -> None:
    topic = rest.topic()
    row = {"offset": "far", "value": 1.5, "id": 1, "ID": 2}
    rest.produce(topic, {"value": row})
    path = f"topics/{topic}/records"
    query = "value_format=json&columns=__fields"
    assert rest.send("GET", f"{path}.jsonl?{query}").json() == row
    parquet = pq.read_table(pa.BufferReader(rest.send("GET", f"{path}.parquet?{query}").content))
    assert parquet.to_pylist() == [{"offset": "far", "value": 1.5, "id_1": 1, "ID_2": 2}]


def test_text_downloads(rest: Rest) -> None:
    topic = rest.topic()
    rows = [{"n": 1, "text": 'a,"b"\nc', "tags": ["x"]}, {"n": 2, "text": None, "tags": []}]
    rest.produce(topic, *({"value": row, "headers": {"h": "é"}, "timestamp": HOUR_AGO} for row in rows))
    path = f"topics/{topic}/records"
    frame = pd.read_csv(f"{rest.url}/api/v1/{path}.csv?value_schema=infer", parse_dates=["__timestamp"])
    assert (frame.text[0], frame.tags[0], frame["__headers"][0]) == (
        rows[0]["text"],
        '["x"]',
        '[{"key":"h","value":"é"}]',
    )
    assert frame["__timestamp"][0] == pd.Timestamp(HOUR_AGO, unit="ms", tz="UTC")
    lines = rest.send("GET", f"{path}.jsonl?value_schema=infer&columns=__fields").content
    assert pl.read_ndjson(io.BytesIO(lines)).to_dicts() == rows
    assert rest.send("GET", f"{path}.csv?start=latest&columns=key,offset").text == "key,offset\n"

    rest.produce(topic, {"value_base64": "/w=="})
    assert "base64" in rest.fails(422, "GET", f"{path}.csv")["hint"]
    assert rest.send("GET", f"{path}.csv?encoding=base64&start=2&columns=value").text == "value\n/w==\n"
    assert "not valid JSON" in rest.send("GET", f"{path}.arrow?value_schema=infer").headers["Headwater-Warning"]
    rest.fails(422, "GET", f"{path}.arrow?value_schema=n long")
    rest.fails(409, "GET", f"{path}.arrow?start=9")


def test_a_download_that_fails_late_does_not_look_complete(rest: Rest) -> None:
    topic = rest.topic(2)
    rest.produce(topic, {"value": "a", "partition": 0}, {"value_base64": "/w==", "partition": 1})
    with pytest.raises((requests.exceptions.ChunkedEncodingError, requests.ConnectionError)):
        rest.send("GET", f"topics/{topic}/records.csv")


def test_a_download_can_report_its_end(rest: Rest) -> None:
    topic = rest.topic(2)
    rest.produce(topic, {"value": "a", "partition": 0}, {"value_base64": "/w==", "partition": 1})

    def download(query: str) -> tuple[str, Any]:
        file, _, report = rest.send("GET", f"topics/{topic}/records.csv?report=true&{query}").text.rpartition("\n")
        return file, json.loads(report)

    assert download("columns=value&search=a") == ("value\na\n", {"warnings": [], "error": None})
    assert download("columns=value")[1]["error"]["code"] == "NOT_TEXT"


def test_pages_tails_and_downloads_compare_the_time_of_each_record(rest: Rest) -> None:
    topic = rest.topic()
    rest.produce(topic, *({"value": str(n), "timestamp": HOUR_AGO + n} for n in (0, 5, 9, 1, 6, 2, 7, 8)))
    times = {"start": f"@{HOUR_AGO + 5}", "end": f"@{HOUR_AGO + 8}"}
    assert rest.values(topic, limit=1, **times) == ["5", "6", "7"]
    assert rest.values(topic, limit=1, order="newest", **times) == ["7", "6", "5"]
    assert rest.send("GET", f"topics/{topic}/records.csv?columns=value", params=times).text == "value\n5\n6\n7\n"
    *events, end = rest.tail(topic, start=times["start"], limit=2)
    events += list(rest.tail(topic, end["id"], limit=1))[1:2]
    assert [event["data"]["value"] for event in events[1:]] == ["5", "9", "6"]


def test_a_reset_to_a_time_passes_markers_and_aborted_records(rest: Rest, address: str) -> None:
    def reset(minute: int) -> int:
        body = {"topic": topic, "to": f"@{HOUR_AGO + minute * 60_000}", "preview": True}
        return rest.call("POST", "groups/by-time/reset", body)["offsets"][0]["offset"]

    def send(*minutes: int) -> list[int]:
        sent = [producer.send(topic, "", timestamp=HOUR_AGO + minute * 60_000) for minute in minutes]
        return [one.result().offset for one in sent]

    topic = rest.topic()
    offsets = []
    with headwater.Producer(address, transactional_id=topic, transaction_timeout_ms=600_000) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        send(40)
        producer.abort_transaction()
        for first in (0, 10, 20):
            with producer.transaction():
                offsets += send(*range(first, first + 10))
        until(lambda: not rest.get(f"topics/{topic}/records", start="latest")["warnings"], "the markers")
        assert [reset(minute) for minute in (0, 10, 25, 30)] == [offsets[0], offsets[10], offsets[25], offsets[29] + 2]
        command = [*HEADWATER, "group", "reset", "by-time", "--topic", topic, "-b", address, "--dry-run", "--json"]
        output = subprocess.check_output([*command, "--to", f"@{HOUR_AGO + 25 * 60_000}"])
        assert json.loads(output)["offsets"][0]["offset"] == offsets[25]
        with producer.transaction():
            assert send(30, 31)[1] == reset(31)


def test_topics_and_settings(rest: Rest) -> None:
    topic = rest.topic(2, configs={"retention.ms": 10**10})
    rest.produce(topic, "a", "b", "c")
    rest.fails(409, "POST", "topics", {"name": topic})
    [listed] = [one for one in rest.get("topics")["topics"] if one["name"] == topic]
    assert (listed["partitions"], listed["records"], listed["leaderless"]) == (2, 3, 0)
    assert 0 < listed["bytes"] == sum(partition["bytes"] for partition in rest.get(f"topics/{topic}")["partitions"])

    def set_at(path: str, source: str) -> dict[str, str]:
        return {one["name"]: one["value"] for one in rest.get(f"{path}/configs")["configs"] if one["source"] == source}

    assert set_at(f"topics/{topic}", "topic") == {"retention.ms": "10000000000"}
    rest.call("PATCH", f"topics/{topic}/configs", {"retention.ms": None, "retention.bytes": "5000"})
    until(lambda: set_at(f"topics/{topic}", "topic") == {"retention.bytes": "5000"}, "the new settings")
    rest.fails(400, "PATCH", f"topics/{topic}/configs", {"retention.ms": "soon"})
    rest.fails(400, "PATCH", f"topics/{topic}/configs", {"retenton.ms": None})
    rest.call("PATCH", "nodes/default/configs", {"log.retention.bytes": 10**12})
    until(lambda: "log.retention.bytes" in set_at("nodes/default", "cluster"), "the new default")


def test_reading_committing_and_resetting_as_a_group(rest: Rest, address: str) -> None:
    topic = rest.topic()
    path = "groups/a%2Fb%20%3F"
    rest.produce(topic, *({"value": value, "timestamp": HOUR_AGO + n} for n, value in enumerate("abc")))
    until(lambda: rest.send("GET", path).status_code == 404, "a coordinator")
    page = rest.get(f"topics/{topic}/records", group="a/b ?", limit=2)
    rest.call("POST", f"{path}/reset", {"topic": topic, "to": page["next"]})
    assert rest.values(topic, group="a/b ?") == ["c"]
    group = rest.get(path)
    assert group["lag"] == 1
    assert 3599 < group["lag_seconds"] <= time.time() - HOUR_AGO / 1000

    preview = rest.call("POST", f"{path}/reset", {"topic": topic, "to": f"@{HOUR_AGO + 1}", "preview": True})
    assert preview["offsets"] == [{"topic": topic, "partition": 0, "previous": 2, "offset": 1, "end_offset": 3}]
    assert rest.get(f"{path}/offsets")["offsets"][0]["offset"] == 2
    offsets = {"offsets": [{"topic": topic, "partition": 0, "offset": 1, "metadata": "note"}]}
    rest.call("POST", f"{path}/offsets", offsets)
    assert rest.get(f"{path}/offsets") == offsets
    escaped = path.replace("%", "~")
    assert rest.call("GET", f"{escaped}/offsets", headers={"Headwater-Path-Escape": "~"}) == offsets
    rest.fails(404, "GET", escaped)
    assert "must be `~`" in rest.send("GET", escaped, headers={"Headwater-Path-Escape": "!"}).text

    with headwater.Consumer(address, topic, group="a/b ?") as consumer:
        assert consumer.poll(timeout=60)[0].value == b"b"
        assert rest.get(path)["members"][0]["assignment"] == [{"topic": topic, "partition": 0}]
        rest.fails(409, "POST", f"{path}/offsets", offsets)
        rest.fails(409, "DELETE", path)
    rest.fails(400, "DELETE", "topics/__consumer_offsets")
    rest.call("DELETE", path)
    assert "a/b ?" not in [group["id"] for group in rest.get("groups")["groups"]]


def test_an_open_transaction(rest: Rest, address: str) -> None:
    topic = rest.topic()
    with headwater.Producer(address, transactional_id="open") as producer, producer.transaction():
        producer.produce(topic, "a")
        producer.flush()
        [transaction] = rest.get("transactions")["transactions"]
        assert (transaction["id"], transaction["partitions"]) == ("open", [{"topic": topic, "partition": 0}])
        page = rest.get(f"topics/{topic}/records")
        assert (page["records"], page["next"]) == ([], f"0:0@{page['topic_id']}")
        assert "open transaction" in page["warnings"][0]
        assert rest.values(topic, isolation_level="read_uncommitted") == ["a"]


def test_downloads_have_the_warnings_of_decoding(rest: Rest) -> None:
    topic = rest.topic(2)
    values = [{"name": "a"}, {"at": "2026-01-01T00:00:00.123456789Z"}]
    rest.produce(topic, *({"partition": index, "value": value} for index, value in enumerate(values)))
    path = f"/api/v1/topics/{topic}/records.csv?value_schema=nmae+string,at+timestamp"
    with rest.connect() as connection, connection.makefile() as answer:
        connection.sendall(
            f"GET {path} HTTP/1.1\r\nHost: localhost\r\nTE: trailers\r\nConnection: close\r\n\r\n".encode()
        )
        head, _, body = answer.read().partition("\n\n")
    assert "did you mean `name`?" in head
    assert "`at` lose digits" in body.rpartition("\n0\n")[2]
