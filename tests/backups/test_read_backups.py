"""Scans, queries and exports of backups in directories and on S3, compared with those of the broker."""

from __future__ import annotations

import json
import os
import pickle
import ssl
import subprocess
import sys
import threading
import uuid
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater import copies
from headwater._headwater import prepare_secrets
from headwater.testing import fresh_topic

TIME_MS = 1_772_323_200_000


class Saved:
    """A topic with two partitions, and its backup."""

    def __init__(self, broker: headwater.Broker, topic: str, location: str) -> None:
        self.broker = broker
        self.topic = topic
        self.location = location

    def send(self, numbers: range, padding: int = 0) -> None:
        with headwater.Producer(self.broker) as producer:
            for n in numbers:
                value = json.dumps({"n": n}) + " " * padding
                producer.produce(
                    self.topic, value, key=str(n % 4), partition=n % 2, timestamp=TIME_MS + n, headers=[("h", None)]
                )

    def save(self, numbers: range = range(0), padding: int = 0, **options: Any) -> headwater.copies.BackupSnapshot:
        self.send(numbers, padding)
        copies.backup(self.broker, self.location, topics=[self.topic], **options)
        return headwater.copies.BackupSnapshot(self.location)

    def read(self, **options: Any) -> list[int]:
        table = headwater.Topic(self.topic, self.location).to_arrow(value_format="json", **options)
        return sorted(table["n"].to_pylist())

    def objects(self) -> set[Path]:
        return set(Path(self.location).glob("data/*"))

    def assert_same(self, **options: Any) -> None:
        ours, theirs = (headwater.scan(self.topic, target, **options) for target in (self.location, self.broker))
        assert pa.table(ours) == pa.table(theirs), options
        assert ours.end_offsets == theirs.end_offsets


@pytest.fixture
def saved(broker: headwater.Broker, tmp_path: Path) -> Iterator[Saved]:
    with fresh_topic(broker, partitions=2) as topic:
        yield Saved(broker, topic, str(tmp_path / "backup"))


def command(*arguments: object) -> str:
    return subprocess.check_output([sys.executable, "-m", "headwater", *map(str, arguments)], text=True)


@pytest.mark.long
def test_a_backup_reads_like_its_broker(saved: Saved, store: str, request: pytest.FixtureRequest) -> None:
    if store == "s3":
        saved.location = f"{request.getfixturevalue('s3')}/with space+%/{uuid.uuid4()}/"
    saved.save(range(30), padding=200_000)
    saved.save(range(30, 60))
    assert saved.read() == list(range(60))
    saved.assert_same()
    saved.assert_same(start=7, end={0: 20, 1: 9}, value_format="json")
    saved.assert_same(start=-3, partitions=[1], value_format="bytes", columns=["key", "offset"])
    saved.assert_same(start=f"@{TIME_MS + 21}", end=f"@{TIME_MS + 45}")
    saved.assert_same(start=f"@{TIME_MS + 99}")
    saved.assert_same(current_state=True, value_format="json")
    query = f"SELECT count(*), max(n) FROM current_state('{saved.topic}')"
    assert headwater.sql(query, saved.location).fetchall() == [(4, 59)]
    topic = headwater.Topic(saved.topic, saved.location)
    assert topic.lazy(include_metadata=True).filter(pl.col("__offset") == 20).collect()["n"].to_list() == [40, 41]
    assert [record.offset for record in topic.tail(2)] == [29, 29]


def test_aborted_and_open_transactions_are_hidden(saved: Saved) -> None:
    saved.send(range(1))
    with headwater.Producer(saved.broker, transactional_id=saved.topic) as producer:
        producer.init_transactions()
        for n, end, visible in [(1, "abort", [0]), (2, "commit", [0]), (3, "abort", [0, 2])]:
            producer.begin_transaction()
            producer.produce(saved.topic, json.dumps({"n": n}), partition=0)
            producer.flush()
            saved.save()
            with pytest.warns(RuntimeWarning, match="a transaction is still open"):
                assert saved.read() == visible
            getattr(producer, f"{end}_transaction")()
    assert saved.read(isolation_level="read_uncommitted") == [0, 1, 2, 3]


