"""What a rule drops, hashes or filters never reaches a table."""

from __future__ import annotations

import hmac
import json
import random
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unicodedata import normalize
from urllib.parse import quote

import headwater
import pytest
from headwater import connect, lake
from headwater.errors import CorruptRecordError, HeadwaterError, MisuseError
from support.lakes import Lake, stored_bytes
from support.server import headwater as command

pytestmark = pytest.mark.strict_warnings

SECRET = "a secret of some length"
EMAIL = "ann@example.com"
ORDER = {"email": EMAIL, "city": "Oslo", "to": {"zip": "0150", "email": EMAIL}, "items": [{"sku": 1, "email": EMAIL}]}
EMAILS = ["email", "to.email", "items.email"]


@pytest.fixture(autouse=True)
def secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HEADWATER_HASH_SECRET", SECRET)


@pytest.fixture(autouse=True)
def no_headers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("support.lakes.HEADERS", [])


def hashed(text: str) -> str:
    return hmac.new(SECRET.encode(), text.encode(), "sha256").hexdigest()


def send_text(table: Lake, value: str | None, key: str | None = None) -> None:
    with headwater.Producer(table.target) as producer:
        producer.produce(table.topic, value, key=key, partition=0)


def test_rules_are_stored_and_apply_to_queries(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    local.send([ORDER, ORDER | {"city": "Rome"}])
    local.export(drop=["to.email", "items.email"], hash="email", filter="city = Oslo")
    local.send([ORDER, ORDER | {"city": "Rome"}])
    local.export()
    local.send([ORDER | {"to": None, "items": None}, ORDER | {"city": "Rome"}])
    stored = {"email": hashed(EMAIL), "to": {"zip": "0150"}, "items": [{"sku": 1}]}
    assert local.read().select(list(stored)).to_pylist() == [stored] * 2
    assert local.scan().select(list(stored)).to_pylist() == [stored, stored, stored | {"to": None, "items": None}]
    content = stored_bytes(local.to)
    assert not [text for text in (EMAIL, SECRET, "Rome") if text.encode() in content]

    # Only a query that hashes new records needs the secret.
    monkeypatch.delenv("HEADWATER_HASH_SECRET")
    query = f'SELECT {{}} FROM "{local.topic}"'
    assert headwater.sql(query.format("count(*), max(city)"), local.target, lake=local.to).fetchall() == [(3, "Oslo")]
    assert len(local.scan(end=2)) == 2
    with pytest.raises(MisuseError, match="needs a secret"):
        headwater.scan(local.topic, local.target, lake=local.to).to_arrow()
    monkeypatch.setenv("HEADWATER_HASH_SECRET", SECRET.upper())
    with pytest.raises(MisuseError, match="another secret"):
        local.export()


def test_a_hash_does_not_depend_on_the_inferred_type(directory: Lake) -> None:
    for value in (17, "17", None, "1990-01-02", True):
        directory.send([{"id": value, "ids": [value]}])
        directory.export(hash=["id", "ids"])
    expected = [hashed("17"), hashed("17"), None, hashed("1990-01-02"), hashed("true")]
    assert directory.column("id") == expected
    assert directory.column("ids") == [[each] for each in expected]
    directory.send([{"id": 1.5}])
    with pytest.raises(CorruptRecordError, match="offset 2 is bad: cannot hash `id`"):
        directory.export()


@pytest.mark.parametrize("is_list", [False, True])
def test_hashing_text_that_looks_like_a_time(directory: Lake, is_list: bool) -> None:
    time = "2026-07-01T12:00:00+02:00"
    directory.send([{"at": ["soon"] if is_list else "soon"}])
    directory.export(hash="at", keep="__headers")
    directory.send([{"at": [time] if is_list else time}])
    with pytest.raises(CorruptRecordError, match=r"`at`, which is read as a time; .* `string` in `value_schema`"):
        directory.export(hash="at", keep="__headers")
    directory.export(hash="at", keep="__headers", value_schema=f"at {'array<string>' if is_list else 'string'}, ...")
    assert directory.column("at") == [[each] if is_list else each for each in map(hashed, ["soon", time])]


def test_keys_headers_and_folders(directory: Lake) -> None:
    directory.send([{"email": EMAIL}])
    send_text(directory, f'{{"n": 1, "email": "{EMAIL}"}}', key=EMAIL)
    directory.export(drop="__headers", hash=["email", "__key"], partition_by="email")
    assert EMAIL.encode() not in stored_bytes(directory.to)
    send_text(directory, '{"n": 2}', key=EMAIL)
    query = f"""SELECT n FROM "{directory.topic}" WHERE __key = '{hashed(EMAIL)}' ORDER BY n"""
    assert headwater.sql(query, directory.target, lake=directory.to).fetchall() == [(1,), (2,)]
    assert "__headers" not in directory.scan().column_names


@pytest.mark.parametrize("bad", [f'{{"n": "x", "email": "{EMAIL}"}}', f'{{"email": "{EMAIL}', f'["{EMAIL}"]'])
def test_a_bad_record_stops_the_table_or_is_a_dead_letter(directory: Lake, bad: str) -> None:
    directory.send([{"email": EMAIL}])
    directory.export(drop="email")
    send_text(directory, bad)
    with pytest.raises(CorruptRecordError, match="`dead_letters`") as stop:
        directory.export(bad_rows="column")
    assert EMAIL not in str(stop.value)
    assert EMAIL.encode() not in stored_bytes(directory.to)
    assert directory.export(dead_letters=f"{directory.topic}-dead").dead_letters == 1
    assert EMAIL.encode() not in stored_bytes(directory.to)


def test_a_stopped_export_does_not_repeat_its_dead_letters(directory: Lake) -> None:
    dead = f"{directory.topic}-dead"
    directory.send([{"email": EMAIL}])
    directory.export(drop="email")
    send_text(directory, "garbage")
    directory.send([{"email": EMAIL, "contact": EMAIL}] * 2)
    for _ in range(2):
        with pytest.raises(MisuseError, match="`contact`"):
            directory.export(dead_letters=dead)
    directory.export(dead_letters=dead, drop="contact")
    assert headwater.scan(dead, directory.target, value_format="bytes").count() == 1


def test_a_dropped_field_can_have_any_type_and_any_keys(directory: Lake) -> None:
    for value in (1, {EMAIL: 1}, [EMAIL]):
        directory.send([{"contacts": value}])
        directory.export(drop="contacts")
    assert EMAIL.encode() not in stored_bytes(directory.to)
    directory.check_complete()


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"drop": "emial"}, "no record of its topics has the field `emial`"),
        ({"hash": "to.emial"}, "has the field `to.emial`"),
        ({"drop": "other:email"}, "no topic that matches `other`"),
        ({"filter": "citty != Rome"}, "has the field `citty`"),
        ({"filter": "to.emial != x"}, "has the field `to.emial`"),
        ({"filter": "$.items.0.emial != x"}, "has the field `items.emial`"),
        ({"drop": "$.email?"}, "expects a field"),
        ({"drop": "__value.email?"}, "expects a field"),
        ({"drop": "items[].email?"}, "expects a field"),
        ({"hash": "items.0.email?"}, "expects a field"),
        ({"drop": "email,phone?"}, "expects a field"),
        ({"drop": "other:email?"}, "no topic that matches `other`"),
        ({"hash": "to"}, "cannot hash `to`, because it has objects"),
        ({"drop": "email"}, "also have `to.email`"),
        ({"drop": EMAILS, "filter": f"email != {EMAIL}"}, "would store its `filter`"),
        ({"hash": EMAILS, "filter": "items.0.email ~ ann"}, "would store its `filter`"),
        ({"drop": EMAILS, "filter": f"$ ~ {EMAIL}"}, "would store its `filter`"),
        ({"filter": "city"}, "`filter` expects"),
        ({"filter": "city = Oslo", "current_state": True}, "`filter`"),
        ({"drop": "email", "original_values": True}, "still have .* in `__value`"),
        ({"drop": "email?", "value_format": "bytes"}, "need values with fields"),
        ({"drop": "to.email?", "value_schema": "to string, ...", "keep": ["email", "items"]}, "cannot reach inside"),
        ({"hash": "__offset?"}, "do not apply to `__offset`"),
        ({"drop": [""]}, "needs a field"),
    ],
)
def test_mistakes_store_nothing(directory: Lake, options: dict[str, Any], problem: str) -> None:
    directory.send([ORDER])
    with pytest.raises(MisuseError, match=problem):
        directory.export(**options)
    assert not list(Path(directory.to).rglob("*.parquet"))
    assert b"ann" not in stored_bytes(directory.to).replace(directory.to.encode(), b"")


