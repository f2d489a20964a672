"""Other people create an Iceberg or Delta table for an export, and change it. `test_lake_catalogs.py` has servers."""

from __future__ import annotations

import io
import json
import shutil
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import deltalake
import fastavro
import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import HeadwaterError, MisuseError, StorageError
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform, MonthTransform
from pyiceberg.types import LongType, StringType
from support.governed import DeltaOwner, IcebergOwner, Owner
from support.lakes import DAY_MS, MARCH_1_MS, Lake, today

pytestmark = pytest.mark.filterwarnings("error::headwater.lake._errors.ExportWarning")


@pytest.fixture
def iceberg(directory: Lake, tmp_path: Path) -> IcebergOwner:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    catalog.create_namespace("shop")
    return IcebergOwner(directory, catalog, "shop.orders")


@pytest.fixture
def delta(directory: Lake) -> DeltaOwner:
    return DeltaOwner(directory)


@pytest.fixture(params=["iceberg", "delta"])
def owner(request: pytest.FixtureRequest) -> Owner:
    return request.getfixturevalue(request.param)


@pytest.mark.long
def test_comments_properties_and_new_columns_stay(owner: Owner) -> None:
    owner.add({"amount": 1})
    owner.comment("amount", "in euros")
    owner.set_property("owner", "finance")
    owner.add_column("note", pa.string())
    owner.add({"amount": 0.5, "city": "Oslo"}, merge=True)
    assert owner.rows("amount", "city", "note") == [(1, None, None), (0.5, "Oslo", None)]
    assert (owner.comment_of("amount"), owner.properties()["owner"]) == ("in euros", "finance")
    assert "note" in lake.describe_table(owner.lake.to, **owner.options).columns
    owner.drop_column("note")
    owner.add({"amount": 2})
    assert owner.lake.scan(**owner.options)["amount"].to_pylist() == [1, 0.5, 2]


def test_removed_properties_come_back(owner: Owner) -> None:
    owner.add({}, {})
    owner.remove_properties()
    assert owner.add({}).records == 1
    assert owner.rows("n") == [(0,), (1,), (2,)]


@pytest.mark.long
def test_values_in_a_column_of_others_are_never_lost(owner: Owner) -> None:
    owner.add({"amount": 1})
    owner.add_column("note", pa.string())
    owner.fill("note", "checked")
    owner.add({"amount": 2})
    owner.add({"amount": 3}, merge=True)
    assert lake.describe_table(owner.lake.to, **owner.options).files == 2
    with pytest.raises(MisuseError, match="it has values in `note`"):
        owner.add({"amount": 0.5})
    assert owner.rows("amount", "note") == [(1, "checked"), (2, None), (3, None)]
    owner.drop_column("note")
    owner.add()
    assert owner.rows("amount") == [(1,), (2,), (3,), (0.5,)]


@pytest.mark.long
def test_a_dropped_column_is_not_added_again(owner: Owner) -> None:
    owner.add({"email": "a"})
    owner.add({"email": "b"})
    owner.drop_column("email")
    assert lake.merge(owner.lake.to, **owner.options) == 2
    with pytest.raises(MisuseError, match="dropped or renamed the column `email`"):
        owner.add({"email": "c"})
    owner.add(columns=["n"] + [name for name in owner.read().column_names if name != "n"])
    assert "email" not in owner.read().column_names
    assert owner.rows("n") == [(0,), (1,), (2,)]


