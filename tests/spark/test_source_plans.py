"""Tests without a Spark session or broker: options, Java's regular expressions, planning."""

from __future__ import annotations

import json
import os
import re
import socket
from types import SimpleNamespace

import headwater
import pytest
from pyspark import TaskContext
from pyspark_headwater import DefaultSource, cluster
from pyspark_headwater.batches import _named
from pyspark_headwater.cores import executor_cores
from pyspark_headwater.errors import OptionError
from pyspark_headwater.options import ReadOptions, Use, WriteOptions
from pyspark_headwater.planning import SHARED_TASK_RECORDS, OffsetRange, Task, prorate, ranges, split, tasks
from pyspark_headwater.quick_ack import send_delayed_acks
from pyspark_headwater.subscription import Assigned, Pattern, Topics, subscription
from pyspark_headwater.zones import driver_zone, session_zone

READ = {"kafka.bootstrap.servers": "localhost:9092", "subscribe": "t"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"kafka.bootstrap.servers": ""}, "option kafka.bootstrap.servers is required, for example localhost:9092"),
        ({"assign": '{"t": [0]}'}, "exactly one of .* is expected, got subscribe and assign"),
        ({"subscribe": " , "}, 'option subscribe expects topics separated by commas, got ","'),
        ({"startingoffset": "earliest"}, "option startingoffset is unknown\nhint: did you mean startingOffsets"),
        ({"kafka.isolation_level": "read_committed"}, "did you mean kafka.isolation.level"),
        ({"kafka.securty.protocol": "SSL"}, "did you mean kafka.security.protocol"),
        ({"startingOffsets": "begin"}, 'option startingOffsets expects .*, got "begin"'),
        ({"startingOffsets": '{"t": {"0": "5"}}'}, 'option startingOffsets .* got "0": "5" for topic t'),
        ({"startingOffsets": '{"t": {"0": -3}}'}, 'got "0": -3 for topic t'),
        ({"startingOffsets": '{"t": 5}'}, "option startingOffsets expects numbers by topic and partition"),
        ({"startingOffsets": "latest"}, "option startingOffsets=latest leaves a batch nothing to read"),
        ({"startingOffsets": '{"t": {"0": -1}}'}, r"option startingOffsets: -1 \(latest\) leaves nothing of t-0"),
        ({"endingOffsets": "earliest"}, "option endingOffsets=earliest leaves a batch nothing to read"),
        ({"endingOffsets": '{"t": {"0": -2}}'}, r"option endingOffsets: -2 \(earliest\) leaves nothing of t-0"),
        (
            {"startingTimestamp": "yesterday"},
            'option startingTimestamp expects milliseconds since 1970, got "yesterday"',
        ),
        (
            {"startingTimestamp": "5", "endingTimestamp": "4"},
            r"startingTimestamp \(5\) is after endingTimestamp \(4\)",
        ),
        ({"startingOffsetsByTimestampStrategy": "first"}, 'expects error or latest, got "first"'),
        ({"minPartitions": "0"}, 'option minPartitions expects a whole number, 1 or more, got "0"'),
        ({"maxRecordsPerPartition": "1.5"}, 'option maxRecordsPerPartition .* got "1.5"'),
        (
            {"minOffsetsPerTrigger": "5", "maxOffsetsPerTrigger": "4"},
            r"minOffsetsPerTrigger \(5\) must not exceed .*\(4\)",
        ),
        ({"maxTriggerDelay": "soon"}, 'option maxTriggerDelay expects a time with a unit, .* got "soon"'),
        ({"failOnDataLoss": "no"}, 'option failOnDataLoss expects true or false, got "no"'),
        ({"timeZone": "Mars/Olympus"}, 'option timeZone expects a zone .* got "Mars/Olympus"'),
        ({"includeColumns": "type"}, "option includeColumns expects some of __topic, .*, __key_bytes, "),
        ({"includeMetadata": "true"}, "option includeMetadata needs valueFormat=json"),
        ({"valueFormat": "json", "includeMetadata": "yes"}, 'includeMetadata expects true or false, got "yes"'),
        ({"valueFormat": "json", "keySchema": "long"}, "option keySchema needs keyFormat"),
        ({"schemaRegistry.user": "a"}, "option schemaRegistry.user needs schemaRegistry.url"),
        ({"schemaRegistry.url": "http://a", "schemaRegistry.user": "a"}, "must be set together"),
        ({"schemaRegistry.pasword": "a"}, "did you mean schemaRegistry.password"),
        ({"valueFormat": "xml"}, "option valueFormat expects json"),
        ({"valueSchema": "a long"}, "option valueSchema needs valueFormat=json"),
        ({"badRows": "column"}, "option badRows needs valueFormat=json"),
        (
            {"kafka.auto.offset.reset": "latest"},
            "option kafka.auto.offset.reset is not supported\nhint: .* startingOffsets",
        ),
        ({"kafka.key.deserializer": "x"}, "option kafka.key.deserializer is not supported\nhint: keys are binary"),
        (
            {"kafka.value.deserializer": "x"},
            "option kafka.value.deserializer is not supported\nhint: values are binary",
        ),
        ({"kafka.enable.auto.commit": "true"}, "option kafka.enable.auto.commit is not supported"),
        ({"kafka.interceptor.classes": "x"}, "option kafka.interceptor.classes is not supported"),
        (
            {"kafka.isolation.level": "serial"},
            "a kafka.* option cannot be used: isolation.level expects read_uncommitted",
        ),
        ({"kafka.security.protocol": "SASL_SSL"}, "SASL needs `sasl.mechanism`"),
        ({"kafka.sasl.mechanism": "PLAIN"}, "`sasl.mechanism` is set, but `security.protocol` is not"),
        ({"kafka.ssl.truststore.locaton": "x"}, "did you mean ssl.truststore.location"),
    ],
)
def test_invalid_options_of_a_read(options: dict[str, str], message: str) -> None:
    with pytest.raises(OptionError, match=message) as error:
        ReadOptions.parse(DefaultSource(READ | options).options, Use.BATCH)
    assert "\n" not in str(error.value).replace("\nhint: ", "", 1)


