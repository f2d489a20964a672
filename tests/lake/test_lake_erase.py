"""A person can be erased from a table."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import deltalake
import headwater
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import MisuseError
from headwater.lake._tables.commit import Commit
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import Lake, stored_bytes
from support.server import headwater as command

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

EMAIL = "ann@example.com"
ANN = {"email": EMAIL}
BOB = {"email": "bob@example.com"}
OF_ANN = f"email = {EMAIL}"
ONE_UNCLEAR = r"are erased \(1\), but records remain \(1\)"


def send_text(table: Lake, *values: str, key: str | None = None) -> None:
    with headwater.Producer(table.target) as producer:
        for value in values:
            producer.produce(table.topic, value, key=key, partition=0)


def check_unclear(table: Lake, condition: str, *, erased: int, unclear: int) -> None:
    with pytest.raises(MisuseError, match=rf"are erased \({erased}\), but records remain \({unclear}\)"):
        lake.erase(table.to, condition)


def test_erased_rows_stay_away(local: Lake) -> None:
    for people in ([ANN, BOB], [ANN], [BOB]):
        local.send(people)
        local.export(partition_by="__timestamp")
    has_history = local.format != "parquet"
    assert lake.erase(local.to, OF_ANN, dry_run=True) == lake.Erasure(2, 2, has_history)
    local.check_complete()
    assert lake.erase(local.to, OF_ANN) == lake.Erasure(2, 2, has_history)
    assert (EMAIL.encode() in stored_bytes(local.to)) == has_history
    assert lake.erase(local.to, OF_ANN, purge=True) == lake.Erasure(0, 0, False)
    assert EMAIL.encode() not in stored_bytes(local.to)

    local.send([BOB])
    assert local.export(retype=True, value_schema="n double, ...").records == 1
    assert local.column() == local.scan()["n"].to_pylist() == [1, 3, 4]
    assert lake.describe_table(local.to).records == 3


def test_beside_an_export(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    local.send([ANN, BOB])
    local.export()
    append = Commit.append
    later = [[BOB], [ANN, BOB]]
    erasing = []

    def append_and_export(commit: Commit, batches: Any) -> None:
        append(commit, batches)
        if commit.removed:
            erasing.append(commit)
            local.send(later.pop())
            local.export()

    monkeypatch.setattr(Commit, "append", append_and_export)
    assert lake.erase(local.to, OF_ANN, purge=True).rows == 2
    # No file was written twice.
    assert len(set(erasing)) == 1
    assert local.export().records == 0
    assert local.column() == [1, 3, 4]
    assert EMAIL.encode() not in stored_bytes(local.to)


def test_the_last_rows(local: Lake) -> None:
    local.send([ANN])
    local.export()
    assert lake.erase(local.to, OF_ANN, purge=True).rows == 1
    assert local.column() == []
    local.send([BOB])
    local.export()
    assert local.column() == [1]


def test_bad_rows(directory: Lake) -> None:
    directory.send([BOB | {"id": 1}] * 2)
    directory.export(bad_rows="column")
    of_ann = [
        f'{{"email": "{EMAIL}", "i',
        f'[{{"email":"{EMAIL}"}}]',
        f'{{"email": ["{EMAIL}"]}}',
    ]
    others = [f"login of jo{EMAIL}", f"{EMAIL}.au", f'{{"email": "bob", "n": "{EMAIL}"}}', '[{"id": 70, "qty": 7}]']
    send_text(directory, *of_ann, *others, '[{"id": 7}]')
    directory.export()
    assert lake.erase(directory.to, OF_ANN).rows == len(of_ann)
    assert lake.erase(directory.to, "id = 7").rows == 1
    assert sorted(filter(None, directory.column("__value_raw"))) == sorted(map(str.encode, others))
    assert lake.status(directory.to, directory.target)[0].bad_rows == len(others)


def test_text_that_only_contains_a_value_is_not_erased_unasked(directory: Lake) -> None:
    directory.send([{"id": 1}, {"id": 2}])
    directory.export(bad_rows="column")
    send_text(directory, "error 1 of 5", '{"qty": 1', '{"id": 1, "qt', "error 12")
    directory.export()
    unclear = r"""\(2\), but records remain \(2\) .*: b'error 1 of 5', b'{"qty": 1'\nhint: .*`\$ ~ "TEXT"`"""
    with pytest.raises(MisuseError, match=f"would be erased {unclear}"):
        lake.erase(directory.to, "id = 1", dry_run=True)
    assert len(directory.read()) == 6
    with pytest.raises(MisuseError, match=f"are erased {unclear}"):
        lake.erase(directory.to, "id = 1")
    assert lake.erase(directory.to, '$ ~ "error 1 of"').rows == 1
    assert sorted(filter(None, directory.column("__value_raw"))) == [b"error 12", b'{"qty": 1']


def test_a_field_that_is_named_after_an_address_goes_with_its_rows(local: Lake) -> None:
    bob = BOB | {"seen": {BOB["email"]: 1}}
    for person in (bob, ANN | {EMAIL: 1, "seen": {EMAIL: 2}, "lists": [{EMAIL: 3}]}):
        local.send([person])
        local.export()
    assert lake.erase(local.to, OF_ANN, purge=True) == lake.Erasure(1, 1, False)
    assert EMAIL.encode() not in stored_bytes(local.to)
    local.send([bob | {"lists": [{"a": 1}]}])
    local.export()
    assert local.column("seen") == [bob["seen"]] * 2
    assert EMAIL.encode() not in stored_bytes(local.to)


def test_an_address_that_stays_in_the_metadata_is_an_error(directory: Lake) -> None:
    directory.send([ANN, BOB | {"seen": {EMAIL: 1}}, BOB])
    directory.export(filter="email != eve@example.com")
    with pytest.raises(MisuseError, match=f'rows are erased, but .*\nhint: .* `"seen"."{EMAIL}" != null`'):
        lake.erase(directory.to, OF_ANN)
    assert lake.erase(directory.to, f'"seen"."{EMAIL}" != null').rows == 1
    assert EMAIL.encode() not in stored_bytes(directory.to)
    with pytest.raises(MisuseError, match="such as its filter, have this address"):
        lake.erase(directory.to, "email = eve@example.com")


def test_a_purge_of_delta_removes_statistics_and_the_conditions_of_others(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("delta")
    table.send([BOB])
    table.export()
    # deltalake 1.6 only deletes by columns that have statistics.
    deltalake.DeltaTable(table.to).alter.set_table_properties({"delta.dataSkippingStatsColumns": "email,n"})
    table.send([ANN, BOB, ANN, BOB])
    table.export()
    deltalake.DeltaTable(table.to).create_checkpoint()
    deltalake.DeltaTable(table.to).delete(f"email = '{EMAIL}' AND n = 1")
    assert lake.erase(table.to, OF_ANN, purge=True).rows == 1
    assert EMAIL.encode() not in stored_bytes(table.to)
    table.send([BOB])
    table.export()
    assert table.column() == [0, 2, 4, 5]


def test_a_table_of_bytes_and_a_table_of_originals(new_lake: Callable[..., Lake]) -> None:
    raw = new_lake()
    send_text(raw, json.dumps(ANN), json.dumps(BOB), f"login of {EMAIL}")
    raw.export(value_format="bytes")
    with pytest.raises(MisuseError, match=f"{ONE_UNCLEAR} .*may match the filter: b'login of"):
        lake.erase(raw.to, OF_ANN)
    assert lake.erase(raw.to, f'$ ~ "login of {EMAIL}"').rows == 1
    assert lake.erase(raw.to, OF_ANN).rows == 0
    selected = new_lake()
    selected.send([ANN, BOB])
    selected.export(columns=["n"], original_values=True)
    assert lake.erase(selected.to, OF_ANN).rows == 1
    assert EMAIL.encode() not in stored_bytes(raw.to) + stored_bytes(selected.to)


def test_conditions(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HEADWATER_HASH_SECRET", "a secret of some length")
    directory.send([ANN | {"to": {"id": 17}, "items": [{"sku": "a"}, {"sku": "b"}]}, BOB | {"to": {"id": 18}}])
    send_text(directory, '{"n": 2}', key="ann")
    directory.export(hash="email", keep=["__key", "__headers"])
    counts = {OF_ANN: 1, "to.id >= 17": 2, "to.id = 17 and n = 1": 0, "items.sku = b": 1, "__key = ann": 1}
    assert {text: lake.erase(directory.to, text, dry_run=True).rows for text in counts} == counts
    for text, problem in {"emial != x": "no column `emial`", "email ~ ann": "is hashed", "": "expects a field"}.items():
        with pytest.raises(MisuseError, match=problem):
            lake.erase(directory.to, text)


def test_the_current_state(local: Lake) -> None:
    for key, n in (("ann", 0), ("bob", 1)):
        send_text(local, f'{{"n": {n}}}', key=key)
    local.export(current_state=True)
    assert lake.erase(local.to, "__key = ann").rows == 1
    send_text(local, '{"n": 2}', key="bob")
    local.export()
    assert local.column() == [2]


def test_a_catalog_and_its_tags(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=(tmp_path / "files").as_uri())
    directory.send([ANN | {EMAIL: 1}, BOB])
    headwater.export(directory.topic, directory.target, "raw.t", catalog=catalog)
    table = catalog.load_table("raw.t")
    table.manage_snapshots().create_tag(table.current_snapshot().snapshot_id, "audit").commit()
    with pytest.raises(MisuseError, match="the rows are erased, but the tags or branches audit"):
        lake.erase("raw.t", OF_ANN, catalog=catalog, purge=True)
    catalog.load_table("raw.t").manage_snapshots().remove_tag("audit").commit()
    # The second purge completes one that was interrupted after it had removed the snapshots.
    interruption = patch("headwater.lake._formats.iceberg.table.delete_unused_files", side_effect=MisuseError("stop"))
    with interruption, pytest.raises(MisuseError, match="stop"):
        lake.erase("raw.t", OF_ANN, catalog=catalog, purge=True)
    assert len(catalog.load_table("raw.t").snapshots()) == 1
    lake.erase("raw.t", OF_ANN, catalog=catalog, purge=True)
    assert EMAIL.encode() not in stored_bytes(tmp_path / "files")
    assert catalog.load_table("raw.t").scan().to_arrow()["n"].to_pylist() == [1]


def test_the_command(directory: Lake) -> None:
    directory.send([ANN, BOB])
    directory.export()
    erase = ["lake", "erase", directory.to, "--filter", OF_ANN]
    assert json.loads(command(*erase, "--dry-run", "--json").stdout) == {
        "rows": 1,
        "files": 1,
        "has_history": False,
    }
    assert b"not yet exported" in command(*erase, "--dry-run").stderr
    done = command(*erase)
    assert done.stdout.strip() == b"erased 1 row in 1 file"
    assert b"can bring such rows back" in done.stderr


def test_a_merge_that_began_earlier_leaves_no_copy(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    local.send([ANN, BOB, BOB])
    local.export(commit_records=1)
    finish = Commit.finish

    def erase_and_finish(commit: Commit) -> None:
        monkeypatch.undo()
        lake.erase(local.to, OF_ANN, purge=True)
        finish(commit)

    monkeypatch.setattr(Commit, "finish", erase_and_finish)
    lake.merge(local.to)
    assert local.column() == [1, 2]
    assert EMAIL.encode() not in stored_bytes(local.to)


def test_a_value_in_place_of_its_object(directory: Lake) -> None:
    directory.send([{"to": BOB}])
    directory.export(bad_rows="column")
    directory.send([{"to": EMAIL}, {"to": BOB["email"], "from": EMAIL}])
    directory.export()
    check_unclear(directory, f"to.{OF_ANN}", erased=0, unclear=1)


def test_the_name_of_a_folder_goes_with_its_rows(local: Lake) -> None:
    local.send([ANN, BOB])
    local.export(partition_by="email")
    assert lake.erase(local.to, OF_ANN).rows == 1
    local.send([BOB, {"email": "eve"}, {}])
    local.export()
    # The second purge finds the checkpoint of the first one.
    for condition, name in [(OF_ANN, b"ann%"), ("email = eve", b"=eve/")]:
        assert not lake.erase(local.to, condition, purge=True).has_history
        assert name not in stored_bytes(local.to)
    assert EMAIL.encode() not in stored_bytes(local.to)
    local.send([BOB])
    assert local.export().records == 1
    assert local.column() == [1, 2, 4, 5]


def test_a_field_in_another_case(directory: Lake) -> None:
    directory.send([ANN, BOB, {"Email": EMAIL}, BOB | {"Email": EMAIL}, {"to": BOB}, {"to": {"EMAIL": EMAIL}}])
    directory.export()
    assert lake.erase(directory.to, OF_ANN).rows == 2
    assert lake.erase(directory.to, f"to.{OF_ANN}").rows == 1
    assert directory.column() == [1, 3, 4]


def test_a_bad_row_with_another_shape(directory: Lake) -> None:
    directory.send([BOB])
    directory.export(bad_rows="column")
    directory.send([{"email": {"work": EMAIL}}, {"n": "x", "Email": EMAIL}, {"email": {"work": 1}, "from": EMAIL}])
    send_text(directory, f'{{"email": ["a", "{EMAIL}"', "error 1 of 5")
    directory.export()
    assert lake.erase(directory.to, "__offset = 1", dry_run=True).rows == 2
    assert lake.erase(directory.to, f"__offset >= 1 and {OF_ANN}", dry_run=True).rows == 2
    check_unclear(directory, OF_ANN, erased=2, unclear=1)
    assert len(directory.read()) == 4


def test_raw_bytes_without_the_field_match_no_negation(new_lake: Callable[..., Lake]) -> None:
    def count(table: Lake, condition: str) -> int:
        return lake.erase(table.to, condition, dry_run=True).rows

    events = new_lake()
    source = {"connector": "postgresql", "ts_ms": 1}
    send_text(events, *(json.dumps({"before": None, "after": row, "op": "c", "source": source}) for row in (ANN, BOB)))
    events.export(original_values=True)
    counts = {f"email != {EMAIL}": 1, "email = null": 0, "__offset != 0": 1, f"after.{OF_ANN}": 1}
    assert {text: count(events, text) for text in counts} == counts

    plain = new_lake()
    plain.send([ANN, BOB])
    plain.export(original_values=True)
    with pytest.raises(MisuseError, match="no column `emial`"):
        count(plain, f"emial = {EMAIL}")

    raw = new_lake()
    send_text(raw, json.dumps(ANN), json.dumps(BOB), "text")
    raw.export(value_format="bytes")
    with pytest.raises(MisuseError, match="would erase all rows"):
        count(raw, f"emial != {EMAIL}")
    assert count(raw, f"email != {EMAIL} and email != null") == 1


def test_a_stored_error_has_no_value(directory: Lake, tmp_path: Path) -> None:
    directory.send([ANN])
    export = ["export", f"{directory.topic}*", "--to", str(tmp_path / "all"), "-b", directory.target]
    command(*export, "--partition-by", "email")
    directory.send([{"email": EMAIL.upper()}])
    assert command(*export, check=False).returncode
    assert "cannot tell its values" in lake.status(tmp_path / "all", directory.target)[0].error
    lake.erase(tmp_path / "all" / directory.topic, OF_ANN)
    assert EMAIL.encode() not in stored_bytes(tmp_path / "all").lower()


def test_a_part_of_a_text_does_not_match_a_bad_row(directory: Lake) -> None:
    directory.send([{"name": "Bob"}])
    directory.export(bad_rows="column")
    names = ["Ann Smith", 'Ann" Smith', ["Ann Smith", "Bob, Ann, Eve"], {"first": "Mary Ann"}, "Ann", ["a", "Ann"], ""]
    directory.send([{"n": "x", "name": name} for name in names])
    send_text(directory, '{"name": "Ann Smith", "n', "a text, without a name", json.dumps(json.dumps({"name": "Ann"})))
    directory.export()
    assert lake.erase(directory.to, 'name = ""').rows == 1
    with pytest.raises(MisuseError, match=r'erased \(3\), .*may match the filter: .*"Ann Smith", "n'):
        lake.erase(directory.to, "name = Ann")
    assert len(directory.read()) == 7


@pytest.mark.parametrize(
    ("raw", "condition"),
    [
        ("error 7 of 9", "id != 7"),
        ('{"id": 7', "id = 7"),
        ('{"id": 7', "id != 7"),
        ('{"name": "Ann", "i', "id < 8"),
        ('{"n": "x", "id": {"shop": 1, "user": 9}}', "id < 8"),
        (f'{{"n": "x", "email": {{"{EMAIL}": 1}}, "', OF_ANN),
        ('{"name": "Ann', "name = Ann"),
        ('{"n": "x", "id": 8, "friend": {"id": 7}}', "id = 7"),
        ('{"n": "x", "seller": {"id": 7}}', "id = 7"),
        ('{"n": "x", "seller": {"id": 7}}', "id != 7"),
        ('{"n": "x", "seller": {"id": 7}}', "id != null and name != Bob"),
        ('{"n": "x", "seller": {"note": "}", "id": 7}, "na', "id = 7"),
        ('{"n": "x", "seller": {"after": {"id": 7}}}', "id = 7"),
        ('[{"payload": {"sellers": ["a", {"id": 7}]}}]', "id = 7"),
        (json.dumps({"n": "x", "seller": json.dumps({"id": 7})}), "id = 7"),
        ('"id": 7}, "n": 1}', "id = 7"),
        (f'{{"email": "bob", "from": "{EMAIL}", "', OF_ANN),
        (f"login of {EMAIL}.", OF_ANN),
        (f"bob,invited,{EMAIL}", OF_ANN),
        ("GET /?to=ann%40example.com", OF_ANN),
        (f"\0\0\0\0\1x{EMAIL}Oslo", OF_ANN),
        (f'{{"n": "x", "email": {{"{EMAIL}": 1}}}}', OF_ANN),
        ('{"n": "x", "id": 7, "id": 8}', "id = 7"),
        (json.dumps({"n": "x", "payload": '{"id": 7'}), "id = 7"),
        pytest.param("[" * 100_000 + '{"id": 7}', "id = 7", id="deep"),
    ],
)
def test_a_row_that_may_be_of_someone_else_stays_and_is_an_error(directory: Lake, raw: str, condition: str) -> None:
    directory.send([ANN | {"id": 7, "name": "Ann"}, BOB | {"id": 8, "name": "Bob"}])
    directory.export(bad_rows="column")
    send_text(directory, raw)
    directory.export()
    with pytest.raises(MisuseError, match=ONE_UNCLEAR):
        lake.erase(directory.to, condition)
    assert list(filter(None, directory.column("__value_raw"))) == [raw.encode()]


@pytest.mark.parametrize("options", [{"bad_rows": "column"}, {"value_format": "bytes"}], ids=["columns", "bytes"])
@pytest.mark.parametrize(
    ("condition", "matching", "other"),
    [
        (OF_ANN, EMAIL, "bob"),
        (f"email == {EMAIL}", EMAIL, "bob"),
        ("email != bob and email != null", EMAIL, "bob"),
        ('email ~ "änn@"', "Änn@example.com", "bob"),
        ("email < b", EMAIL, "bob"),
        ("age < 13", 9, 13),
        ("age <= 9", 9, 10),
        ("age > 9", 10, 9),
        ("age >= 9.5", 9.5, 9),
    ],
)
def test_each_operator_on_raw_bytes(directory: Lake, options: Any, condition: str, matching: Any, other: Any) -> None:
    name = condition.split(maxsplit=1)[0]
    yes = json.dumps({name: matching})
    no = json.dumps({name: other})
    send_text(directory, no)
    directory.export(**options)
    erased = [f'{yes[:-1]}, "x', f'[{yes}, "x']
    unclear = [f'{{"unclear": {yes}, "x', f"unclear {yes}", f'{{"unclear": 0, {yes[1:-1]}'.removesuffix('"')]
    kept = [f'{no[:-1]}, "x', f'[{no}, "x']
    send_text(directory, *erased, *unclear, *kept)
    directory.export(**options)
    with pytest.raises(MisuseError, match=r"are erased \(2\), but records remain \(3\)"):
        lake.erase(directory.to, condition)
    assert lake.erase(directory.to, f'{condition} and $ != "unclear"').rows == 0
    raws = pq.read_table(directory.to)["__value_raw" if "bad_rows" in options else "value"].to_pylist()
    assert {raw.decode() for raw in raws if raw} - {no} == {*unclear, *kept}


def test_an_unclear_record_keeps_no_row_that_clearly_matches(local: Lake) -> None:
    local.send([ANN | {"id": 17}])
    local.export(bad_rows="column")
    local.send([ANN | {"id": 17, "n": "x"}, BOB | {"id": 30, "n": "x", "customer": {"id": 17}}])
    local.export()
    for erased in (2, 0):
        with pytest.raises(MisuseError, match=rf"are erased \({erased}\), but records remain \(1\) .*bob@"):
            lake.erase(local.to, "id = 17", purge=True)
    assert local.column("id") == [30]
    assert EMAIL.encode() not in stored_bytes(local.to)


@pytest.mark.parametrize("options", [{"bad_rows": "column"}, {"value_format": "bytes"}], ids=["columns", "bytes"])
def test_an_erasure_succeeds_once_its_filter_keeps_each_unclear_record(directory: Lake, options: Any) -> None:
    send_text(directory, '{"id": 8}')
    directory.export(**options)
    send_text(directory, "error 7 of 9", "retry 7", '{"id": 7, "note": "error 7", "qt')
    directory.export(**options)
    with pytest.raises(MisuseError, match=f"""{ONE_UNCLEAR} .*b'retry 7'\nhint: .*`and \\$ != "TEXT"`"""):
        lake.erase(directory.to, 'id = 7 and $ != "error 7"')
    assert lake.erase(directory.to, 'id = 7 and $ != "error 7" and $ != retry').rows == 0
    with pytest.raises(MisuseError, match="would erase all rows"):
        lake.erase(directory.to, "$ != retry")
    assert lake.describe_table(directory.to).records == 3


def test_valid_json_in_a_table_of_bytes(directory: Lake) -> None:
    others = [{"after": BOB}, {"after": ANN}, {"payload": {"before": ANN}}, {"Email": EMAIL}, BOB | {"friend": ANN}]
    send_text(directory, *map(json.dumps, [ANN, *others]))
    directory.export(value_format="bytes")
    check_unclear(directory, OF_ANN, erased=1, unclear=4)
    assert list(map(json.loads, pq.read_table(directory.to)["value"].to_pylist())) == others


def test_a_field_that_only_the_original_envelope_has(directory: Lake) -> None:
    event = {"before": None, "op": "c", "source": {"connector": "postgresql", "ts_ms": 1}}
    send_text(directory, *(json.dumps(event | {"after": row}) for row in (ANN | {"n": 0}, BOB | {"n": 1})))
    directory.export(columns=["n"], original_values=True)
    check_unclear(directory, OF_ANN, erased=0, unclear=1)
    assert lake.erase(directory.to, f"after.{OF_ANN}").rows == 1
    assert EMAIL.encode() not in stored_bytes(directory.to)


def test_a_bad_row_in_an_envelope(directory: Lake) -> None:
    directory.send([{"id": 8, "to": {"id": 8}}])
    directory.export(bad_rows="column")
    for row in ({"seller": {"note": "{"}, "id": 7}, {"to": [{"id": 9}]}):
        wrapped = [{"payload": row}, {"before": row}, {"payload": {"after": row}}, {"payload": json.dumps(row)}]
        send_text(directory, *(json.dumps({"n": "x"} | each) for each in wrapped), json.dumps([1, row]))
    directory.export()
    check_unclear(directory, "id = 7", erased=1, unclear=4)
    check_unclear(directory, "to.id = 9", erased=1, unclear=4)


def test_a_field_of_a_bad_key(directory: Lake) -> None:
    send_text(directory, '{"n": 0}', key='{"id": 8}')
    directory.export(key_format="json", bad_rows="column")
    send_text(directory, '{"n": 1}', key='{"id": 7, "sh')
    directory.export()
    assert lake.erase(directory.to, "__key.id = 7").rows == 1


def test_cut_bytes_in_a_table_of_bytes(directory: Lake) -> None:
    send_text(directory, '{"id": 7}', '{"id": 7')
    directory.export(value_format="bytes")
    with pytest.raises(MisuseError, match=ONE_UNCLEAR):
        lake.erase(directory.to, "id = 7")
    assert pq.read_table(directory.to)["value"].to_pylist() == [b'{"id": 7']


def test_escapes_do_not_hide_a_value(directory: Lake) -> None:
    directory.send([{"name": "Bob"}])
    directory.export(bad_rows="column")
    row = r'{"n\u0061me": "\u00C9\u002B\/\uD83D\uDE00"}'
    shapes = [f'{{"n": "x", "after": {row}}}', f'{{"after": {row},', json.dumps({"n": "x", "payload": row})]
    send_text(directory, *shapes, f"received {row}", f'{row[:-1]}, "x')
    directory.export()
    check_unclear(directory, 'name = "É+/😀"', erased=1, unclear=4)


def test_a_number_in_another_spelling(directory: Lake) -> None:
    directory.send([{"id": 8}])
    directory.export(bad_rows="column")
    send_text(directory, *(f'{{"n": "x", "after": {{"id": {id}}}}}' for id in ("7.0", "0.7e1", '"07"', "7.01")))
    directory.export()
    check_unclear(directory, "id = 7", erased=0, unclear=2)


def check_counts(table: Lake, counts: dict[str, int | str]) -> None:
    """Each filter matches that many rows, or is refused with that message."""
    for text, expected in counts.items():
        if isinstance(expected, int):
            assert lake.erase(table.to, text, dry_run=True).rows == expected, text
        else:
            with pytest.raises(MisuseError, match=expected):
                lake.erase(table.to, text, dry_run=True)


@pytest.mark.parametrize("key_format", ["bytes", "string"])
def test_naming_the_record_columns_of_a_table_without_fields(directory: Lake, key_format: str) -> None:
    send_text(directory, '{"id": 1}', '{"id": 2, "key": "a"}', key="ann")
    directory.export(value_format="bytes", key_format=key_format)
    counts = {"__offset = 0": 1, "__timestamp > 2020-01-01T00:00:00Z": 2, "__partition = 0 and id = 1": 1}
    check_counts(directory, counts | {"$.key = a": 1})
    if key_format == "bytes":
        check_counts(directory, {"key = ann": "write `__key` for the column", f"__topic = {directory.topic}": 2})
    else:
        check_counts(directory, {"__topic = x": "no column"})


def test_naming_what_a_hash_hides(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HEADWATER_HASH_SECRET", "a secret of some length")
    send_text(directory, '{"id": 7, "ok": true, "ids": [1, 2], "by": {"7": "a"}}', key='{"id": 7}')
    send_text(directory, '{"id": "7.0"}', key='"ann"')
    directory.export(hash=["__key", "id", "ok", "ids", "by.7"])
    inside = dict.fromkeys(["__key.id != 7", "__key.id = 7", "__key.id = null"], "inside a hashed")
    spellings = {"ok != True": "write `true`", "id != 7.0": "write `7`", 'id = "7.0"': 1, "ok = true": 1}
    check_counts(directory, inside | spellings | {"__key = ann": 1, "ids.1 = 2": 1, "by.7 = a": 1})


def test_a_list_inside_a_list_needs_its_position(directory: Lake) -> None:
    directory.send([{"ids": [[7]], "to": [[ANN]], "mixed": [[7]]}, {"ids": [[8]], "to": [[BOB]], "mixed": 8}])
    directory.export()
    unsearched = ["ids = 7", "ids != 7", f"to.email != {EMAIL}", "to.email = null", "mixed != 7"]
    counts = {"ids.0 = 7": 1, "ids.0 != 7": 1, f"to.0.{OF_ANN}": 1, "ids != null": 2}
    check_counts(directory, dict.fromkeys(unsearched, "a list inside a list") | counts)


def test_a_wrong_spelling_inside_a_variant_matches_no_row(directory: Lake) -> None:
    directory.send([{"to": [ANN]}, {"to": []}, {"to": 8}])
    directory.export()
    refused = {"to.emial != x": "would erase all rows", "to.emial != x and to.emial != null": "an empty list"}
    check_counts(directory, refused | {f"to.{OF_ANN}": 1, "to.0.email != x and to.0.email != null": 1})


def test_naming_unusual_columns(directory: Lake) -> None:
    directory.send([{"a.b": 1, "by": {"7": "a"}, "Email": EMAIL}, BOB | {"items": [1, {"id": 2}]}])
    directory.export()
    paths = {"a.b = 1": "needs quotes", '"a.b" = 1': 1, "by.7 = a": 1, "by.8 != a": "no column", "items.id = 2": 1}
    headers = {"__headers.value = v": 2, "__headers.value != v": 0, "__headers.value ~ v": "has bytes"}
    check_counts(directory, paths | headers | {f"$.{OF_ANN}": 1, f"$.email != {EMAIL}": 1})


def test_a_value_inside_the_field_of_a_bad_row_is_no_match(directory: Lake) -> None:
    directory.send([{"customer": 7}, {"customer": 8}])
    directory.export(bad_rows="column")
    directory.send([{"customer": {"id": 9, "visits": 7}}])
    directory.export()
    with pytest.raises(MisuseError, match=f"{ONE_UNCLEAR} .*visits"):
        lake.erase(directory.to, "customer = 7")
    assert len(directory.read()) == 2


@pytest.mark.parametrize("is_retyped", [False, True])
@pytest.mark.parametrize(
    ("usual", "other", "condition", "named"),
    [
        ([ANN, BOB], {"email": {"work": EMAIL}}, OF_ANN, f"email ~ {EMAIL}"),
        ([ANN, BOB], {"email": json.dumps([EMAIL])}, OF_ANN, f"email ~ {EMAIL}"),
        ([{"to": ANN}, {"to": BOB}], {"to": json.dumps(ANN)}, f"to.{OF_ANN}", f"to ~ {EMAIL}"),
        ([{"to": ANN}, {"to": BOB}], {"to": EMAIL}, f"to.{OF_ANN}", f"to = {EMAIL}"),
        ([{"to": ANN}, {"to": BOB}], {"to": {"email": {"work": EMAIL}}}, f"to.{OF_ANN}", f"to.email ~ {EMAIL}"),
    ],
)
def test_another_shape_in_a_column_is_unclear(
    directory: Lake, usual: Any, other: Any, condition: str, named: str, *, is_retyped: bool
) -> None:
    directory.send(usual)
    if is_retyped:
        directory.export(bad_rows="column")
    directory.send([other])
    directory.export(retype=is_retyped)
    with pytest.raises(MisuseError, match=f"{ONE_UNCLEAR} .*example"):
        lake.erase(directory.to, condition)
    assert lake.erase(directory.to, f'{condition} and $ != "example"').rows == 0
    assert lake.erase(directory.to, named).rows == 1
    assert lake.erase(directory.to, condition).rows == 0
    assert directory.column() == [1]