def test_rules_differ_between_topics(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    orders = new_lake()
    views = new_lake()
    orders.send([{"email": EMAIL, "card": 1}])
    views.send([{"email": EMAIL}, {"page": "x"}])
    export = ["export", orders.topic, views.topic, "--to", str(tmp_path), "-b", orders.target]
    assert b"`crad`" in command(*export, "--drop", "crad", check=False).stderr
    assert not list(tmp_path.rglob("*.parquet"))
    rules = ["--drop", f"card,phone?,{views.topic}:email", "--hash", f"{orders.topic}:email"]
    command(*export, *rules, "--filter", f"{views.topic}: n = 0")
    assert orders.column("email") == [hashed(EMAIL)]
    assert views.column() == [0]
    orders.send([{"phone": EMAIL}])
    orders.export(value_format=None)
    assert not {"card", "phone"} & {*orders.read().column_names}
    assert EMAIL.encode() not in stored_bytes(tmp_path)


def test_a_column_is_dropped_from_an_existing_table(local: Lake) -> None:
    local.send([ORDER | {"stray": 1}])
    local.export()
    with pytest.raises(MisuseError, match="already has `email` without a hash"):
        local.export(hash="email")
    local.export(drop=["stray", "to.email"], keep=["email", "items"])
    assert "stray" not in lake.describe_table(local.to).columns
    local.send([ORDER | {"stray": 2}])
    local.export()
    for rows in (local.read(), local.scan()):
        assert "stray" not in rows.column_names
        assert rows["to"].to_pylist() == [{"zip": "0150"}] * 2


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_raw_columns_are_only_dropped_once_no_bad_row_needs_them(local: Lake) -> None:
    with_raw = ["email", "__value_error", "__value_raw"]
    local.send([{"email": EMAIL, "code": 1}] * 10)
    local.export(bad_rows="column")
    local.send([{"email": EMAIL, "code": "timeout"}])
    send_text(local, EMAIL)
    local.export()
    for drop in ("email", with_raw):
        with pytest.raises(MisuseError, match=r"(?s)for good: 2\n.*retype.*lake erase.*`__value_raw != null`"):
            local.export(drop=drop)
    assert local.read()["__value_raw"].null_count == 10

    local.export(retype=True, value_schema="code string, ...")
    with pytest.raises(MisuseError, match="for good: 1"):
        local.export(drop=with_raw)
    assert lake.erase(local.to, "__value_raw != null").rows == 1
    with pytest.raises(MisuseError, match="in `__value_error`; `__value_raw`"):
        local.export(drop="email")
    local.export(drop=with_raw)
    assert sorted(local.column("code")) == ["1"] * 10 + ["timeout"]
    assert not {*with_raw} & {*local.read().column_names}
    assert local.format != "parquet" or EMAIL.encode() not in stored_bytes(local.to)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_bad_rows_without_a_reason_also_keep_their_raw_column(directory: Lake) -> None:
    directory.send([{"email": EMAIL}])
    send_text(directory, "junk")
    directory.export(bad_rows="column", columns=["n", "email", "__value_raw"])
    with pytest.raises(MisuseError, match="for good: 1"):
        directory.export(drop=["email", "__value_raw"])
    assert lake.erase(directory.to, "__value_raw != null").rows == 1
    directory.export(drop=["email", "__value_raw"])
    assert directory.column() == [0]


def test_the_hint_for_a_key_names_its_schema(directory: Lake) -> None:
    send_text(directory, '{"n": 1, "email": "a"}', key="1")
    directory.export(key_format="json", key_schema="long", drop="email", keep="__key")
    send_text(directory, '{"n": 2}', key='"x"')
    with pytest.raises(CorruptRecordError, match="the new type in `key_schema`"):
        directory.export()


def test_a_column_with_folders_cannot_be_dropped(local: Lake) -> None:
    local.send([{"city": "Oslo"}])
    local.export(partition_by="city")
    with pytest.raises(MisuseError, match=r"(?s)is partitioned by `city`.*new table"):
        local.export(drop="city")
    assert local.column("city") == ["Oslo"]


@pytest.mark.parametrize("values", [("junk", '{"n": "x"}'), ('{"n": "x"}', "junk")])
def test_the_hint_fits_the_first_bad_record(directory: Lake, values: tuple[str, str]) -> None:
    directory.send([{"email": EMAIL}])
    directory.export(drop="email")
    for value in values:
        send_text(directory, value)
    with pytest.raises(CorruptRecordError, match="at offset 1 ") as stop:
        directory.export()
    assert ("retype" in stop.value.hint) == (values[0] != "junk")


def test_the_hint_for_a_value_ignores_a_later_bad_key(directory: Lake) -> None:
    send_text(directory, '{"n": 1}', key='{"id": 1}')
    directory.export(key_format="json")
    send_text(directory, '{"n": "x"}', key='{"id": 2}')
    send_text(directory, '{"n": 3}', key='{"id": "x"}')
    with pytest.raises(CorruptRecordError, match=r'(?s)at offset 1 .*value_schema="n string, \.\.\."'):
        directory.export()


def test_retype_keeps_the_rules(directory: Lake) -> None:
    directory.send([{"id": 7, "email": EMAIL, "code": 404}])
    directory.export(drop="email", hash="id")
    directory.send([{"id": 8, "email": EMAIL, "code": "timeout"}])
    directory.export(retype=True, value_schema="code string, ...")
    assert (directory.column("id"), directory.column("code")) == ([hashed("7"), hashed("8")], ["404", "timeout"])
    assert "email" not in directory.read().column_names


def test_the_current_state(directory: Lake) -> None:
    for n in range(2):
        send_text(directory, f'{{"n": {n}, "email": "{EMAIL}", "card": 1}}', key="k")
        directory.export(current_state=True, hash="email", drop="card", keep="__key")
    assert directory.read().select(["n", "email"]).to_pylist() == [{"n": 1, "email": hashed(EMAIL)}]
    assert "card" not in directory.read().column_names


def test_a_sink(directory: Lake) -> None:
    def run(field: str) -> None:
        sink = connect.LakeSink(topic=directory.topic, to=directory.to, drop=[field])
        connect.Runner({directory.topic: sink}, directory.target).catch_up()

    directory.send([{"email": EMAIL}])
    with pytest.raises(connect.PipelineError, match="`emial`"):
        run("emial")
    run("email")
    assert "email" not in directory.read().column_names


def test_an_overwrite_forgets_no_rule(directory: Lake) -> None:
    directory.send([ORDER])
    directory.export(drop="email", keep=["to", "items"], filter="city = Oslo")
    with pytest.raises(MisuseError, match="would lack the rules for `email`; `city = Oslo`"):
        directory.export(overwrite=True)
    assert directory.export(overwrite=True, hash=EMAILS, filter="city = Oslo").records == 1


def test_a_dropped_parent_takes_its_selected_fields_along(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("delta")
    table.send([ORDER])
    table.export(columns=["n", "to.email"])
    table.export(drop="to")
    lake.erase(table.to, "n = 7", purge=True)
    assert EMAIL.encode() not in stored_bytes(table.to)


@pytest.mark.parametrize(
    ("record", "options", "column"),
    [
        ({"key": "7"}, {"hash": "id"}, "__key"),
        ({"key": "7"}, {"hash": "id", "current_state": True}, "__key"),
        ({"key": '{"user": 7}'}, {"drop": "id", "key_format": "json"}, "__key"),
        ({"headers": {"user": "Nw=="}}, {"drop": "id"}, "__headers"),
    ],
)
def test_keys_and_headers_need_a_rule(
    directory: Lake, record: dict[str, Any], options: dict[str, Any], column: str
) -> None:
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, {"n": 0, "id": 7}, partition=0, **record)
        producer.flush()
        with pytest.raises(MisuseError, match=f"`{column}` may repeat a dropped or hashed field"):
            directory.export(**options)
        assert directory.export(**options, keep=column).records == 1
        producer.produce(directory.topic, {"n": 1, "id": 7}, partition=0, **record)
    assert directory.export().records == 1
    assert column in directory.read().column_names


def test_the_key_of_a_later_tombstone(directory: Lake) -> None:
    directory.send([{"email": EMAIL}])
    directory.export(hash="email")
    send_text(directory, None, key=EMAIL)
    with pytest.raises(MisuseError, match="`__key` may repeat"):
        directory.export()
    directory.export(hash="__key")
    assert directory.column("__key") == [None, hashed(EMAIL)]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_value_that_cannot_be_hashed_is_a_bad_record(directory: Lake) -> None:
    dead = f"{directory.topic}-dead"
    good = {"id": 1, "ids": [1]}
    directory.send([good, good | {"id": 1.5}])
    assert directory.export(hash=["id", "ids"], dead_letters=dead).dead_letters == 1
    bad = [{"id": {EMAIL: 1}}, {"id": [EMAIL]}, {"id": 1.5}, {"ids": EMAIL}, {"ids": [1, {"a": EMAIL}]}]
    # The inferred types differ if a commit has only bad values.
    for records in (bad[:1], bad[1:2], bad[4:], [good, *bad]):
        directory.send(records)
        directory.export(dead_letters=dead)
    assert directory.read().select(list(good)).to_pylist() == [{"id": hashed("1"), "ids": [hashed("1")]}] * 2
    assert len(headwater.scan(dead, directory.target, value_format="bytes").to_arrow()) == 9
    assert EMAIL.encode() not in stored_bytes(directory.to)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize(
    "bad",
    [
        {EMAIL: 1},
        {"seen": [{EMAIL: 1}]},
        {"seen": {f"user{n}@example.com": 1 for n in range(300)} | {EMAIL: 1}},
        {"seen": {f"user{n}": {EMAIL: 1} for n in range(300)}},
        {"seen": [1, {"E-Mail": EMAIL}]},
        {"seen": json.dumps({"user": {"email": EMAIL}})},
    ],
)
def test_a_private_name_inside_another_field(directory: Lake, bad: dict[str, Any]) -> None:
    directory.send([{"email": EMAIL}, bad])
    with pytest.raises(CorruptRecordError, match=r"offset 0 is bad: .* has a key that is an email address") as stop:
        directory.export(hash="email")
    assert EMAIL not in str(stop.value)
    assert directory.export(hash="email", dead_letters=f"{directory.topic}-dead").dead_letters == 1
    assert EMAIL.encode() not in stored_bytes(directory.to)
    if "seen" in bad:
        directory.send([bad])
        assert directory.export(keep="seen").records == 1
        assert EMAIL.encode() in stored_bytes(directory.to)


@pytest.mark.parametrize(
    ("later", "problem"),
    [
        ({"user": {"e_mail": EMAIL}}, "also have `user.e_mail`"),
        ({"contact": [f"write to {EMAIL}"]}, "also have email addresses in `contact`"),
        ({"link": f"?to={quote(EMAIL)}"}, "also have email addresses in `link`"),
        ({"to": EMAIL}, "cannot reach inside"),
        ({"to": [EMAIL]}, "cannot reach inside"),
    ],
)
def test_a_field_that_moves_stops_the_table(directory: Lake, later: dict[str, Any], problem: str) -> None:
    directory.send([{"to": {"email": EMAIL}}])
    directory.export(drop="to.email")
    directory.send([later])
    with pytest.raises(MisuseError, match=problem):
        directory.export()
    assert EMAIL.encode() not in stored_bytes(directory.to)


@pytest.mark.parametrize("name", ["_ssn", "__ssn", "ssn #", "user$ssn", "téléphone", "Straße", "a😀"])
def test_an_unusual_name_is_found_in_other_places(directory: Lake, name: str) -> None:
    directory.send([{name: "a"}])
    directory.export(drop=name)
    text = json.dumps({name: "b"})
    other_form = normalize("NFD", name.upper())
    directory.send([{"text": each} for each in (text, json.dumps(text), quote(text), str({other_form: "b"}))])
    assert directory.export(dead_letters=f"{directory.topic}-dead").dead_letters == 4
    directory.send([{"user": {other_form: "c"}}])
    with pytest.raises(MisuseError, match="whose name is that of a dropped or hashed field"):
        directory.export()


PHONE = "+47 555 01 234"
CARD = "4539148803436467"
USERS = [first + last for first in ("ann", "bob", "eve", "joe", "kim", "liv", "max") for last in "abcdefg"]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("option", ["drop", "hash"])
@pytest.mark.parametrize(
    ("records", "rule", "copy"),
    [
        ([{"phone": PHONE, "contact": PHONE}], "phone", "contact"),
        ([{"name": "Ann Lee", "to": {"label": "Ann Lee"}}], "name", "to.label"),
        ([{"phones": ["1", PHONE], "items": [{"call": "2"}, {"call": PHONE}]}], "phones", "items.call"),
        ([{"phone": "4755501234", "contact": 4755501234}], "phone", "contact"),
        ([{"phone": PHONE, "extra": extra} for extra in ({"a": 1}, PHONE)], "phone", "extra"),
        ([{"phone": PHONE, "contact": contact} for contact in [*["none"] * 50, PHONE]], "phone", "contact"),
        ([{"customer": 500 + n % 20, "ref": 500 + n % 20 if n else 0} for n in range(60)], "customer", "ref"),
        ([{"born": f"19{n}-05-17", "day": f"19{n}-05-17"} for n in range(50, 70)], "born", "day"),
        ([{"phone": PHONE, "note": note} for note in ("none", f"call {PHONE} 2 times")], "phone", "note"),
        ([{"phone": PHONE, "notes": [{"text": "tel(47)555-01234."}]}], "phone", "notes.text"),
        ([{"phone": PHONE, "contact": 4755501234}], "phone", "contact"),
        ([{"name": "Åse Lee", "city": "Oslo", "note": "for “ÅSE LEE”"}], "name", "note"),
        ([{"name": "Åse Lee", "url": "https://example.com/?a=1&q=%C3%85se+Lee"}], "name", "url"),
        ([{"name": "Åse Lee", "body": json.dumps({"text": "Dear\nÅse Lee"})}], "name", "body"),
        ([{"id": 48151623, "url": "/users/48151623.png"}], "id", "url"),
        ([{"phone": PHONE, "extra": extra} for extra in (1, {"a": [f"or {PHONE}"]})], "phone", "extra"),
        ([{"phones": [f"{PHONE}{n}" for n in range(200)], "note": f"call {PHONE}150"}], "phones", "note"),
        ([{"card": CARD, "ref": float(CARD)}], "card", "ref"),
        ([{"card": float(CARD), "note": f"paid {CARD}"}], "card", "note"),
        ([{"phone": PHONE, "note": "call 4755501234.0"}], "phone", "note"),
        ([{"phone": PHONE, "extra": extra} for extra in ("a", {"to": 4755501234.0})], "phone", "extra"),
        ([{"card": CARD, "extra": extra} for extra in ("a", {CARD: 1})], "card", "extra"),
        ([{"card": "4111 1111 1111 1111", "note": "paid 4111111111111111"}], "card", "note"),
        ([{"card": 4000000000000002, "note": "paid 4000-0000-0000-0002"}], "card", "note"),
        ([{"user": user, "image": f"https://example.com/{user}/128"} for user in USERS], "user", "image"),
        ([{"user": USERS[n % 49], "links": [f"/{USERS[n % 49]}/{n}"]} for n in range(500)], "user", "links"),
        ([{"id": n, "url": f"/users/{n}.png"} for n in range(50, 70)], "id", "url"),
    ],
)
def test_a_copy_under_another_name_stops_the_table(
    directory: Lake, option: str, records: list[dict[str, Any]], rule: str, copy: str
) -> None:
    directory.send(records)
    with pytest.raises(MisuseError, match=f"`{copy}` repeats a dropped or hashed field.*\n.*`drop`.*`keep`") as stop:
        directory.export(**{option: rule})
    assert PHONE not in str(stop.value)
    assert not list(Path(directory.to).rglob("*.parquet"))
    assert directory.export(**{option: rule}, keep=copy).records == len(records)


@pytest.mark.parametrize("stored", [0, 6])
def test_short_copies_are_also_found_in_small_commits(directory: Lake, stored: int) -> None:
    records = [{"customer": 500 + n, "ref": 500 + n} for n in range(12)]
    if stored:
        # Until the topic has ten different values, they may be equal by chance.
        directory.send(records[:stored])
        directory.export(drop="customer")
    directory.send(records[stored:])
    with pytest.raises(MisuseError, match="`ref` repeats"):
        directory.export(drop="customer", commit_records=2)
    assert (b"'ref': 511" in stored_bytes(directory.to), b"'ref': 500" in stored_bytes(directory.to)) == (
        False,
        stored > 0,
    )


def test_short_copies_are_also_found_in_small_files(directory: Lake) -> None:
    directory.send([{"customer": 500 + n, "ref": 500 + n} for n in range(12)])
    directory.export(commit_records=4)
    with pytest.raises(MisuseError, match="`ref` repeats"):
        directory.export(drop="customer")


@pytest.mark.long
@pytest.mark.parametrize("bad_rows", [None, "column"])
@pytest.mark.parametrize(
    ("later", "problem"),
    [
        ([{"phone": PHONE, "note": f"call {PHONE}"}], "`note` repeats"),
        ([{"phone": str(n), "ref": n} for n in range(500, 520)], "`ref` repeats"),
        ([{"to": {"Phone": "1"}}], "also have `to.Phone`"),
        ([{"note": json.dumps({"phone": 1})}], "has a key that is"),
    ],
    ids=range(4),
)
def test_a_query_stops_at_the_same_records_as_the_export(
    directory: Lake, later: list[dict[str, Any]], problem: str, bad_rows: str | None
) -> None:
    directory.send([{"phone": PHONE, "note": "none"}] * 2)
    directory.export(drop="phone")
    directory.send(later)
    with pytest.raises(HeadwaterError, match=problem):
        directory.export()
    for columns in ("*", "count(*)"):
        query = f'SELECT {columns} FROM "{directory.topic}"'
        with pytest.raises(HeadwaterError, match=f"(?s){problem}.*`end`"):
            headwater.sql(query, directory.target, lake=directory.to, bad_rows=bad_rows).fetchall()
    assert len(directory.scan(end=1)) == 2


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("bad", [f"garbage {PHONE}", f'{{"n": {{"phone": "{PHONE}"}}}}'], ids=["garbage", "misfit"])
@pytest.mark.parametrize("options", [{"drop": "phone"}, {"bad_rows": "fail"}, {"value_schema": "n long"}], ids=str)
def test_a_count_stops_at_a_new_bad_record(directory: Lake, bad: str, options: dict[str, Any]) -> None:
    directory.send([{"phone": PHONE}])
    directory.export(**options)
    send_text(directory, bad)
    with pytest.raises(CorruptRecordError, match=r'(?s)offset 1 is bad.*`bad_rows="column"`'):
        headwater.sql(f'SELECT count(*) FROM "{directory.topic}"', directory.target, lake=directory.to).fetchall()
    rows = directory.scan(bad_rows="column")
    assert rows["n"].to_pylist() == [0, None]
    assert rows["__value_error"].is_valid().to_pylist() == [False, True]
    assert (PHONE in str(rows.to_pylist())) == ("drop" not in options)
    query = f'SELECT count(*), count(__value_error) FROM "{directory.topic}"'
    assert headwater.sql(query, directory.target, lake=directory.to, bad_rows="column").fetchall() == [(2, 1)]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_dropping_a_stored_field_stops_at_its_stored_copy(local: Lake) -> None:
    local.send([{"phone": PHONE, "login": PHONE, "n": 1}])
    local.export()
    with pytest.raises(MisuseError, match="`login` repeats"):
        local.export(drop="phone")
    local.export(drop=["phone", "login"])
    lake.erase(local.to, filter="n = 0", purge=True)
    assert PHONE.encode() not in stored_bytes(local.to)


@pytest.mark.parametrize("schema", [None, "phone string, sms map<string, boolean>"])
@pytest.mark.parametrize("key", [PHONE, "tel:4755501234"])
def test_a_json_key_that_repeats_a_dropped_field_stops_the_table(directory: Lake, schema: str | None, key: str) -> None:
    directory.send([{"phone": "+47 555 99 876"}])
    directory.export(drop="phone", value_schema=schema)
    directory.send([{"phone": PHONE, "sms": {key: True}}])
    with pytest.raises(MisuseError, match=r"`sms` .*a dropped or hashed field"):
        directory.export()
    assert PHONE.encode() not in stored_bytes(directory.to)
    assert directory.export(drop="sms").records == 1
    assert PHONE.encode() not in stored_bytes(directory.to)


@pytest.mark.parametrize("filter", [None, "n > 0"])
def test_the_hints_for_an_undecodable_record_offer_what_works(directory: Lake, filter: str | None) -> None:
    directory.send([{"phone": PHONE, "n": 1}])
    directory.export(drop="phone", filter=filter)
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, b"garbage")
    with pytest.raises(CorruptRecordError, match="`dead_letters`") as stop:
        directory.export()
    assert "retype" not in stop.value.hint
    with pytest.raises(CorruptRecordError) as stop:
        headwater.scan(directory.topic, directory.target, lake=directory.to).to_arrow()
    assert "dead_letters" not in stop.value.hint


