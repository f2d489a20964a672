"""Positions, durations, settings, bad records and hints mean the same in Python, on the command line and in REST."""

from __future__ import annotations

import json
import pickle
import subprocess
from datetime import timedelta
from types import MappingProxyType
from typing import Any

import headwater
import pyarrow as pa
import pytest
import requests
from headwater._arguments.durations import seconds
from headwater._clients.read_options import ReadOptions
from headwater._headwater import Plan
from headwater._process.commands import as_flag
from support.server import HEADWATER

pytestmark = pytest.mark.strict_warnings


def command(broker: headwater.Broker, *arguments: str) -> subprocess.CompletedProcess[str]:
    line = [*HEADWATER, *arguments, "-b", str(broker.bootstrap_servers)]
    return subprocess.run(line, capture_output=True, text=True, check=False)


def get(broker: headwater.Broker, topic: str, path: str = "records", **parameters: Any) -> requests.Response:
    return requests.get(f"{broker.console().rstrip('/')}/api/v1/topics/{topic}/{path}", parameters, timeout=120)


def fill(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, list("abcde"), partition=0, timestamps=range(1000, 1005))
        producer.produce_many(topic, list("xy"), partition=1, timestamps=[1000, 1004])


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "end", "expected"),
    [
        ("earliest", "latest", "bcdexy"),
        ("latest", "latest", ""),
        ("earliest", "earliest", ""),
        (-3, "latest", "cdexy"),
        (-100, -1, "bcdx"),
        (1, 3, "bcy"),
        ("0:3,1:1", "latest", "dey"),
        ("@1002", "1970-01-01T00:00:01.004Z", "cd"),
    ],
)
def test_positions(broker: headwater.Broker, topic: str, start: int | str, end: int | str, expected: str) -> None:
    fill(broker, topic)
    headwater.Admin(broker).delete_records({(topic, 0): 1})
    scanned = pa.table(headwater.scan(topic, broker, start=start, end=end))
    assert "".join(scanned["value"].to_pylist()) == expected
    offsets = Plan(topic, broker, ReadOptions(start=start)).start_offsets
    assert headwater.scan(topic, broker, start=offsets, end=end).count() == len(expected)
    consumed = command(broker, "consume", topic, "--start", str(start), "--end", str(end))
    assert (sorted(consumed.stdout.split()), consumed.stderr) == (list(expected), "")
    page = get(broker, topic, start=start, end=end).json()
    assert sorted(record["value"] for record in page["records"]) == list(expected)
    assert get(broker, topic, "records.csv", start=start, end=end, columns="value").text.split() == ["value", *expected]


def test_offsets_notice_a_recreated_topic_that_holds_them(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic)
    offsets = pickle.loads(pickle.dumps(headwater.scan(topic, broker).end_offsets)).copy()
    assert offsets == {0: 5, 1: 2, 2: 0}
    assert get(broker, topic).json()["next"] == f"0:5,1:2,2:0@{offsets.topic_id}"
    assert headwater.scan(topic, broker, start=offsets.text).count() == 0
    admin = headwater.Admin(broker)
    admin.delete_topics(topic)
    admin.create_topic(topic, partitions=3, topic_config={"retention.ms": -1})
    fill(broker, topic)
    for start in (offsets, offsets.text, (offsets, "@0")):
        with pytest.raises(headwater.errors.OffsetError, match="was recreated") as caught:
            headwater.scan(topic, broker, start=start).count()
    assert caught.value.describe(as_flag).endswith("\nhint: `--on-data-loss recreated` accepts this loss")
    with pytest.warns(RuntimeWarning, match="was recreated"):
        assert headwater.scan(topic, broker, start=offsets, on_data_loss="warn").count() == 7
    for path in ("records", "records.csv", "tail"):
        assert get(broker, topic, path, start=offsets.text).json()["message"] == caught.value.message
    consume = ("consume", topic, "--start", offsets.text)
    assert command(broker, *consume).stderr.startswith(f"error: {caught.value.message}\nhint: ")
    assert len(command(broker, *consume, "--on-data-loss", "warn").stdout.split()) == 7


