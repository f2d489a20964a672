"""`headwater copy`, which appends a range of records to another topic."""

import heapq
import json
import random
import signal
import subprocess
import sys
import time
import uuid
from collections import defaultdict

import confluent_kafka
import headwater
import pyarrow as pa
import pytest
from headwater._copy import lake, sources, writer
from headwater.errors import CorruptRecordError, DataLossError, DataLossWarning, HeadwaterError, MisuseError
from headwater.lake._state.dead_letters import SPANS_MAX, Span, covering
from support.confluent_registry import ConfluentRegistry
from support.server import HEADWATER, QUICK_GROUPS
from support.server import headwater as command
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

DAY_MS = 86_400_000
# 2024-01-01.
OLD_MS = 19_723 * DAY_MS


@pytest.fixture(scope="module")
def other():
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


@pytest.fixture
def small_steps(monkeypatch):
    """Commits after each 10 offsets of a partition."""
    monkeypatch.setattr(sources, "_ROUND_OFFSETS", 10)
    monkeypatch.setattr(sources, "_TURN_OFFSETS_MIN", 10)
    monkeypatch.setattr(lake, "_BLOCK_BYTES", 500)
    monkeypatch.setattr(lake, "_STEP_BYTES", 2000)
    monkeypatch.setattr(writer, "_SECONDS", 0)


def new_name():
    return f"t-{uuid.uuid4().hex[:8]}"


def create(cluster, partitions, **settings):
    name = new_name()
    topic_config = {key.replace("_", "."): value for key, value in settings.items()}
    with headwater.Admin(cluster) as admin:
        admin.create_topic(name, partitions=partitions, topic_config=topic_config)
    return name


def fill(cluster, count=90, partitions=3):
    """Creates a topic with records of three days, which are out of order, and in partitions that no hash has chosen."""
    topic = create(cluster, partitions, retention_ms=-1)
    chance = random.Random(0)
    with headwater.Producer(cluster) as producer:
        for number in range(count):
            value = None if number % 10 == 9 else f'{{ "n" : {number}, "price": 1.10, "odd": {number % 2} }}'
            key = [None, b"", b"\xff\0"][number % 7] if number % 7 < 3 and number > 20 else f"k{number % 5}"
            headers = [("a", b"1"), ("a", None), ("b", b"")][: number % 4]
            timestamp = OLD_MS + chance.randrange(3 * DAY_MS)
            partition = chance.randrange(partitions)
            producer.produce(topic, value, key=key, headers=headers, partition=partition, timestamp=timestamp)
    return topic


def records(topic, cluster, columns=("key", "value", "headers", "timestamp"), **options):
    """Returns the records of each partition, in order."""
    found = defaultdict(list)
    scan = headwater.scan(topic, cluster, value_format="bytes", columns=[*columns, "partition"], **options)
    for row in scan.to_arrow().to_pylist():
        found[row.pop("partition")].append(row)
    return found


def count(topic, cluster, **options):
    return headwater.scan(topic, cluster, value_format="bytes", **options).count()


class Interrupted(Exception):
    pass


def after(records_min):
    def interrupt(progress):
        if progress.records >= records_min:
            raise Interrupted

    return interrupt


def test_records_stay_exact_and_a_finished_copy_copies_again(broker):
    topic = fill(broker)
    to = new_name()
    assert headwater.copy(topic, broker, to) == headwater.types.CopyProgress(90, 0, 90, 0)
    expected = records(topic, broker)
    assert records(to, broker) == expected
    assert headwater.copy(topic, broker, to).records == 90
    assert records(to, broker) == {at: 2 * rows for at, rows in expected.items()}


def test_a_range_and_a_filter_in_another_cluster(broker, other):
    topic = fill(broker)
    selection = {"start": "2024-01-02", "end": "2024-01-03", "filter": "odd = 1"}
    copied = headwater.copy(topic, other, topic, source=broker.bootstrap_servers, **selection).records
    assert 0 < copied < 30
    assert records(topic, other) == records(topic, broker, **selection)