def test_a_later_copy_of_a_part_of_a_dropped_object(directory: Lake) -> None:
    directory.send([{"user": {"phone": PHONE}}])
    directory.export(drop="user")
    directory.send([{"user": {"phone": PHONE}, "contact": PHONE}])
    with pytest.raises(MisuseError, match="`contact` repeats"):
        directory.export()
    assert directory.export(drop="contact").records == 1
    assert PHONE.encode() not in stored_bytes(directory.to)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("card", [{"n": CARD}, [CARD], {"all": [{"n": int(CARD)}]}, float(CARD)])
def test_a_copy_of_a_value_inside_a_dropped_variant(directory: Lake, card: Any) -> None:
    directory.send([{"card": "none", "note": "x"}, {"card": card, "note": f"paid {CARD}"}])
    with pytest.raises(MisuseError, match="`note` repeats"):
        directory.export(drop="card")


def test_a_copy_as_a_decimal(directory: Lake) -> None:
    directory.send([{"card": CARD, "ref": int(CARD)}])
    with pytest.raises(MisuseError, match="`ref` repeats"):
        directory.export(drop="card", value_schema="card string, ref decimal(20, 2)")


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_the_keys_of_a_dropped_variant_are_not_its_values(directory: Lake) -> None:
    directory.send([{"billing": billing, "to": {"address_1": "a"}} for billing in ("none", {"address_1": "b"})])
    assert directory.export(drop="billing").records == 2


