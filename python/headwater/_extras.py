"""Imports optional dependencies. The wheel itself requires no other package."""

from __future__ import annotations

import importlib
import re
import shlex
from typing import Any

from headwater.errors import MissingLibraryError


def require(module: str, extra: str) -> Any:
    """Imports and returns `module`, or raises a `MissingLibraryError` that says how to install its extra."""
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        missing = (error.name or module).partition(".")[0]
        raise MissingLibraryError(
            f"this feature needs the package `{missing}`, which is part of the extra `{extra}`",
            hint=f"pip install {_libraries(extra) or missing}",
        ) from error


def _libraries(extra: str) -> str:
    """Returns the libraries of an extra as arguments for pip, which would look up `headwater[extra]` on PyPI."""
    # Imported here, because it is slow to import and only needed for an error.
    from importlib import metadata

    try:
        lines = metadata.requires("headwater") or []
    except metadata.PackageNotFoundError:
        return ""
    return shlex.join(line.partition(";")[0].strip() for line in lines if re.search(f"extra == .{extra}\\b", line))