def test_only_committed_records_are_copied_also_into_their_own_topic(broker, topic):
    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()
        for value, end in [("kept", producer.commit_transaction), ("aborted", producer.abort_transaction)]:
            producer.begin_transaction()
            producer.produce(topic, value, partition=1)
            producer.flush()
            end()
    assert headwater.copy(topic, broker, topic).records == 1
    assert records(topic, broker, ["value"]) == {1: [{"value": b"kept"}] * 2}


def test_an_interrupted_copy_continues_its_first_range(broker, small_steps):
    topic = fill(broker)
    to = new_name()
    expected = records(topic, broker, start=-25)
    with pytest.raises(Interrupted):
        headwater.copy(topic, broker, to, start=-25, progress=after(20))
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "later")
    assert headwater.copy(topic, broker, new_name(), start=-25).earlier_records == 0
    result = headwater.copy(topic, broker, to, start=-25)
    assert (result.earlier_records, result.records + 20) == (20, result.offsets)
    assert records(to, broker) == expected


def test_ctrl_c_completes_the_open_transaction(broker, small_steps, monkeypatch):
    topic = fill(broker)
    to = new_name()
    store = writer.checkpoints.store
    with monkeypatch.context() as patch:
        patch.setattr(writer.checkpoints, "store", lambda *args: (signal.raise_signal(signal.SIGINT), store(*args)))
        with pytest.raises(KeyboardInterrupt):
            headwater.copy(topic, broker, to)
    assert headwater.copy(topic, broker, to).earlier_records == 10
    assert records(to, broker, isolation_level="read_uncommitted") == records(topic, broker)


def test_a_second_run_takes_over_from_the_first(broker, small_steps):
    topic = fill(broker)
    to = new_name()
    with pytest.raises(HeadwaterError, match="that run continues it"):
        headwater.copy(topic, broker, to, progress=lambda _: headwater.copy(topic, broker, to))
    assert records(to, broker) == records(topic, broker)


@pytest.mark.long
@pytest.mark.unix("SIGKILL")
def test_kills_cause_no_duplicate(broker):
    topic = fill(broker, 300)
    to = new_name()
    # Dies in its third transaction, after its records and its position have reached the broker.
    program = f"""
import os, headwater
from headwater._copy import checkpoints, sources, writer
sources._ROUND_OFFSETS = sources._TURN_OFFSETS_MIN = 30
writer._SECONDS = 0
store = checkpoints.store
calls = []
def die(producer, *arguments):
    store(producer, *arguments)
    calls.append(producer.flush())
    if len(calls) == 3:
        os.kill(os.getpid(), 9)
checkpoints.store = die
headwater.copy({topic!r}, {broker.bootstrap_servers!r}, {to!r})
"""
    for _ in range(2):
        assert subprocess.run([sys.executable, "-c", program], check=False).returncode == -signal.SIGKILL
    result = json.loads(command("copy", topic, to, "-b", broker.bootstrap_servers, "--json").stdout)
    assert (result["earlier_records"], result["records"]) == (120, 180)
    assert records(to, broker) == records(topic, broker)
    assert count(to, broker, isolation_level="read_uncommitted") > 300


@pytest.mark.slow
@pytest.mark.unix("SIGKILL")
def test_a_large_copy_under_kills(broker):
    topic = create(broker, 6)
    to = create(broker, 6)
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, (f"{number:0300}" for number in range(1_000_000)), map(str, range(1_000_000)))
    arguments = ["copy", topic, to, "-b", broker.bootstrap_servers]
    with headwater.Admin(broker) as admin:
        partitions = [(to, at) for at in range(6)]
        for number in (signal.SIGKILL, signal.SIGINT, signal.SIGKILL, signal.SIGTERM):
            goal = sum(admin.list_offsets(partitions).values()) + 30_000
            with subprocess.Popen([*HEADWATER, *arguments]) as process:
                until(lambda goal=goal: sum(admin.list_offsets(partitions).values()) > goal)
                process.send_signal(number)
            assert process.returncode == (-number if number == signal.SIGKILL else 130)
    command(*arguments)
    columns = ["partition", "key", "value", "timestamp"]
    tables = [headwater.scan(name, broker, value_format="bytes", columns=columns).to_arrow() for name in (topic, to)]
    assert tables[0].equals(tables[1])