def test_short_values_that_are_contained_by_chance_are_no_copy(directory: Lake) -> None:
    choices = random.Random(0)
    records = [
        {
            "private": {"sizes": choices.sample(range(12), 5), "country": "no", "user": choices.choice(USERS)},
            "id": str(uuid.UUID(int=choices.getrandbits(128))),
            "url": f"/no/{choices.choice(USERS)}/{n}",
        }
        for n in range(300)
    ]
    directory.send(records)
    assert directory.export(drop="private").records == len(records)


def test_values_that_are_equal_by_chance_are_no_copy(directory: Lake) -> None:
    choose = random.Random(0).choice
    values: dict[str, list[Any]] = {
        "number": list(range(30)),
        "mostly_zero": [*[0] * 500, *range(30)],
        "amount": [1_000_000, 2_000_000],
        "word": ["Washington", "in_progress", "", "n/a"],
        "day": ["2026-01-02", "2026-01-03"],
        "flag": [True, False],
    }
    records = [
        {f"{side}_{name}": choose(each) for name, each in values.items() for side in "ab"}
        # The phone number of another record.
        | {"phone": f"{PHONE}{n}", "previous": f"{PHONE}{n - 1}"}
        for n in range(3000)
    ]
    directory.send(records)
    assert directory.export(drop=["phone", *(f"a_{name}" for name in values)]).records == len(records)


