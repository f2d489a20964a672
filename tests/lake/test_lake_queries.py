"""Queries with `lake=` give the answers of the whole topic, whether DuckDB reads the files or Headwater does."""

from __future__ import annotations

import json
import pickle
import random
import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

import deltalake
import headwater
import pyarrow as pa
import pytest
from headwater import copies, lake
from headwater._duckdb import cli, files
from headwater._duckdb.executor import Executor
from headwater._integration import PinnedRows
from headwater.errors import BrokerError, MisuseError, QueryError, StorageError
from headwater.lake._commits.merge import merge_files
from headwater.lake._formats.detection import open_existing
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._formats.parquet.table import ParquetDirectory
from headwater.lake._readers import stored_files
from headwater.lake._tables.file_writer import Encoding
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import AWKWARD_TEXTS, DAY_MS, MARCH_1_MS, Lake

RECORD_COLUMNS = "__key, __topic, __partition, __offset, __timestamp, __headers, __tombstone, __action"
COLUMNS = ["n", "x", "city", "day", "u", "u.id", "tags", "later", "newest", *RECORD_COLUMNS.split(", ")]
CONDITIONS = [
    "true",
    "n = {number}",
    "n > {number}",
    "x > 1",
    "x IS NULL",
    "isnan(x)",
    "city = 'Oslo'",
    "city < 'a'",
    "day = '2026-03-02'",
    "u.id < {number}",
    "u.name IS NULL",
    "len(tags) = 1",
    "later IS NULL",
    "later >= {number}",
    "newest",
    "__key = 'k{digit}'",
    "__key IS NULL",
    "__partition = 1",
    "__offset BETWEEN {digit} AND {number}",
    "__timestamp >= '2026-03-02 00:00:{digit}'",
    "__timestamp < '2026-03-03'",
    "__tombstone",
    "len(__headers) = 0",
]
QUERIES = [
    "FROM {topic} WHERE {condition}",
    "SELECT {columns} FROM {topic} WHERE {condition}",
    "SELECT {columns}, count(*), sum(n) FROM {topic} WHERE {condition} GROUP BY ALL",
    "SELECT count(*) FROM {topic} WHERE {condition}",
    "SELECT {columns} FROM {topic} WHERE {condition} ORDER BY __timestamp DESC, __partition, __offset LIMIT 5",
    "SELECT count(*) FROM (FROM {topic} WHERE {condition} LIMIT 7)",
    "SELECT a.n, b.later FROM (FROM {topic} WHERE {condition}) a LEFT JOIN {topic} b USING (__key)",
]
OPTIONS: list[dict[str, Any]] = [
    {"partitions": [1]},
    {"start": 2, "end": 25},
    {"start": {0: 1, 1: 7}, "end": {0: 3}},
    {"start": date(2026, 3, 2), "end": date(2026, 3, 3)},
    {"start": -20, "end": -1},
]


