"""This version reads and continues the tables that every release has exported. See `support/frozen_exports.py`."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import deltalake
import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import MisuseError, StorageError
from headwater.lake._state.state import FORMAT_VERSION, State
from support import frozen_exports
from support.frozen_exports import EXPORTED, FORMATS, TABLES, event, send
from support.lakes import Lake

pytestmark = pytest.mark.filterwarnings(
    "error::RuntimeWarning", "ignore:some fields differ only in case", "ignore:no type holds all values of `any`"
)
FORMAT_3 = frozen_exports.FOLDER / "16499488.tar.gz"
LATER = range(6, 8)
ALL = list(range(8))


@pytest.fixture(params=frozen_exports.ARCHIVES, ids=lambda archive: archive.name)
def broker(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[headwater.Broker]:
    with frozen_exports.unpack(request.param, tmp_path) as broker:
        yield broker


@pytest.fixture(params=["parquet", *(pytest.param(each, marks=pytest.mark.long) for each in FORMATS[1:])])
def tables(request: pytest.FixtureRequest, broker: headwater.Broker, tmp_path: Path) -> dict[str, Lake]:
    format = request.param
    return {name: Lake(broker, topic, str(tmp_path / format / name), format) for name, (topic, _) in TABLES.items()}


def expire(broker: headwater.Broker) -> None:
    """Deletes the records that the tables have."""
    with headwater.Admin(broker) as admin:
        admin.delete_records({("events", 0): 3, ("events", 1): 3, ("orders", 0): 6, ("users", 0): 7, ("changes", 0): 7})


def rows_of(table: Lake) -> pa.Table:
    """Returns what another library reads."""
    if "n" in lake.describe_table(table.to).columns:
        return table.read()
    return table.polars().collect().to_arrow()


def stored_state(table: Lake) -> dict[str, Any]:
    if table.format == "parquet":
        (manifest,) = Path(table.to).glob("_headwater/*/table.parquet")
        state = json.loads(pq.read_metadata(manifest).metadata[b"headwater.table"])["state"]
    elif table.format == "iceberg":
        state = table.iceberg().properties["headwater.state"]
    else:
        state = deltalake.DeltaTable(table.to).metadata().configuration["headwater.state"]
    return json.loads(state) if isinstance(state, str) else state


def test_queries_have_the_records_that_have_expired(broker: headwater.Broker, tables: dict[str, Lake]) -> None:
    send(broker, LATER)
    names = ["n", "price", "at", "day", "is_paid", "tags", "user", "any", "userId", "userID", "__offset"]
    events = pa.table(headwater.scan("events", broker, columns=names)).sort_by("n").to_pylist()
    orders = pa.table(headwater.scan("orders", broker, columns=["__fields"])).to_pylist()
    expire(broker)
    before = {name: stored_state(table) for name, table in tables.items()}

    for name in ("plain", "days"):
        assert tables[name].scan(columns=names).to_pylist() == events
        assert headwater.sql("SELECT sum(n) FROM events", broker, lake=tables[name].to).fetchall() == [(sum(ALL),)]
        assert tables[name].scan(current_state=True)["n"].to_pylist() == ALL
    assert tables["days"].scan(start="2026-03-02", end="2026-03-03")["n"].to_pylist() == [2, 3]
    assert tables["chosen"].scan()["n"].to_pylist() == ALL
    assert tables["avro"].scan(columns=list(orders[0])).to_pylist() == orders
    values = pa.table(headwater.scan("events", broker, lake=tables["bytes"].to))["value"].to_pylist()
    assert sorted(values) == [json.dumps(event(n)).encode() for n in ALL]
    assert {name: stored_state(table) for name, table in tables.items()} == before


def test_the_topic_supplies_the_records_before_a_table(
    tables: dict[str, Lake], capsys: pytest.CaptureFixture[str]
) -> None:
    late = tables["late"]
    assert late.column() == list(EXPORTED[2:])
    assert late.scan()["n"].to_pylist() == list(EXPORTED)
    send(late.target, LATER)
    headwater.export(late.topic, late.target, late.to)
    assert late.scan(current_state=True)["n"].to_pylist() == ALL
    assert "does not have all records" not in capsys.readouterr().err


@pytest.mark.parametrize("repeats_options", [False, True])
def test_an_export_keeps_the_columns_and_adds_each_record_once(
    broker: headwater.Broker, tables: dict[str, Lake], repeats_options: bool
) -> None:
    expire(broker)
    send(broker, LATER)
    for name, table in tables.items():
        before = rows_of(table)
        options = TABLES[name][1] if repeats_options else {}
        assert headwater.export(table.topic, broker, table.to, **options).records == len(LATER)
        assert headwater.export(table.topic, broker, table.to, **options).records == 0
        assert stored_state(table)["version"] == FORMAT_VERSION
        after = rows_of(table)
        assert after.schema == before.schema
        if name in ("current", "changes"):
            assert after["n"].to_pylist() == ALL[2:]
            continue
        assert len(after) == len(before) + len(LATER)
        assert {*map(repr, before.to_pylist())} < {*map(repr, after.to_pylist())}
        if name != "bytes":
            assert after["n"].to_pylist() == (ALL[2:] if name == "late" else ALL)


def test_a_table_gets_a_new_field_and_is_merged(broker: headwater.Broker, tables: dict[str, Lake]) -> None:
    expire(broker)
    send(broker, LATER, later=1)
    for name in ("plain", "days", "avro", "current"):
        table = tables[name]
        headwater.export(table.topic, broker, table.to, merge=True)
        rows = table.read().select(["n", "later"]).to_pylist()
        assert rows == [{"n": n, "later": 1 if n in LATER else None} for n in (ALL[2:] if name == "current" else ALL)]


def test_a_table_still_keeps_a_value_that_does_not_fit(broker: headwater.Broker, tmp_path: Path) -> None:
    table = Lake(broker, "events", str(tmp_path / "parquet/days"), "parquet")
    for n in LATER:
        with headwater.Producer(broker) as producer:
            producer.produce("events", event(n) | {"price": "timeout"})
        with pytest.warns(RuntimeWarning, match="do not fit"):
            headwater.export("events", broker, table.to)
    assert table.column("price") == [*(n + 0.5 for n in EXPORTED), None, None]


def test_the_next_export_completes_an_unpublished_commit(broker: headwater.Broker, tmp_path: Path) -> None:
    table = Lake(broker, "events", str(tmp_path / frozen_exports.UNPUBLISHED), "parquet")
    expire(broker)
    assert table.scan()["n"].to_pylist() == list(EXPORTED)
    send(broker, LATER)
    headwater.export("events", broker, table.to)
    assert table.column() == ALL


@pytest.mark.long
@pytest.mark.parametrize("name", ["days", "current"])
@pytest.mark.parametrize("format", FORMATS)
def test_a_kill_during_the_migration_loses_nothing(tmp_path: Path, format: str, name: str) -> None:
    with frozen_exports.unpack(FORMAT_3, tmp_path / "sample") as broker:
        table = Lake(broker, TABLES[name][0], str(tmp_path / "sample" / format / name), format)
        expire(broker)
        # The new field makes a Parquet directory replace its files in the same commit.
        send(broker, LATER, later=1)
        images: list[Path] = []

        def save_image(_: Path) -> None:
            # pyiceberg writes in several threads.
            images.append(shutil.copytree(table.to, tmp_path / f"image-{uuid4()}"))

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("headwater.lake._stores.disk.sync_path", save_image)
            headwater.export(table.topic, broker, table.to)
        versions = set()
        for image in images:
            shutil.rmtree(table.to)
            image.rename(table.to)
            versions.add(stored_state(table)["version"])
            if name == "days":
                assert table.scan()["n"].to_pylist() == ALL
            headwater.export(table.topic, broker, table.to)
            assert table.column() == (ALL if name == "days" else ALL[2:])
        assert versions == {3, FORMAT_VERSION}


def test_a_current_state_keeps_its_key_schema(tmp_path: Path) -> None:
    with frozen_exports.unpack(FORMAT_3, tmp_path) as broker:
        table = Lake(broker, "numbered", str(tmp_path / "parquet/key_schema"), "parquet")
        for n, options in [(3, {}), (4, {"key_schema": "long"})]:
            with headwater.Producer(broker) as producer:
                producer.produce("numbered", {"n": n}, key="1")
            headwater.export("numbered", broker, table.to, **options)
            assert table.read().select(["__key", "n"]).to_pydict() == {"__key": [2, 1], "n": [2, n]}
        with pytest.raises(MisuseError, match="cannot have a `key_schema`"):
            headwater.export("numbered", broker, table.to, key_schema="int")


def test_damage_in_format_3_is_named(tmp_path: Path) -> None:
    with frozen_exports.unpack(FORMAT_3, tmp_path) as broker:
        stored = stored_state(Lake(broker, "changes", str(tmp_path / "parquet/changes"), "parquet"))
    for name in stored.keys() - {"is_merged"}:
        with pytest.raises(StorageError, match=f"damaged: `state.{name}`"):
            State.from_text(json.dumps(stored | {name: 0.5}))
