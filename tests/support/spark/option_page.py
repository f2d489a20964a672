"""The table of docs/reference/spark-options.md."""

from __future__ import annotations

import re
from typing import NamedTuple

from pyspark_headwater.options import Use

from support import REPOSITORY

_USES = {"reads": Use.READ, "batch reads": Use.BATCH, "streams": Use.STREAM, "writes": Use.WRITE}
_USES["all"] = Use.READ | Use.WRITE
_ROW = re.compile(r"^\| (`.*?`) \| (.*?) \| .*? \| (same|different|rejected|added) \| (.*) \|$", re.MULTILINE)


class Row(NamedTuple):
    names: tuple[str, ...]
    use: Use
    compared: str
    meaning: str


ROWS = [
    Row(tuple(re.findall("`(.*?)`", names)), _USES[use], compared, meaning)
    for names, use, compared, meaning in _ROW.findall((REPOSITORY / "docs/reference/spark-options.md").read_text())
]
