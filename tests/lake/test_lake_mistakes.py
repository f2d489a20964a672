"""Wrong calls of `export` say how to correct them."""

import json
import shutil
from pathlib import Path
from typing import Any

import headwater
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater._headwater import TableColumns, manifest_file, manifest_text
from headwater.errors import HeadwaterError
from support.lakes import Lake


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"follow": True}, r"unknown option `follow`\nhint: .*\.run\(\)"),
        ({"partiton_by": "time"}, "did you mean `partition_by`"),
        ({"xyz": None}, "unknown option `xyz`"),
        ({"partition_by": [1]}, "a list of names"),
        ({"partition_by": "time", "value_format": "bytes"}, "set `value_format`"),
    ],
)
def test_wrong_options(tmp_path: Path, options: dict[str, Any], message: str) -> None:
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        producer.send("sales", '{"time": "2024-05-01"}').result()
        with pytest.raises(headwater.errors.MisuseError, match=message):
            headwater.export("sales", broker, tmp_path / "sales", **options)


def test_wrong_order(tmp_path: Path) -> None:
    with headwater.Broker() as broker:
        calls: list[Any] = [(broker, "sales", tmp_path), ("sales", tmp_path, broker)]
        for arguments in calls:
            with pytest.raises(headwater.errors.MisuseError, match="the topic, the cluster, and then"):
                headwater.export(*arguments)


def test_unknown_schemes(broker: headwater.Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    headwater.Admin(broker).create_topic("schemes")
    for to in ("dbfs:/mnt/x", "dbfs:", "hdfs://secret@x/y", Path("gs://x/y"), "s3:x", Path("s3://x/y"), ""):
        with pytest.raises(headwater.errors.MisuseError, match="expected a local directory") as raised:
            headwater.export("schemes", broker, to)
        assert "secret" not in str(raised.value)
    for to in ("at-10:15", f"file:{tmp_path}/one", f"file://{tmp_path}/three"):
        headwater.export("schemes", broker, to)
    assert {path.name for path in tmp_path.iterdir()} == {"at-10:15", "one", "three"}


def test_the_name_of_a_text_file_is_no_table(tmp_path: Path) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="name of a text file"):
        headwater.export("sales", "127.0.0.1:1", tmp_path / "sales.csv")


def test_a_table_that_is_deleted_under_its_exporter_stays_usable(local: Lake) -> None:
    local.send(2)
    with local.exporter() as exporter:
        exporter.catch_up()
        shutil.rmtree(local.to)
        local.send(1)
        exporter.catch_up()
    assert local.export().records == 0
    assert len(local.scan()) == 3


@pytest.mark.parametrize("path", ["../other/part.parquet", "/etc/part.parquet", "a/../../b", "C:/a", "a\\..\\b"])
def test_a_manifest_cannot_list_a_file_outside_its_table(directory: Lake, path: str) -> None:
    directory.send(1)
    directory.export()
    (file,) = Path(directory.to).glob("_headwater/*/table.parquet")
    manifest = json.loads(manifest_text(file.read_bytes()) or "")
    manifest["files"][0]["path"] = path
    file.write_bytes(manifest_file(TableColumns(pq.read_schema(file)), json.dumps(manifest)))
    with pytest.raises(HeadwaterError, match="files"):
        lake.merge(directory.to)