def test_values_are_decoded_with_the_schemas_in_the_backup(tmp_path: Path) -> None:
    (schema := tmp_path / "point.proto").write_text('syntax = "proto3"; message Point { int32 x = 1; }')
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        command("schema", "register", "proto-value", schema, "-b", broker.bootstrap_servers)
        producer.produce("proto", b"\0\0\0\0\1\0\x08\x07")
        producer.send_arrow("avro", pa.table({"x": [7], "name": ["seven"]}), value_format="avro")
        producer.flush()
        copies.backup(broker, tmp_path / "backup")
    assert headwater.sql("SELECT x, name FROM avro JOIN proto USING (x)", tmp_path / "backup").fetchall() == [
        (7, "seven")
    ]


@pytest.mark.long
def test_a_scan_keeps_its_manifest(saved: Saved) -> None:
    first = saved.save(range(4))
    scan = headwater.scan(saved.topic, Path(saved.location))
    with headwater.Admin(saved.broker) as admin:
        admin.delete_topics(saved.topic)
        admin.create_topic(saved.topic, partitions=2, topic_config={"retention.ms": -1})
    assert saved.save(range(9, 10)).topics == [saved.topic]
    assert saved.read() == [9]
    assert [pickle.loads(pickle.dumps(part)).count() for part in scan.split()] == [2, 2]
    for at in (first.manifest, first.time):
        assert headwater.scan(saved.topic, headwater.copies.BackupSnapshot(saved.location, at=at)).count() == 4
    query = f'SELECT count(*) AS n FROM "{saved.topic}"'
    assert command("sql", query, "--backup", saved.location, "--at", first.manifest, "--format", "csv") == "n\n4\n"


def test_a_snapshot_outlasts_the_merging_of_its_objects(saved: Saved) -> None:
    first = saved.save(range(4))
    [small] = saved.objects()
    for n in range(4, 12):
        saved.save(range(n, n + 1))
    assert not small.exists()
    for snapshot in (first, pickle.loads(pickle.dumps(first))):
        assert pa.table(headwater.scan(saved.topic, snapshot)).num_rows == 4
    saved.assert_same()
    saved.assert_same(start=f"@{TIME_MS + 3}", end=f"@{TIME_MS + 8}")


def test_an_export_continues_from_the_backup_and_from_the_broker(saved: Saved, tmp_path: Path) -> None:
    table = tmp_path / "table"
    saved.save(range(4))
    command("export", saved.topic, "--to", table, "--backup", saved.location, "--value-format", "json")
    exporter = headwater.lake.Exporter(saved.topic, saved.location, table)
    for numbers in (range(4, 7), range(7, 10)):
        saved.save(numbers)
        assert exporter.catch_up().records == 3
    with pytest.raises(headwater.errors.MisuseError, match="cannot follow"):
        exporter.run()
    saved.save(range(10, 12))
    assert saved.read(lake=table) == list(range(12))
    assert headwater.export(saved.topic, saved.broker, table).records == 2


@pytest.mark.long
def test_only_the_needed_objects_and_ranges_are_read(saved: Saved) -> None:
    saved.save(range(10))
    [old] = saved.objects()
    saved.save(range(10, 22), padding=400_000)
    [new] = saved.objects() - {old}
    old.unlink()
    assert saved.read(start=f"@{TIME_MS + 10}") == list(range(10, 22))
    with pytest.raises(
        headwater.errors.StorageError, match=f"^{saved.topic}-1: cannot read offsets 0 to 4: .*{old.name}` is missing"
    ):
        saved.read(partitions=[1], on_data_loss="warn")

    new.write_bytes(new.read_bytes().replace(b'{"n": 14}', b'{"n": 41}'))
    assert saved.read(start=5, end=7) == [10, 11, 12, 13]
    assert saved.read(start={0: 9, 1: 5}) == [11, 13, 15, 17, 18, 19, 20, 21]
    tables = {"t": headwater.scan(saved.topic, saved.location, value_format="json", value_schema="n long")}
    assert headwater.sql("SELECT min(n) FROM t WHERE __offset >= 9", saved.location, tables=tables).fetchall() == [
        (18,)
    ]
    with pytest.raises(
        headwater.errors.StorageError, match=f"^{saved.topic}-0: cannot read offsets 7 to 8: .* is damaged"
    ):
        headwater.sql("SELECT min(n) FROM t WHERE __offset >= 5", saved.location, tables=tables)


