"""A stream continues from the checkpoint of every release, and rejects a newer one. See `support/frozen.py`."""

from __future__ import annotations

from pathlib import Path

import pytest
from pyspark.sql import SparkSession
from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import SourceError
from support import frozen


@pytest.mark.parametrize("archive", frozen.ARCHIVES, ids=lambda archive: archive.name)
def test_a_stream_continues(spark: SparkSession, archive: Path, tmp_path: Path) -> None:
    with frozen.unpack(archive, tmp_path) as broker:
        frozen.order(broker, 8)
        assert frozen.run_spark(spark, broker, tmp_path) == [8]


def test_a_newer_checkpoint_is_rejected() -> None:
    with pytest.raises(SourceError, match=r"(?s)format 2.*newer"):
        Checkpoint.parse({"(format)": 2, "orders": {"0": 8}})
