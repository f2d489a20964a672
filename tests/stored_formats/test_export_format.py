"""What an export stores is what `tools/docs/contributing/export-format.md` says, and damage to it is reported."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater._headwater import TableColumns
from headwater._sources.order import Truncation
from headwater.errors import StorageError
from headwater.lake._state.coverage import Coverage, Flaw
from headwater.lake._state.dead_letters import Span
from headwater.lake._state.partitioning import Days, Level, Partitioning
from headwater.lake._state.reading import BadRows, Columns, Envelope, External, Formats, Reading, Rows
from headwater.lake._state.rules import Rules
from headwater.lake._state.state import FORMAT_VERSION, Current, Position, Schema, State
from pyiceberg.table import StaticTable
from support import REPOSITORY

PAGE = (REPOSITORY / "tools/docs/contributing/export-format.md").read_text(encoding="utf-8")
# The fields whose keys are data, or that another section describes.
OPEN_FIELDS = {"offsets", "last_records", "declared", "time_types", "content", "inferred", "staged", "state"}
OPTIONAL_FIELDS = {"encoded", "deleted_days", "group", "dead_letters", "originals", "filter", "rules"}
GROUPS = ["position", "reading", "schema", "partitioning", "current_state"]
STATE = State(
    topic="orders",
    position=Position({0: 17, 1: 0}, "id", {0: "16-9f3a01bc"}),
    reading=Reading(
        formats=Formats(
            value_format="avro",
            value_schema=("order.avsc", "n long"),
            key_format="json",
            key_schema="long",
            envelope=Envelope.DEBEZIUM,
            wraps_values=True,
            keeps_encodings=True,
            csv_delimiter=";",
            needs_registry=True,
        ),
        rows=Rows((0, 1), "read_uncommitted", filter="n > 0", times=(1, 2), bad_rows=BadRows.COLUMN),
        columns=Columns(("n",), include_metadata=False, has_originals=True),
        rules=Rules(frozenset({"card"}), frozenset({"email"}), frozenset({"__key"}), "0123456789abcdef"),
    ),
    partitioning=Partitioning((Level("city"), Level("at", "day", "at_day"))),
    schema=Schema(
        columns=TableColumns(pa.schema({"n_1": pa.int64()})),
        original_columns=TableColumns(pa.schema({"n": pa.int64()})),
        record_type="Order",
        fixed_columns=("n",),
        declared_types={"n": "long"},
        lost_columns=("old",),
        time_types={"at": "timestamp"},
    ),
    coverage=Coverage(
        flaws=frozenset(Flaw),
        first_offsets={0: 3},
        dead_letters=(Span(0, 1, 2, 3, 4),),
        deleted_days=Days(date(2026, 3, 1), date(2026, 3, 2)),
    ),
    group="lake",
    is_provisional=True,
    current=Current((Truncation(0, 1, 2, 3),), has_key_schemas=True),
)


def section(heading: str) -> str:
    return re.split(r"\n#+ ", PAGE.partition(f"# {heading}\n")[2])[0]


def documented(heading: str) -> set[str]:
    """Returns the names in the first column of a section's table."""
    cells = re.findall(r"^\| (`.*?) \|", section(heading), re.M)
    return set(re.findall("`(.*?)`", " ".join(cells)))


def nested_names(value: Any) -> set[str]:
    if isinstance(value, list):
        return {name for item in value for name in nested_names(item)}
    if not isinstance(value, dict):
        return set()
    return {*value} | nested_names([item for name, item in value.items() if name not in OPEN_FIELDS])


def check_section(heading: str, stored: dict[str, Any]) -> None:
    assert documented(heading) == stored.keys()
    assert nested_names(stored) <= set(re.findall("`(.*?)`", section(heading)))


def test_the_page_has_the_fields_of_the_state() -> None:
    stored = json.loads(STATE.to_text())
    assert f"describes version {FORMAT_VERSION} " in PAGE
    assert documented("The state") == stored.keys()
    assert documented("Flaws") == set(stored["flaws"])
    for group in GROUPS:
        check_section(group.replace("_", " ").capitalize(), stored[group])


