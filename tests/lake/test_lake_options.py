"""An export applies each read option, or says that it does not."""

from __future__ import annotations

from dataclasses import dataclass, fields

import headwater
import pytest
from headwater._clients.read_options import ReadOptions, TableOptions
from headwater.errors import MisuseError
from headwater.lake._records.plans import Plans
from headwater.lake._state.document import Document, to_text
from headwater.lake._state.reading import Reading
from headwater.lake._state.rules import Rules
from headwater.lake._state.run_options import engine_options, reading_of
from support.lakes import Lake

# Each with a value that is not its default.
STORED = {
    "value_format": "csv",
    "value_schema": "n long",
    "key_format": "json",
    "key_schema": "long",
    "envelope": "connect",
    "csv_delimiter": ";",
    "partitions": (1,),
    "isolation_level": "read_uncommitted",
    "filter": "n > 0",
    "bad_rows": "column",
    "columns": ("n",),
    "include_metadata": False,
}
# Stored in another form than they are given.
STORED_BY_HAND = {"start", "end", "current_state", "schema_registry"}
PER_RUN = {"on_data_loss", "on_unknown_order", "catalog", "storage_options", "batch_size", "threads", "config"}
REFUSED = {"grace", "sample", "lake", "search", "search_in"}


def test_each_read_option_is_stored_or_per_run_or_refused() -> None:
    classified = [*STORED, *STORED_BY_HAND, *PER_RUN, *REFUSED]
    hint = "an option that changes the rows of a table belongs in `Reading`"
    assert sorted(each.name for each in fields(ReadOptions)) == sorted(classified), hint
    # An export has its own `filter`, which can differ between topics.
    assert {*TableOptions.__annotations__, "filter"} == set(classified) - REFUSED


def test_each_stored_option_reaches_a_later_run() -> None:
    given = reading_of(ReadOptions(**STORED), Rules(), needs_registry=False, has_originals=False)
    stored = Reading.from_json(Document.parse(to_text(given.to_json(is_provisional=False)), "reading"))
    assert engine_options(stored, ReadOptions()) == ReadOptions(**STORED)


@pytest.mark.parametrize("name", ["envelope", "bad_rows"])
def test_an_invalid_choice_is_reported_as_in_a_scan(directory: Lake, name: str) -> None:
    with pytest.raises(MisuseError) as in_scan:
        headwater.scan(directory.topic, directory.target, **{name: "other"}).to_arrow()
    with pytest.raises(MisuseError) as in_export:
        directory.export(**{name: "other"})
    assert str(in_export.value) == str(in_scan.value)


@pytest.mark.parametrize("name", sorted(REFUSED))
def test_refused_options(directory: Lake, name: str) -> None:
    with pytest.raises(MisuseError, match=f"unknown option `{name}`"):
        directory.export(**{name: 1})


def test_a_new_option_reaches_the_engine(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    @dataclass(frozen=True, kw_only=True)
    class NextOptions(ReadOptions):
        new: int = 0

    monkeypatch.setattr("headwater.lake._records.plans.ExportPlan", lambda _topic, _cluster, options, **_: options)
    assert Plans(directory.topic, directory.target, NextOptions(new=7)).bounds().new == 7


def test_dead_letters_on_a_table_of_bytes_are_reported_once(directory: Lake) -> None:
    directory.send(4)
    with pytest.warns(RuntimeWarning, match="`dead_letters` has no effect") as caught:
        done = directory.export(value_format="bytes", dead_letters=f"{directory.topic}-dead", commit_records=2)
    assert (done.commits, len(caught)) == (2, 1)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("commit_records", value) for value in ("10", float("inf"), float("nan"), [1], 0)),
        *(("zstd_level", value) for value in ("3", 3.0)),
        *((name, 7) for name in ("exclude", "format", "partition_by", "dead_letters", "group", "drop")),
        *((name, [7]) for name in ("exclude", "format", "partition_by", "retention")),
    ],
)
def test_a_value_of_the_wrong_type(directory: Lake, name: str, value: object) -> None:
    directory.send(1)
    with pytest.raises(MisuseError, match=name):
        directory.export(**{name: value})


@pytest.mark.parametrize("count", [1e6, 10**30])
def test_a_large_number_of_records_per_commit(directory: Lake, count: float) -> None:
    directory.send(2)
    assert directory.export(commit_records=count).commits == 1