def test_a_part_of_a_longer_word_or_number_is_no_copy(directory: Lake) -> None:
    pairs = [
        ("Ann Lee", "Joann Lee and Ann Leeds"),
        ("4815162", "order 94815162, 48151623 or 48151.62"),
        ("4815162", "at 59.4815162, trace 0af4815162bc93de"),
        ("25678901", "at 1767225678901, order 125678901"),
        ("10.2.1.13", "10.2.11.3 or 10.2.1.134"),
        ("1000000", "over 1000000 sold"),
        ("1250000000000", "a debt of 1250000000000"),
        ("2026-01-23", "sent 2026-01-23 at noon"),
        ("pending", "still pending"),
    ]
    directory.send([{"private": private, "note": note} for private, note in pairs])
    directory.send([{"private": "Ann Lee", "words": ["to be Ann", "Lee or not"]}])
    assert directory.export(drop="private").records == len(pairs) + 1


@pytest.mark.parametrize(
    ("phone", "copy"),
    [("4158673091", "+14158673091"), ("415-867-3091", "14158673091"), ("5550 1234", "tel:%2B3545550-1234")],
)
def test_a_phone_number_with_its_country_code_is_a_copy(directory: Lake, phone: str, copy: str) -> None:
    directory.send([{"phone": phone, "sms_to": copy}])
    with pytest.raises(MisuseError, match="`sms_to` repeats"):
        directory.export(drop="phone")


