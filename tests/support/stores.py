"""Every kind of store that tables and backups can be in. `KINDS` starts one, and yields its location."""

from __future__ import annotations

import base64
import errno
import hashlib
import hmac
import itertools
import json
import os
import re
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple, Self
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit
from urllib.request import Request, urlopen
from xml.sax.saxutils import escape

import pytest
from headwater._headwater import FolderLock, prepare_secrets
from headwater.lake._stores import disk

from support import REPOSITORY
from support.services import Service, program
from support.waiting import until

AZURITE = REPOSITORY / ".cache/azurite/node_modules/azurite/dist/src/blob/main.js"
RCLONE = REPOSITORY / ".cache/rclone/bin/rclone"
Answer = tuple[int, dict[str, str], bytes]


class Call(NamedTuple):
    method: str
    path: str
    query: dict[str, str]
    headers: Any
    body: bytes


def isolate(patch: pytest.MonkeyPatch, home: Path) -> None:
    """Hides the logins of this machine, and points each metadata service at a closed port."""
    for name in list(os.environ):
        if re.match("AWS_|AZUR|GOOGLE_|CLOUDSDK_|IDENTITY_|STORAGE_EMULATOR|REQUESTS_CA|APPDATA", name):
            patch.delenv(name)
    closed = "127.0.0.1:9"
    variables = {"HOME": str(home), "GCE_METADATA_HOST": closed, "GCE_METADATA_IP": closed}
    for name, value in (
        variables | {"IDENTITY_ENDPOINT": f"http://{closed}", "AWS_EC2_METADATA_DISABLED": "true"}
    ).items():
        patch.setenv(name, value)


def certificates(folder: Path) -> tuple[Path, Path]:
    """Returns the file of a new CA, and that with a certificate and a key for 127.0.0.1."""
    prepare_secrets(folder, ["127.0.0.1"])
    return next(folder.rglob("ca.pem")), next(folder.rglob("node.pem"))


class HttpServer:
    """Answers each request with `answer`, and keeps it in `calls`."""

    def __init__(self, answer: Callable[[Call], Answer], certificate: Path | None = None) -> None:
        self.calls: list[Call] = []
        calls = self.calls
        lock = threading.Lock()

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def serve(self) -> None:
                url = urlsplit(self.path)
                size = int(self.headers.get("Content-Length", 0))
                query = dict(parse_qsl(url.query, keep_blank_values=True))
                call = Call(self.command, unquote(url.path), query, self.headers, self.rfile.read(size))
                if len(call.body) < size:
                    raise ConnectionResetError
                with lock:
                    calls.append(call._replace(body=call.body[:4096]))
                    status, headers, body = answer(call)
                self.send_response_only(status)
                for header in (headers | {"Content-Length": str(len(body))}).items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(b"" if self.command == "HEAD" else body)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

        class Server(ThreadingHTTPServer):
            request_queue_size = 128

            def handle_error(self, *_: Any) -> None:
                """Clients are killed on purpose."""

        self._server = Server(("127.0.0.1", 0), Handler)
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(certificate)
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"{'https' if certificate else 'http'}://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.01]).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()


def xml(name: str, **children: object) -> str:
    return f"<{name}>{''.join(f'<{key}>{escape(str(value))}</{key}>' for key, value in children.items())}</{name}>"


def rejection(status: int, code: str, message: str = "Refused.") -> Answer:
    return status, {}, xml("Error", Code=code, Message=message).encode()