@pytest.mark.parametrize("partitioner", ["murmur2_random", "consistent_random"])
def test_keys_go_where_confluent_kafka_sends_them(broker, partitioner):
    keys = [random.Random(number).randbytes(1 + number % 20) for number in range(300)]
    topic = create(broker, 2)
    theirs, ours, copied = (create(broker, 7) for _ in range(3))
    settings = {} if partitioner == "consistent_random" else {"partitioner": partitioner}
    confluent = confluent_kafka.Producer({"bootstrap.servers": broker.bootstrap_servers} | settings)
    with headwater.Producer(broker, partitioner=partitioner) as producer:
        for key in keys:
            confluent.produce(theirs, b"", key=key)
            producer.produce(ours, b"", key=key)
            producer.produce(topic, b"", key=key)
    assert confluent.flush(60) == 0
    with pytest.raises(MisuseError, match=r"has 7 partitions and `.*` has 2"):
        headwater.copy(topic, broker, copied)
    headwater.copy(topic, broker, copied, partitioner=partitioner)

    def places(name):
        return sorted((row["key"], at) for at, rows in records(name, broker, ["key"]).items() for row in rows)

    assert places(copied) == places(ours) == places(theirs)


def test_one_partition_needs_no_partitioner_and_keeps_the_order(broker):
    topic = fill(broker)
    to = create(broker, 1)
    with pytest.raises(MisuseError, match="a key is in several partitions"):
        headwater.copy(topic, broker, to)
    with pytest.warns(RuntimeWarning, match="a key is in several partitions"):
        headwater.copy(topic, broker, to, on_unknown_order="warn")
    partitions = [rows for _, rows in sorted(records(topic, broker).items())]
    assert records(to, broker)[0] == list(heapq.merge(*partitions, key=lambda row: row["timestamp"]))


@pytest.mark.parametrize("from_lake", [False, True])
def test_a_key_in_several_partitions_keeps_its_order(broker, small_steps, monkeypatch, tmp_path, from_lake):
    monkeypatch.setattr(sources, "_AHEAD_BYTES_MIN", 1)
    monkeypatch.setattr(sources, "_AHEAD_BYTES", 1)
    topic = create(broker, 4)
    to = create(broker, 2)
    chance = random.Random(0)
    with headwater.Producer(broker) as producer:
        for number in range(120):
            partition = chance.randrange(3)
            producer.produce(topic, str(number), key=f"k{number % 6}", partition=partition, timestamp=OLD_MS + number)
    options = {"partitioner": "murmur2_random", "new_timestamps": True}
    if from_lake:
        headwater.export(topic, broker, tmp_path, value_format="bytes", progress=False)
        options["lake"] = tmp_path
    with pytest.raises(Interrupted):
        headwater.copy(topic, broker, to, progress=after(30), **options)
    assert headwater.copy(topic, broker, to, **options).records > 0
    copied = [[int(row["value"]) for row in rows] for rows in records(to, broker).values()]
    assert all(numbers == sorted(numbers) for numbers in copied)
    assert list(heapq.merge(*copied)) == list(range(120))


def test_a_late_timestamp_must_not_reverse_a_key(broker):
    topic = create(broker, 2)
    to = create(broker, 1)
    with headwater.Producer(broker) as producer:
        for key, partition, ms in [("other", 0, 100), ("a", 0, 10), ("b", 1, 40), ("other", 0, 5), ("a", 1, 50)]:
            producer.produce(topic, str(ms), key=key, partition=partition, timestamp=OLD_MS + ms)
    with pytest.raises(MisuseError, match=f"offset 1 of {topic}-1 would come before its older one at offset 1 of .*-0"):
        headwater.copy(topic, broker, to, new_timestamps=True)
    assert count(to, broker, isolation_level="read_uncommitted") == 0
    headwater.copy(topic, broker, to, new_timestamps=True, end={1: 1})
    assert [int(row["value"]) for row in records(to, broker)[0]] == [40, 100, 10, 5]