@pytest.mark.long
def test_a_prepared_table_decides_the_types(owner: Owner) -> None:
    address = pa.struct([("zip", pa.string()), ("verified", pa.bool_())])
    types = {"price": pa.decimal128(10, 2), "count": pa.int32(), "code": pa.string(), "userid": pa.int64()}
    types |= {"labels": pa.map_(pa.string(), pa.string()), "address": address, "at": pa.timestamp("us")}
    types |= {"payload": pa.string(), "later": pa.int32(), "__partition": pa.int64()}
    owner.create(pa.schema([pa.field("n", pa.int64(), nullable=False), *types.items()]))
    before = owner.read().schema
    first = {"price": 19.99, "count": 3, "code": 404, "userId": 7, "labels": {"a": "b"}, "at": "2026-03-01T01:00:00+01"}
    with pytest.warns(RuntimeWarning, match="`userId` is `userid`|stores JSON as text"):
        owner.add(first | {"address": {"zip": 150, "city": "Oslo"}, "payload": {"deep": [1]}, "extra": 1})
    owner.add({"price": 5, "later": 1, "userId": 8, "extra": 0.5}, merge=True)
    assert owner.rows("price", "count", "code", "userid", "labels", "at", "payload", "later", "extra") == [
        (Decimal("19.99"), 3, "404", 7, [("a", "b")], datetime(2026, 3, 1), '{"deep":[1]}', None, 1),
        (Decimal(5), None, None, 8, None, None, None, 1, 0.5),
    ]
    assert owner.rows("address")[0] == ({"zip": "150", "verified": None, "city": "Oslo"},)
    after = owner.read().schema
    assert after.names[: len(before)] == before.names
    for name in ("n", "price", "count", "at", "later", "__partition"):
        assert after.field(name).type == before.field(name).type
    assert owner.lake.scan(**owner.options)["userId"].to_pylist() == [7, 8]
    with pytest.raises(HeadwaterError, match="count"):
        owner.add({"count": 1 << 40})
    owner.add(bad_rows="column")
    with pytest.raises(MisuseError, match="requires a value in `n`"):
        owner.add({"n": None})


def test_a_prepared_table_without_columns(owner: Owner) -> None:
    owner.create(pa.schema([]))
    assert owner.add().records == 0
    owner.add({"amount": 1})
    assert owner.rows("n", "amount") == [(0, 1)]


def test_a_prepared_table_with_rows_is_rejected(owner: Owner) -> None:
    owner.create(pa.schema([("n", pa.int64())]))
    owner.append(pa.table({"n": [7]}))
    with pytest.raises(MisuseError, match="has rows, but lacks the property"):
        owner.add({})


def test_a_type_that_cannot_hold_the_values(owner: Owner) -> None:
    owner.create(pa.schema([("__offset", pa.date32())]))
    with pytest.raises(
        MisuseError, match=r"`__offset` .* has the type date, which cannot hold values of the type long"
    ):
        owner.add({})


@pytest.mark.long
def test_a_table_that_is_partitioned_by_a_field(owner: Owner) -> None:
    owner.create(pa.schema([("n", pa.int64()), ("region", pa.string())]), "region")
    values = [{"region": "a/b"}, {"region": "eu"}, {}]
    with pytest.raises(MisuseError, match=r"is not partitioned by `day\(__timestamp\)`"):
        owner.add(*values, partition_by="__timestamp")
    owner.add()
    owner.add(*values)
    owner.compact()
    owner.add(*values, merge=True)
    assert owner.lake.scan(**owner.options)["region"].to_pylist() == ["a/b", "eu", None] * 3
    assert owner.where("region = 'eu'") == [1, 4, 7]
    assert lake.describe_table(owner.lake.to, **owner.options).files == 3


@pytest.mark.long
@pytest.mark.parametrize("partitioning", [(), ("dt",)])
def test_days_in_a_prepared_table(owner: Owner, partitioning: tuple[str, ...]) -> None:
    owner.create(pa.schema([("n", pa.int64()), ("dt", pa.date32())]), *partitioning)
    owner.lake.send(2, days=[0, today()])
    owner.add(partition_by="__timestamp")
    assert owner.where(f"{'dt' if partitioning else 'record_timestamp_day'} = '2026-03-01'") == [0]
    owner.add(retention="1d")
    assert owner.rows("n") == [(1,)]


