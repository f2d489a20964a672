"""Recognizes the formats of a table in its first records.

The formats are open while the state `is_provisional`. A table that has only had tombstones keeps its columns, but its
envelope is `UNKNOWN`, and its first values still show their format. After that, no record changes the formats.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from headwater._clients.types import Offsets, Position
from headwater.errors import MisuseError
from headwater.lake._messages import log, warn
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.plans import Plans, fetching
from headwater.lake._state.reading import BadRows, Envelope, Formats, Reading
from headwater.lake._state.run_options import parse_envelope, with_named_formats
from headwater.lake._state.state import State


def recognize(
    plans: Plans, state: State, bad_records: Destination, start: Position | None, end: Position | None = None
) -> tuple[Formats, bool]:
    """Returns the formats that the run names, and takes the others from a sample of these records.

    Also returns whether they are final. They are only a default while the topic has no value or schema.
    """
    named = with_named_formats(state.reading.formats, plans.given.formats)
    plan = plans.plan(_reading_of_sample(state.reading, named, bad_records), start, end)
    with fetching(plan):
        found = (plan.changes() if state.is_current_state else plan).recognize(keeps_mixed=plans.keeps_mixed)
    if found.description:
        log.info("reading %s as %s", plans.topic, found.description)

    envelope = parse_envelope(found.envelope)
    formats = replace(
        state.reading.formats,
        value_format=_format_to_store(found.value_format, named.value_format),
        key_format=_format_to_store(found.key_format, named.key_format),
        envelope=Envelope.UNKNOWN if envelope is Envelope.ABSENT and not found.is_final else envelope,
        wraps_values=found.wraps_values,
    )
    return formats, found.is_final


def _reading_of_sample(reading: Reading, named: Formats, bad_records: Destination) -> Reading:
    """Returns the options with which the engine recognizes all that is not `named`."""
    formats = replace(named, value_format=named.value_format or "auto")
    if formats.envelope is Envelope.PER_RECORD:
        # Recognize this envelope again, because it depends on the format, which the user may have named since.
        formats = replace(formats, envelope=Envelope.ABSENT)
    if bad_records is Destination.DEAD_LETTERS and named.value_format != "bytes":
        # Values that cannot be decoded become dead letters, so they must not prevent the recognition of the others.
        reading = reading.with_bad_rows(BadRows.COLUMN)
    return replace(reading, formats=formats).with_columns(None)


def with_known_formats(plans: Plans, state: State, bad_records: Destination) -> State:
    """Returns the state with the formats of its next records, if its own are still open."""
    stored = state.reading.formats
    if not (state.is_provisional or stored.envelope is Envelope.UNKNOWN):
        return state
    found, _ = recognize(plans, state, bad_records, state.position.checkpoint)
    if not state.is_provisional:
        # The table already has decoded columns. If the first values have no known format, they count as bad records.
        found = replace(found, value_format=found.value_format or stored.value_format)
    return replace(state, reading=replace(state.reading, formats=found))


def warn_if_decodable(plans: Plans, state: State, ends: dict[int, int]) -> bool:
    """Warns, and returns True, if the next records of a table with bytes have a known format."""
    reading = replace(state.reading, formats=replace(state.reading.formats, value_format="auto")).with_columns(None)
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