def test_a_file_name_with_an_at_sign_is_no_address(directory: Lake) -> None:
    names = ["logo@2x.png", "a/logo@1.5x-dark.min.webp", "npm/vue@3.4.0/vue.js", "example.com/@shop/index.html"]
    directory.send([{"email": EMAIL, "file": name, "sizes": json.dumps({name: 1}), "logo@3x.png": 1} for name in names])
    assert directory.export(drop="email").records == len(names)


@pytest.mark.parametrize("domain", ["163.com", "3m.com", "1x.com", "2xl.shop", "x.io", "bücher.example.png"])
def test_an_address_with_an_unusual_domain(directory: Lake, domain: str) -> None:
    directory.send([{"email": EMAIL, "note": f"from bob@{domain}"}])
    with pytest.raises(MisuseError, match="also have email addresses in `note`"):
        directory.export(drop="email")


def test_a_filter_may_test_whether_a_dropped_field_is_set(directory: Lake) -> None:
    directory.send([{"email": EMAIL, "test": is_test} for is_test in (True, False)])
    assert directory.export(drop=["email", "test"], filter="email != null and test != true").records == 1


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_nested_field_is_dropped_beside_renamed_columns(directory: Lake) -> None:
    directory.send([{"to": {"zip": 1, "Zip": 2, "card": 3}, "To": {"zip": 4, "name": 5}}])
    directory.export()
    directory.export(drop=["to.card", "To.name"])
    directory.send([{"to": {"Zip": 6}}])
    directory.export()
    assert [list(each.values()) for each in directory.scan()["to"].to_pylist()] == [[1, 2], [None, 6]]


