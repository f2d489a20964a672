"""Wrong calls of `export` say how to correct them."""

from pathlib import Path
from typing import Any

import headwater
import pytest


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"follow": True}, r"unknown option `follow`\nhint: .*\.run\(\)"),
        ({"partiton_by": "time"}, "did you mean `partition_by`"),
        ({"xyz": None}, "unknown option `xyz`"),
        ({"partition_by": ["time"]}, "the name of one column"),
        ({"partition_by": "time"}, "set `value_format`"),
    ],
)
def test_wrong_options(tmp_path: Path, options: dict[str, Any], message: str) -> None:
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        producer.send("sales", '{"time": "2024-05-01"}').result()
        with pytest.raises(headwater.MisuseError, match=message):
            headwater.export("sales", broker, tmp_path / "sales", **options)


def test_wrong_order(tmp_path: Path) -> None:
    with headwater.Broker() as broker:
        calls: list[Any] = [(broker, "sales", tmp_path), ("sales", tmp_path, broker)]
        for arguments in calls:
            with pytest.raises(headwater.MisuseError, match="the topic, the cluster, and then"):
                headwater.export(*arguments)
