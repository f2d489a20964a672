"""The exception of a signal handler arrives unchanged, and once, from every call that waits."""

from __future__ import annotations

import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import headwater
import polars as pl
import pyarrow as pa
import pytest

pytestmark = pytest.mark.strict_warnings


class Alarm(Exception):
    pass


class Abort(BaseException):
    """Not an `Exception`, like that of pytest-timeout."""


@pytest.fixture(params=[Alarm, Abort])
def error(request: pytest.FixtureRequest) -> Iterator[BaseException]:
    """The exception that the handler of SIGUSR1 raises."""
    raised: BaseException = request.param("from the handler")

    def handler(*_: object) -> None:
        raise raised

    former = signal.signal(signal.SIGUSR1, handler)
    yield raised
    signal.signal(signal.SIGUSR1, former)


@contextmanager
def signalling_server(port: int = 0) -> Iterator[str]:
    """Yields the address of a server that never responds, and signals this process when the first request arrives."""
    with socket.create_server(("127.0.0.1", port)) as server:
        connections = []

        def serve() -> None:
            connections.append(server.accept()[0])
            connections[0].recv(1)
            signal.raise_signal(signal.SIGUSR1)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        thread.join()
        connections[0].close()


CALLS: dict[str, Callable[[str], object]] = {
    "count": lambda at: headwater.Topic("t", at).count(),
    "head": lambda at: headwater.Topic("t", at).head(),
    "to_arrow": lambda at: headwater.Topic("t", at).to_arrow(),
    "to_pandas": lambda at: headwater.Topic("t", at).to_pandas(value_format="json"),
    "to_polars": lambda at: headwater.Topic("t", at).to_polars(),
    "infer_schema": lambda at: headwater.infer_schema("t", at),
    "export": lambda at: headwater.export("t", at, "never", progress=False),
    "list_topics": lambda at: headwater.Admin(at).list_topics(),
    "poll_arrow": lambda at: headwater.Consumer(at, "t").poll_arrow(),
    "produce": lambda at: headwater.Producer(at).produce("t", b"v"),
}


@pytest.mark.parametrize("call", CALLS)
def test_a_call_that_waits_for_a_broker(
    call: str, error: BaseException, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with signalling_server() as address, pytest.raises(type(error)) as raised:
        CALLS[call](address)
    assert raised.value is error


class StalledScan:
    """A stream with one record, opened while its broker was running."""

    def __init__(self) -> None:
        with headwater.Broker() as broker:
            with headwater.Producer(broker) as producer:
                producer.produce("t", b"v")
            assert broker.bootstrap_servers is not None
            self.port = int(broker.bootstrap_servers.rpartition(":")[2])
            self._streams = [headwater.scan("t", broker.bootstrap_servers, value_format="bytes").__arrow_c_stream__()]

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._streams.pop()


def test_a_stream_that_pyarrow_reads_into_a_table(error: BaseException) -> None:
    scan = StalledScan()
    with signalling_server(scan.port):
        try:
            pa.table(scan)
        except BaseException as raised:
            first = raised
    assert first is error


def test_a_stream_that_is_sent(error: BaseException, broker: headwater.Broker, topic: str) -> None:
    scan = StalledScan()
    with headwater.Producer(broker) as producer, signalling_server(scan.port), pytest.raises(type(error)) as raised:
        producer.send_arrow(topic, scan, value="value")
    assert raised.value is error


@pytest.mark.parametrize("read", [pl.DataFrame, lambda scan: list(pa.RecordBatchReader.from_stream(scan))])
def test_the_exception_follows_the_error_of_another_library(
    error: BaseException, read: Callable[[object], object]
) -> None:
    def run() -> None:
        try:
            read(scan)
        finally:
            time.sleep(0)

    scan = StalledScan()
    with signalling_server(scan.port), pytest.raises(type(error)) as raised:
        run()
    assert raised.value is error


def test_a_generator_of_batches_that_is_sent(error: BaseException, broker: headwater.Broker, topic: str) -> None:
    batch = pa.record_batch({"v": ["x"]})

    def batches() -> Iterator[pa.RecordBatch]:
        yield batch
        signal.raise_signal(signal.SIGUSR1)

    with headwater.Producer(broker) as producer, pytest.raises(type(error)) as raised:
        producer.send_arrow(topic, pa.RecordBatchReader.from_batches(batch.schema, batches()), value="v")
    assert raised.value is error