@pytest.mark.long
def test_iceberg_transforms_and_their_evolution(iceberg: IcebergOwner) -> None:
    iceberg.create(pa.schema([("n", pa.int64()), ("at", pa.timestamp("us", "UTC"))]))
    iceberg.table().update_spec().add_field("at", DayTransform()).add_field("n", BucketTransform(2)).commit()
    times = [{"at": "2026-03-01T23:59:59Z"}, {"at": "2026-03-02T00:00:00Z"}, {}]
    iceberg.add({"at": datetime.now(UTC).isoformat()}, *times, *times, partition_by="at")
    assert "at_day" not in iceberg.read().column_names
    assert iceberg.where("at < '2026-03-02T00:00:00+00:00'") == [1, 4]
    assert [iceberg.where(f"n = {n}") for n in range(7)] == [[n] for n in range(7)]
    iceberg.add(retention="1d")
    assert iceberg.rows("n") == [(0,), (3,), (6,)]
    iceberg.table().update_spec().remove_field("at_day").remove_field("n_bucket_2").commit()
    iceberg.add(*times)
    iceberg.add(*times)
    iceberg.table().update_spec().add_field("at", MonthTransform()).add_field(
        "__partition", IdentityTransform()
    ).commit()
    iceberg.add(merge=True)
    assert iceberg.where("__partition = 1") == [3, 7, 9, 11]
    assert iceberg.where("at < '2026-04-01T00:00:00+00:00'") == [7, 8, 10, 11]
    with pytest.raises(MisuseError, match="not partitioned by a time"):
        iceberg.add(retention="1d")


@pytest.mark.long
def test_days_outlast_their_partitioning_and_a_rewrite(owner: Owner) -> None:
    def add(*more: dict[str, Any]) -> None:
        schema = {"type": "record", "name": "Row", "fields": [{"name": "n", "type": "long"}, *more]}
        fastavro.writer(file := io.BytesIO(), schema, [{"n": owner.lake.sent}])
        with headwater.Producer(owner.lake.target) as producer:
            producer.produce(owner.lake.topic, file.getvalue(), timestamp=MARCH_1_MS + owner.lake.sent * DAY_MS)
        owner.lake.sent += 1
        owner.add(value_format="avro", partition_by="__timestamp")

    add()
    owner.remove_partitioning("record_timestamp_day")
    add()
    add({"name": "count", "type": "long", "default": 7})
    assert owner.rows("record_timestamp_day", "count") == [(date(2026, 3, day), 7) for day in (1, 2, 3)]


@pytest.mark.long
def test_iceberg_partitioning_whose_column_was_dropped(iceberg: IcebergOwner) -> None:
    for _ in range(2):
        iceberg.add({"amount": 1}, partition_by="__timestamp")
    iceberg.remove_partitioning("record_timestamp_day")
    iceberg.drop_column("record_timestamp_day")
    for _ in range(2):
        iceberg.add({}, merge=True)
    assert lake.describe_table(iceberg.lake.to, **iceberg.options).files == 3
    with pytest.raises(MisuseError, match="partitioned by a column that was dropped"):
        iceberg.add({"amount": 0.5})
    assert iceberg.lake.scan(**iceberg.options)["n"].to_pylist() == [0, 1, 2, 3, 4]


@pytest.mark.long
@pytest.mark.parametrize("version", ["1", "2"])
def test_iceberg_sort_order_wider_types_and_data_path(iceberg: IcebergOwner, tmp_path: Path, version: str) -> None:
    properties = {"format-version": version, "write.data.path": (tmp_path / "elsewhere").as_uri()}
    iceberg.create(pa.schema([("count", pa.int32())]), properties=properties)
    iceberg.add({"count": 1, "amount": 1})
    iceberg.table().update_sort_order().asc("amount", IdentityTransform()).commit()
    iceberg.table().update_schema().update_column("count", LongType()).commit()
    iceberg.add({"count": 1 << 40, "amount": 0.5})
    assert iceberg.rows("count", "amount") == [(1, 1), (1 << 40, 0.5)]
    table = iceberg.table()
    assert [table.schema().find_column_name(each.source_id) for each in table.sort_order().fields] == ["amount"]
    assert all("/elsewhere/" in task.file.file_path for task in table.scan().plan_files())