@pytest.mark.parametrize("from_lake", [False, True])
def test_a_count_from_the_end_counts_records(broker, tmp_path, from_lake):
    topic = create(broker, 3)
    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()
        for values, partition, commits in [("abc", 0, True), ("d", 0, True), ("x" * 40, 0, False), ("e", 1, True)]:
            producer.begin_transaction()
            producer.produce_many(topic, list(values), partition=partition)
            producer.flush()
            producer.commit_transaction() if commits else producer.abort_transaction()
    until(lambda: count(topic, broker) == 5)
    options = {"lake": tmp_path} if from_lake else {}
    if from_lake:
        headwater.export(topic, broker, tmp_path, value_format="bytes", progress=False)
    for bounds, expected in [({"start": -1}, b"de"), ({"start": -3, "end": -1}, b"bc")]:
        to = new_name()
        headwater.copy(topic, broker, to, **bounds, **options)
        assert b"".join(row["value"] for rows in records(to, broker).values() for row in rows) == expected


@pytest.mark.parametrize("from_lake", [False, True])
def test_a_filter_misses_no_record_silently(broker, small_steps, monkeypatch, tmp_path, from_lake):
    monkeypatch.setattr(sources, "_SAMPLE_OFFSETS", 5)
    topic = create(broker, 1)
    to = new_name()
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"city": "Oslo"}'] * 15 + ['{"city": "Oslo", "n'] + ['{"city": "Oslo"}'] * 14)
    options = {"lake": tmp_path} if from_lake else {}
    if from_lake:
        headwater.export(topic, broker, tmp_path, value_format="bytes", progress=False)
    with pytest.raises(MisuseError, match="tests the field `citty`"):
        headwater.copy(topic, broker, to, filter="citty != Rome", end=15, **options)
    with pytest.raises(CorruptRecordError, match=r"offset 15 .* not valid JSON\nhint: with `city\?`"):
        headwater.copy(topic, broker, to, filter="city = Oslo", **options)
    result = headwater.copy(topic, broker, to, filter="city? = Oslo", **options)
    assert (result.earlier_records, count(to, broker)) == (0 if from_lake else 10, 29)


@pytest.mark.parametrize("partitioner", [None, "murmur2_random", "consistent_random"])
def test_no_partition_gets_more_than_its_retention_in_bytes(broker, partitioner):
    topic = create(broker, 3)
    to = create(broker, 3, retention_bytes=20_000)
    with headwater.Producer(broker) as producer:
        for number in range(300):
            producer.produce(topic, bytes(100), key=str(number), partition=number % 3)
        for _ in range(25):
            producer.produce(topic, bytes(500), key="frequent", partition=1)
    with pytest.raises(MisuseError, match=r"may delete copied records at once.*`retention.bytes=20000`"):
        headwater.copy(topic, broker, to, partitioner=partitioner, new_timestamps=True)
    assert count(to, broker, isolation_level="read_uncommitted") == 0
    assert headwater.copy(topic, broker, to, partitioner=partitioner, end=100).records == 300


@pytest.mark.parametrize("to", ["headwater-copies", "_schemas", "__consumer_offsets", "_connect-a.position"])
def test_a_topic_with_state_is_no_target(broker, topic, to):
    with pytest.raises(MisuseError, match="holds the state"):
        headwater.copy(topic, broker, to)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"retention_ms": DAY_MS}, "would delete records from 2024-01-01T.* at once"),
        ({"message_timestamp_type": "LogAppendTime"}, "would replace the timestamps"),
    ],
)
def test_a_target_that_would_not_keep_the_timestamps_needs_new_ones(broker, settings, message):
    topic = fill(broker)
    to = create(broker, 3, **settings)
    with pytest.raises(MisuseError, match=message):
        headwater.copy(topic, broker, to)
    assert count(to, broker, isolation_level="read_uncommitted") == 0
    began_ms = int(time.time() * 1000)
    headwater.copy(topic, broker, to, new_timestamps=True)
    assert records(to, broker, ["key", "value"], start=f"@{began_ms}") == records(topic, broker, ["key", "value"])


