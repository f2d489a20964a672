"""What kafka-python returns for each example, saved for each of its versions.

A file has one line per example: its name, and its result as a Python literal.
"""

from __future__ import annotations

import ast
import enum
import importlib.metadata
import math
from pathlib import Path
from typing import Any

PATH = Path(__file__).with_name("recordings") / f"kafka-python-{importlib.metadata.version('kafka-python')}.txt"


def literal(value: Any) -> str:
    """Returns the `repr` of a value, but with dicts and sets sorted, so that equal values have the same text."""
    if isinstance(value, dict):
        return "{" + ", ".join(sorted(f"{literal(key)}: {literal(part)}" for key, part in value.items())) + "}"
    if isinstance(value, set | frozenset):
        return "{" + ", ".join(sorted(map(literal, value))) + "}" if value else "set()"
    if isinstance(value, list):
        return "[" + ", ".join(map(literal, value)) + "]"
    if isinstance(value, tuple):
        return "(" + ", ".join(map(literal, value)) + (",)" if len(value) == 1 else ")")
    if isinstance(value, enum.IntEnum):
        return repr(int(value))
    return "1e999" if value == math.inf else repr(value)


def read(path: Path = PATH) -> dict[str, Any]:
    """Returns the results by the names of their examples; none if the file does not exist."""
    lines = path.read_text("utf-8").splitlines() if path.exists() else []
    return {name: ast.literal_eval(text) for name, text in (line.split(" ", 1) for line in lines)}


def write(results: dict[str, Any], path: Path) -> None:
    """Replaces a file with these results."""
    path.write_text("".join(f"{name} {literal(result)}\n" for name, result in sorted(results.items())), "utf-8")