@pytest.mark.long
@pytest.mark.parametrize("version", ["1", "2"])
def test_iceberg_manifests_are_merged(iceberg: IcebergOwner, version: str) -> None:
    properties = {"format-version": version, "commit.manifest.min-count-to-merge": "3"}
    iceberg.create(pa.schema([("n", pa.int64())]), properties=properties)
    for _ in range(4):
        iceberg.add({})
    assert lake.merge(iceberg.lake.to, **iceberg.options) == 4
    table = iceberg.table()
    snapshots = table.snapshots()
    assert [len(each.manifests(table.io)) for each in snapshots] == [1, 2, 1, 2, 2]
    assert [each.summary.operation.value for each in snapshots] == [*["append"] * 4, "replace"]
    assert [each.summary["total-data-files"] for each in snapshots] == ["1", "2", "3", "4", "1"]
    entries = snapshots[2].manifests(table.io)[0].fetch_manifest_entry(table.io)
    expected = [(each.snapshot_id, each.sequence_number) for each in reversed(snapshots[:3])]
    assert [(each.snapshot_id, each.sequence_number) for each in entries] == expected
    assert iceberg.rows("n") == [(0,), (1,), (2,), (3,)]


def test_iceberg_column_that_was_dropped_and_added_again(iceberg: IcebergOwner) -> None:
    iceberg.add({"email": "a"})
    iceberg.drop_column("email")
    iceberg.table().update_schema().add_column("email", StringType()).commit()
    iceberg.add({"email": "b"}, merge=True)
    assert iceberg.rows("email") == [(None,), ("b",)]


def test_iceberg_rows_that_a_delete_file_hides(iceberg: IcebergOwner, tmp_path: Path) -> None:
    iceberg.add({}, {})
    iceberg.hide_first_row(tmp_path)
    iceberg.add({})
    iceberg.add({}, merge=True)
    assert iceberg.rows("n") == [(1,), (2,), (3,)]
    with pytest.raises(StorageError, match="marked some of its rows as deleted"):
        iceberg.lake.scan(**iceberg.options)


def test_iceberg_deletion_whose_history_has_expired(iceberg: IcebergOwner) -> None:
    iceberg.add({})
    iceberg.add({})
    iceberg.table().delete("n = 0")
    iceberg.expire()
    assert iceberg.add({}).records == 1
    assert iceberg.rows("n") == [(1,), (2,)]