@pytest.mark.parametrize("name", ["endingOffsets", "endingOffsetsByTimestamp", "endingTimestamp"])
def test_a_stream_has_no_end(name: str) -> None:
    with pytest.raises(OptionError, match=f"option {name} is for batch reads, because a stream has no end"):
        ReadOptions.parse(READ | {name: "latest"}, Use.STREAM)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"kafka.key.serializer": "x"}, "option kafka.key.serializer is not supported\nhint: cast the column key"),
        ({"kafka.value.serializer": "x"}, "option kafka.value.serializer is not supported"),
        (
            {"kafka.partitioner.class": "x"},
            "option kafka.partitioner.class is not supported\nhint: .* column partition",
        ),
        ({"kafka.transactional.id": "x"}, "option kafka.transactional.id is not supported"),
        ({"kafka.acks": "some"}, "a kafka.* option cannot be used: acks expects"),
        ({"topics": "t"}, "option topics is unknown\nhint: did you mean topic"),
    ],
)
def test_invalid_options_of_a_write(options: dict[str, str], message: str) -> None:
    with pytest.raises(OptionError, match=message):
        WriteOptions.parse(DefaultSource({"kafka.bootstrap.servers": "localhost:9092"} | options).options)


@pytest.mark.parametrize(
    "name",
    [
        *("stopGracefullyOnShutdown", "truncate", "path", "inferSchema", "maxFilesPerTrigger"),
        *("auto.offset.reset", "group.id", "bootstrap.servers", "kafka.zookeeper.connect"),
    ],
)
def test_an_option_that_spark_sql_kafka_ignores_only_warns(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    source = DefaultSource(READ | {name: "true"})
    assert ReadOptions.parse(source.options, Use.STREAM) == ReadOptions.parse(READ, Use.STREAM)
    assert capsys.readouterr().err.count(f"ignoring the unknown option {name.lower()}") == 1


def test_java_tuning_options_are_ignored() -> None:
    java = {"kafka.receive.buffer.bytes": "65536", "kafka.group.id": "g", "kafka.acks": "all", "groupIdPrefix": "p"}
    read = ReadOptions.parse(READ | java | {"kafka.fetch.max.wait.ms": "50"}, Use.BATCH)
    assert read.settings == {"fetch_max_wait_ms": "50"}
    write = WriteOptions.parse(
        {"kafka.bootstrap.servers": "b:1", "kafka.linger.ms": "7", "checkpointLocation": "/c"} | java
    )
    assert write.settings == {"linger_ms": "7", "acks": "all"}


def test_option_names_are_case_insensitive() -> None:
    assert ReadOptions.parse({"KAFKA.bootstrap.SERVERS".lower(): "b:1", "subscribe": "t"}, Use.READ).bootstrap == "b:1"


def test_subscriptions() -> None:
    assert subscription({"subscribe": " b, a ,b,"}) == Topics(("b", "a"))
    assert subscription({"assign": '{"t": [2, 0, 2], "a": [1]}'}) == Assigned((("a", 1), ("t", 0), ("t", 2)))
    for bad in ("t:0", '["t"]', '{"t": 0}', '{"t": [-1]}', '{"t": [true]}', "{}"):
        with pytest.raises(OptionError, match="option assign expects"):
            subscription({"assign": bad})


@pytest.mark.parametrize(
    ("java", "matches", "differs"),
    [
        (r"flights-.*", ["flights-", "flights-2024"], ["my-flights-1", "flights"]),
        (r"\Qa.b\E.", ["a.bc"], ["axbc", "a.b"]),
        (r"(?<year>\d{4})-(?:a|b)", ["2024-a"], ["24-a"]),
        (r"\p{Alpha}+\p{Digit}", ["ab1"], ["a1b", "1"]),
        (r"[\p{Lower}_]+\P{Alnum}", ["a_b-"], ["aB-", "ab"]),
        (r"[^]x]+", ["abc"], ["a]"]),
        (r"a++b", ["aab"], ["aac"]) if hasattr(re, "NOFLAG") else ("a+b", ["aab"], ["aac"]),
        (r"(?i)ABC\z", ["abc"], ["abcd"]),
    ],
)
def test_java_patterns(java: str, matches: list[str], differs: list[str]) -> None:
    subscribed = subscription({"subscribePattern": java})
    assert isinstance(subscribed, Pattern)
    assert all(subscribed.regex.fullmatch(name) for name in matches)
    assert not any(subscribed.regex.fullmatch(name) for name in differs)


@pytest.mark.parametrize("java", ["", "a(", "[a-z&&[^b]]", r"\p{IsLatin}", r"[\P{Lower}]"])
def test_unsupported_patterns_are_rejected(java: str) -> None:
    with pytest.raises(OptionError, match="option subscribePattern"):
        subscription({"subscribePattern": java})


def sizes(parts: list[OffsetRange]) -> list[int]:
    return [part.size for part in parts]


def test_ranges_are_split_by_count_and_size() -> None:
    unsplit = ranges({("t", 0): 0, ("t", 1): 5, ("t", 2): 7}, {("t", 0): 100, ("t", 1): 10, ("t", 2): 7})
    assert sizes(unsplit) == [100, 5]
    assert sizes(split(unsplit)) == [100, 5]
    assert sizes(split(unsplit, count_min=2)) == [100, 5]
    assert sizes(split(unsplit, count_min=5)) == [25, 25, 25, 25, 5]
    assert sizes(split(unsplit, size_max=40)) == [33, 33, 34, 5]
    assert sizes(split(unsplit, size_max=40, count_min=6)) == [20, 20, 20, 20, 20, 5]
    assert sizes(split(unsplit, count_min=1000)) == [1] * 105
    for options in ({"count_min": 7}, {"size_max": 9}, {"count_min": 50, "size_max": 3}):
        parts = split(unsplit, **options)
        covered = [(part.partition, offset) for part in parts for offset in range(part.start, part.end)]
        assert covered == [(0, offset) for offset in range(100)] + [(1, offset) for offset in range(5, 10)]


def test_small_partitions_share_a_task() -> None:
    limit = SHARED_TASK_RECORDS
    end = {("a", 0): 5, ("a", 1): limit - 5, ("b", 0): 1, ("b", 1): limit + 1, ("b", 2): limit, ("b", 3): 7}
    unsplit = ranges(dict.fromkeys(end, 0), end)
    shared = tasks(unsplit, count_min=None, size_max=None)
    assert [sizes(list(task.ranges)) for task in shared] == [[5, limit - 5], [1], [limit + 1], [limit], [7]]
    assert [part for task in shared for part in task.ranges] == unsplit
    for planned in (
        tasks(unsplit, count_min=6, size_max=None),
        tasks(unsplit, count_min=None, size_max=2 * limit),
    ):
        assert [task.ranges for task in planned] == [(part,) for part in unsplit]


def test_messages_name_only_a_few_partitions() -> None:
    parts = {number: OffsetRange("t", number, 0, 5) for number in range(500)}
    one = "t-0 from offset 0 to 5"
    two = "t-1 from offset 0 to 5"
    assert _named(Task((parts[0],))) == one
    assert _named(Task((parts[0], parts[1]))) == f"{one} and {two}"
    assert _named(Task(tuple(parts.values()))) == f"{one} and {two} and 498 more partitions of t"


def test_a_limit_is_shared_in_proportion_to_the_backlog() -> None:
    start = {("t", 0): 0, ("t", 1): 10, ("t", 2): 4}
    end = {("t", 0): 900, ("t", 1): 110, ("t", 2): 4}
    assert prorate(100, start, end) == {("t", 0): 90, ("t", 1): 20, ("t", 2): 4}
    assert prorate(5, start, end) == {("t", 0): 4, ("t", 1): 11, ("t", 2): 4}
    assert prorate(1000, start, end) == end


def test_a_long_request_timeout_extends_the_default_delivery_timeout() -> None:
    options = {"kafka.bootstrap.servers": "127.0.0.1:1", "kafka.request.timeout.ms": "300000"}
    assert WriteOptions.parse(options).settings["delivery_timeout_ms"] == "300005"
    with pytest.raises(OptionError, match=r"delivery\.timeout\.ms=1000 must be at least"):
        WriteOptions.parse(options | {"kafka.delivery.timeout.ms": "1000"})


def test_json_in_messages_is_readable() -> None:
    with pytest.raises(OptionError) as error:
        ReadOptions.parse(READ | {"startingOffsets": json.dumps({"t": {"x": 1}})}, Use.BATCH)
    assert str(error.value).endswith('such as {"topic": {"0": 17}}, got "x": 1 for topic t')


def test_an_unreachable_address_fails_quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "FIRST_REQUEST_TIMEOUT_MS", 500)
    # The timeout in the settings is longer than that of the test.
    options = {"kafka.bootstrap.servers": "127.0.0.1:1", "kafka.request.timeout.ms": "600000"}
    with pytest.raises(headwater.errors.ConnectionFailedError, match=r"cannot reach 127\.0\.0\.1:1: "):
        cluster.Cluster(ReadOptions.parse(READ | options, Use.BATCH), first=True)


