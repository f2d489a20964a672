"""Proxies that make a broker behave like other servers, or hide it behind a tunnel."""

from __future__ import annotations

import io
import queue
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Self

from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecordBatchBuilder

from support.wire import APIS, ERRORS, Message, _Codec

FETCH = APIS["Fetch"]
CODES = {name: code for code, name in ERRORS.items()}
GZIP = 1


class Tunnel:
    """Passes the bytes of each connection to `address` on to `target`."""

    def __init__(self, target: str = "") -> None:
        self.target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._sockets = [self._listener]

    def __enter__(self) -> Self:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        _close(*self._sockets)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(tuple(self.target.rsplit(":", 1))) as broker:
            self._sockets += [client, broker]
            requests, responses = self.streams(client, broker)
            threading.Thread(target=_send, args=[requests, broker, client], daemon=True).start()
            _send(responses, client, broker)

    def streams(self, client: socket.socket, broker: socket.socket) -> tuple[Iterator[bytes], Iterator[bytes]]:
        """Returns what to send to the broker, and what to send to the client."""
        return iter(lambda: client.recv(1 << 16), b""), iter(lambda: broker.recv(1 << 16), b"")


def _send(pieces: Iterator[bytes], to: socket.socket, other: socket.socket) -> None:
    with suppress(OSError):
        to.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in pieces:
            to.sendall(piece)
    _close(to, other)


def _close(*sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
        each.close()


class FetchProxy(Tunnel):
    """Changes the answers to fetches. The broker must advertise `address`, and offer no local reads.

    Args:
        change: gets the answer about a partition, and the offset that the client has asked for.
        alignment: the broker is asked for the previous multiple of this number instead.
    """

    def __init__(self, change: Callable[[Message, int], None], alignment: int = 1) -> None:
        super().__init__()
        self._change = change
        self._alignment = alignment

    @property
    def broker_settings(self) -> dict[str, Any]:
        return {"advertised.listeners": f"PLAINTEXT://{self.address}", "headwater.local.reads.enable": False}

    def streams(self, client: socket.socket, broker: socket.socket) -> tuple[Iterator[bytes], Iterator[bytes]]:
        codecs = queue.SimpleQueue[_Codec | None]()
        # In a fetch session, a request only names the partitions whose offsets have changed.
        offsets: dict[tuple[Any, int], int] = {}

        def request(frame: bytes) -> bytes:
            key, version, _, name_length = struct.unpack_from(">hhih", frame)
            codecs.put(codec := _Codec(version, version in FETCH.flexible) if key == FETCH.key else None)
            if not codec:
                return frame
            body = 10 + max(name_length, 0) + codec.is_flexible
            message = codec.decode(FETCH.request, io.BytesIO(frame[body:]))
            for topic in message["topics"]:
                for asked in topic["partitions"]:
                    offsets[topic.get("topic") or topic["topic_id"], asked["partition"]] = asked["fetch_offset"]
                    asked["fetch_offset"] -= asked["fetch_offset"] % self._alignment
            return frame[:body] + codec.encode(FETCH.request, message)

        def response(frame: bytes) -> bytes:
            if not (codec := codecs.get()):
                return frame
            body = 4 + codec.is_flexible
            message = codec.decode(FETCH.response, io.BytesIO(frame[body:]))
            message["error_code"] = CODES[message["error_code"]]
            for topic in message["responses"]:
                for data in topic["partitions"]:
                    data["error_code"] = CODES[data["error_code"]]
                    self._change(data, offsets[topic.get("topic") or topic["topic_id"], data["partition_index"]])
            return frame[:body] + codec.encode(FETCH.response, message)

        return _frames(client, request), _frames(broker, response)


class LossyProxy(Tunnel):
    """Closes the connection in place of one response, like a node that stops. The broker must advertise `address`."""

    def __init__(self) -> None:
        super().__init__()
        self.losses: list[tuple[str, Callable[[], object]]] = []

    def lose(self, api: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Loses the next response of `api`. The client notices that after `meanwhile` has returned."""
        self.losses.append((api, meanwhile))

    def streams(self, client: socket.socket, broker: socket.socket) -> tuple[Iterator[bytes], Iterator[bytes]]:
        keys = queue.SimpleQueue[int]()

        def request(frame: bytes) -> bytes:
            keys.put(int.from_bytes(frame[:2]))
            return frame

        def response(frame: bytes) -> bytes:
            key = keys.get()
            if self.losses and APIS[self.losses[0][0]].key == key:
                _, meanwhile = self.losses.pop(0)
                meanwhile()
                raise ConnectionResetError
            return frame

        return _frames(client, request), _frames(broker, response)


def _frames(source: socket.socket, change: Callable[[bytes], bytes]) -> Iterator[bytes]:
    with source.makefile("rb") as stream:
        while size := int.from_bytes(stream.read(4)):
            if len(frame := stream.read(size)) < size:
                return
            yield len(frame := change(frame)).to_bytes(4) + frame


def one_batch(data: Message, offset: int) -> None:
    """Builds a batch from `offset` on, as a server does that stores single records."""
    _rebuild(data, offset, offset)


def one_wider_batch(data: Message, offset: int) -> None:
    """Builds a batch that also has the fetched records before `offset`."""
    _rebuild(data, offset, 0)


def _rebuild(data: Message, offset: int, first: int) -> None:
    batches = list(iter(MemoryRecords(data["records"] or b"").next_batch, None))
    if not batches or any(batch.is_transactional for batch in batches):
        return
    records = [record for batch in batches for record in batch if record.offset >= first]
    if not records or records[-1].offset < offset:
        # The broker had records, so it has not waited for new ones.
        time.sleep(0.02)
        data["records"] = b""
        return
    builder = DefaultRecordBatchBuilder(2, GZIP, False, -1, -1, -1, batch_size=1 << 30)
    for record in records:
        builder.append(record.offset - records[0].offset, record.timestamp, record.key, record.value, record.headers)
    built = bytes(builder.build())
    # Without a leader epoch, only the records can show a rollback.
    data["records"] = struct.pack(">q4si", records[0].offset, built[8:12], -1) + built[16:]


def low_stable_offset(data: Message, _: int) -> None:
    """Reports the offset of the last record as the last stable offset, as Event Hubs once did."""
    data["last_stable_offset"] -= 1