class GoogleStorage(HttpServer):
    """The bucket `lake` in Google's XML API, as its documentation describes it. Google's emulators lack this API.

    Attributes:
        accepts: checks the header `Authorization`.
    """

    # Small, so that listings have several pages.
    PAGE = 7

    def __init__(self, certificate: Path | None = None) -> None:
        super().__init__(self._answer, certificate)
        self.accepts: Callable[[str], bool] = lambda _: True
        self._objects: dict[str, tuple[int, bytes]] = {}
        self._uploads: dict[str, dict[int, bytes]] = {}
        self._generations = itertools.count(1_700_000_000_000_000)

    def _answer(self, call: Call) -> Answer:
        bucket, _, key = call.path[1:].partition("/")
        if not self.accepts(call.headers.get("Authorization", "")):
            return rejection(401, "AuthenticationRequired", "Authentication required.")
        if bucket != "lake":
            return rejection(404, "NoSuchBucket")
        return self._object(key, call) if key else self._list(call.query)

    def _object(self, key: str, call: Call) -> Answer:
        if call.method in ("PUT", "POST"):
            return (
                self._write(key, call) if "Content-Length" in call.headers else rejection(411, "MissingContentLength")
            )
        if key not in self._objects:
            return rejection(404, "NoSuchKey")
        if call.method == "DELETE":
            del self._objects[key]
            return 204, {}, b""
        return self._read(key, call)

    def _read(self, key: str, call: Call) -> Answer:
        content = self._objects[key][1]
        headers = self._headers(key)
        if not (wanted := re.fullmatch(r"bytes=(\d*)-(\d*)", call.headers.get("Range", ""))):
            return 200, headers, content
        first, last = wanted.groups()
        part = range(len(content))[
            slice(int(first), int(last) + 1 if last else None) if first else slice(-int(last), None)
        ]
        if not part:
            return rejection(416, "InvalidRange")
        return (
            206,
            headers | {"Content-Range": f"bytes {part[0]}-{part[-1]}/{len(content)}"},
            content[part.start : part.stop],
        )

    def _headers(self, key: str) -> dict[str, str]:
        generation, content = self._objects[key]
        tag = f'"{hashlib.md5(content).hexdigest()}"'
        time = "Sun, 01 Mar 2026 00:00:00 GMT"
        return {"ETag": tag, "Last-Modified": time, "x-goog-generation": str(generation)}

    def _write(self, key: str, call: Call) -> Answer:
        content = call.body
        answer = ""
        if "uploads" in call.query:
            self._uploads[upload := str(next(self._generations))] = {}
            return 200, {}, xml("InitiateMultipartUploadResult", UploadId=upload).encode()
        if "partNumber" in call.query:
            self._uploads[call.query["uploadId"]][int(call.query["partNumber"])] = content
            return 200, {"ETag": '"part"'}, b""
        if "uploadId" in call.query:
            content = b"".join(part for _, part in sorted(self._uploads.pop(call.query["uploadId"]).items()))
            answer = xml("CompleteMultipartUploadResult", ETag="whole")
        if source := unquote(call.headers.get("x-goog-copy-source", "")).partition("/")[2]:
            if source not in self._objects:
                return rejection(404, "NoSuchKey")
            content = self._objects[source][1]
        # A write has no other condition than the generation.
        condition = call.headers.get("x-goog-if-generation-match")
        if condition is not None and int(condition) != self._objects.get(key, [0])[0]:
            return rejection(412, "PreconditionFailed")
        self._objects[key] = next(self._generations), content
        return 200, self._headers(key), answer.encode()

    def _list(self, query: dict[str, str]) -> Answer:
        prefix = query.get("prefix", "")
        after = query.get("continuation-token") or query.get("start-after", "")
        entries = {}
        for key, (_, content) in self._objects.items():
            folder, slash, _ = key.removeprefix(prefix).partition("/")
            if key.startswith(prefix) and slash and "delimiter" in query:
                entries[f"{prefix}{folder}/"] = xml("CommonPrefixes", Prefix=f"{prefix}{folder}/")
            elif key.startswith(prefix):
                entries[key] = xml("Contents", Key=key, Size=len(content), LastModified="2026-03-01T00:00:00Z")
        names = sorted(name for name in entries if name > after)
        page = sorted(entries[name] for name in names[: self.PAGE])
        if len(names) > self.PAGE:
            page.append(f"<NextContinuationToken>{escape(names[self.PAGE - 1])}</NextContinuationToken>")
        return 200, {}, f"<ListBucketResult>{''.join(page)}</ListBucketResult>".encode()


class Azurite(Service):
    """Microsoft's emulator, with the account `shop` and the container `lake`. With a certificate, it accepts tokens."""

    stop_signal = "SIGKILL"
    KEY = base64.b64encode(b"the key of the account in these tests").decode()

    def __init__(self, certificate: Path | None = None) -> None:
        assert AZURITE.exists(), "Azurite is not installed: run `make store-emulators`"
        super().__init__()
        self.url = f"{'https' if certificate else 'http'}://127.0.0.1:{self.port}/shop"
        self.command = [program("node"), str(AZURITE), "--blobPort", str(self.port), "--inMemoryPersistence"]
        self.command += ["--skipApiVersionCheck", "--disableTelemetry", "--silent"]
        self.command += (
            ["--oauth", "basic", "--cert", str(certificate), "--key", str(certificate)] if certificate else []
        )
        self.options = {"cwd": self.folder, "env": {"AZURITE_ACCOUNTS": f"shop:{self.KEY}"}}

    def probe(self) -> None:
        request = Request(f"{self.url}/lake?restype=container&{self.sas('rwdlc')}", method="PUT")
        urlopen(request, context=ssl._create_unverified_context()).close()

    def sas(self, permissions: str, expiry: str = "2999-01-01T00:00:00Z") -> str:
        fields = {"sp": permissions, "ss": "b", "srt": "co", "se": expiry, "sv": "2020-12-06"}
        text = "shop\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n\n".format(**fields)
        signature = hmac.digest(base64.b64decode(self.KEY), text.encode(), "sha256")
        return urlencode(fields | {"sig": base64.b64encode(signature)})


