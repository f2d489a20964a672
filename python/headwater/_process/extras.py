"""Imports optional dependencies. The wheel itself requires no other package."""

from __future__ import annotations

import importlib
import re
import sys
from functools import cache
from typing import Any

from headwater._display import notebook
from headwater.errors import MissingLibraryError


def require(module: str, extra: str) -> Any:
    """Imports and returns `module`.

    Raises:
        MissingLibraryError: it is missing, too old or too new; the hint has the command that installs its extra.
    """
    package = module.partition(".")[0]
    try:
        library = importlib.import_module(package)
        for requirement in _requirements(extra):
            if re.match(rf"{package}[<>]", requirement):
                require_version(library, requirement, "this feature")
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        missing = (error.name or module).partition(".")[0]
        raise MissingLibraryError(
            f"this feature needs the package `{missing}`, which is part of the extra `{extra}`",
            hint=f"{_pip()} install {' '.join(map(_quote, _requirements(extra))) or missing}",
        ) from error


def require_version(library: Any, requirement: str, feature: str) -> None:
    """Raises a `MissingLibraryError` unless an imported library meets a requirement such as `polars>=2,<3`."""
    lowest, limit = (requirement.partition(operator)[2].partition(",")[0] for operator in (">=", "<"))
    version = str(getattr(library, "__version__", ""))
    if not _numbers(version):
        return
    if _numbers(version) < _numbers(lowest):
        needed = f"{lowest} or later"
    elif limit and _numbers(version) >= _numbers(limit):
        needed = f"before {limit}"
    else:
        return
    then = ", and restart the kernel" if notebook.shell() else ""
    raise MissingLibraryError(
        f"{feature} needs {library.__name__} {needed}, but {sys.executable} has {version}",
        hint=f"run `{_pip()} install --upgrade {_quote(requirement)}`{then}",
    )


def _numbers(version: str) -> list[int]:
    found = re.match(r"\d+(\.\d+)*", version)
    return [int(part) for part in found[0].split(".")] if found else []


def _quote(requirement: str) -> str:
    """Quotes a requirement for a shell. Uses double quotes, because not every shell understands single ones."""
    return requirement if requirement.isalnum() else f'"{requirement}"'


def _pip() -> str:
    """Returns the command for pip. In a notebook, only `%pip` is sure to install into the environment of the kernel."""
    return "%pip" if notebook.shell() else "pip"


@cache
def _requirements(extra: str) -> list[str]:
    """Returns the libraries of an extra, because pip would look up `headwater[extra]` on PyPI."""
    return [line.partition(";")[0].strip() for line in _metadata() if re.search(f"extra == .{extra}\\b", line)]


@cache
def _metadata() -> list[str]:
    # Imported here, because it is slow to import and not needed without extras.
    from importlib import metadata

    try:
        return metadata.requires("headwater") or []
    except metadata.PackageNotFoundError:
        return []