def test_the_page_says_where_each_format_keeps_the_state(broker: Any, topic: str, tmp_path: Path) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"n": 1}', partition=0)
    for format in ("parquet", "iceberg", "delta"):
        headwater.export(topic, broker, tmp_path / format, format=format)

    footer = pq.read_metadata(tmp_path / f"parquet/_headwater/record_topic={topic}/table.parquet")
    manifest = json.loads(footer.metadata[b"headwater.table"])
    check_section("Parquet", manifest)
    state = manifest["state"]

    properties = StaticTable.from_metadata(str(tmp_path / "iceberg")).properties
    assert json.loads(properties["headwater.state"]) == state
    assert json.loads(properties["headwater.position"]).keys() == documented("Iceberg") | documented("Position")

    entry = (tmp_path / f"delta/_delta_log/{0:020}.json").read_text().splitlines()
    actions = [json.loads(line) for line in entry]
    (properties,) = (action["metaData"]["configuration"] for action in actions if "metaData" in action)
    assert json.loads(properties["headwater.state"]) | {"position": state["position"]} == state
    prefix = re.escape(f"{topic}:{state['position']['topic_id']}:") + r"\d+"
    applications = [action["txn"]["appId"] for action in actions if "txn" in action]
    assert {re.sub(prefix, "TOPIC:TOPIC_ID:PARTITION", each) for each in applications} == documented("Delta")


@pytest.mark.parametrize(
    "state",
    [
        STATE,
        State("orders", Position(), Reading(), Partitioning((), "topic"), coverage=Coverage(first_offsets=None)),
        replace(STATE, reading=Reading(Formats(value_schema={"b": "long", "a": "long"}, key_schema=External.SCHEMA))),
    ],
    ids=["full", "empty", "other schemas"],
)
def test_a_state_is_read_as_it_was_written(state: State) -> None:
    assert State.from_text(state.to_text()) == state


def test_a_chosen_schema_keeps_the_order_of_its_fields() -> None:
    state = replace(STATE, reading=Reading(Formats(value_schema={"b": "long", "a": "long"})))
    assert list(State.from_text(state.to_text()).reading.formats.value_schema) == ["b", "a"]


@pytest.mark.parametrize("group", [None, *GROUPS])
def test_each_missing_or_invalid_field_is_named(group: str | None) -> None:
    stored = json.loads(STATE.to_text())
    fields = stored[group] if group else stored
    for name in fields.keys() - {"topic_column"}:
        value = fields.pop(name)
        path = ".".join(filter(None, ["state", group, name]))
        if name not in OPTIONAL_FIELDS:
            with pytest.raises(StorageError, match=f"damaged: `{path}`"):
                State.from_text(json.dumps(stored))
        fields[name] = 0.5
        with pytest.raises(StorageError, match=f"damaged: `{path}`"):
            State.from_text(json.dumps(stored))
        fields[name] = value


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ('"unit":"day"', '"unit":"week"', "state.partitioning.levels.unit"),
        ('"debezium"', '"other"', "state.reading.envelope"),
        ('"on_bad_row":"column"', '"on_bad_row":"other"', "state.reading.on_bad_row"),
        ('"pair"', '"other"', "state.reading.values.schema.kind"),
        ('"deleted_rows"', '"other"', "state.flaws"),
        ('"0":17', '"0":true', "state.position.offsets"),
        ('"0":17', '"x":17', "state.position.offsets"),
        ('"columns":"', '"columns":"!', "state.schema.columns"),
        ("{", "", "state"),
    ],
)
def test_an_unknown_value_is_not_guessed(old: str, new: str, path: str) -> None:
    with pytest.raises(StorageError, match=f"damaged: `{path}`"):
        State.from_text(STATE.to_text().replace(old, new))
