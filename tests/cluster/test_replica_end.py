"""`Cluster.status` reads the end of each replica from its files, also while its node writes them."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from headwater._headwater import replica_end_offset

pytestmark = pytest.mark.strict_warnings


def test_the_end_of_a_log_that_is_being_written(tmp_path: Path) -> None:
    folder = tmp_path / "t-0"
    assert replica_end_offset(folder) is None
    with headwater.Broker(tmp_path) as broker, headwater.Producer(broker, linger_ms=0) as producer:
        headwater.Admin(broker).create_topic("t", partitions=1, topic_config={"segment.bytes": 1 << 20})
        for count in range(40):
            delivery = producer.send("t", b"x" * 70_000)
            assert {replica_end_offset(folder) for _ in range(20)} <= {count, count + 1}
            delivery.result()
            assert replica_end_offset(folder) == count + 1
    *earlier, last = sorted(folder.glob("*.log"))
    assert earlier
    # The last batch has its full length, but a part of it never reached the disk.
    data = last.read_bytes()
    last.write_bytes(b"\0".join(data.rsplit(b"x", 1)))
    assert replica_end_offset(folder) == 39
    last.write_bytes(data[:30])
    assert replica_end_offset(folder) == int(last.stem)
