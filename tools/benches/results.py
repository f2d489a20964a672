"""Passes the results of a benchmark to report.py."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

#: The environment variable with the file that gets a line of JSON for each result.
VARIABLE = "HEADWATER_BENCH_RESULTS"


def record(workload: str, unit: str, values: Mapping[str, Sequence[float]], *, is_warm: bool = True) -> None:
    """Saves the value of each round, by the name of what was measured. Does nothing outside `make bench-report`."""
    if path := os.environ.get(VARIABLE):
        rounded = {name: [float(f"{value:.4g}") for value in rounds] for name, rounds in values.items()}
        with Path(path).open("a") as file:
            print(json.dumps({"workload": workload, "unit": unit, "values": rounded, "is_warm": is_warm}), file=file)
