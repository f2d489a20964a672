"""The S3 client of exports and backups against MinIO: profiles, proxies, conditions and large files."""

from __future__ import annotations

import os
import random
import re
import select
import socket
import socketserver
import ssl
import threading
import uuid
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import boto3
import headwater
import pytest
from headwater._headwater import prepare_secrets
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._stores.store import Store
from headwater.lake._stores.urls import store_at
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import FORMATS, Lake


def used_store() -> Store:
    store = store_at(f"s3://lake/{uuid.uuid4()}")
    store.write("file", b"one")
    assert store.read("file") == b"one"
    return store


@pytest.fixture
def configure(s3: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Replaces the variables of the server by a profile. The result sets its further lines."""
    services = f"[services local]\ns3 =\n  endpoint_url = {os.environ['AWS_ENDPOINT_URL']}\n"
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.setenv(name, "")
    for name, value in {"HOME": tmp_path, "PATH": tmp_path, "AWS_PROFILE": "my work"}.items():
        monkeypatch.setenv(name, str(value))
    (tmp_path / ".aws").mkdir()

    def write(lines: str) -> None:
        profile = f'[profile "my work"]\n# role_arn = none\ns3 =\n  role_arn = none\nservices = local\n{lines}\n'
        (tmp_path / ".aws/config").write_text(f"[default]\nsso_session = other\n{profile}{services}")

    return write


def test_exports_and_backups_use_a_profile(
    new_lake: Callable[..., Lake], configure: Callable[[str], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(MisuseError, match="no AWS profile `my work`"):
        used_store()
    configure("aws_secret_access_key = outdated")
    (tmp_path / ".aws/credentials").write_text(
        "[my work]\r\naws_access_key_id=tester\r\naws_secret_access_key=tester-secret"
    )
    for format in FORMATS:
        (table := new_lake(format, "s3")).send(3)
        assert table.export().records == len(table.scan()) == 3
    headwater.copies.backup(table.target, location := f"{table.to}-backup", topics=table.topic)
    assert store_at(location).paths()
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "tester")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(StorageError, match="SignatureDoesNotMatch"):
        table.exporter().run()
    monkeypatch.delenv("AWS_PROFILE")
    assert table.export(storage_options={"profile": "my work"}).records == 0


@pytest.fixture
def proxy(s3: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[bytes, bytes]]:
    """Puts the server behind a proxy, as `s3.invalid`. Yields answers for the requests that contain a text."""
    server_port = int(os.environ["AWS_ENDPOINT_URL"].rpartition(":")[2])
    answers = {}
    prepare_secrets(tmp_path, ["s3.invalid"])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(next(tmp_path.rglob("node.pem")))

    def serve(client: socket.socket, *_: object) -> None:
        head = b""
        while not head.endswith(b"\r\n\r\n") and (byte := client.recv(1)):
            head += byte
        answer = next((answers.pop(text) for text in list(answers) if text in head), None)
        if answer or b64encode(b"me:p@ss") not in head:
            with client.makefile("rb") as body:
                body.read(sum(map(int, re.findall(rb"Content-Length: (\d+)", head))))
            client.sendall(b"HTTP/1.1 %s\r\nContent-Length: 0\r\n\r\n" % (answer or b"407 Login"))
            return
        if head.startswith(b"CONNECT s3.invalid:443 "):
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            client = tls.wrap_socket(client, server_side=True)
            head = b""
        else:
            head = b" ".join(head.split(b" http://s3.invalid")[index] for index in (0, 1))
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", server_port)) as server:
            server.sendall(head.replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
            while data := (sender := select.select([client, server], [], [])[0][0]).recv(1 << 20):
                (server if sender is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), serve) as listener:
        listener.daemon_threads = True
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, f"http://me:p%40ss@127.0.0.1:{listener.server_address[1]}")
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.setenv("AWS_CA_BUNDLE", str(next(tmp_path.rglob("ca.pem"))))
        monkeypatch.setenv("AWS_ENDPOINT_URL", "http://s3.invalid")
        yield answers
        listener.shutdown()


@pytest.mark.usefixtures("proxy")
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_proxy_with_a_login(monkeypatch: pytest.MonkeyPatch, scheme: str) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"{scheme}://s3.invalid")
    used_store()
    monkeypatch.setenv(f"{scheme}_proxy", os.environ["http_proxy"].replace("me:", "you:"))
    with pytest.raises(StorageError, match="status 407\nhint: check HTTPS_PROXY"):
        used_store()


@pytest.mark.usefixtures("proxy")
def test_all_formats_use_the_ca_and_the_proxy(
    new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", "https://s3.invalid")
    for format in FORMATS:
        (table := new_lake(format, "s3")).send(2)
        assert table.export().records == len(table.scan()) == 2
    settings = {"warehouse": "s3://lake/warehouse", "s3.endpoint": os.environ["AWS_ENDPOINT_URL"]}
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", **settings)
    table.to = "shop.orders"
    table.format = "iceberg"
    assert table.export(catalog=catalog).records == len(table.scan(catalog=catalog)) == 2
    catalog.engine.dispose()


def test_a_wrong_region_names_the_right_one(proxy: dict[bytes, bytes]) -> None:
    proxy[b"PUT"] = b"301 Moved\r\nx-amz-bucket-region: eu-north-1"
    with pytest.raises(StorageError, match="set AWS_REGION=eu-north-1"):
        used_store()


def test_a_large_file_is_uploaded_in_parts_despite_a_failure(proxy: dict[bytes, bytes], tmp_path: Path) -> None:
    (local := tmp_path / "large").write_bytes(content := random.Random(0).randbytes((16 << 20) + 5))
    proxy[b"partNumber=2"] = b"503 Busy"
    (store := used_store()).upload({"large": local})
    assert not proxy
    assert store.read("large") == content
    key = f"{store.location.removeprefix('s3://lake/')}/large"
    assert "Uploads" not in boto3.Session().client("s3").list_multipart_uploads(Bucket="lake", Prefix=key)


@pytest.mark.usefixtures("s3")
def test_conditions_moves_and_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._stores.bucket.READ_BYTES_MIN", 1)
    opened = (store := used_store()).open("file")
    store.write_if("file", b"two", b"one")
    for outdated in (None, b"one"):
        with pytest.raises(ConflictError):
            store.write_if("file", b"three", outdated)
    with pytest.raises(FileNotFoundError, match="replaced"):
        opened.read()
    odd = "day=1/ä +%20#?"
    for source, target in [("file", odd), ("file", odd), (odd, f"{odd}2")]:
        store.move({target: source})
    assert (store.paths(), store.read(f"{odd}2")) == ({f"{odd}2"}, b"two")
    assert (store.names(""), store.names("day=1", "ä"), store.names("day=1", "b")) == (["day=1"], [f"{odd[6:]}2"], [])
