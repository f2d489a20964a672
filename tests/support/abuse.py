"""A node with an abusive user and a normal one.

`mallory` may do everything with names that start with `mine`, and `alice` with those that start with `hers`.
"""

from __future__ import annotations

import base64
import random
import re
import resource
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import requests
import zstandard
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.util import calc_crc32c, encode_varint

from support.secured_kafka import PASSWORD
from support.secured_server import Acl, SecuredServer, fetch_request, plain_jaas_config, produce_request
from support.server import QUICK_GROUPS, Server, free_port
from support.waiting import until
from support.wire import Connection, Message, batch, errors

MIB = 1 << 20
REJECTED = "POLICY_VIOLATION"
# The memory of a node, unless a test sets another.
MEMORY = 256 * MIB


def with_state(size: int) -> str:
    """Returns the setting with which the budget `state` has `size` bytes."""
    return f"headwater.memory.bytes={64 * MIB + 2 * size}"


class Node(SecuredServer):
    def __init__(self, server: Server, stack: ExitStack) -> None:
        super().__init__("headwater", {"internal": server.bootstrap})
        self.server = server
        self.stack = stack
        stack.enter_context(self.admin)

    def connect(self, user: str = "mallory") -> Connection:
        return self.stack.enter_context(self.login(user))

    def flood(self, connections: int, repeats: int, api: str, version: int, /, **request: Any) -> None:
        """Sends a request many times, as far as the node reads it, and reads no response."""
        frame = self.admin.encode(api, version, **request)
        self.send_raw(connections, (struct.pack(">i", len(frame)) + frame) * repeats)

    def send_raw(self, connections: int, data: bytes) -> None:
        for connection in [self.connect() for _ in range(connections)]:
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            connection.socket.settimeout(0.3)
            with suppress(OSError):
                connection.socket.sendall(data)

    def start_http(self, path: str, body: str = "", user: str = "mallory") -> socket.socket:
        """Sends a request, and leaves its connection open."""
        opened = socket.create_connection(("127.0.0.1", int(self.server.http_url.rpartition(":")[2])), 100)
        login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        head = f"{'POST' if body else 'GET'} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {login}"
        head += f"\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
        with suppress(ConnectionError):  # The node closes connections if there are too many.
            opened.sendall(f"{head}\r\n\r\n{body}".encode())
        return self.stack.enter_context(opened)

    def get(self, path: str, user: str | None = None) -> str:
        response = requests.get(self.server.http_url + path, auth=user and (user, PASSWORD), timeout=100)
        assert response.ok, response.text
        return response.text

    def metric(self, name: str, budget: str) -> int:
        return int(re.findall(f'headwater_{name}{{budget="{budget}"}} (.*)', self.get("/metrics", "admin"))[0])

    def wait_until_waiting(self, budget: str, kind: str = "budget") -> None:
        until(lambda: self.metric(f"{kind}_waits_total", budget) > 0, f"a wait for {budget}")

    def peak_bytes(self) -> int:
        return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.server.pid}/status").read_text())[0]) * 1024


@contextmanager
def shared_node(data: Path, *config: str, run_with: Sequence[str] = ()) -> Iterator[Node]:
    settings = {
        "listeners": f"SASL_PLAINTEXT://127.0.0.1:{free_port()}",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": plain_jaas_config(["alice", "mallory"]),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
        "headwater.memory.bytes": MEMORY,
        **QUICK_GROUPS,
    }
    server = Server(data, *(f"{name}={value}" for name, value in settings.items()), *config, run_with=run_with)
    with ExitStack() as stack:
        stack.callback(server.kill)
        node = Node(server.start(), stack)
        if not node.acls():
            for user, prefix in [("mallory", "mine"), ("alice", "hers")]:
                kinds = ["Topic", "Group", "TransactionalId"]
                node.create_acls(*(Acl(f"User:{user}", "All", kind, prefix, "Prefixed") for kind in kinds))
                node.create_topic(prefix)
        for key in "abc":  # One for each partition of the coordinators.
            for key_type in range(2):
                node.admin.call_until_ok("FindCoordinator", 3, key=key, key_type=key_type)
            node.admin.call_until_ok("OffsetFetch", 7, group_id=key, topics=None)
        yield node


def commit(group: str, topic: str, metadata: str = "", partitions: int = 1) -> Message:
    offsets = [{"partition_index": index, "committed_metadata": metadata} for index in range(partitions)]
    return {"group_id": group, "topics": [{"name": topic, "partitions": offsets}]}