def test_an_old_record_outside_the_preview_stops_the_copy_where_it_can_continue(broker, small_steps, monkeypatch):
    monkeypatch.setattr(sources, "_SAMPLE_OFFSETS", 5)
    topic = create(broker, 1)
    to = create(broker, 1, retention_ms=DAY_MS)
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, map(str, range(30)), timestamps=[None] * 15 + [OLD_MS] + [None] * 14)
    with pytest.raises(MisuseError, match="would delete"):
        headwater.copy(topic, broker, to)
    with headwater.Admin(broker) as admin:
        admin.alter_topic_config(to, {"retention.ms": -1})
    assert headwater.copy(topic, broker, to).records == 20
    assert records(to, broker, isolation_level="read_uncommitted") == records(topic, broker)


def test_a_record_may_be_as_large_as_the_target_allows(broker):
    topic, to = (create(broker, 1, max_message_bytes=4 << 20) for _ in range(2))
    with headwater.Producer(broker, max_request_size=4 << 20) as producer:
        producer.produce(topic, bytes(3 << 20))
    with pytest.raises(MisuseError, match=r"^the record .*\d\nhint: a copy takes that limit from its target"):
        headwater.copy(topic, broker, new_name())
    assert headwater.copy(topic, broker, to).records == 1


def test_a_schema_id_must_mean_the_same_in_the_target():
    with headwater.Broker(config=QUICK_GROUPS) as source, headwater.Broker(config=QUICK_GROUPS) as target:

        def send(cluster, topic, column):
            with headwater.Producer(cluster) as producer:
                producer.send_arrow(topic, pa.table({column: [1, 2]}), value_format="avro")

        send(source, "first", "id")
        send(source, "second", "price")
        with pytest.raises(MisuseError, match="schema id 1 of the records does not exist in the target's registry"):
            headwater.copy("first", target, "first", source=source)
        send(target, "own", "id")
        send(target, "own-too", "count")
        assert headwater.copy("first", target, "first", source=source, filter="id = 2").records == 1
        with pytest.raises(MisuseError, match="schema id 2 of the records is another schema"):
            headwater.copy("second", target, "second", source=source)
        assert count("second", target) == 0
        # As a number of 8 bytes, this is no record with the schema 2.
        with headwater.Producer(source) as producer:
            producer.produce("numbers", (2 << 24).to_bytes(8))
        assert headwater.copy("numbers", target, "numbers", source=source).records == 1


def test_an_id_that_no_registry_knows_stops_a_copy_to_another_cluster(broker, other):
    topic = create(broker, 1)
    with headwater.Producer(broker) as producer:
        producer.produce(topic, (100_001).to_bytes(5) + b"\x0e")
    with pytest.raises(MisuseError, match="schema id 100001, which neither registry knows"):
        headwater.copy(topic, other, topic, source=broker)
    assert headwater.copy(topic, other, topic, source=broker, ignore_schemas=True).records == 1
    assert headwater.copy(topic, broker, new_name()).records == 1


def test_a_schema_id_must_mean_the_same_in_the_context_of_the_target(broker, other):
    topic = create(broker, 1)
    near = new_name()
    with ConfluentRegistry(None) as registry:
        for subject, field in [("default", "degrees"), (f":.shop:{topic}", "amount"), (f":.shop:{near}", "amount")]:
            schema = {"type": "record", "name": "Event", "fields": [{"name": field, "type": "long"}]}
            registry.register(f"{subject}-value", schema)
        registry.versions[-1]["id"] = 1
        with headwater.Producer(broker) as producer:
            producer.produce(topic, (1).to_bytes(5) + b"\x0e")
        elsewhere = {"source": broker, "config": {"schema.registry.url": registry.url}, "filter": "amount = 7"}
        for cluster, options in [(broker, {}), (other, elsewhere)]:
            with pytest.raises(HeadwaterError, match="another schema"):
                headwater.copy(topic, cluster, new_name(), schema_registry=registry.url, **options)
            assert headwater.copy(topic, cluster, near, schema_registry=registry.url, **options).records == 1


@pytest.mark.parametrize(("start", "retention_ms"), [(0, -1), ("2024-01-01", -1), ("2024-01-01", 100_000 * DAY_MS)])
def test_a_range_that_is_gone_is_refused(broker, start, retention_ms):
    topic = fill(broker)
    to = new_name()
    with headwater.Admin(broker) as admin:
        admin.alter_topic_config(topic, {"retention.ms": retention_ms})
        admin.delete_records({(topic, 1): 5})
        with pytest.raises(DataLossError, match=f"{topic}-1"):
            headwater.copy(topic, broker, to, start=start)
        assert to not in admin.list_topics()
    with pytest.warns(DataLossWarning):
        assert headwater.copy(topic, broker, to, start=start, on_data_loss="warn").records == 85
    assert headwater.copy(topic, broker, to).records == 85


