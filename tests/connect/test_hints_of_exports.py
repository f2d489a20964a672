"""For each error with which an export stops on its data, following the hint gives the right result."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from support.hints import (
    ALL_THREE,
    ANY_READER,
    BAD_ROW,
    CHOSEN,
    CHOSEN_STATE,
    DEAD,
    KEEP,
    MAXWELL,
    MOVED,
    NO_KEY,
    STATE,
    UNKNOWN_OPERATION,
    Stop,
    Topic,
    follow,
    recreate,
    rejected_dead_letters,
    row,
    sending,
)
from support.pipelines import Pipeline

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::headwater.errors.DataLossWarning")

AS_TEXT = {"value_schema": "id long, v string"}
RETYPE = {"retype": True}
WITH_TIME = sending(row(3, 3, at=1_800_000_000, meta={"at": "2026-01-02"}))
EXPORT = ANY_READER | {
    **rejected_dead_letters("an-export"),
    "an unknown partition column": Stop(
        sending(),
        "unknown column `time`",
        "__timestamp",
        {"partition_by": "__timestamp"},
        {"partition_by": "time"},
        has_first_run=False,
    ),
    "a nested partition column": Stop(
        WITH_TIME,
        "unknown column `meta.at`",
        "name `__fields` and `meta.at` in `columns`",
        {"columns": ["__fields", "meta.at"]},
        {"partition_by": "meta.at"},
        ALL_THREE,
        has_first_run=False,
    ),
    "a partition column with numbers": Stop(
        WITH_TIME,
        "has the type long",
        "`timestamp` with `value_schema`",
        {"value_schema": "at timestamp, ..."},
        {"partition_by": "day(at)"},
        ALL_THREE,
        has_first_run=False,
    ),
    "an incompatible type, kept": Stop(
        sending(row(3, "x")),
        "cannot change from long to string",
        "name the table's type in `value_schema`",
        CHOSEN | KEEP,
        rows=[(1, 1), (2, 2), (3, None)],
        mistake=AS_TEXT,
    ),
    "an incompatible type, converted": Stop(
        sending(row(3, "x")),
        "cannot change from long to string",
        "retype=True",
        AS_TEXT | RETYPE,
        rows=[(1, "1"), (2, "2"), (3, "x")],
        mistake=AS_TEXT,
    ),
    "an incompatible type of keys": Stop(
        sending(),
        "`__key` cannot change from long to string",
        "name the table's type in `key_schema`",
        KEEP,
        {"key_format": "json", "key_schema": "long"},
        mistake={"key_schema": "string"},
    ),
    "text that becomes JSON": Stop(
        sending(),
        "from string to variant",
        "retype=True",
        {"value_schema": "id long, v variant"} | RETYPE,
        AS_TEXT,
        [(1, "1"), (2, "2")],
        mistake={"value_schema": "id long, v variant"},
    ),
    "a type that does not hold a stored value": Stop(
        sending(),
        "cannot become boolean",
        "such as `string`",
        AS_TEXT | RETYPE,
        rows=[(1, "1"), (2, "2")],
        mistake={"value_schema": "id long, v boolean"} | RETYPE,
    ),
    "new types that leave out a column": Stop(
        sending(),
        "leave out the column `v`",
        "a final `...`",
        {"value_schema": "id long, ..."} | RETYPE,
        mistake={"value_schema": "id long"} | RETYPE,
    ),
    "replacing rows whose records are gone": Stop(
        lambda topic: (sending()(topic), topic.admin.delete_records({(topic.name, 0): 1})),
        "would lose at least 1",
        'on_data_loss="deleted"',
        {"overwrite": True, "on_data_loss": "deleted"},
        rows=[(2, 2)],
        mistake={"overwrite": True},
    ),
    "a recreated topic, replaced": Stop(
        recreate, "was recreated", "overwrite=True", {"overwrite": True}, rows=[(2, 2)]
    ),
    "a bad value": Stop(
        sending(("3", "text")), "is bad", 'bad_rows="column"', {"bad_rows": "column"}, {"bad_rows": "fail"}, BAD_ROW
    ),
    "a value of another type": Stop(
        sending(row(3, "x")),
        "expected long",
        'bad_rows="column"',
        {"bad_rows": "column"},
        {"value_schema": "id long, v long"},
        [(1, 1), (2, 2), (3, None)],
    ),
    "too many fields": Stop(
        sending(*(row(3, 3, **{f"f{part}_{n}": 1 for n in range(1000)}) for part in range(5))),
        "different fields",
        "value_schema",
        {"value_schema": "id long, v long"},
        STATE,
        ALL_THREE,
        has_first_run=False,
    ),
    "no key": Stop(NO_KEY, "has no key", "dead_letters", DEAD, STATE),
    "no key, kept": Stop(NO_KEY, "has no key", 'bad_rows="column"', {"bad_rows": "column"}, STATE, BAD_ROW),
    "no key, in bytes": Stop(NO_KEY, "has no key", "dead_letters", DEAD, STATE | {"value_format": "bytes"}),
    "a null in the envelope of a key": Stop(
        sending(({"schema": None, "payload": None}, {"id": 3, "v": 3})), "has no key", "dead_letters", DEAD, STATE
    ),
    "a bad key": Stop(
        sending(("{", {"id": 3, "v": 3})),
        "the key at offset 1 is bad",
        'bad_rows="column"',
        KEEP,
        CHOSEN_STATE | {"key_format": "json", "bad_rows": "fail"},
        BAD_ROW,
    ),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", 'bad_rows="column"', KEEP, CHOSEN_STATE, BAD_ROW),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)), "Maxwell", "envelope `none`", {"envelope": "none"}, CHOSEN_STATE, ALL_THREE
    ),
    "events without a source": Stop(
        lambda topic: topic.send(("2", {"op": "c", "after": {"id": 2, "v": 2}})),
        "perhaps a change event",
        "envelope `debezium`",
        {"envelope": "debezium"},
        CHOSEN_STATE,
    ),
    "a moved key": replace(MOVED, options=STATE),
    "a mix of formats": Stop(
        sending(("3", "text")),
        "cannot tell",
        'bad_rows="column"',
        {"bad_rows": "column"},
        {},
        BAD_ROW,
        has_first_run=False,
    ),
}


@pytest.mark.parametrize("stop", EXPORT)
def test_an_export(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.export, EXPORT[stop])