def test_another_case_does_not_escape_a_rule(directory: Lake) -> None:
    directory.send([{"n": 1, "to": {"zip": 1, "email": EMAIL}}])
    directory.export(drop="to.email")
    directory.send([{"n": 2, "to": {"Email": EMAIL}}])
    with pytest.raises(MisuseError, match=r"also have `to\.Email`"):
        directory.export()
    assert directory.export(drop="to.Email").records == 1
    assert EMAIL.encode() not in stored_bytes(directory.to)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_rules_beside_a_nested_variant(directory: Lake) -> None:
    directory.send([{"to": {"email": email, "zip": zip}} for email, zip in [(EMAIL, 1), ([EMAIL], {"a": 1})]])
    with pytest.raises(MisuseError, match=r"cannot reach inside"):
        directory.export(drop="to.zip.a")
    directory.export(drop="to.email")
    assert directory.column("to") == [{"zip": "1"}, {"zip": '{"a":1}'}]


@pytest.mark.parametrize(
    ("value", "wrong", "right"),
    [
        ([ORDER], "email?", "value.email"),
        ({"before": None, "after": ORDER, "op": "c", "source": {"connector": "postgresql"}}, "after.email?", "email"),
    ],
)
def test_what_wraps_a_field_does_not_hide_it(directory: Lake, value: Any, wrong: str, right: str) -> None:
    send_text(directory, json.dumps(value))
    with pytest.raises(MisuseError, match=f"also have `{right}`"):
        directory.export(drop=wrong)
    assert directory.export(drop=[right.replace("email", each) for each in EMAILS]).records == 1


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_filter_reaches_into_lists_and_variants(directory: Lake) -> None:
    directory.send([{"items": [{"sku": 1, "extra": extra}]} for extra in ({"a": 1}, 5)])
    assert directory.export(filter="items.0.sku = 1 and items.extra.a = 1").records == 1


@pytest.mark.parametrize(
    ("type", "rules", "problem"),
    [
        ("variant", {"drop": "user.email?"}, "cannot reach inside"),
        ("map<string, string>", {"drop": "user.email?"}, "cannot reach inside"),
        ("string", {"hash": "user.email?"}, "cannot reach inside"),
        ("variant", {"drop": "name?"}, "has a key that is"),
        ("map<string, string>", {"hash": "name?"}, "has a key that is"),
    ],
)
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_new_rule_leaves_no_stored_value(directory: Lake, type: str, rules: dict[str, str], problem: str) -> None:
    directory.send([{"user": {"email": EMAIL, "name": "Ann"}}])
    directory.export(value_schema=f"user {type}, ...")
    with pytest.raises(MisuseError, match=problem):
        directory.export(**rules)
    directory.export(drop="user")
    assert EMAIL.encode() not in stored_bytes(directory.to)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_new_rule_inside_a_column_without_values(directory: Lake) -> None:
    directory.send([{"user": None}])
    directory.export(value_schema="user variant, ...")
    assert directory.export(drop="user.email?").commits == 1
