"""Sends single Kafka requests in any version. Messages are dicts with the field names of the protocol's schema.

A request omits the fields that its version lacks, so one dict serves all versions. Error codes are decoded to names.
"""

from __future__ import annotations

import io
import re
import socket
import ssl
import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from kafka.record.default_records import DefaultRecordBatchBuilder

from support import REPOSITORY
from support.waiting import SECONDS_MAX, until

Message = dict[str, Any]

PROTOCOL = REPOSITORY / "rust" / "headwater-protocol"
ERRORS = {
    int(code): name
    for code, name in re.findall(r"^ +(-?\d+) \w+ ([A-Z_]+) ", (PROTOCOL / "src" / "error_code.rs").read_text(), re.M)
}
NO_ID = bytes(16)
_FORMATS = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "int64": "q",
    "float64": "d",
    "uuid": "16s",
}
_DEFAULTS = {"null": None, "true": True, "false": False}
_EMPTY = {"string": "", "bytes": b"", "records": None, "uuid": NO_ID}


@dataclass
class Field:
    name: str
    type: str
    is_array: bool = False
    versions: range = range(100)
    default: Any = None
    tag: int | None = None
    fields: list[Field] = field(default_factory=list)


@dataclass
class Api:
    key: int
    versions: range
    flexible: range
    request: list[Field]
    response: list[Field]


def version_range(text: str) -> range:
    """Parses `3`, `0-4` or `2+`."""
    first, _, last = text.replace("+", "-99").partition("-")
    return range(int(first), int(last or first) + 1)


def _parse_field(line: str) -> Field:
    name, declared, *_ = line.split()
    kind = declared.removeprefix("[]").split("?")[0]
    is_array = declared.startswith("[]")
    parsed = Field(name, kind, is_array, default=[] if is_array else _EMPTY.get(kind, 0))
    if versions := re.match(r" *\S+ +\S+ +(\d\S*)", line):
        parsed.versions = version_range(versions[1])
    if default := re.search(r"= (\S+)", line):
        parsed.default = _DEFAULTS[default[1]] if default[1] in _DEFAULTS else int(default[1])
    if tag := re.search(r" tag (\d+)", line):
        parsed.tag = int(tag[1])
    return parsed


def _parse_api(text: str) -> Iterator[tuple[str, Api]]:
    head, *lines = re.sub(r"#.*", "", text).strip().splitlines()
    if not (found := re.match(r"api (\w+) key (\d+) versions (\S+)(?: flexible (\S+))?", head)):
        return
    api = Api(int(found[2]), version_range(found[3]), version_range(found[4] or "100"), [], [])
    for line in filter(str.strip, lines):
        depth = (len(line) - len(line.lstrip())) // 2
        if depth == 0:
            parents = [getattr(api, line.strip())]
            structures = {}
            continue
        parsed = _parse_field(line)
        parsed.fields = structures.setdefault(parsed.type, [])
        if parsed.name != "struct":
            parents[depth - 1].append(parsed)
        parents[depth:] = [parsed.fields]
    yield found[1], api