def join(group: str, metadata: bytes = b"", timeout_ms: int = 1_800_000) -> Message:
    timeouts = {"session_timeout_ms": timeout_ms, "rebalance_timeout_ms": timeout_ms}
    return {
        "group_id": group,
        "protocol_type": "consumer",
        "protocols": [{"name": "range", "metadata": metadata}],
        **timeouts,
    }


def new_topic(name: str, partitions: int = 1, **more: Any) -> Message:
    return {"topics": [{"name": name, "num_partitions": partitions, "replication_factor": 1, **more}]}


def by_time(topic: str) -> Message:
    return {"replica_id": -1, "topics": [{"name": topic, "partitions": [{"timestamp": 1}]}]}


@contextmanager
def normal_user(node: Node) -> Iterator[None]:
    """Works as `alice` during the block and once after it."""
    builder = DefaultRecordBatchBuilder(2, DefaultRecordBatchBuilder.CODEC_LZ4, False, -1, -1, -1, MIB)
    builder.append(0, timestamp=None, key=None, value=random.Random(0).randbytes(80_000) + bytes(80_000), headers=[])
    records = bytes(builder.build())
    done = threading.Event()

    def work() -> None:
        with node.login("alice") as alice:
            assert not errors(alice.call("Produce", 9, **produce_request("hers", records)))
            name = f"hers-{time.time_ns()}"
            assert not errors(alice.call("Fetch", 12, **fetch_request("hers")))
            assert not errors(alice.call("ListOffsets", 6, **by_time("hers")))
            assert not errors(alice.call("OffsetCommit", 8, **commit(name, "hers")))
            assert not errors(alice.call("JoinGroup", 3, **join(name)))
        node.get("/health/live")
        node.get("/api/v1/topics/hers/records?limit=1", "alice")

    def keep_working() -> None:
        while not done.wait(0.3):
            work()
        work()

    with ThreadPoolExecutor() as pool:
        working = pool.submit(keep_working)
        try:
            yield
        finally:
            done.set()
        working.result()


def until_rejected(node: Node, api: str, version: int, request: Callable[[int], Message]) -> int:
    """Sends numbered requests until the budget rejects one, and returns its number."""
    mallory = node.connect()
    for number in range(20_000):
        if REJECTED in errors(mallory.call(api, version, **request(number))):
            return number
    raise AssertionError(f"{api} is never rejected")


def consumer_member(number: int) -> Message:
    ids = {"group_id": f"mine{number:032}", "member_id": f"{number:022}", "rebalance_timeout_ms": 1000}
    return ids | {"subscribed_topic_names": ["mine"], "topic_partitions": []}


# What ordinary programs create, with names as long as a UUID.
SMALL_STATE: dict[str, tuple[str, int, Callable[[int], Message]]] = {
    "groups": ("OffsetCommit", 8, lambda n: commit(f"mine{n:032}", "mine")),
    "classic members": ("JoinGroup", 3, lambda n: join(f"mine{n:032}")),
    "consumer members": ("ConsumerGroupHeartbeat", 1, consumer_member),
    "transactional ids": (
        "InitProducerId",
        4,
        lambda n: {"transactional_id": f"mine{n:032}", "transaction_timeout_ms": 1000},
    ),
    "producer ids": ("Produce", 9, lambda n: produce_request("mine", batch(b"", n, 0))),
}


def add_state(node: Node, kind: str, numbers: range) -> bool:
    """Returns whether there was room for all."""
    mallory = node.connect()
    (api, version, request) = SMALL_STATE[kind]
    for start in range(0, len(numbers), 100):
        frames = [mallory.encode(api, version, **request(number)) for number in numbers[start : start + 100]]
        mallory.socket.sendall(b"".join(struct.pack(">i", len(frame)) + frame for frame in frames))
        if REJECTED in [error for _ in frames for error in errors(mallory.receive(api, version))]:
            return False
    return True


def bomb(size: int) -> bytes:
    """Returns a zstd batch with the largest window, and one record of `size` zeros."""
    start = bytearray(b"\0\0\0\x02k")
    length = bytearray()
    encode_varint(size, start.append)
    encode_varint(len(start) + size + 1, length.append)
    parameters = zstandard.ZstdCompressionParameters.from_level(1, window_log=27)
    stream = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    records = stream.compress(bytes(length + start)) + stream.compress(bytes(size + 1)) + stream.flush()
    checked = b"\0\x04" + batch()[23:61] + records
    return struct.pack(">qiibI", 0, len(checked) + 9, 0, 2, calc_crc32c(checked)) + checked