def _remove(patch: pytest.MonkeyPatch, folder: Path, code: int, module: object, *names: str) -> None:
    """Makes functions fail for the paths in a folder."""

    def call(real: Callable[..., Any], path: Any, *more: Any) -> Any:
        if Path(path).is_relative_to(folder):
            raise OSError(code, os.strerror(code))
        return real(path, *more)

    for name in names:
        patch.setattr(module, name, partial(call, getattr(module, name)))


@contextmanager
def _disk(_: pytest.MonkeyPatch, folder: Path) -> Iterator[str]:
    yield str(folder)


@contextmanager
def _without_links(patch: pytest.MonkeyPatch, folder: Path) -> Iterator[str]:
    _remove(patch, folder, errno.EPERM, os, "link")
    patch.setattr("headwater.lake._stores.local.volume_kind", lambda _: "disk")
    yield str(folder)


@contextmanager
def _bare(patch: pytest.MonkeyPatch, folder: Path) -> Iterator[str]:
    """Only creates, overwrites and deletes files."""
    _remove(patch, folder, errno.ENOSYS, os, "link", "rename", "replace")
    _remove(patch, folder, errno.ENOLCK, FolderLock, "try_acquire")
    _remove(patch, folder, errno.EINVAL, disk, "sync_path")
    yield str(folder)


@contextmanager
def _mounted(command: list[Any], point: Path) -> Iterator[str]:
    point.mkdir()
    with tempfile.TemporaryFile() as log, subprocess.Popen([*command, point], stdout=log, stderr=log) as process:
        try:
            until(lambda: point.is_mount() or process.poll() is not None)
            assert process.poll() is None, os.pread(log.fileno(), 4096, 0)
            yield str(point)
        finally:
            subprocess.run([program("umount"), "--lazy", point], check=False)
            process.kill()


def _check_can_mount() -> None:
    if os.geteuid() or not Path("/dev/fuse").exists():
        pytest.skip("a mount needs root and FUSE")


@contextmanager
def _rclone(_: pytest.MonkeyPatch, folder: Path) -> Iterator[str]:
    _check_can_mount()
    assert RCLONE.exists(), "rclone is not installed: run `make store-emulators`"
    with Azurite() as server:
        command = [RCLONE, "mount", "--config=", "--vfs-cache-mode=writes", f"--cache-dir={folder}/cache"]
        command += [f"--azureblob-endpoint={server.url}", "--azureblob-account=shop", f"--azureblob-key={server.KEY}"]
        with _mounted([*command, ":azureblob:lake"], folder / "mount") as location:
            yield location


@contextmanager
def _exfat(_: pytest.MonkeyPatch, folder: Path) -> Iterator[str]:
    _check_can_mount()
    with (image := folder / "image").open("wb") as file:
        file.truncate(512 << 20)
    subprocess.run([program("mkfs.exfat"), image], check=True, capture_output=True)
    attached = subprocess.run(
        [program("losetup"), "--find", "--show", image], capture_output=True, text=True, check=False
    )
    if attached.returncode:
        pytest.skip("exFAT needs a loop device")
    try:
        with _mounted([program("mount.exfat-fuse"), "-d", attached.stdout.strip()], folder / "mount") as location:
            yield location
    finally:
        subprocess.run([program("losetup"), "--detach", attached.stdout.strip()], check=True)


@contextmanager
def _s3(patch: pytest.MonkeyPatch, _: Path) -> Iterator[str]:
    import boto3

    from support.lakes import Minio

    with Minio() as server:
        for name, value in server.variables.items():
            patch.setenv(name, value)
        boto3.Session().client("s3").create_bucket(Bucket="lake")
        yield "s3://lake"


@contextmanager
def _azure(patch: pytest.MonkeyPatch, _: Path) -> Iterator[str]:
    with Azurite() as server:
        for name, value in {
            "STORAGE_ENDPOINT": server.url,
            "STORAGE_ACCOUNT_KEY": server.KEY,
            "ALLOW_HTTP": "true",
        }.items():
            patch.setenv(f"AZURE_{name}", value)
        yield "abfss://lake@shop.dfs.core.windows.net"


@contextmanager
def _google(patch: pytest.MonkeyPatch, _: Path) -> Iterator[str]:
    with GoogleStorage() as server:
        # All versions of object_store understand this form, also those in the readers.
        empty = dict.fromkeys(("private_key", "private_key_id", "client_email"), "")
        patch.setenv(
            "GOOGLE_SERVICE_ACCOUNT_KEY", json.dumps(empty | {"gcs_base_url": server.url, "disable_oauth": True})
        )
        yield "gs://lake"


KINDS: dict[str, Callable[[pytest.MonkeyPatch, Path], AbstractContextManager[str]]] = {
    "disk": _disk,
    "without-links": _without_links,
    "bare": _bare,
    "google": _google,
    "s3": _s3,
    "azure": _azure,
    "rclone": _rclone,
    "exfat": _exfat,
}