@pytest.fixture
def own_reads(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The files that scans have read, instead of leaving them to DuckDB."""
    paths = []
    read = stored_files.read

    def noted(table: Any, file: Any, *arguments: Any, **options: Any) -> Any:
        paths.append(file.path)
        return read(table, file, *arguments, **options)

    monkeypatch.setattr(stored_files, "read", noted)
    return paths


def answer(query: str, target: Any, **options: Any) -> tuple[list[str], list[str], list[str]]:
    """Returns the names, the types and the rows, as text because of NaN."""
    result = headwater.sql(query, target, **options)
    return result.columns, list(map(str, result.types)), sorted(map(repr, result.fetchall()))


def send_events(table: Lake, stage: int, rng: random.Random, blank: str = "") -> None:
    """Sends JSON objects with text keys. Each stage adds fields, and the second one adds headers."""
    with headwater.Producer(table.target) as producer:
        for n in range(20 * stage, 20 * stage + 20):
            value = {
                "n": n,
                "x": [0.5, 2, None, float("nan"), 1.5][n % 5],
                "city": rng.choice(["Oslo", "007", "it's", blank, None]) if n else "Oslo",
                "day": f"2026-03-0{1 + n % 3}",
                "u": {"id": n} | ({"name": f"u{n}"} if stage else {}),
                "tags": [{"a": 1} | ({"b'\"": 2} if stage else {})] * ((n + 1) % 3),
            }
            value |= [{}, {"later": n}, {"later": n, "newest": n % 2 == 0}][stage]
            producer.produce(
                table.topic,
                None if n % 17 == 16 else json.dumps(value),
                key=f"k{n % 10}" if n % 7 else None,
                partition=n % 2,
                timestamp=MARCH_1_MS + rng.randrange(3) * DAY_MS + 200 * n,
                headers=[("h", b"v")] if stage and n % 3 else [],
            )


def random_query(topic: str, rng: random.Random) -> str:
    first, second = (
        each.format(number=rng.randrange(60), digit=rng.randrange(10)) for each in rng.sample(CONDITIONS, 2)
    )
    condition = rng.choice([first, f"{first} AND {second}", f"{first} OR {second}"])
    return rng.choice(QUERIES).format(
        topic=f'"{topic}"', condition=condition, columns=", ".join(rng.sample(COLUMNS, 3))
    )


def compare_random_queries(table: Lake, own_reads: list[str], count: int, **export: Any) -> None:
    rng = random.Random(count)
    # A folder cannot hold empty text.
    blank = " " if "city" in (export.get("partition_by") or ()) else ""
    for stage in range(3):
        send_events(table, stage, rng, blank)
        if stage < 2:
            table.export(**export)
    cases = [(f'SELECT {", ".join(COLUMNS)} FROM "{table.topic}"', options) for options in [{}, *OPTIONS]]
    cases += [(random_query(table.topic, rng), rng.choice([{}] * 10 + OPTIONS)) for _ in range(count)]
    # A table keeps the types of all records, whichever of them a query selects.
    expected = [
        answer(query, table.target, tables={table.topic: headwater.scan(table.topic, table.target)})
        if not options
        else answer(query, table.target, **options)
        for query, options in cases
    ]
    exported = lake.describe_table(table.to).end_offsets
    headwater.Admin(table.target).delete_records({(table.topic, at): end for at, end in exported.items()})
    for (query, options), whole in zip(cases, expected, strict=True):
        assert answer(query, table.target, lake=table.to, **options) == whole, (query, options)
    assert own_reads == []


def test_duckdb_reads_the_files_of_a_default_export(directory: Lake, own_reads: list[str]) -> None:
    compare_random_queries(directory, own_reads, 5)


@pytest.mark.slow
@pytest.mark.parametrize("partition_by", [None, "__timestamp", ["city", "month(day)"]], ids=str)
@pytest.mark.parametrize("count", [10, pytest.param(60, marks=pytest.mark.slow)])
def test_random_queries(local: Lake, own_reads: list[str], partition_by: Any, count: int) -> None:
    compare_random_queries(local, own_reads, count, partition_by=partition_by)


@pytest.mark.filterwarnings("ignore:.*(empty text|NULL|null)")
@pytest.mark.parametrize("is_direct", [True, False])
def test_the_values_of_folders_are_exact(
    local: Lake, own_reads: list[str], monkeypatch: pytest.MonkeyPatch, *, is_direct: bool
) -> None:
    texts = [*AWKWARD_TEXTS, "007", "NULL", "it's", "a\0b", "[*?]", "", None]
    numbers = [-1, 2**62, None]
    local.send({"text": text, "id": numbers[at % 3], "ok": at % 2 == 0} for at, text in enumerate(texts))
    local.export(partition_by=["text", "id", "ok"], bad_rows="column")
    local.send([{"text": "007"}])
    if not is_direct:
        monkeypatch.setattr(files, "can_read", lambda *_: False)
    for condition in ("true", "text = '007'", "text = ''", "text IS NULL", "id < 0 AND ok"):
        query = f'SELECT n, text, id, ok FROM "{local.topic}" WHERE {condition}'
        assert answer(query, local.target, lake=local.to) == answer(query, local.target), query
    assert bool(own_reads) != is_direct


def test_files_that_lack_a_nested_field(local: Lake, own_reads: list[str]) -> None:
    for values in ([{}], [{"u": {"a": 1}}], [{"u": {"b": 2, "inner": {"c": 3}}}]):
        local.send(values)
        local.export()
    local.send([{"u": {"d": 4, "inner": {"e": 5}}, "v": {"f": 6}}])
    for field in ("u.a", "u.b", "u.d", "u.inner.c", "u.inner.e", "v.f"):
        for query in (
            f'SELECT n, {field} FROM "{local.topic}"',
            f'SELECT n FROM "{local.topic}" WHERE {field} IS NULL',
        ):
            assert answer(query, local.target, lake=local.to) == answer(query, local.target), query
    assert own_reads == []


def test_chosen_types(local: Lake, own_reads: list[str]) -> None:
    values = {
        "int": -7,
        "float": 0.1,
        "decimal(20, 2)": 19.99,
        "timestamp": "2026-03-01T10:00:00.123456+02:00",
        "timestamp_ntz": "2026-03-01T10:00:00",
        "binary": "AP8=",
        "map<string, array<long>>": {"a": [1, None], "A": []},
        "array<struct<at: timestamp>>": [{"at": "2026-03-01T10:00:00Z"}, None],
    }
    schema = ", ".join(f"f{at} {type}" for at, type in enumerate(values))
    row = {f"f{at}": value for at, value in enumerate(values.values())}
    local.send([row, {}])
    local.export(value_schema=schema)
    local.send([row])
    query = f"SET TimeZone = 'Asia/Tokyo'; FROM \"{local.topic}\""
    assert answer(query, local.target, lake=local.to) == answer(query, local.target, value_schema=schema)
    assert own_reads == []


def test_a_column_to_which_another_program_has_given_its_type(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("delta")
    deltalake.DeltaTable.create(table.to, pa.schema({"n": pa.int64(), "__timestamp": pa.timestamp("us")}))
    table.send(2)
    table.export()
    query = f"SET TimeZone = 'Asia/Tokyo'; SELECT n, __timestamp FROM \"{table.topic}\""
    assert answer(query, table.target, lake=table.to) == answer(query, table.target)


def test_undecoded_values(directory: Lake, own_reads: list[str]) -> None:
    directory.send(4)
    directory.export(value_format="bytes")
    directory.send(2)
    query = f'FROM "{directory.topic}"'
    assert answer(query, directory.target, lake=directory.to) == answer(query, directory.target, value_format="bytes")
    assert own_reads == []


@pytest.mark.filterwarnings("ignore:.*JSON")
@pytest.mark.parametrize(
    ("stored", "new"),
    [([1, 2], [0.5]), ([None, None], [1]), ([{"a": 1}, "text"], [[1]])],
    ids=["wider", "first value", "variant"],
)
def test_only_a_column_that_needs_a_conversion_is_read_by_us(
    directory: Lake, own_reads: list[str], stored: list[Any], new: list[Any]
) -> None:
    directory.send({"v": value} for value in stored)
    directory.export()
    directory.send({"v": value} for value in new)
    for column, is_converted in [("n", False), ("v", True)]:
        query = f'SELECT {column} FROM "{directory.topic}"'
        assert answer(query, directory.target, lake=directory.to) == answer(query, directory.target)
        assert bool(own_reads) == is_converted


@pytest.mark.filterwarnings("ignore:readers would confuse")
@pytest.mark.parametrize("name", ["N", "file_index", "filename", "file_row_number", "", "a.b", 'it\'s "x"'])
def test_unusual_fields(directory: Lake, name: str) -> None:
    directory.send([{name: "a"}, {}])
    directory.export()
    directory.send([{name: "b"}])
    query = f'FROM "{directory.topic}"'
    assert answer(query, directory.target, lake=directory.to) == answer(query, directory.target)


@pytest.mark.filterwarnings("ignore:a directory")
@pytest.mark.parametrize("folder", ["it's", "n=7", "[ab]"])
def test_unusual_folders(directory: Lake, tmp_path: Path, folder: str) -> None:
    table = replace(directory, to=str(tmp_path / folder / "table"))
    table.send(2)
    table.export()
    assert headwater.sql(f'SELECT n FROM "{table.topic}" ORDER BY n', table.target, lake=table.to).fetchall() == [
        (0,),
        (1,),
    ]


def test_a_session_without_access_to_files_stays_without(directory: Lake, own_reads: list[str]) -> None:
    directory.send(2)
    directory.export()
    locked = "SET enable_external_access = false; SET lock_configuration = true;"
    query = f'{locked} SELECT n FROM "{directory.topic}" WHERE n > 0'
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [(1,)]
    with pytest.raises(QueryError, match="Permission"):
        headwater.sql(f"{query}; FROM '{directory.to}/{own_reads[0]}'", directory.target, lake=directory.to)


@pytest.mark.parametrize("is_folder", [False, True])
def test_each_statement_loads_its_table_once(
    broker: headwater.Broker, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_folder: bool
) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, {"n": 1})
    table = table_of_topic(str(tmp_path), topic, in_catalog=False)
    headwater.export(topic, broker, table, progress=False)
    loads = []
    refresh = ParquetDirectory.refresh
    monkeypatch.setattr(ParquetDirectory, "refresh", lambda table: loads.append(refresh(table)))
    query = f'SELECT n FROM "{topic}";' * 2
    assert headwater.sql(query, broker, lake=tmp_path if is_folder else table).fetchall() == [(1,)]
    assert len(loads) == 2


def before_execution(monkeypatch: pytest.MonkeyPatch, *actions: Callable[[], object]) -> None:
    """Runs each action once, after a statement that reads a topic has listed its files."""
    remaining = list(actions)
    execute = Executor._execute

    def act_and_execute(executor: Executor, query: Any) -> Any:
        if remaining and executor._views.current:
            remaining.pop(0)()
        return execute(executor, query)

    monkeypatch.setattr(Executor, "_execute", act_and_execute)


@pytest.mark.filterwarnings("ignore:.*(file stream|bad|fit)")
@pytest.mark.parametrize("is_direct", [True, False])
@pytest.mark.parametrize("change", ["commit", "merge"])
def test_an_export_during_a_query(
    directory: Lake, monkeypatch: pytest.MonkeyPatch, change: str, *, is_direct: bool
) -> None:
    for _ in range(2):
        directory.send(2)
        directory.export()
    directory.send(2)
    if not is_direct:
        monkeypatch.setattr(files, "can_read", lambda *_: False)
    before_execution(monkeypatch, lambda: directory.export(merge=change == "merge"))
    query = f'CREATE TABLE t (n BIGINT); INSERT INTO t SELECT n FROM "{directory.topic}"; FROM t ORDER BY n'
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [(n,) for n in range(6)]


@pytest.mark.filterwarnings("ignore:.*file stream")
def test_a_merge_before_duckdb_gets_the_files(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(2):
        directory.send(1)
        directory.export()

    def merge_and_accept(*_: object) -> bool:
        lake.merge(directory.to)
        return True

    monkeypatch.setattr(files, "can_read", merge_and_accept)
    query = f'SELECT sum(n) FROM "{directory.topic}"'
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [(1,)]


@pytest.mark.parametrize("partition_by", [None, "__timestamp"])
def test_a_scan_continues_in_merged_files(local: Lake, monkeypatch: pytest.MonkeyPatch, partition_by: Any) -> None:
    def export(values: Any, **options: Any) -> None:
        local.send(values, days=[0, 0, 1])
        local.export(partition_by=partition_by, **options)

    monkeypatch.setattr("headwater.lake._tables.stored_rows.READ_ROWS_MAX", 2)
    for count in (3, 9, 6, 3):
        export(count)
    local.send(2)
    whole = headwater.scan(local.topic, local.target, lake=local.to)
    batches = iter(pa.RecordBatchReader.from_stream(whole))
    found = next(batches)["n"].to_pylist()
    pinned = PinnedRows.of(local.topic, local.target, lake=local.to)
    pieces = [pickle.dumps(piece) for piece in pinned.pieces(1)]
    # The second export also widens the column.
    for values in (3, [{"n": 0.5}]):
        export(values, merge=True)
        found += next(batches)["n"].to_pylist()
    found += [n for batch in batches for n in batch["n"].to_pylist()]
    assert sorted(found) == list(range(23))

    columns = pa.schema({"n": pa.int64()})
    of_pieces = [batch for piece in pieces for batch in pickle.loads(piece).batches(columns)]
    assert sorted(pa.Table.from_batches(of_pieces)["n"].to_pylist()) == list(range(23))


def test_a_scan_fails_if_other_rows_have_replaced_its_files(directory: Lake) -> None:
    directory.send(4)
    directory.export()
    pinned = PinnedRows.of(directory.topic, directory.target, lake=directory.to)
    directory.send(4)
    directory.export(overwrite=True, start=2)
    with pytest.raises(StorageError, match="replaced after the scan began"):
        list(pinned.batches(pa.schema({"n": pa.int64()})))


def test_merges_of_a_following_export_keep_the_order_and_few_files(directory: Lake) -> None:
    rng = random.Random(1)
    for _ in range(40):
        directory.send(rng.choice([1, 9, 10, 11, 100]))
        directory.export()
        table, _ = open_existing(directory.to, None, None)
        order_id = table.order_id
        merge_files(table, Encoding(1), only_similar=True)
        assert table.order_id == order_id
        assert len(table.files()) < 25
    rows = pa.table(headwater.scan(directory.topic, directory.target, lake=directory.to, partitions=[0]))
    assert rows["n"].to_pylist() == list(range(0, directory.sent, 2))


@pytest.mark.filterwarnings("ignore::headwater.errors.DataLossWarning")
@pytest.mark.parametrize("is_exported", [False, True])
def test_no_current_state_after_the_topic_was_recreated(directory: Lake, *, is_exported: bool) -> None:
    def send(*numbers: int) -> None:
        with headwater.Producer(directory.target) as producer:
            for n in numbers:
                producer.produce(directory.topic, {"n": n}, key="a")

    send(1, 2)
    directory.export()
    headwater.Admin(directory.target).delete_topics([directory.topic])
    directory.create_topic()
    send(3)
    if is_exported:
        directory.export(on_data_loss="recreated")
    assert directory.scan(on_data_loss="recreated")["n"].to_pylist() == [1, 2, 3]
    with pytest.raises(MisuseError, match="which row of a key is the last"):
        directory.scan(on_data_loss="recreated", current_state=True)


def test_a_file_that_is_rewritten_during_a_query(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """DuckDB would cast the new bytes to text, with escapes."""

    def export(key: bytes) -> None:
        with headwater.Producer(directory.target) as producer:
            producer.produce(directory.topic, {"n": 1}, key=key)
        directory.export()

    export("é".encode())
    before_execution(monkeypatch, lambda: export(b"\xff"))
    query = f'CREATE TABLE t AS SELECT __key FROM "{directory.topic}"; FROM t ORDER BY ALL'
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [("é".encode(),), (b"\xff",)]


@pytest.mark.filterwarnings("ignore:.*(file stream|lacks)")
def test_a_file_that_is_deleted_during_a_query(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    directory.send(4, days=[0, 1])
    directory.export(partition_by="__timestamp")
    [file] = Path(directory.to).glob("*2026-03-01/*.parquet")
    before_execution(monkeypatch, file.unlink)
    with pytest.warns(RuntimeWarning, match="continuing without 2 rows"):
        result = headwater.sql(f'SELECT n FROM "{directory.topic}" ORDER BY n', directory.target, lake=directory.to)
    assert result.fetchall() == [(1,), (3,)]


@pytest.mark.filterwarnings("ignore:.*file stream")
def test_a_query_gives_up_if_its_files_keep_changing(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    def merge() -> None:
        directory.send(1)
        directory.export(merge=True)

    merge()
    monkeypatch.setattr("headwater._duckdb.session.RUNS_MAX", 2)
    before_execution(monkeypatch, merge, merge)
    with pytest.raises(StorageError, match="during the query"):
        headwater.sql(f'FROM "{directory.topic}"', directory.target, lake=directory.to)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*file stream")
def test_queries_beside_an_export_that_merges_and_adds_columns(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    def export() -> None:
        for step in range(12):
            local.send([{f"field{step // 4}": step}] * 6, days=[0, 1, 2])
            local.export(partition_by="__timestamp", merge=step % 2 == 1)

    # However slow the queries are, each one outlasts the export in the end.
    monkeypatch.setattr("headwater._duckdb.session.RUNS_MAX", 100)
    local.send(6)
    local.export(partition_by="__timestamp")
    exporter = threading.Thread(target=export)
    exporter.start()
    query = f'SELECT list(n ORDER BY n) FROM "{local.topic}" GROUP BY __partition ORDER BY __partition'
    try:
        while exporter.is_alive():
            for partition, (numbers,) in enumerate(headwater.sql(query, local.target, lake=local.to).fetchall()):
                assert numbers == list(range(partition, 2 * len(numbers), 2))
    finally:
        exporter.join()
    assert local.sent == 78


@pytest.fixture(params=["folder", "namespace", pytest.param("bucket", marks=pytest.mark.external)])
def many(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """The options that name a place with the tables of many topics."""
    if request.param == "folder":
        (tmp_path / "lake" / "notes").mkdir(parents=True)
        (tmp_path / "lake" / "readme.txt").touch()
        return {"lake": str(tmp_path / "lake"), "catalog": None}
    if request.param == "bucket":
        return {"lake": f"{request.getfixturevalue('s3')}/{tmp_path.name}", "catalog": None}
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    return {"lake": "shop", "catalog": catalog}


def export_among(many: dict[str, Any], target: Any, topic: str) -> Lake:
    """Creates a topic with 4 records that only its table has, and 2 that only the log has."""
    location = table_of_topic(many["lake"], topic, in_catalog=many["catalog"] is not None)
    table = Lake(target, topic, location, "iceberg" if many["catalog"] else "parquet").create_topic()
    table.send(4)
    headwater.export([topic], target, many["lake"], catalog=many["catalog"], progress=False)
    table.send(2)
    headwater.Admin(target).delete_records({(topic, 0): 2, (topic, 1): 2})
    return table


def test_a_lake_of_many_topics(directory: Lake, many: dict[str, Any]) -> None:
    target = directory.target
    with pytest.raises(MisuseError, match="there is no table at"):
        headwater.scan(directory.topic, target, **many)
    exported = [f"{directory.topic}.plain", f"{directory.topic}.Hashed"]
    for topic in exported:
        export_among(many, target, topic)
    directory.send(3)

    topics = [*exported, directory.topic]
    no_table = f"has no table for `{directory.topic}`"
    with pytest.warns(RuntimeWarning, match=no_table):
        assert [headwater.scan(topic, target, **many).count() for topic in topics] == [6, 6, 3]
    query = "SELECT " + ", ".join(f'(SELECT count(n) FROM "{topic}")' for topic in topics)
    with pytest.warns(RuntimeWarning, match=no_table):
        assert headwater.sql(query, target, **many).fetchall() == [(6, 6, 3)]

    for topic in exported:
        headwater.Admin(target).delete_topics([topic])
    with pytest.warns(RuntimeWarning, match="does not exist, so this only has the rows of its table"):
        assert headwater.sql(query, target, **many).fetchall() == [(4, 4, 3)]
    tables = {name for (name,) in headwater.sql("SHOW TABLES", target, **many).fetchall()}
    assert tables >= {*topics}
    assert "notes" not in tables
    with pytest.raises(BrokerError, match="does not exist"):
        headwater.scan("notes", target, **many).count()


def test_the_command_takes_a_folder(directory: Lake, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    table = export_among({"lake": tmp_path, "catalog": None}, directory.target, f"{directory.topic}.a")
    query = f'SELECT count(*) AS n FROM "{table.topic}"'
    cli.main(cluster=table.target, config={}, lake=[str(tmp_path)], topic_option=[], query=query, format="json")
    assert json.loads(capsys.readouterr().out) == {"n": 6}
    with pytest.raises(MisuseError, match="two tables"):
        headwater.sql(query, table.target, lake=[tmp_path, table.to])


def test_the_table_of_a_deleted_topic(local: Lake) -> None:
    def contents(**options: Any) -> object:
        scan = pickle.loads(pickle.dumps(headwater.scan(local.topic, local.target, lake=local.to, **options)))
        return pa.table(scan).sort_by("n"), scan.count(), dict(scan.end_offsets), scan.value_schema.names

    with headwater.Producer(local.target) as producer:
        for n in range(60):
            time_ms = MARCH_1_MS + n % 3 * DAY_MS
            producer.produce(local.topic, {"n": n}, key=str(n % 4), partition=n % 2, timestamp=time_ms)
    local.export(partition_by="__timestamp")
    selections = [{}, {"current_state": True}, *OPTIONS]
    expected = [contents(**options) for options in selections]
    headwater.Admin(local.target).delete_topics([local.topic])
    for options, before in zip(selections, expected, strict=True):
        with pytest.warns(RuntimeWarning, match=f"the topic `{local.topic}` does not exist"):
            assert contents(**options) == before, options
    with pytest.raises(BrokerError, match="does not exist"):
        headwater.scan("misspelt", local.target, lake=local.to).count()


def test_a_topic_that_a_backup_or_a_stopped_broker_lacks(directory: Lake, tmp_path: Path) -> None:
    directory.send(2)
    directory.export()
    with headwater.Broker(tmp_path / "data") as other:
        headwater.Admin(other).create_topic("other")
        copies.backup(other, tmp_path / "backup")
    for cluster in (tmp_path / "data", tmp_path / "backup"):
        with pytest.warns(RuntimeWarning, match="does not exist"):
            assert headwater.scan(directory.topic, cluster, lake=directory.to).count() == 2


@pytest.mark.parametrize("condition", ["__offset >= 0", "__partition IN (0, 1)", "__timestamp > '2001-01-01'"])
def test_a_condition_on_metadata_keeps_the_newest_records(directory: Lake, condition: str) -> None:
    directory.send(5)
    directory.export()
    directory.send(3)
    query = f'SELECT count(n) FROM "{directory.topic}" WHERE {condition}'
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [(8,)]