def abandoned_members(node: Node) -> None:
    frame = node.admin.encode("JoinGroup", 3, **join("mine", bytes(4_000_000)))
    for _ in range(525):
        with node.login("mallory") as mallory:
            mallory.write_frame(frame)
    assert node.metric("budget_rejections_total", "state") > 0


def searches_in_bombs(node: Node) -> None:
    assert not errors(node.connect().call("Produce", 9, **produce_request("mine", bomb(15 * MIB))))
    node.flood(20, 1000, "ListOffsets", 6, **by_time("mine"))
    node.wait_until_waiting("turns")


def written_bombs(node: Node) -> None:
    node.flood(50, 10, "Produce", 9, **produce_request("mine", bomb(250 * MIB)))
    node.wait_until_waiting("turns")


def half_sent_requests(node: Node) -> None:
    for size in [100 * MIB] * 6 + [10 * MIB] * 30:
        node.send_raw(1, struct.pack(">i", size) + bytes(size - 1))
    node.wait_until_waiting("requests")


def unread_responses(node: Node) -> None:
    node.admin.call_until_ok("CreateTopics", 7, **new_topic("mine-wide", 200))
    node.connect().call_until_ok("OffsetCommit", 8, **commit("mine", "mine-wide", "m" * 4000, 200))
    parked = node.admin.encode("Fetch", 12, **fetch_request("mine"), max_wait_ms=2**31 - 1, min_bytes=2**30)
    lookup = node.admin.encode("OffsetFetch", 7, group_id="mine", topics=None)
    node.send_raw(20, b"".join(struct.pack(">i", len(frame)) + frame for frame in [parked] + [lookup] * 1000))
    node.wait_until_waiting("responses")


def parked_fetches(node: Node) -> None:
    node.flood(300, 1000, "Fetch", 12, **fetch_request("mine"), max_wait_ms=2**31 - 1, min_bytes=2**30)
    node.wait_until_waiting("responses")


def expensive_requests(node: Node) -> None:
    node.flood(200, 5, "Metadata", 9, topics=[{"name": str(number)} for number in range(5000)])
    node.wait_until_waiting("turns")


def expensive_patterns(node: Node) -> None:
    node.flood(20, 100, "ListTransactions", 2, transactional_id_pattern=r"\w{1000}")
    node.wait_until_waiting("turns")


def transactional_ids(node: Node) -> None:
    until_rejected(
        node, "InitProducerId", 4, lambda n: {"transactional_id": f"mine{n:030000}", "transaction_timeout_ms": 1000}
    )


def offsets(node: Node) -> None:
    until_rejected(node, "OffsetCommit", 8, lambda n: commit(f"mine{n:030000}", "mine", "m" * 4000))


def small_groups(node: Node) -> None:
    assert not add_state(node, "groups", range(100_000))
    node.get("/api/v1/groups", "mallory")


def large_http_writes(node: Node) -> None:
    body = '{"records": [' + ",".join(['{"value": "' + "v" * 60 + '"}'] * 25_000) + "]}"
    with ThreadPoolExecutor(20) as pool:
        list(pool.map(lambda _: node.start_http("topics/mine/records", body), range(100)))
    until(lambda: node.metric("http_budget_rejections_total", "requests") > 0, "a rejection")


def idle_http_connections(node: Node, count: int = 1100) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * count), hard))
    for _ in range(count):
        assert node.start_http("session").recv(4096).startswith(b"HTTP/1.1 200")


def stalled_http_reads(node: Node) -> None:
    mallory = node.connect()
    records = bomb(MIB)
    for _ in range(50):
        mallory.call_until_ok("Produce", 9, **produce_request("mine", records))
    for path in ["records.arrow", "records", "tail?start=earliest"] * 70:
        node.start_http(f"topics/mine/{path}")
    node.wait_until_waiting("reads", "http_budget")


def waiting_http_reads(node: Node) -> None:
    for _ in range(25):
        node.start_http("topics/mine/tail")
    node.wait_until_waiting("reads", "http_budget")
    for _ in range(400):
        node.start_http("topics/mine/search", '{"group": "' + "g" * 2_000_000 + '"}')
        node.start_http("topics/mine/records.csv?columns=" + "," * 64_000)
    assert node.metric("http_budget_rejections_total", "requests") > 0


# Each returns when the node has begun to limit it. Its connections stay open.
ATTACKS: list[Callable[[Node], None]] = [
    abandoned_members,
    searches_in_bombs,
    written_bombs,
    half_sent_requests,
    unread_responses,
    parked_fetches,
    expensive_requests,
    expensive_patterns,
    transactional_ids,
    offsets,
    small_groups,
    large_http_writes,
    idle_http_connections,
    stalled_http_reads,
    waiting_http_reads,
]
