"""Recognizes the formats of a table in its first records."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from headwater._clients.read_options import CHANGES
from headwater._clients.types import Offsets
from headwater.errors import MisuseError
from headwater.lake._messages import log, warn
from headwater.lake._records.plans import Plans, fetching
from headwater.lake._state.reading import Pending, Reading, Stage
from headwater.lake._state.state import State


def recognized(plans: Plans, reading: Reading, start: Any, end: Any, *, has_keys: bool, expects_bad: bool) -> Reading:
    """Returns a reading with the formats of these records. Its stage is `EMPTY` if they do not show them."""
    named = reading.with_formats_of(plans.given)
    asked = replace(named, value_format=named.value_format or "auto", columns=None)
    if expects_bad:
        asked = replace(asked, bad_rows="column")
    if asked.envelope == CHANGES:
        # Recognize this envelope again, because it depends on the format, which the user may have named since.
        asked = replace(asked, envelope=None)
    plan = plans.plan(asked, start, end)
    with fetching(plan):
        found = (plan.changes() if has_keys else plan).recognize(keeps_mixed=plans.keeps_mixed)
    if found.description:
        log.info("reading %s as %s", plans.topic, found.description)

    envelope: str | Pending | None = None if found.envelope == "auto" else found.envelope
    if not found.is_final:
        # The first values will decide the envelope, even if the table has stored tombstones by then.
        envelope = envelope or Pending.ENVELOPE
    return replace(
        reading,
        value_format=_format_to_store(found.value_format, named.value_format),
        key_format=_format_to_store(found.key_format, named.key_format),
        envelope=envelope,
        wraps_values=found.wraps_values,
        has_had_rows=found.is_final,
    )


def with_known_formats(plans: Plans, state: State, *, expects_bad: bool) -> Reading:
    """Recognizes in the next records of a table what its earlier ones have not shown."""
    reading = state.reading
    if reading.stage is Stage.SETTLED:
        return reading
    start = state.position.checkpoint
    found = recognized(plans, reading, start, None, has_keys=state.has_keys, expects_bad=expects_bad)
    if reading.stage is Stage.EMPTY:
        # Keep `has_had_rows` off, because only the commit knows whether the table gets rows.
        return replace(found, has_had_rows=False)
    # Stored rows keep their columns, so values that turn out to be bytes are bad.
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
    """Returns the format that a table keeps. Only bytes that the user has asked for never become text."""
    return None if found == "bytes" and named != "bytes" else found
