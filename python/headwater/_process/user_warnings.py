"""Issues all warnings of the package, also those from Rust, at the line of the user's code that has caused them.

A fixed `stacklevel` cannot do this: the number of frames depends on the call, other libraries may lie in between, and
much of the work runs in threads.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType
from typing import Any, NamedTuple, ParamSpec, TypeVar

from headwater._terminal import printable

_P = ParamSpec("_P")
_T = TypeVar("_T")
_LIBRARIES = {"headwater", "pytest_headwater", "pyspark_headwater", *sys.stdlib_module_names}
_LIBRARY_FOLDERS = ("site-packages", "dist-packages")


class _Line(NamedTuple):
    file: str
    number: int
    module: str
    # The warnings that Python has already shown in this module. By default, it shows a text once for each line.
    registry: dict[Any, Any]


# For the threads of other libraries, such as those of Polars. Python prints no source for this name.
_NO_LINE = _Line("<headwater>", 0, "headwater", {})
_thread_origin = ContextVar("thread_origin", default=_NO_LINE)


def warn(message: str | Warning, category: type[Warning] = RuntimeWarning) -> None:
    """Issues a warning at the user's line. A `message` that is a warning keeps its own category."""
    line = _users_line()
    if isinstance(message, str):
        message = printable(message)
    warnings.warn_explicit(message, category, line.file, line.number, line.module, line.registry)


def for_caller(work: Callable[_P, _T]) -> Callable[_P, _T]:
    """Wraps the work of a new thread, so that its warnings point at the user's line that is running now."""
    origin = _users_line()

    def run(*arguments: _P.args, **options: _P.kwargs) -> _T:
        _thread_origin.set(origin)
        return work(*arguments, **options)

    return run


def _users_line() -> _Line:
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        file = frame.f_code.co_filename
        module = str(frame.f_globals.get("__name__"))
        is_library = module.partition(".")[0] in _LIBRARIES or any(folder in file for folder in _LIBRARY_FOLDERS)
        if not is_library:
            return _Line(file, frame.f_lineno, module, frame.f_globals.setdefault("__warningregistry__", {}))
        frame = frame.f_back
    return _thread_origin.get()
