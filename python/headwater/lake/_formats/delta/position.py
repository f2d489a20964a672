"""Stores the position of an export in `txn` actions, each of which gives an application id one 64-bit number.

headwater:rows                        the number of rows after the last export
headwater:TOPIC:ID:PARTITION          the next offset
headwater:TOPIC:ID:PARTITION:record   the last record: its distance from that offset, and its checksum; 0 for none
headwater:TOPIC:ID:PARTITION:trace    the trace of the last record; 0 for none
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from headwater.lake._formats.delta.actions import Action
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._state.state import State

ROWS_APPLICATION = "headwater:rows"


def position_actions(state: State, rows: int, time_ms: int) -> list[Action]:
    versions = {ROWS_APPLICATION: rows}
    for partition, offset in state.offsets.items():
        name = _application(state, partition)
        record, trace = _packed(state.position.last_records.get(partition), offset)
        versions |= {name: offset, f"{name}:record": record, f"{name}:trace": trace}
    # With `delta.setTransactionRetentionDuration`, Spark discards a `txn` without a time at once.
    return [{"txn": {"appId": name, "version": number, "lastUpdated": time_ms}} for name, number in versions.items()]


def with_position(table_name: str, state: State, table: Any) -> State:
    """Returns a state with the position that a table of deltalake has."""
    offsets = {}
    records = {}
    for partition in state.offsets:
        name = _application(state, partition)
        offsets[partition] = offset = table.transaction_version(name)
        if offset is None:
            raise unsupported_error(table_name, "its offsets have been removed")
        if record := table.transaction_version(f"{name}:record"):
            records[partition] = _unpacked(offset, record, table.transaction_version(f"{name}:trace"))
    return replace(state, position=replace(state.position, offsets=offsets, last_records=records))


def _application(state: State, partition: int) -> str:
    return f"headwater:{state.topic}:{state.position.topic_id}:{partition}"


def _packed(record: str | None, offset: int) -> tuple[int, int]:
    if not record:
        return 0, 0
    last_offset, checksum, *traces = record.split("-")
    distance = offset - int(last_offset)
    packed = distance << 32 | int(checksum, 16) if 0 < distance < 1 << 31 else 0
    return packed, int(traces[0], 16) if traces else 0


def _unpacked(offset: int, record: int, trace: int | None) -> str:
    distance, checksum = divmod(record, 1 << 32)
    text = f"{offset - distance}-{checksum:08x}"
    return f"{text}-{trace:x}" if trace else text