def test_a_number_is_never_a_time(broker: headwater.Broker, topic: str) -> None:
    numbers: list[Any] = [17, "17", "20130701"]
    for number in numbers:
        with pytest.raises(headwater.errors.MisuseError, match="@MILLISECONDS"):
            headwater.Admin(broker).list_offsets([(topic, 0)], at=number)


def test_durations(broker: headwater.Broker, topic: str) -> None:
    valid: list[Any] = [5400, 5400.0, "5400", "90m", "1h30m", "1.5h", "5400000ms", timedelta(minutes=90)]
    assert {seconds("wait", duration) for duration in valid} == {5400}
    assert seconds("wait", "7d") == 604_800
    with headwater.Consumer(broker, topic) as consumer:
        assert consumer.poll(timeout="1ms") == consumer.poll(timeout=timedelta(0)) == []
        invalid: list[Any] = [-1, "-1s", float("nan"), "nan", float("inf"), True, "", "soon", "1mo", timedelta(-1)]
        for duration in invalid:
            with pytest.raises(headwater.errors.MisuseError, match="`timeout` expects") as caught:
                consumer.poll(timeout=duration)
            assert caught.value.arguments == {"timeout": None}
            assert get(broker, topic, "tail", duration=duration).status_code == 400
    assert "event: end" in get(broker, topic, "tail", duration="1ms").text


def test_every_client_takes_config(broker: headwater.Broker, topic: str) -> None:
    for client in (headwater.Producer, headwater.Consumer, headwater.Admin):
        config = MappingProxyType({"request.timeout.ms": "soon"})
        with pytest.raises(headwater.errors.ConfigError, match="soon"):
            client(broker, config=config)
        client(broker, config=config, request_timeout_ms=20_000).close()
    shared = headwater.Topic(topic, broker, config={"compression_type": "zstd", "fetch.max.wait.ms": 5})
    assert (shared.count(), shared.describe().name) == (0, topic)


def test_bad_rows(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"\0\0\0\0\x09unknown")
    consume = ("consume", topic, "--value-format", "avro", "--bad-rows")
    failed = command(broker, *consume, "fail")
    kept = command(broker, *consume, "column")
    assert (failed.returncode, failed.stdout, kept.returncode, kept.stdout[5:]) == (1, "", 0, "unknown\n")
    assert "unknown schema id 9" in kept.stderr
    typed = {"value_format": "avro", "value_schema": "n long"}
    for path, options in [("records", {"decode": "true"}), ("records.csv", typed)]:
        answers = [get(broker, topic, path, bad_rows=bad_rows, **options) for bad_rows in ("fail", "column")]
        assert [answer.status_code for answer in answers] == [422, 200]
        assert all("unknown schema id 9" in answer.text for answer in answers)


@pytest.mark.long
def test_a_query_prints_json_like_other_commands(broker: headwater.Broker) -> None:
    assert json.loads(command(broker, "sql", "SELECT 1 AS n", "--json").stdout) == {"n": 1}


def test_hints_have_their_own_line(broker: headwater.Broker) -> None:
    with pytest.raises(headwater.errors.ConfigError) as caught:
        headwater.Producer(broker, config={"linger.sm": 1})
    assert (caught.value.message, caught.value.hint) == ("unknown setting linger.sm", "did you mean linger.ms?")
    assert command(broker, "produce", "t", "-X", "linger.sm=1").stderr == f"error: {caught.value}\n"
    with pytest.raises(headwater.errors.ConfigError) as caught:
        headwater.Producer(broker, linger_ms="a; b")
    assert caught.value.hint is None


@pytest.mark.long
@pytest.mark.parametrize("url", ["http://ann:hunter2@127.0.0.1:1", "ann:hunter2@host", "http://ann:hunter2,/x@host"])
def test_the_password_of_a_registry_is_never_shown(broker: headwater.Broker, topic: str, url: str) -> None:
    with headwater.Producer(broker) as producer, pytest.raises(headwater.HeadwaterError, match="registry") as caught:
        producer.send_arrow(topic, pa.table({"n": [1]}), value_format="avro", schema_registry=url)
    listed = command(broker, "schema", "list", "--schema-registry", url, "--log", "trace")
    assert "error: " in listed.stderr
    assert "hunter2" not in listed.stderr + repr(caught.value)
