"""This version continues the copies that every release has left unfinished. See `support/frozen_copies.py`."""

from __future__ import annotations

import json
from pathlib import Path

import headwater
import pytest
from headwater.errors import MisuseError
from support import frozen, frozen_copies

EXPECTED = {
    "all": [*frozen_copies.ORDERS],
    "last": [2, 3, 4, 5, 6, 7, 8, 9, 10],
    "chosen": [1, 2, 3, 4, 6, 7, 8, 9, 10],
    "spread": [*frozen_copies.ORDERS],
}


@pytest.mark.parametrize("archive", frozen_copies.ARCHIVES, ids=lambda archive: archive.name)
def test_a_copy_continues_its_first_range(archive: Path, tmp_path: Path) -> None:
    with frozen.unpack(archive, tmp_path) as broker:
        frozen_copies.order(broker, range(12, 16))
        for target, options in frozen_copies.COPIES.items():
            result = headwater.copy("orders", broker, target, **options)
            assert (result.earlier_records > 0, result.records > 0) == (True, True)
            assert sorted(headwater.scan(target, broker).to_arrow()["n"].to_pylist()) == EXPECTED[target]


def test_a_newer_checkpoint_is_rejected(tmp_path: Path) -> None:
    with frozen.unpack(frozen_copies.ARCHIVES[0], tmp_path) as broker:
        with headwater.Producer(broker) as producer:
            for row in headwater.scan("headwater-copies", broker, value_format="bytes").to_arrow().to_pylist():
                producer.produce("headwater-copies", json.loads(row["value"]) | {"format": 99}, key=row["key"])
        with pytest.raises(MisuseError, match=r"newer version.*format 99"):
            headwater.copy("orders", broker, "all")
