"""The errors that stop a job, and the logger for its warnings."""

from __future__ import annotations

from headwater._terminal import logger
from headwater.errors import HeadwaterError

log = logger("headwater.streams")

RESET_HINT = "call `job.reset()` to delete the state and read the input again, or give the job a new name"


class RecordError(HeadwaterError):
    """A record is invalid, cannot be written, or made a transformation fail, whose exception is the `__cause__`.

    Attributes:
        topic: where the record was read, with `partition` and `offset`; None for the result of an aggregation.
    """

    topic: str | None = None
    partition: int | None = None
    offset: int | None = None


class StateError(HeadwaterError):
    """The state exceeds `state_bytes_max`, a sum overflows, or the stored state does not fit the job or its topics."""
