"""A small question fetches little however large the topic is, and has the same answer as a read of everything."""

from __future__ import annotations

import json
import pickle
import random
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater._scans import shortcuts
from headwater._scans.scan import source_of
from headwater._sources.pushdown import Where
from headwater._sources.source import Source
from headwater.errors import CorruptRecordError, MisuseError
from support.checkpoints import COMPACTED
from support.distance import SMALL_BATCHES
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:no type holds all values", "ignore:values that do not fit")

PARTITIONS = 4
BEGIN_MS = 1_700_000_000_000
SMALL = 2_000
LARGE = 20_000
VALUE_BYTES = 2_000
CHOSEN: dict[str, Any] = {"value_schema": "n long", "columns": ["n"]}
KEPT_FOREVER = {"retention.ms": "-1"}


def new_topic(cluster: Any, partitions: int = PARTITIONS, **config: str) -> str:
    with headwater.Admin(cluster) as admin:
        admin.create_topic(topic := uuid.uuid4().hex, partitions=partitions, topic_config=KEPT_FOREVER | config)
    return topic


def filled(cluster: Any, count: int) -> str:
    """Record `n` is `n` seconds after the beginning. One in the middle has a further field and a wider type."""
    topic = new_topic(cluster)
    text = "x" * VALUE_BYTES
    odd = {"zip": "K1A", "rare": True}
    with headwater.Producer(cluster, config=SMALL_BATCHES) as producer:
        for partition in range(PARTITIONS):
            numbers = range(partition, count, PARTITIONS)
            values = [json.dumps({"n": n, "zip": n, "text": text} | (odd if n == count // 2 else {})) for n in numbers]
            keys = [f"user-{n % 400}" for n in numbers]
            times = [BEGIN_MS + 1000 * n for n in numbers]
            producer.produce_many(topic, values, keys, partition=partition, timestamps=times)
    return topic


@pytest.fixture(scope="module")
def topics(distant: Any) -> dict[int, str]:
    return {count: filled(distant[0], count) for count in (SMALL, LARGE)}


def opened(topic: str, cluster: Any, **options: Any) -> Source:
    return source_of(headwater.scan(topic, cluster, **options))


def numbers(source: Source) -> list[int]:
    return sorted(pa.table(source)["n"].to_pylist())


def newest_rows(topic: str, address: str, count: int) -> None:
    # With a schema, the sample for the types does not count.
    assert numbers(opened(topic, address, **CHOSEN).restrict(Where(newest=10))) == [*range(count - 10, count)]


def range_with_grace(topic: str, address: str, _: int) -> None:
    bounds = {"start": f"@{BEGIN_MS + 100_000}", "end": f"@{BEGIN_MS + 200_000}"}
    assert numbers(opened(topic, address, **bounds, grace="10s")) == [*range(100, 200)]


def condition_with_grace(topic: str, address: str, _: int) -> None:
    where = Where(times=(BEGIN_MS + 100_000, BEGIN_MS + 200_000))
    assert numbers(opened(topic, address, **CHOSEN, grace=10).restrict(where)) == [*range(100, 200)]


@pytest.mark.long
@pytest.mark.parametrize("question", [newest_rows, range_with_grace, condition_with_grace])
def test_ten_times_the_records_cost_no_more_bytes(
    distant: Any, topics: dict[int, str], question: Callable[[str, str, int], None]
) -> None:
    relay = distant[1]
    fetched = []
    for count, topic in topics.items():
        relay.reset()
        question(topic, relay.address, count)
        fetched.append(relay.received_bytes)
    assert fetched[1] < min(1.2 * fetched[0], SMALL * VALUE_BYTES / 2), fetched


@pytest.mark.parametrize("current_state", [False, True])
def test_a_look_reads_a_sample_and_says_so(
    distant: Any, topics: dict[int, str], current_state: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    relay = distant[1]
    small = opened(topics[SMALL], relay.address, current_state=current_state)
    assert shortcuts.first_rows(small, 0) is small
    assert "rare" in small.columns
    assert "sample" not in capsys.readouterr().err

    relay.reset()
    columns = shortcuts.first_rows(opened(topics[LARGE], relay.address, current_state=current_state), 0).columns
    assert columns[:4] == ["n", "zip", "text", "__key"]
    assert relay.received_bytes < LARGE * VALUE_BYTES / 8
    assert "may have more fields or wider types; `headwater.infer_schema` reads all" in capsys.readouterr().err


def test_the_rows_of_a_look_fit_its_types(distant: Any, topics: dict[int, str]) -> None:
    broker = distant[0]
    topic = topics[LARGE]
    assert numbers(opened(topic, broker).look(3)) == [0, 4, 8]
    rows = pa.table(opened(topic, broker).look(LARGE // 4 + 1))
    assert (len(rows), rows["zip"].type, rows["rare"].null_count) == (LARGE // 4 + 1, pa.string(), LARGE // 4)
    assert numbers(opened(topic, broker).restrict(Where(keys=frozenset([b"user-7"]))).look(2))[:2] == [7, 407]
    assert "come from a sample" in headwater.scan(topic, broker)._repr_html_()
    assert "come from a sample" not in headwater.scan(topics[SMALL], broker)._repr_html_()


@pytest.mark.parametrize(
    ("where", "has_odd_record"),
    [
        (Where((1,)), False),
        (Where((0,)), True),
        (Where(offsets=(None, 100)), False),
        (Where(times=(BEGIN_MS + 500 * LARGE, None)), True),
        (Where(times=(BEGIN_MS + 500 * LARGE + 1, None)), False),
        (Where(keys=frozenset([b"user-7"])), False),
        (Where(keys=frozenset([b"user-0"])), True),
        (Where(newest=LARGE // 2), True),
        (Where(newest=LARGE // 2 - 1), False),
    ],
)
def test_types_come_from_the_selected_records_and_a_sample(
    distant: Any, topics: dict[int, str], where: Where, has_odd_record: bool
) -> None:
    assert "rare" in opened(topics[SMALL], distant[0]).restrict(where).columns
    whole = opened(topics[LARGE], distant[0])
    rows = pa.table(whole.restrict(where))
    assert ("rare" in rows.schema.names, rows["zip"].type == pa.string()) == (has_odd_record, has_odd_record)
    assert pa.table(whole.narrow(where=where))["zip"].type == pa.string()


@pytest.mark.parametrize("options", [{}, {"key_format": "string"}])
def test_one_key_is_fetched_once(distant: Any, topics: dict[int, str], options: dict[str, str]) -> None:
    relay = distant[1]
    relay.reset()
    part = opened(topics[LARGE], relay.address, **options).restrict(Where(keys=frozenset([b"user-7"])))
    assert numbers(part) == [*range(7, LARGE, 400)]
    assert LARGE * VALUE_BYTES < relay.received_bytes < 1.15 * LARGE * VALUE_BYTES


def test_a_record_with_another_key_is_not_parsed(broker: headwater.Broker) -> None:
    topic = new_topic(broker)
    with headwater.Producer(broker) as producer:
        for partition in range(PARTITIONS):
            values = [f'{{"n": {partition}}}', '{"n": "bad"}', '{"n": 8}', '{"n": 9}']
            producer.produce_many(topic, values, ["a", "b", "", None], partition=partition)
    strict = headwater.scan(topic, str(broker.bootstrap_servers), value_schema="n long", bad_rows="fail")
    with pytest.raises(CorruptRecordError):
        strict.to_arrow()
    key = pl.col("__key")
    source = source_of(strict)
    for condition, expected in [
        (key == "a", [0, 1, 2, 3]),
        (key.is_in(["", "c"]) & (pl.col("n") > 0), [8] * 4),
        ((key == "") | key.is_null(), [8] * 4 + [9] * 4),
    ]:
        assert sorted(strict.lazy().filter(condition).collect()["n"]) == expected
    part = source.restrict(Where(keys=frozenset([b"a", None]))).restrict(Where(keys=frozenset([b"a", b""])))
    assert numbers(pickle.loads(pickle.dumps(part))) == [0, 1, 2, 3]
    assert source.restrict(Where(keys=frozenset())).count() == 0
    assert opened(topic, broker).restrict(Where(keys=frozenset([b"c"]))).columns[0] == "n"


def test_keys_are_read_without_the_values(broker: headwater.Broker, capsys: pytest.CaptureFixture[str]) -> None:
    topic = new_topic(broker, 1)
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"n": 1}', "bad"], ['{"id": 1}', '{"id": 2}'])
    for key_format, first in [(None, '{"id": 1}'), ("bytes", b'{"id": 1}'), ("json", {"id": 1})]:
        whole = opened(topic, broker, value_format="json", envelope="none", key_format=key_format)
        source = shortcuts.without_values(whole, ["__key"])
        assert source is not whole
        row = pa.table(source.narrow(["__key", "__key_bytes"])).to_pylist()[0]
        assert (row["__key"], row["__key_bytes"]) == (first, b'{"id": 1}')
    assert capsys.readouterr().err == ""


def untidy(cluster: Any, topic: str, seed: int) -> None:
    """Adds transactions, some aborted, with ties, late and early records, tombstones and bad values."""
    choices = random.Random(seed)
    now = BEGIN_MS + 1000 * seed
    with headwater.Producer(cluster, transactional_id=topic) as producer:
        producer.init_transactions()
        for _ in range(12):
            producer.begin_transaction()
            for partition in choices.sample(range(PARTITIONS - 1), 2):
                count = choices.choice([1, 5, 70])
                times = [now + choices.choice([*range(30), -5000, 400]) for _ in range(count)]
                values = choices.choices(['{"n": 1}', None, "bad"], [30, 3, 1], k=count)
                producer.produce_many(
                    topic, values, choices.choices("abc", k=count), partition=partition, timestamps=times
                )
            now += choices.choice([0, 50])
            producer.flush()
            producer.abort_transaction() if choices.random() < 0.4 else producer.commit_transaction()


def places(source: Source) -> list[tuple[int, int, int, bytes]]:
    rows = pa.table(source.narrow(["__timestamp", "__partition", "__offset", "__key"]))
    columns = [rows["__timestamp"].cast(pa.timestamp("ms", "UTC")).cast(pa.int64())]
    columns += [rows[name] for name in ("__partition", "__offset", "__key")]
    return sorted(zip(*(column.to_pylist() for column in columns), strict=True))


def check_newest(topic: str, cluster: Any, *, is_exact: bool = True, **options: Any) -> None:
    whole = opened(
        topic, cluster, value_format="json", key_format="bytes", bad_rows="column", include_metadata=True, **options
    )
    everything = places(whole)
    for where in [Where(), Where(keys=frozenset([b"a"])), Where((0, 3), times=(None, BEGIN_MS + 1100))]:

        def matching(rows: list[Any], where: Where = where) -> list[Any]:
            rows = [row for row in rows if where.keys is None or row[3] in where.keys]
            return [row for row in rows if where.partitions is None or (row[1] == 0 and row[0] < where.times[1])]

        selected = matching(everything)
        for count in (1, 7, 60, 10_000):
            expected = [row for row in selected if row[0] >= selected[-count:][0][0]]
            found = places(shortcuts.restrict(whole, where._replace(newest=count)))
            assert found == expected if is_exact else {*expected} <= {*found}, (where, count)
    assert shortcuts.restrict(whole, Where(newest=10_000)) is whole


def test_the_newest_records_of_any_cluster(bootstrap: str) -> None:
    topic = new_topic(bootstrap)
    for seed in range(2):
        untidy(bootstrap, topic, seed)
        check_newest(topic, bootstrap)
    check_newest(topic, bootstrap, isolation_level="read_uncommitted")


def test_the_newest_records_of_other_sources(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data") as broker:
        untidy(broker, topic := new_topic(broker), 0)
        headwater.export(topic, broker, tmp_path / "lake", value_format="json", bad_rows="column", progress=False)
        untidy(broker, topic, 1)
        headwater.copies.backup(broker, tmp_path / "backup")
        check_newest(topic, broker)
        check_newest(topic, broker, is_exact=False, lake=tmp_path / "lake", grace=0)
        state = opened(topic, broker, current_state=True, bad_rows="column")
        assert shortcuts.restrict(state, Where(newest=1, keys=frozenset([b"a"]))) is state
    check_newest(topic, tmp_path / "backup")
    check_newest(topic, tmp_path / "data")


def test_the_newest_records_of_a_compacted_topic() -> None:
    with headwater.Broker(config={"log.cleaner.backoff.ms": 20}) as broker, headwater.Producer(broker) as producer:
        topic = new_topic(broker, 1, **{name: str(value) for name, value in COMPACTED.items()})
        keys = [*"abcde", *"z" * 1000]
        producer.produce_many(topic, [f'{{"n": {n}}}' for n in range(1005)], keys, timestamps=range(1000, 2005))
        producer.flush()

        def is_compacted() -> bool:
            # A later record closes the segment.
            producer.produce(topic, '{"n": -1}', key="y")
            producer.flush()
            return headwater.scan(topic, broker).count() < 100

        until(is_compacted)
        assert numbers(opened(topic, broker).restrict(Where(times=(None, 3000), newest=3))) == [3, 4, 1004]


@pytest.fixture
def timed(bootstrap: str) -> Callable[..., str]:
    def write(seconds: list[int], *, transaction: int = 0) -> str:
        topic = new_topic(bootstrap, 1)
        with headwater.Producer(bootstrap, **({"transactional_id": topic} if transaction else {})) as producer:
            if transaction:
                producer.init_transactions()
            for first in range(0, len(seconds), transaction or len(seconds)):
                part = seconds[first : first + (transaction or len(seconds))]
                if transaction:
                    producer.begin_transaction()
                values = [json.dumps({"n": n}) for n in part]
                producer.produce_many(topic, values, timestamps=[BEGIN_MS + 1000 * n for n in part])
                if transaction:
                    producer.commit_transaction()
        return topic

    return write


def test_a_range_of_time_is_exact_unless_it_has_a_grace(bootstrap: str, timed: Callable[..., str]) -> None:
    topic = timed([*range(110), 99, *range(110, 500), 98])
    end = f"@{BEGIN_MS + 100_000}"
    assert numbers(opened(topic, bootstrap, end=end)) == sorted([*range(100), 98, 99])
    assert numbers(opened(topic, bootstrap, end=end, grace="10s")) == [*range(100), 99]
    assert headwater.scan(topic, bootstrap, end=end, grace="10s").end_offsets == {0: 100}
    with pytest.raises(MisuseError, match="`grace` expects"):
        headwater.scan(topic, bootstrap, grace="soon")


@pytest.mark.parametrize("cause", ["wrong clock", "markers"])
def test_grace_is_not_misled_by_the_time_index(bootstrap: str, timed: Callable[..., str], cause: str) -> None:
    seconds = [*range(3000)]
    topic = timed(seconds, transaction=300) if cause == "markers" else timed([0, 50_000, *seconds[1:]])
    source = opened(topic, bootstrap, end=f"@{BEGIN_MS + 700_000}", grace=0)
    assert numbers(source) == seconds[:700]
    assert source.plan.ranges[0][1] < 2000
