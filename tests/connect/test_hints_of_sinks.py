"""For each error with which a SQL sink stops on its data, following the hint gives the right result."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import pytest
from support.hints import (
    ALL_THREE,
    ANY_READER,
    DEAD,
    MAXWELL,
    MOVED,
    RANDOM_TEXT,
    UNKNOWN_OPERATION,
    Stop,
    Topic,
    follow,
    grow,
    rejected_dead_letters,
    row,
    sending,
)
from support.pipelines import Pipeline

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::headwater.errors.DataLossWarning")


def with_table(columns: str, *pairs: tuple[Any, Any]) -> Callable[[Topic], object]:
    return lambda topic: (topic.database(f"create table t ({columns})"), sending(*pairs)(topic))


def send_a_wrong_header(topic: Topic) -> None:
    with headwater.Producer(topic.target) as producer:
        headers = {"headwater.binary": '["v"]'}
        producer.produce(topic.name, json.dumps(row(3, 3)[1]), key="3", headers=headers, partition=0)
    sending()(topic)


APPEND = {"mode": "append", "key": []}
SINK = ANY_READER | {
    **rejected_dead_letters("a-sink"),
    "a header that does not match": Stop(send_a_wrong_header, "does not match the value", "dead_letters", DEAD),
    "a number that SQLite cannot hold": Stop(sending(row(2**70, 3)), "too large", "dead_letters", DEAD),
    "text that a key column would change": Stop(
        sending(("x", {"id": "007", "v": 3})), "would change the text", "dead_letters", DEAD
    ),
    "a key that is not a boolean": Stop(
        lambda topic: (
            with_table("id boolean primary key, v integer", ("maybe", {"v": 3}))(topic),
            topic.admin.delete_records({(topic.name, 0): 1}),
        ),
        "expects true or false",
        "dead_letters",
        DEAD,
        rows=[(2, 2)],
        has_first_run=False,
    ),
    "too many columns": Stop(
        sending(row(3, 3, **{f"f{n}": 1 for n in range(2001)})),
        "too many columns",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "an unpaired surrogate": Stop(sending(row(3, "\ud83d")), "unpaired surrogate", "dead_letters", DEAD),
    "no field with a value": Stop(
        lambda topic: (topic.send(("2", {"id": None})), topic.admin.delete_records({(topic.name, 0): 1})),
        "no field with a value",
        "dead_letters",
        DEAD,
        APPEND,
        [(2, 2), (None, None)],
        repair=sending(),
        has_first_run=False,
    ),
    "no key, and no key columns": Stop(
        lambda topic: (topic.send((None, row(2, 2)[1])), topic.admin.delete_records({(topic.name, 0): 1})),
        "it has no key",
        "set `key`",
        {"key": ["id"]},
        {"key": []},
        [(2, 2)],
        has_first_run=False,
    ),
    "a value with a schema, read as JSON": Stop(
        lambda topic: topic.send(("2", topic.register("-value", ("id", "long"), ("v", "long")) + b"\x04\x04")),
        "cannot read the value",
        'value_format = "auto"',
        {"value_format": "auto"},
        {"value_format": "json"},
    ),
    "a lost position": Stop(
        lambda topic: (topic.database("delete from headwater_positions"), sending()(topic)),
        "has lost the position",
        "empty the table",
        {},
        APPEND,
        repair=lambda topic: topic.database("delete from t"),
    ),
    "a unique column, and added partitions": Stop(
        lambda topic: (topic.database("create unique index one on t (v)"), grow(topic)),
        "cannot hold",
        "an index that is not unique",
        {},
        repair=lambda topic: topic.database("drop index one; create index one on t (v)"),
    ),
    "a bad value": Stop(sending(("3", "text")), "cannot read the value", "dead_letters", DEAD),
    "a bad key": Stop(sending((b"\xff", None)), "cannot read the key", "dead_letters", DEAD),
    "no key": Stop(sending((None, {"v": 3})), "missing or null", "dead_letters", DEAD),
    "keys without fields": Stop(
        sending(), "the key has no fields", "set `key`", {"key": ["id"]}, {"key": []}, has_first_run=False
    ),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", "dead_letters", DEAD),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)), "Maxwell", "envelope `none`", {"envelope": "none"}, rows=ALL_THREE
    ),
    "a tombstone after another key": Stop(
        sending(("user:3", {"id": 3, "v": 3}), ("user:3", None)),
        "may not find its row",
        "dead_letters",
        DEAD,
        rows=ALL_THREE,
    ),
    "a name that no column can have": Stop(sending(row(3, 3, **{"x" * 70: 1})), "1 to 63 bytes", "dead_letters", DEAD),
    "names that differ in case": Stop(sending(row(3, 3, V=1)), "only in case", "dead_letters", DEAD),
    "a check of the table": Stop(
        with_table("id integer primary key, v integer check (v < 3)", row(3, 3)),
        "CHECK",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "a conflict with another row": Stop(
        lambda topic: (topic.database("create unique index one on t (v)"), sending(row(3, 1))(topic)),
        "conflicts with another row",
        "an index that is not unique",
        {},
        rows=[(1, 1), (2, 2), (3, 1)],
        repair=lambda topic: topic.database("drop index one; create index one on t (v)"),
    ),
    "a duplicate among appended rows": Stop(
        with_table("id integer primary key, v integer", row(1, 5)),
        "UNIQUE",
        'mode = "upsert"',
        {"mode": "upsert", "key": ["id"]},
        {"mode": "append", "key": []},
        [(1, 5), (2, 2)],
        has_first_run=False,
    ),
    "a dropped table": Stop(
        lambda topic: (topic.database("drop table t"), sending()(topic)), "was dropped", "reset", {"resets": True}
    ),
    "a moved key": MOVED,
}


def in_own_table(columns: str, bad: tuple[Any, Any], error: str) -> Stop:
    return Stop(with_table(f"id int primary key, {columns}", bad), error, "dead_letters", DEAD, has_first_run=False)


def after_sql(sql: str, *pairs: tuple[Any, Any]) -> Callable[[Topic], object]:
    return lambda topic: (topic.database(sql), sending(*pairs)(topic))


REJECTING_TRIGGER = """create function reject() returns trigger language plpgsql as
    $$ begin if new.v = 3 then raise 'no threes'; end if; return new; end $$;
    create trigger reject before insert on t for each row execute function reject()"""
POSTGRES = {
    "a value of another type": in_own_table("v int", row(3, "x"), "invalid input syntax"),
    "a number out of range": in_own_table("v smallint", row(3, 70_000), "out of range"),
    "text that is too long": in_own_table("v int, code varchar(2)", row(3, 3, code="abc"), "too long"),
    "an invalid date": in_own_table("v int, day date", row(3, 3, day="2026-02-30"), "out of range"),
    "a null": in_own_table("v int not null", row(3, None), "not-null"),
    "a NUL in text": Stop(sending(row(3, 3, text="\0")), "Unicode escape", "dead_letters", DEAD),
    "the name of a system column": Stop(sending(row(3, 3, xmin=1)), "system column", "dead_letters", DEAD),
    "too many columns": SINK["too many columns"],
    "a value that is too large for an index": Stop(
        after_sql("alter table t add text text; create index on t (text)", row(3, 3, text=RANDOM_TEXT)),
        "index row",
        "dead_letters",
        DEAD,
    ),
    "no partition for a row": Stop(
        after_sql(
            "create table t (id int primary key, v int) partition by range (id);"
            "create table low partition of t for values from (0) to (3)",
            row(3, 3),
        ),
        "no partition",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "a trigger that raises an error": Stop(after_sql(REJECTING_TRIGGER, row(3, 3)), "no threes", "dead_letters", DEAD),
    "a foreign key": Stop(
        after_sql("create table p (id numeric primary key); alter table t add foreign key (v) references p not valid"),
        "foreign key",
        "replica = true",
        {"replica": True},
    ),
    "an exclusion constraint": Stop(
        after_sql("alter table t add constraint one exclude (v with =)", row(3, 1)),
        "conflicts with another row",
        "make it `DEFERRABLE` and set `replica = true`",
        {"replica": True},
        rows=[(1, 1), (2, 2), (3, 1)],
        repair=lambda topic: topic.database("alter table t drop constraint one, add exclude (v with =) deferrable"),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("stop", SINK)
def test_a_sink(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.sink, SINK[stop])


@pytest.mark.parametrize("stop", POSTGRES)
def test_a_sink_for_postgresql(pipeline: Pipeline, pg: Any, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path, pg)
    follow(topic, topic.sink, POSTGRES[stop])


def test_a_view_of_a_column_that_must_widen(pipeline: Pipeline, pg: Any, tmp_path: Path) -> None:
    def cause(topic: Topic) -> None:
        topic.send(row(1, 1, at="2026-01-02"))
        topic.sink()
        after_sql("create view days as select at from t", row(3, 3, at="2026-01-02T03:04:05"))(topic)

    topic = Topic(pipeline, tmp_path, pg)
    stop = Stop(cause, "used by a view", "drop the view", {}, rows=ALL_THREE, repair=lambda _: pg("drop view days"))
    follow(topic, topic.sink, stop)
