"""Imports optional dependencies. The wheel itself requires no other package."""

from __future__ import annotations

import importlib
from typing import Any

from headwater.errors import MissingLibraryError


def require(module: str, extra: str) -> Any:
    """Imports and returns `module`, or raises a `MissingLibraryError` that names the extra which installs it."""
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        missing = (error.name or module).partition(".")[0]
        message = f"this feature needs the package `{missing}`\nhint: pip install 'headwater[{extra}]'"
        raise MissingLibraryError(message) from error
