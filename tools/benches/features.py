"""Times each feature through each of its interfaces beside what a user would otherwise pick, and ranks the gaps.

    make bench NAME=features                                  everything
    make bench NAME=features BENCH_ARGS="--only sql --seed 7" the tasks whose title matches, with other inputs
    make bench NAME=features BENCH_ARGS="--scale 10"          ten times the large inputs

The tasks are in feature_tasks/. Each has a small and a large input. The sides take turns, the first round only warms
up, and both sides must give the same result in every round. The broker is a separate process with default settings.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import itertools
import re
import sys
import tempfile
import time
import traceback
from pathlib import Path
from statistics import median
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[2] / "tests"))

from feature_tasks import clients, commands, databases, pipelines, spark, tables
from feature_tasks.task import Bench, Side, Task
from results import number, record
from support.server import Server

TASKS = [*clients.TASKS, *tables.TASKS, *pipelines.TASKS, *databases.TASKS, *commands.TASKS, *spark.TASKS]


class Gap(NamedTuple):
    task: Task
    size: int
    our_seconds: list[float]
    baseline_seconds: list[float]

    @property
    def ratio(self) -> float:
        return median(self.our_seconds) / median(self.baseline_seconds)

    def row(self) -> str:
        seconds = [number(median(rounds)) for rounds in (self.our_seconds, self.baseline_seconds)]
        cells = [self.task.title, f"{self.size:,}", seconds[0], self.task.baseline, seconds[1], f"{self.ratio:.2f}"]
        return f"| {' | '.join(cells)} |"


def run(side: Side, name: str) -> tuple[float, object]:
    """Returns the seconds and the result."""
    began = time.perf_counter()
    result = side(name)
    seconds = time.perf_counter() - began
    return seconds, result() if callable(result) else result


def measure(task: Task, bench: Bench, size: int, rounds: int) -> Gap:
    gap = Gap(task, size, [], [])
    # Every scan of a new topic would print its schema.
    with contextlib.redirect_stderr(io.StringIO()), bench.scope():
        sides = task.prepare(bench, size)
        for is_warm in itertools.chain([False], [True] * rounds):
            our_seconds, ours = run(sides.ours, bench.name(sides.before))
            baseline_seconds, expected = run(sides.baseline, bench.name(sides.before))
            if not expected or ours != expected:
                raise ValueError(f"the results differ or are empty: {ours!r:.200} and {expected!r:.200}")
            if is_warm:
                gap.our_seconds.append(our_seconds)
                gap.baseline_seconds.append(baseline_seconds)
    return gap


def main(argv: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", type=re.compile, default="", help="a regular expression for the titles")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the large inputs; 0 leaves them out")
    arguments = parser.parse_args(argv)
    gaps = []
    failed = []
    with tempfile.TemporaryDirectory() as folder, Server(Path(folder, "data")) as server:
        bench = Bench(server, Path(folder), arguments.seed)
        for task in [task for task in TASKS if arguments.only.search(task.title)]:
            for size in sorted({task.small, max(task.small, round(task.large * arguments.scale))}):
                try:
                    gaps.append(measure(task, bench, size, arguments.rounds))
                    print(gaps[-1].row(), file=sys.stderr)
                except Exception:
                    traceback.print_exc()
                    failed.append(f"{task.title}, {size:,}")
    print("| Task | Size | Seconds | Baseline | Its seconds | Times slower |\n|---|--:|--:|---|--:|--:|")
    for gap in sorted(gaps, key=lambda gap: -gap.ratio):
        print(gap.row())
        record(f"{gap.task.title}, {gap.size:,}", "s", {"Headwater": gap.our_seconds, "Baseline": gap.baseline_seconds})
    if failed:
        sys.exit(f"error: some tasks failed: {'; '.join(failed)}")


if __name__ == "__main__":
    main()