@pytest.mark.parametrize("origin", ["topic", "backup", "lake"])
def test_a_range_before_the_first_record_is_refused(broker, tmp_path, origin):
    topic = create(broker, 1, retention_ms=100_000 * DAY_MS)
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, map(str, range(4)), timestamps=[OLD_MS + day * DAY_MS for day in range(4)])
    with headwater.Admin(broker) as admin:
        admin.delete_records({(topic, 0): 2})
    options = {}
    if origin == "backup":
        headwater.copies.backup(broker, tmp_path, topics=topic, progress=False)
        options["source"] = tmp_path
    elif origin == "lake":
        headwater.export(topic, broker, tmp_path, value_format="bytes", start=2, progress=False)
        options["lake"] = tmp_path
    for bounds in [{"end": 2}, {"end": {0: 1}}, {"end": "2024-01-02"}, {"start": "2024-01-01", "end": "2024-01-02"}]:
        with pytest.raises(DataLossError):
            headwater.copy(topic, broker, new_name(), **bounds, **options)
    for bounds in [{"end": 3}, {"end": "2024-01-04"}, {"start": "2024-01-04"}]:
        assert headwater.copy(topic, broker, new_name(), **bounds, **options).records == 1


def test_a_backup_completes_a_copy_whose_records_have_expired(broker, small_steps, tmp_path):
    topic = fill(broker)
    to = new_name()
    expected = records(topic, broker)
    headwater.copies.backup(broker, tmp_path, topics=topic, progress=False)
    with pytest.raises(Interrupted):
        headwater.copy(topic, broker, to, progress=after(10))
    with headwater.Admin(broker) as admin:
        admin.delete_records(topic)
    with pytest.raises(DataLossError):
        headwater.copy(topic, broker, to)
    assert headwater.copy(topic, broker, to, source=tmp_path).records == 80
    assert records(to, broker) == expected


@pytest.mark.parametrize(
    "options",
    [
        {"original_values": True, "partition_by": "__timestamp"},
        {"original_values": True, "partition_by": "odd", "format": "delta"},
        {"value_format": "bytes"},
    ],
    ids=["days", "delta", "raw"],
)
def test_a_lake_returns_the_records_in_order(broker, small_steps, tmp_path, options):
    topic = fill(broker, 200)
    headwater.export(topic, broker, tmp_path, progress=False, **options)
    with headwater.Admin(broker) as admin, headwater.Producer(broker) as producer:
        exported = admin.list_offsets([(topic, at) for at in range(3)])
        producer.produce(topic, '{"n":  -1, "odd": "not a number"}', key="late", partition=0)
        producer.flush()
        selection = {"start": "2024-01-02", "end": "2024-01-03", "filter": "odd = 1"}
        expected = [records(topic, broker), records(topic, broker, **selection)]
        admin.delete_records(exported)
        whole = new_name()
        part = new_name()
        with pytest.raises(Interrupted):
            headwater.copy(topic, broker, whole, lake=tmp_path, progress=after(1))
        assert headwater.copy(topic, broker, whole, lake=tmp_path).earlier_records > 0
        admin.delete_topics(topic)
    with pytest.warns(RuntimeWarning, match="does not exist"):
        headwater.copy(topic, broker, part, lake=tmp_path, **selection)
    assert [records(whole, broker), records(part, broker)] == expected


def test_a_lake_without_original_values_is_refused(broker, tmp_path):
    topic = fill(broker)
    headwater.export(topic, broker, tmp_path, progress=False)
    with pytest.raises(MisuseError, match=r"has no column `__value`.*\n.*--original-values"):
        headwater.copy(topic, broker, new_name(), lake=tmp_path)


