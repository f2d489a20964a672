"""Backups and exports work in a bucket with Object Lock."""

import os
import random
from http.client import HTTPConnection
from urllib.parse import quote, urlencode

import boto3
import headwater
import pytest
from headwater import copies
from headwater.errors import StorageError
from headwater.lake._stores.urls import store_at
from support.lakes import FORMATS
from support.stores import HttpServer, rejection

NEEDS_CHECKSUM = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock"


@pytest.fixture(scope="module")
def locked(s3):
    """Yields a bucket of MinIO with a default retention, behind a proxy that asks for checksums as Amazon's S3 does."""
    client = boto3.Session().client("s3")
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    client.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    minio = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")

    def answer(call):
        names = [name.lower() for name in call.headers]
        has_checksum = any(name == "content-md5" or name.startswith("x-amz-checksum-") for name in names)
        if call.method == "PUT" and not (has_checksum or "x-amz-copy-source" in names):
            return rejection(400, "InvalidRequest", NEEDS_CHECKSUM)
        connection = HTTPConnection(minio)
        try:
            target = f"{quote(call.path)}?{urlencode(call.query, quote_via=quote)}"
            connection.request(call.method, target, call.body, dict(call.headers))
            response = connection.getresponse()
            headers = {name: value for name, value in response.getheaders() if name != "Transfer-Encoding"}
            return response.status, headers, response.read()
        finally:
            connection.close()

    with HttpServer(answer) as proxy, pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", proxy.url)
        yield "s3://locked"


@pytest.mark.parametrize("format", FORMATS)
def test_an_export_with_a_wider_type_and_a_merge(locked, new_lake, format):
    table = new_lake(format)
    table.to = f"{locked}/{table.topic}"
    for amount in (1, 0.5):
        table.send([{"amount": amount}])
        table.export(merge=True)
    assert table.scan()["amount"].to_pylist() == [1, 0.5]
    assert headwater.lake.describe_table(table.to).files == 1


def test_a_backup(locked, directory):
    for _ in range(2):
        directory.send(2)
        copies.backup(directory.target, f"{locked}/backup", topics=directory.topic)
    assert copies.restore(f"{locked}/backup", directory.target, topics=directory.topic, prefix="locked-").records == 4


def test_a_file_in_parts(locked, tmp_path):
    (local := tmp_path / "large").write_bytes(content := random.Random(0).randbytes((16 << 20) + 5))
    (store := store_at(f"{locked}/parts")).upload({"large": local})
    assert store.read("large") == content


def test_checksums_can_be_switched_off(locked):
    with pytest.raises(StorageError, match="Object Lock"):
        store_at(f"{locked}/plain", {"checksum_algorithm": "none"}).write("file", b"one")