APIS = dict(api for path in (PROTOCOL / "schema" / "messages").iterdir() for api in _parse_api(path.read_text()))


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _read_varint(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | _read_varint(source) << 7


def _read_number(kind: str, source: io.BytesIO) -> Any:
    layout = struct.Struct(">" + _FORMATS[kind])
    return layout.unpack(source.read(layout.size))[0]


@dataclass
class _Codec:
    version: int
    is_flexible: bool

    def encode(self, fields: list[Field], message: Message) -> bytes:
        assert set(message) <= {f.name for f in fields}, f"unknown field in {message}"
        fields = [f for f in fields if self.version in f.versions]
        data = b"".join(self._encode(f, message.get(f.name, f.default), f.is_array) for f in fields if f.tag is None)
        if not self.is_flexible:
            return data
        tagged = {
            f.tag: self._encode(f, message[f.name], f.is_array)
            for f in fields
            if f.tag is not None and f.name in message
        }
        return data + _varint(len(tagged)) + b"".join(_varint(t) + _varint(len(v)) + v for t, v in tagged.items())

    def _encode(self, f: Field, value: Any, is_array: bool) -> bytes:
        if is_array:
            return self._length(value, "i") + b"".join(self._encode(f, item, False) for item in value or ())
        if f.type in _FORMATS:
            return struct.pack(">" + _FORMATS[f.type], value)
        if f.fields:
            return b"\xff" if value is None else self.encode(f.fields, value)
        data = value.encode() if isinstance(value, str) else value
        return self._length(data, "h" if f.type == "string" else "i") + (data or b"")

    def _length(self, value: Any, layout: str) -> bytes:
        length = -1 if value is None else len(value)
        return _varint(length + 1) if self.is_flexible else struct.pack(">" + layout, length)

    def decode(self, fields: list[Field], source: io.BytesIO) -> Message:
        fields = [f for f in fields if self.version in f.versions]
        message = {f.name: self._decode(f, source, f.is_array) for f in fields if f.tag is None}
        for _ in range(_read_varint(source) if self.is_flexible else 0):
            tag = _read_varint(source)
            data = io.BytesIO(source.read(_read_varint(source)))
            message |= {f.name: self._decode(f, data, f.is_array) for f in fields if f.tag == tag}
        return message

    def _decode(self, f: Field, source: io.BytesIO, is_array: bool) -> Any:
        if not is_array and f.type in _FORMATS:
            number = _read_number(f.type, source)
            return ERRORS[number] if f.name.endswith("error_code") else number
        if not is_array and f.fields:
            is_null = not f.is_array and f.default is None and _read_number("int8", source) < 0
            return None if is_null else self.decode(f.fields, source)
        prefix = "int16" if f.type == "string" and not is_array else "int32"
        length = _read_varint(source) - 1 if self.is_flexible else _read_number(prefix, source)
        if length < 0:
            return None
        if is_array:
            return [self._decode(f, source, False) for _ in range(length)]
        return source.read(length).decode() if f.type == "string" else source.read(length)


def values(message: Any, suffix: str) -> list[Any]:
    """Returns the values of all fields, at any depth, whose name ends with `suffix`."""
    if isinstance(message, list):
        return [value for item in message for value in values(item, suffix)]
    if isinstance(message, dict):
        return [
            v for name, item in message.items() for v in ([item] if name.endswith(suffix) else values(item, suffix))
        ]
    return []


def errors(response: Message) -> list[str]:
    return [error for error in values(response, "error_code") if error != "NONE"]


def batch(
    value: bytes = b"value",
    producer_id: int = -1,
    epoch: int = -1,
    *,
    is_transactional: bool = False,
    sequence: int = 0,
) -> bytes:
    """Returns a record batch with one record. By default it is the first batch of its producer, if it has one."""
    sequence = -1 if producer_id == -1 else sequence
    builder = DefaultRecordBatchBuilder(2, 0, is_transactional, producer_id, epoch, sequence, batch_size=1 << 20)
    builder.append(0, timestamp=None, key=None, value=value, headers=[])
    return bytes(builder.build())


class Connection:
    """A connection to a broker. Its methods raise `ConnectionError` if the broker has closed it."""

    def __init__(
        self, address: str, *, client_id: str = "wire", source: str = "127.0.0.1", tls: ssl.SSLContext | None = None
    ) -> None:
        host, port = address.split(":")
        self.client_id = client_id
        self.socket = socket.create_connection((host, int(port)), SECONDS_MAX, (source, 0))
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def write_frame(self, data: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(data)) + data)

    def read_frame(self) -> bytes:
        return self._read(int.from_bytes(self._read(4), "big"))

    def _read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (part := self.socket.recv(count - len(data))):
                raise ConnectionError("the broker has closed the connection")
            data += part
        return data

    def encode(self, name: str, version: int, /, **request: Any) -> bytes:
        api = APIS[name]
        codec = _Codec(version, version in api.flexible)
        header = struct.pack(">hhih", api.key, version, 1, len(self.client_id)) + self.client_id.encode()
        return header + b"\0" * codec.is_flexible + codec.encode(api.request, request)

    def call(self, name: str, version: int, /, **request: Any) -> Message:
        self.write_frame(self.encode(name, version, **request))
        return self.receive(name, version)

    def receive(self, name: str, version: int) -> Message:
        codec = _Codec(version, version in APIS[name].flexible)
        header_size = 5 if codec.is_flexible and name != "ApiVersions" else 4
        source = io.BytesIO(self.read_frame()[header_size:])
        response = codec.decode(APIS[name].response, source)
        assert not source.read(), f"bytes after the response {response}"
        return response

    def call_until_ok(self, name: str, version: int, /, **request: Any) -> Message:
        """Repeats a request until its response has no error, because topics and coordinators take a while to load."""
        responses = []

        def succeeds() -> bool:
            responses.append(self.call(name, version, **request))
            found = set(errors(responses[-1]))
            assert all(re.search("COORDINATOR|LEADER|UNKNOWN_TOPIC|CONCURRENT", e) for e in found), responses[-1]
            return not found

        until(succeeds, f"{name} {request}")
        return responses[-1]

    def authenticate(self, mechanism: str, token: bytes) -> Message:
        """Starts a SASL exchange and returns the response to its first token."""
        assert self.call("SaslHandshake", 1, mechanism=mechanism)["error_code"] == "NONE"
        return self.call("SaslAuthenticate", 2, auth_bytes=token)
