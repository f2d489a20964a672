"""Saves an unfinished `headwater copy`, which all later versions must continue: `make freeze-formats`.

The archive of a release is `tests/stored_formats/copies/NAME.tar.gz`. Never replace one. A copy finds its checkpoint by
a hash of its arguments, so the sample also fixes how that is computed.

    data/    a data directory with `orders`, the targets of `COPIES`, and their checkpoints in `headwater-copies`
"""

from __future__ import annotations

import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import headwater

from support import TESTS, frozen

FOLDER = TESTS / "stored_formats/copies"
ARCHIVES = sorted(FOLDER.glob("*.tar.gz"))
MARCH_1_MS = 1_772_323_200_000
# The numbers `n` of the records. Each is in the partition `n % 2`, and `n` seconds after March 1.
ORDERS = range(12)
# The options of each copy, by its target.
COPIES: dict[str, dict[str, Any]] = {
    "all": {},
    "last": {"start": -5, "end": {0: 6, 1: 5}},
    "chosen": {"start": f"@{MARCH_1_MS + 1000}", "end": f"@{MARCH_1_MS + 11_000}", "filter": "n != 5"},
    "spread": {"partitioner": "consistent_random"},
}


def order(broker: headwater.Broker, numbers: range) -> None:
    with headwater.Producer(broker) as producer:
        for n in numbers:
            producer.produce("orders", {"n": n}, key=f"k{n}", partition=n % 2, timestamp=MARCH_1_MS + 1000 * n)


def _interrupt(progress: headwater.types.CopyProgress) -> None:
    if progress.records:
        raise InterruptedError


def fill(folder: Path) -> None:
    with (
        headwater.Broker(folder / "data", config=frozen.CONFIG) as broker,
        headwater.Admin(broker) as admin,
        patch.multiple("headwater._copy.sources", _ROUND_OFFSETS=2, _TURN_OFFSETS_MIN=2, _SAMPLE_OFFSETS=2),
        patch("headwater._copy.writer._SECONDS", 0),
    ):
        admin.create_topic("orders", partitions=2)
        order(broker, ORDERS)
        for target, options in COPIES.items():
            with suppress(InterruptedError):
                headwater.copy("orders", broker, target, progress=_interrupt, **options)


def main() -> None:
    archive = FOLDER / f"{sys.argv[1]}.tar.gz" if sys.argv[1:] else FOLDER / frozen.CURRENT.name
    with tempfile.TemporaryDirectory() as work:
        fill(Path(work, "sample"))
        frozen.pack(Path(work, "sample"), archive)


if __name__ == "__main__":
    main()
