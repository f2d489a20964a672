"""Looks at the code that has called us, so that a message can name one of its consumers."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType

from headwater._display import notebook
from headwater._headwater import Consumer

# IPython keeps the values of cells under these names.
_HISTORY = re.compile(r"_+\d*")


def _frames() -> Iterator[FrameType]:
    """Yields the frames outside of this package, the innermost first."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if str(frame.f_globals.get("__name__")).partition(".")[0] != "headwater":
            yield frame
        frame = frame.f_back


def place() -> str:
    """Returns the line of the user's code that is running."""
    frame = next(_frames(), None)
    if frame is None:
        return "an unknown place"
    file = frame.f_code.co_filename
    # The file of a cell has a meaningless name. Old versions of IPython cannot translate it.
    with suppress(AttributeError, TypeError):
        _, file = notebook.shell().compile.format_code_name(file)
    return f"line {frame.f_lineno} of {file}"


def variable_of(member_id: str) -> str | None:
    """Returns the name of a variable that holds the consumer with this id, if the calling code can see one."""
    scopes = []
    for frame in _frames():
        scopes += [frame.f_locals, frame.f_globals]
    for scope in scopes:
        for name, value in list(scope.items()):
            if _is_member(value, member_id) and not _HISTORY.fullmatch(name):
                return str(name)
    return None


def _is_member(value: object, member_id: str) -> bool:
    # A consumer of `headwater.aio` wraps a native one.
    if str(type(value).__module__).startswith("headwater.aio"):
        value = getattr(value, "_native", None)
    return type(value) is Consumer and value.member_id == member_id
