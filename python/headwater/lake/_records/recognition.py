"""Recognizes the formats of a table in its first records. `Stage` says how long they can still change."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from headwater._clients.read_options import CHANGES
from headwater._clients.types import Offsets, Position
from headwater.errors import MisuseError
from headwater.lake._messages import log, warn
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.plans import Plans, fetching
from headwater.lake._state.reading import Pending, Reading, Stage
from headwater.lake._state.state import State


def recognized(
    plans: Plans, state: State, bad_records: Destination, start: Position | None, end: Position | None = None
) -> Reading:
    """Returns the reading of `state` with the formats of these records. Its stage is `EMPTY` if they show none."""
    named = state.reading.with_formats_of(plans.given)
    asked = replace(named, value_format=named.value_format or "auto", columns=None)
    if bad_records is Destination.DEAD_LETTERS and named.value_format != "bytes":
        # Values that cannot be decoded become dead letters, so they must not prevent the recognition of the others.
        asked = replace(asked, bad_rows="column")
    if asked.envelope == CHANGES:
        # Recognize this envelope again, because it depends on the format, which the user may have named since.
        asked = replace(asked, envelope=None)
    plan = plans.plan(asked, start, end)
    with fetching(plan):
        found = (plan.changes() if state.has_keys else plan).recognize(keeps_mixed=plans.keeps_mixed)
    if found.description:
        log.info("reading %s as %s", plans.topic, found.description)

    envelope: str | Pending | None = None if found.envelope == "auto" else found.envelope
    if not found.is_final:
        # The first values will decide the envelope, even if the table has stored tombstones by then.
        envelope = envelope or Pending.ENVELOPE
    return replace(
        state.reading,
        value_format=_format_to_store(found.value_format, named.value_format),
        key_format=_format_to_store(found.key_format, named.key_format),
        envelope=envelope,
        wraps_values=found.wraps_values,
        has_had_rows=found.is_final,
    )


def with_known_formats(plans: Plans, state: State, bad_records: Destination) -> Reading:
    """Returns the reading of `state`, with any format that is still unknown taken from the next records."""
    reading = state.reading
    if reading.stage is Stage.SETTLED:
        return reading
    found = recognized(plans, state, bad_records, state.position.checkpoint)
    if reading.stage is Stage.EMPTY:
        # Keep `has_had_rows` off, because only the commit knows whether the table gets rows.
        return replace(found, has_had_rows=False)
    # The table already has decoded columns. If the first values have no known format, they count as bad records.
    return replace(found, value_format=found.value_format or reading.value_format, has_had_rows=True)


def warn_if_decodable(plans: Plans, state: State, ends: dict[int, int]) -> bool:
    """Warns, and returns True, if the next records of a table with bytes have a known format."""
    reading = replace(state.reading, value_format="auto", columns=None)
    plan = plans.plan(reading, state.position.checkpoint, Offsets(ends, state.position.topic_id))
    is_decodable = False
    # An ambiguous format raises a `MisuseError`. Such records could not be decoded either.
    with suppress(MisuseError), fetching(plan):
        found = plan.recognize()
        is_decodable = found.is_final and found.value_format != "bytes"
    if is_decodable:
        warn(
            "the table does not decode its values, because its first records had no known format, but the new ones "
            "could be decoded",
            hint='export to a new table for a column per field; `value_format="bytes"` ends this warning',
            arguments={"value_format": "bytes"},
        )
    return is_decodable


def _format_to_store(found: str, named: str | None) -> str | None:
    """Returns None for bytes that the user has not asked for, so that the table may store them as text."""
    return None if found == "bytes" and named != "bytes" else found
