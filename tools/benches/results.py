"""Passes the results of a benchmark to report.py."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median

#: The environment variable with the file that gets a line of JSON for each result.
VARIABLE = "HEADWATER_BENCH_RESULTS"


def record(workload: str, unit: str, values: Mapping[str, Sequence[float]], *, is_warm: bool = True) -> None:
    """Saves the value of each round, by the name of what was measured. Only the benchmark `report` stores it."""
    if path := os.environ.get(VARIABLE):
        rounded = {name: [float(f"{value:.4g}") for value in rounds] for name, rounds in values.items()}
        with Path(path).open("a") as file:
            print(json.dumps({"workload": workload, "unit": unit, "values": rounded, "is_warm": is_warm}), file=file)


def number(value: float) -> str:
    """Rounds to three digits."""
    return f"{float(f'{value:.3g}'):,.12g}"


class Results:
    """The rounds of a benchmark that takes the same figures at several sizes."""

    def __init__(self) -> None:
        #: The value of each round, by `workload: unit` and then by size.
        self.rows: dict[str, dict[str, list[float]]] = {}

    def add(self, size: str, figures: Mapping[str, float]) -> None:
        for title, value in figures.items():
            self.rows.setdefault(title, {}).setdefault(size, []).append(value)

    def publish(self) -> None:
        """Prints the medians as a table, and records all rounds."""
        sizes = list(dict.fromkeys(size for values in self.rows.values() for size in values))
        print(f"| | {' | '.join(sizes)} |\n|---|{'--:|' * len(sizes)}")
        for title, values in self.rows.items():
            medians = [number(median(values[size])) if size in values else "" for size in sizes]
            print(f"| {title} | {' | '.join(medians)} |")
            workload, unit = title.split(": ")
            record(workload, unit, values)
