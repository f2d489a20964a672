"""Refuses an export whose options would give a table wrong rows, or lose some."""

from __future__ import annotations

from headwater._headwater import Loss
from headwater._process.extras import require
from headwater.errors import MisuseError
from headwater.lake._messages import listed
from headwater.lake._options import Settings
from headwater.lake._records.feed import Feed, check_topic
from headwater.lake._records.plans import start_offsets_of
from headwater.lake._state.partitioning import Partitioning
from headwater.lake._state.reading import Reading
from headwater.lake._state.run_options import check_unchanged
from headwater.lake._state.state import State
from headwater.lake._tables.table import Table


def check_same_rows(state: State, initial: State, partition_by: Partitioning) -> None:
    """Raises a `MisuseError` if a run asks for other folders or another period than those of the table."""
    if partition_by.levels and not state.partitioning.satisfies(partition_by.for_record(state.record)):
        check_unchanged("partition_by", str(state.partitioning) or None, str(partition_by))
    start_ms, end_ms = state.reading.rows.times
    given_start_ms, given_end_ms = initial.reading.rows.times
    check_unchanged("start", start_ms, given_start_ms)
    check_unchanged("end", end_ms, given_end_ms)
    if end_ms is not None and given_end_ms is None:
        raise MisuseError(
            "the table has left out the records after an end time, so it cannot get all records now",
            hint="pass the same `end` to add late records of its period, or export to a new table",
            arguments={"end": None},
        )


def check_keeps_rules(table: Table, given: Reading) -> None:
    """Rejects an `overwrite` that would store what the old table has left out, only because a rule was forgotten."""
    assert table.state is not None
    stored = table.state.reading
    missing = [f"`{path}`" for path in sorted(stored.rules.paths - given.rules.paths)]
    if stored.rows.filter and not given.rows.filter:
        missing.append(f"`{stored.rows.filter}`")
    if missing:
        raise MisuseError(
            f"the new table would lack the rules for {listed(missing)}",
            hint="repeat them in `drop`, `hash` and `filter`; to give them up, delete the table",
            arguments=dict.fromkeys(["drop", "hash", "filter"]),
        )


def check_can_hold(stored: State, topic: str) -> None:
    """Rejects a hold on records that a table will never read."""
    check_topic(stored, topic)
    for name, is_limited in [("partitions", stored.reading.rows.partitions), ("end", stored.reading.rows.times[1])]:
        if is_limited:
            raise MisuseError(
                f"the table was created with `{name}`, so `hold_retention` would keep the other records forever",
                hint="leave out `hold_retention`, or export the whole topic to a new table",
                arguments={name: None, "hold_retention": None},
            )


def check_has_records(feed: Feed, table: Table) -> None:
    """Raises a `DataLossError` if a table certainly has rows whose records the topic has deleted."""
    assert table.state is not None
    starts = start_offsets_of(feed.plans.plan(Reading()))
    if (feed.plans.topic, starts.topic_id) != (table.state.topic, table.state.position.topic_id):
        return
    records_left = sum(max(offset - starts.get(at, 0), 0) for at, offset in table.state.offsets.items())
    rows = sum(file.rows for file in table.files()) - records_left
    if rows > 0:
        problem = (
            f"replacing the table `{table.name}` would lose at least {rows:,} of its rows, whose records the topic "
            "has deleted; `retype=True` changes its types and keeps them"
        )
        feed.accept([Loss("deleted", problem)])


def check_current_state(table: Table, first: State, settings: Settings) -> None:
    """Rejects what could give a current state wrong rows. `first` is the state that the run asks for."""
    require("pyarrow", "lake")
    # A table from format 3 can have one.
    if first.reading.formats.key_schema != (table.state.reading.formats.key_schema if table.state else None):
        raise MisuseError(
            "an export of the current state cannot have a `key_schema`, because after a change of that schema, "
            "records would not find the rows of their keys",
            hint="leave it out to infer the keys, or also leave out `key_format` to compare their bytes",
            arguments={"key_schema": None, "key_format": None},
        )
    if first.reading.rows.times[0] is not None:
        raise MisuseError(
            "a time as `start` would leave out late changes of the current state",
            hint="give offsets, such as the `end_offsets` of a scan that ends at this time",
            arguments={"start": None},
        )
    # A deletion could lie before the end, and the older row of its key after it, in another partition. The next run
    # would then add the deleted row.
    if settings.read.end not in (None, "latest"):
        raise MisuseError(
            "an export of the current state cannot have an `end`",
            hint="leave it out; for an earlier state, use a scan with `current_state=True` and this `end`",
            arguments={"end": None, "current_state": None},
        )
    for name, is_given in [
        ("original_values", first.reading.columns.has_originals),
        ("filter", first.reading.rows.filter),
    ]:
        if is_given:
            raise MisuseError(f"`{name}` does not apply to the current state", arguments={name: None})
    if settings.retention_seconds is not None:
        raise MisuseError("`retention` would delete rows that are still current", arguments={"retention": None})
    if first.partitioning.levels and not table.lists_files:
        raise MisuseError(
            "a row of the current state can move to another folder, and a query of a Parquet directory could then "
            "count it twice or not at all",
            hint='export to a new table without `partition_by`, or with `format="delta"` or `format="iceberg"`',
            arguments={"partition_by": None, "format": "delta"},
        )


def check_key_fields(before: State, after: State) -> None:
    """Rejects a new field in the file of a `key_schema`, with which a key would no longer find its row."""
    if after.reading.formats.key_schema is None or before.is_provisional:
        return
    added = [path for path in after.fields.types().keys() - before.fields.types().keys() if path[0] == after.record.key]
    if added:
        raise MisuseError(
            f"`key_schema` adds `{'.'.join(min(added))}`, so new records would not find the rows of their keys",
            hint="keep the names of the fields; if the producer has changed its keys, export to a new table",
            arguments={"key_schema": None},
        )


def check_has_periods(table: Table, state: State) -> None:
    """Raises a `MisuseError` unless the folders of a table have one time by which they can expire."""
    arguments = {"retention": None, "partition_by": None}
    times = sorted({level.source for level in state.partitioning.levels if level.unit})
    if len(times) > 1:
        raise MisuseError(
            f"`retention` needs one time, but the table is partitioned by `{times[0]}` and `{times[1]}`",
            hint="export to a new table with only one of them in `partition_by`",
            arguments=arguments,
        )
    if not (table.schema.has_periods(state) if table.state else times):
        raise MisuseError(
            "`retention` deletes whole folders, but the table is not partitioned by a time",
            hint="export to a new table with a time in `partition_by`",
            arguments=arguments,
        )