def test_a_range_that_a_lake_has_lost_is_refused(broker, tmp_path):
    topic = fill(broker)
    headwater.export(topic, broker, tmp_path, value_format="bytes", partition_by="timestamp", progress=False)
    next(tmp_path.glob("*2024-01-01/*.parquet")).unlink()
    with pytest.raises(DataLossError, match=r"files of the table .* are missing"):
        headwater.copy(topic, broker, new_name(), lake=tmp_path)
    result = headwater.copy(topic, broker, new_name(), lake=tmp_path, start="2024-01-02")
    assert result.records == count(topic, broker, start="2024-01-02")


def test_a_lake_with_a_filter_lacks_records(broker, tmp_path):
    topic = fill(broker)
    headwater.export(topic, broker, tmp_path, filter="n < 5", original_values=True, progress=False)
    with pytest.raises(DataLossError, match="only has the records that match `n < 5`"):
        headwater.copy(topic, broker, new_name(), lake=tmp_path)
    with pytest.warns(DataLossWarning):
        assert headwater.copy(topic, broker, new_name(), lake=tmp_path, on_data_loss="warn").records == 5


def test_a_lake_lacks_its_dead_letters(broker, topic, tmp_path):
    options = {"value_schema": "n long", "original_values": True, "dead_letters": new_name(), "progress": False}

    def export(*values):
        with headwater.Producer(broker) as producer:
            for day, value in values:
                producer.produce(topic, value, partition=0, timestamp=OLD_MS + day * DAY_MS)
        headwater.export(topic, broker, tmp_path, **options)

    def copy(**bounds):
        return headwater.copy(topic, broker, new_name(), lake=tmp_path, new_timestamps=True, **bounds).records

    export((0, '{"n": 1}'), (1, "broken"), (2, '{"n": 2}'))
    export((3, "broken"), (4, '{"n": 3}'))
    for bounds, offset in [({}, 1), ({"start": "2024-01-04"}, 3), ({"start": 3, "end": 4}, 3)]:
        with pytest.raises(DataLossError, match=f"has sent to the dead letters, such as offset {offset} "):
            copy(**bounds)
    for bounds in [{"end": 1}, {"start": "2024-01-03", "end": "2024-01-04"}, {"start": 4}]:
        assert copy(**bounds) == 1
    with pytest.warns(DataLossWarning):
        assert copy(on_data_loss="warn") == 3


def test_the_spans_of_many_dead_letters_cover_all_and_keep_the_largest_gaps():
    places = [(offset % 2, offset, offset + DAY_MS * (offset >= 500)) for offset in range(1000)]
    spans = ()
    for first in range(0, 1000, 70):
        spans = covering([*spans, *(Span.of(*place) for place in places[first : first + 70])])
    assert len(spans) == SPANS_MAX
    for at, offset, ms in places:
        assert any(s[0] == at and s.first_offset <= offset <= s.last_offset and s[3] <= ms <= s[4] for s in spans)
    assert all(span.last_ms - span.first_ms < DAY_MS for span in spans)


def test_a_lake_with_decoded_keys_returns_their_bytes_but_no_rows_from_before_the_option(broker, topic, tmp_path):
    to = new_name()
    for original_values in (False, True):
        with headwater.Producer(broker) as producer:
            producer.produce(topic, '{"n":  1}', key='{ "id": 1 }', partition=0)
        headwater.export(topic, broker, tmp_path, key_format="json", original_values=original_values, progress=False)
    with pytest.raises(MisuseError, match="rows in this range without their original values"):
        headwater.copy(topic, broker, to, lake=tmp_path)
    headwater.copy(topic, broker, to, lake=tmp_path, start={0: 1})
    assert records(to, broker) == records(topic, broker, start={0: 1})


def test_the_command_names_its_own_options(broker, other):
    topic = fill(broker)
    to = create(other, 2)
    arguments = ["copy", topic, to, "--source", broker.bootstrap_servers, "-b", other.bootstrap_servers]
    refused = command(*arguments, check=False)
    assert (refused.returncode, b"`--partitioner murmur2_random`" in refused.stderr) == (2, True)
    done = command(
        *arguments, "--partitioner", "murmur2_random", "--on-unknown-order", "fail", "--filter", "n < 1", "--start", "0"
    )
    assert (done.stdout, done.stderr.decode().strip()) == (b"", f"`{topic}` to `{to}`: copied 1 record")