@pytest.mark.skipif(not hasattr(socket, "TCP_QUICKACK"), reason="TCP_QUICKACK only exists on Linux")
def test_delayed_acknowledgements_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = []

    class RecordingSocket(socket.socket):
        def setsockopt(self, *option: int) -> None:
            calls.append((self.getpeername(), *option))
            super().setsockopt(*option)

    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as near,
        server.accept()[0] as far,
        socket.socketpair()[0],
    ):
        monkeypatch.setattr(socket, "socket", RecordingSocket)
        send_delayed_acks()
        for end in (near, far):
            assert (end.getpeername(), socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1) in calls
            end.sendall(b"still open")
        near.setblocking(True)
        calls.clear()
        socket.setdefaulttimeout(5)
        try:
            send_delayed_acks()
        finally:
            socket.setdefaulttimeout(None)
        assert (calls, near.getblocking(), os.get_blocking(near.fileno())) == ([], True, True)


def test_the_time_zone_of_a_session(monkeypatch: pytest.MonkeyPatch) -> None:
    settings: dict[str, str] = {}
    monkeypatch.setattr(TaskContext, "get", lambda: SimpleNamespace(getLocalProperty=settings.get))
    monkeypatch.setenv("TZ", ":Asia/Seoul")
    assert session_zone(driver_zone()) is None
    settings["spark.sql.execution.id"] = "0"
    assert session_zone(driver_zone()) == "Asia/Seoul"
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", "-Duser.timezone=Asia/Dhaka")
    assert session_zone(driver_zone()) == "Asia/Dhaka"
    monkeypatch.delenv("JAVA_TOOL_OPTIONS")
    settings["spark.driver.extraJavaOptions"] = "-Xmx1g -Duser.timezone=Asia/Tokyo -ea"
    assert session_zone("UTC") == "Asia/Tokyo"
    for zone, name in {"Europe/Berlin": "Europe/Berlin", "PST": "America/Los_Angeles", "GMT+5": "+05:00"}.items():
        settings["spark.sql.session.timeZone"] = zone
        assert session_zone("UTC") == name
    monkeypatch.delenv("TZ")
    assert driver_zone()


@pytest.mark.parametrize(("text", "ms"), [("250", 250), ("2min", 120_000), ("30 S", 30_000), ("1h30m", 5_400_000)])
def test_durations(text: str, ms: int) -> None:
    assert ReadOptions.parse(READ | {"maxTriggerDelay": text}, Use.STREAM).max_trigger_delay_ms == ms


@pytest.mark.parametrize(
    ("settings", "cores"),
    [
        ({"spark.master": "local"}, 1),
        ({"spark.master": "local[4,2]", "resource.executor.cores": "1"}, 4),
        ({"spark.master": "local[*]"}, os.cpu_count()),
        ({"spark.master": "yarn", "spark.executor.cores": "8"}, 8),
        ({"spark.master": "yarn", "spark.executor.cores": "8", "resource.executor.cores": "2"}, 2),
        ({}, 1),
    ],
)
def test_the_cores_of_an_executor(settings: dict[str, str], cores: int) -> None:
    assert executor_cores(settings.get) == cores