def test_an_end_time_skips_objects_but_no_late_record(saved: Saved) -> None:
    saved.save(range(4))
    old = saved.objects()
    saved.save(range(10, 14))
    [new] = saved.objects() - old
    # The header of this batch does not show that it has an old record.
    with headwater.Producer(saved.broker, compression_type="lz4", linger_ms=10_000) as producer:
        for n in (20, 4, 21):
            producer.produce(saved.topic, json.dumps({"n": n}), partition=0, timestamp=TIME_MS + n)
    saved.save()
    new.unlink()
    assert saved.read(end=f"@{TIME_MS + 10}") == list(range(5))
    saved.assert_same(end=f"@{TIME_MS + 10}")
    tables = {"t": headwater.scan(saved.topic, saved.location, value_format="json", value_schema="n long")}
    query = "SELECT sum(n) FROM t WHERE __timestamp < '2026-03-01 00:00:00.008Z'"
    assert headwater.sql(query, saved.location, tables=tables).fetchall() == [(10,)]
    with pytest.raises(headwater.errors.StorageError, match="is missing"):
        saved.read(end=f"@{TIME_MS + 11}")


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_gap_is_an_error_unless_it_is_accepted(saved: Saved, tmp_path: Path) -> None:
    saved.save(range(2))
    saved.send(range(2, 8))
    with headwater.Admin(saved.broker) as admin:
        admin.delete_records({(saved.topic, 0): 3})
    with pytest.raises(headwater.HeadwaterError):
        saved.save()
    with pytest.warns(RuntimeWarning, match=f"has stopped copying them: {saved.topic}-0 from offset 1$"):
        assert saved.read() == [0, 1, 3, 5, 7]
    saved.save(on_data_loss="warn")
    assert saved.read(start=3) == [6, 7]
    message = f"{saved.topic}-0: offsets 1 to 2 were deleted before the backup"
    for count, expected in [
        (lambda **options: len(saved.read(**options)), 6),
        (lambda **options: len(saved.read(start=f"@{TIME_MS + 2}", **options)), 4),
        (lambda **options: len(headwater.sql(f'FROM "{saved.topic}"', saved.location, **options)), 6),
        (lambda **options: headwater.export(saved.topic, saved.location, tmp_path / "table", **options).records, 6),
    ]:
        with pytest.raises(headwater.errors.OffsetError, match=message):
            count()
        with pytest.warns(RuntimeWarning, match=message):
            assert count(on_data_loss="warn") == expected


def test_mistakes(saved: Saved, tmp_path: Path) -> None:
    snapshot = saved.save()
    for call, message in [
        (lambda: headwater.copies.BackupSnapshot(tmp_path), "there is no backup in"),
        (lambda: headwater.copies.BackupSnapshot(saved.location, at=99), "no manifest 99\nhint: choose one from 0 to"),
        (lambda: headwater.copies.BackupSnapshot(saved.location, at="2001-01-01"), "no manifest from that time"),
        (lambda: headwater.copies.BackupSnapshot(saved.location, at="soon"), "expects a time"),
        (lambda: headwater.scan(f"{saved.topic}x", snapshot).count(), "has no topic .*did you mean"),
        (lambda: headwater.Topic(saved.topic, saved.location).describe(), "needs a running broker"),
        (lambda: copies.backup(saved.broker, Path("s3://bucket/backup")), "expected a local directory"),
        (lambda: copies.backup(saved.broker, "dbfs:/mnt/backup"), "expected a local directory .* got `dbfs:/…`"),
        (lambda: copies.backup(saved.broker, "https://user:secret@host/bucket"), "got `https://…`"),
        (lambda: headwater.Admin("s3://bucket/backup"), "restore the backup"),
    ]:
        with pytest.raises(headwater.HeadwaterError, match=message):
            call()