@pytest.mark.long
def test_the_current_state_keeps_tags_and_branches(iceberg: IcebergOwner, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.transaction.KEPT_SECONDS", -60)
    keys = "abcbb"
    for n, key in enumerate(keys):
        with headwater.Producer(iceberg.lake.target) as producer:
            producer.produce(iceberg.lake.topic, json.dumps({"n": n}), key=key, partition=0)
        iceberg.add(current_state=True)
        table = iceberg.table()
        if n < 2:
            create = table.manage_snapshots().create_tag if n else table.manage_snapshots().create_branch
            create(table.current_snapshot().snapshot_id, f"at-{n}").commit()
    assert len(table.snapshots()) == 3
    assert sorted(table.scan().use_ref("at-1").to_arrow()["n"].to_pylist()) == [0, 1]
    assert iceberg.rows("n") == [(0,), (2,), (4,)]


def test_a_kill_between_the_creation_and_the_first_commit(iceberg: IcebergOwner) -> None:
    def kill() -> None:
        raise RuntimeError("killed")

    with pytest.raises(RuntimeError, match="killed"):
        iceberg.add({"amount": 1, "unwanted": 1}, before_commit=kill)
    assert iceberg.table().current_snapshot() is None
    assert lake.describe_table(iceberg.lake.to, **iceberg.options) is None
    iceberg.add({"amount": 0.5}, columns=["n", "amount"])
    assert iceberg.read().to_pylist() == [{"n": 0, "amount": 1}, {"n": 1, "amount": 0.5}]


def patch_once(monkeypatch: pytest.MonkeyPatch, method: str, then: Callable[[], object]) -> None:
    """Runs `then` after the next call of the catalog's method."""
    original = getattr(SqlCatalog, method)

    def call(*arguments: Any, **keywords: Any) -> Any:
        result = original(*arguments, **keywords)
        monkeypatch.setattr(SqlCatalog, method, original)
        then()
        return result

    monkeypatch.setattr(SqlCatalog, method, call)


def test_another_exporter_fills_the_new_table(iceberg: IcebergOwner, monkeypatch: pytest.MonkeyPatch) -> None:
    patch_once(monkeypatch, "create_table", iceberg.add)
    assert iceberg.add({}, {}).records == 0
    assert iceberg.rows("n") == [(0,), (1,)]


def test_a_commit_that_its_own_repetition_rejects(iceberg: IcebergOwner, monkeypatch: pytest.MonkeyPatch) -> None:
    def reject() -> None:
        raise CommitFailedException

    patch_once(monkeypatch, "commit_table", reject)
    iceberg.add({}, {})
    assert iceberg.rows("n") == [(0,), (1,)]


def test_only_the_needed_rights(iceberg: IcebergOwner, monkeypatch: pytest.MonkeyPatch) -> None:
    def deny(*_: object, **__: object) -> None:
        raise PermissionError("denied for pass-word and hunter22")

    iceberg.catalog.properties |= {"credential": "client:pass-word", "header.X-Key": "hunter22"}
    for method in ("create_namespace", "create_table_transaction", "list_namespaces", "list_tables", "drop_table"):
        monkeypatch.setattr(SqlCatalog, method, deny)
    iceberg.add({})
    monkeypatch.setattr(SqlCatalog, "create_table", deny)
    iceberg.add({})
    assert iceberg.rows("n") == [(0,), (1,)]
    assert "pass-word" not in iceberg.table().metadata.model_dump_json()
    iceberg.lake.to = "shop.other"
    with pytest.raises(
        StorageError, match=r"cannot create the table `shop.other`: denied for \*\*\* and \*\*\*\nhint: ask"
    ):
        iceberg.add()


@pytest.mark.parametrize("catalog", ["https://user:pass-word@example.com", {"token": "pass-word"}])
def test_settings_instead_of_a_catalog_are_not_repeated(catalog: object) -> None:
    with pytest.raises(MisuseError, match="expects a pyiceberg `Catalog`") as raised:
        lake.describe_table("shop.orders", catalog=catalog)
    assert "pass-word" not in str(raised.value)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_delta_features_that_need_nothing(delta: DeltaOwner) -> None:
    delta.add({})
    delta.set_property("delta.enableChangeDataFeed", "true")
    delta.set_property("delta.dataSkippingStatsColumns", "n,city,amount,day,at,price")
    values = {"at": "2026-03-01T00:00:00", "city": "Oslo", "amount": 0.5, "day": "2026-03-01"}
    delta.add(values | {"price": "0.10"}, value_schema="price decimal(5, 2), ...")
    assert {"changeDataFeed", "timestampNtz"} <= {*delta.table().protocol().writer_features}
    assert pa.table(delta.table().load_cdf(1).read_all()).num_rows == 1
    typed = {"n": 1, "day": date(2026, 3, 1), "at": datetime(2026, 3, 1), "price": Decimal("0.10")}
    for column, value in (values | typed).items():
        assert delta.table().to_pyarrow_table(filters=[(column, "=", value)])["n"].to_pylist() == [1], column


def test_delta_keeps_its_features_and_names_an_unknown_one(delta: DeltaOwner) -> None:
    delta.add({})
    protocol = {"minReaderVersion": 1, "minWriterVersion": 7, "writerFeatures": ["domainMetadata"]}
    delta.commit({"protocol": protocol})
    delta.add({"at": "2026-03-01T00:00:00"})
    found = delta.table().protocol()
    assert (found.reader_features, sorted(found.writer_features)) == (
        ["timestampNtz"],
        ["domainMetadata", "timestampNtz"],
    )
    features = {"readerFeatures": found.reader_features, "writerFeatures": [*found.writer_features, "clustering"]}
    delta.commit({"protocol": protocol | features | {"minReaderVersion": 3}})
    with pytest.raises(MisuseError, match="has the feature `clustering`"):
        delta.add({})


def test_delta_partition_values_of_others_stay(delta: DeltaOwner) -> None:
    delta.create(pa.schema([("n", pa.int64()), ("team", pa.string())]), "team")
    for _ in range(2):
        with pytest.warns(RuntimeWarning, match="partitioned by `team`, which is null"):
            delta.add({})
        delta.table().update(new_values={"team": "red"}, predicate="team IS NULL")
    assert lake.merge(delta.lake.to) == 0
    assert delta.rows("team") == [("red",)] * 2


def test_delta_files_without_statistics_keep_their_rows(delta: DeltaOwner) -> None:
    def add(*keys: str) -> None:
        with headwater.Producer(delta.lake.target) as producer:
            for key in keys:
                producer.produce(delta.lake.topic, json.dumps({"n": delta.lake.sent}), key=key, partition=0)
                delta.lake.sent += 1
        delta.add(current_state=True)

    add("a", "b")
    entry = Path(delta.lake.to, "_delta_log", f"{0:020}.json").read_text().splitlines()
    (added,) = [action["add"] for action in map(json.loads, entry) if "add" in action]
    delta.commit({"add": added | {"stats": None, "dataChange": False}})
    described = lake.describe_table(delta.lake.to)
    add("b", "c")
    assert delta.rows("n") == [(0,), (2,), (3,)]
    assert described.records == 2


def test_a_delta_table_that_is_created_again_during_an_export(delta: DeltaOwner) -> None:
    delta.lake.send(2)
    with delta.lake.exporter(commit_interval="1h").start() as exporter:
        exporter.catch_up()
        shutil.rmtree(delta.lake.to)
        delta.create(pa.schema([("n", pa.int64())]))
        delta.lake.send(1)
        exporter.catch_up()
    assert delta.rows("n") == [(0,), (1,), (2,)]


def test_delta_constraints_stop_only_while_they_exist(delta: DeltaOwner) -> None:
    delta.add({})
    delta.table().alter.add_constraint({"small": "n < 1"})
    with pytest.raises(MisuseError, match=r"has `delta.constraints.small`"):
        delta.add({})
    delta.table().alter.drop_constraint("small")
    assert delta.add().records == 1


def test_delta_rows_that_a_deletion_vector_hides(delta: DeltaOwner) -> None:
    pytest.importorskip("deltalake", minversion="1.7")
    delta.lake.send(2, days=[0])
    delta.add(partition_by="__timestamp")
    delta.set_property("delta.enableDeletionVectors", "true")
    entry = Path(delta.lake.to, "_delta_log", f"{0:020}.json").read_text().splitlines()
    (added,) = [action["add"] for action in map(json.loads, entry) if "add" in action]
    assert pq.read_metadata(Path(delta.lake.to, added["path"])).num_rows == 2
    vector = {"storageType": "u", "pathOrInlineDv": "0" * 20, "offset": 1, "sizeInBytes": 34, "cardinality": 1}
    delta.commit({"remove": {"path": added["path"], "dataChange": True}}, {"add": added | {"deletionVector": vector}})
    delta.lake.send(2, days=[0, today()])
    delta.add(merge=True)
    assert len(deltalake.DeltaTable(delta.lake.to).file_uris()) == 3
    with pytest.raises(StorageError, match="marked some of its rows as deleted"):
        delta.lake.scan()
    delta.add(retention="1d")
    assert delta.rows("n") == [(3,)]