def test_mistakes_on_s3(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for location, variables, message in [
        (f"{s3}/nothing", {}, "there is no backup in"),
        ("s3://absent/backup", {}, r"\(NoSuchBucket\)\nhint: create the bucket"),
        (s3, {"AWS_SECRET_ACCESS_KEY": "wrong"}, r"\(SignatureDoesNotMatch\)\nhint: check AWS_"),
        (s3, {"AWS_ENDPOINT_URL": "localhost:9000"}, "AWS_ENDPOINT_URL is invalid"),
        (s3, {"AWS_ACCESS_KEY_ID": "tester\n"}, "AWS_ACCESS_KEY_ID contains"),
    ]:
        with monkeypatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            with pytest.raises(headwater.HeadwaterError, match=message) as raised:
                headwater.scan("t", location)
        assert not raised.value.retriable


def test_missing_credentials(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    class InstanceWithoutRole(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"token")

        def do_GET(self) -> None:
            self.send_error(404)

    def assert_explained() -> None:
        with pytest.raises(headwater.errors.StorageError, match="found no credentials\nhint: set AWS_ACCESS_KEY_ID"):
            headwater.scan("t", "s3://bucket/backup")

    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), InstanceWithoutRole) as service:
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", f"http://127.0.0.1:{service.server_port}")
        threading.Thread(target=service.serve_forever).start()
        try:
            assert_explained()
        finally:
            service.shutdown()
    # Outside of EC2, nothing answers.
    assert_explained()


def test_a_flaky_server_with_its_own_ca(saved: Saved, s3: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    saved.location = f"{s3}/{uuid.uuid4()}"
    real = os.environ["AWS_ENDPOINT_URL"]
    saved.save(range(4))
    attempts: Counter[str] = Counter()

    class Flaky(BaseHTTPRequestHandler):
        """Each URL is first overloaded, then cut off, and then works."""

        def do_GET(self) -> None:
            attempts[self.path] += 1
            if attempts[self.path] == 1:
                self.send_error(503)
                return
            with urlopen(Request(real + self.path, headers=dict(self.headers))) as answer:
                self.send_response_only(answer.status)
                for header in answer.headers.items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(answer.read(5 if attempts[self.path] == 2 else None))

    prepare_secrets(tmp_path, ["127.0.0.1"])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(next(tmp_path.rglob("node.pem")))
    with ThreadingHTTPServer(("127.0.0.1", 0), Flaky) as proxy:
        proxy.socket = tls.wrap_socket(proxy.socket, server_side=True)
        threading.Thread(target=proxy.serve_forever).start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"https://127.0.0.1:{proxy.server_port}")
        try:
            with pytest.raises(headwater.errors.StorageError, match=r"TLS with .*\nhint: .*AWS_CA_BUNDLE"):
                saved.read()
            monkeypatch.setenv("AWS_CA_BUNDLE", str(next(tmp_path.rglob("ca.pem"))))
            assert saved.read() == [0, 1, 2, 3]
        finally:
            proxy.shutdown()
    assert min(attempts.values()) >= 3


def test_other_files_in_the_directory_stay(saved: Saved) -> None:
    files = [Path(saved.location, folder, "mine.json") for folder in ("", ".headwater-backup", "data/x", "manifests")]
    for file in files:
        file.parent.mkdir(parents=True)
        file.touch()
    saved.save(range(2))
    assert saved.read() == [0, 1]
    assert all(file.exists() for file in files)
