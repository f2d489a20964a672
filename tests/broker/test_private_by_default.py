"""Other users of the machine reach neither the files of a broker, nor a port that its owner has never asked for."""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from pathlib import Path

import headwater
import pytest
from headwater import streams
from headwater.testing import wait_for_records
from support.server import QUICK_GROUPS, Server
from support.server import headwater as command

pytestmark = pytest.mark.linux("modes of files, and /proc")

LISTEN_STATE = "0A"


def listening_ports():
    """Returns the TCP ports at which this process listens."""
    own = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            own.add(str(descriptor.readlink()))
    tables = [table for table in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")) if table.exists()]
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    return {int(row[1][-4:], 16) for row in rows if row[3] == LISTEN_STATE and f"socket:[{row[9]}]" in own}


@pytest.fixture
def opened():
    """Returns a function that lists the ports that were opened during the test."""
    before = listening_ports()
    return lambda: listening_ports() - before


def port_of(broker):
    return int(broker.bootstrap_servers.rsplit(":", 1)[1])


@pytest.mark.long
def test_clients_in_the_process_need_no_port(opened, tmp_path):
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        with headwater.Admin(broker) as admin:
            admin.create_topic("t", partitions=2)
        with headwater.Producer(broker, transactional_id="tx") as producer, producer.transaction():
            producer.produce("t", {"n": 1})
        with headwater.Consumer(broker, "t", group="g", auto_offset_reset="earliest") as consumer:
            next(iter(consumer))
            consumer.commit()
        assert len(broker.topics["t"].head(1)) == 1
        scan = headwater.scan("t", broker)
        assert repr(scan) == f'Scan("t", Broker({broker.data!r}))'
        assert scan.to_arrow()["n"].to_pylist() == [1]
        assert headwater.sql("SELECT n FROM t", broker).fetchall() == [(1,)]
        job = streams.Job("copy", broker)
        job.stream("t", "n long").to("copied")
        job.catch_up()
        headwater.export("t", broker, tmp_path / "lake")
        headwater.copies.backup(broker, tmp_path / "backup")
        with headwater.Broker() as other:
            headwater.copies.restore(tmp_path / "backup", other)
            assert opened() == set()


@pytest.mark.parametrize(
    "use",
    [
        pytest.param(lambda broker: broker.bootstrap_servers, id="address"),
        pytest.param(repr, id="repr"),
        pytest.param(lambda broker: broker._repr_html_(), id="notebook"),
        pytest.param(lambda broker: broker.console(), id="console"),
        pytest.param(lambda broker: headwater.Admin(broker).describe_cluster(), id="description"),
    ],
)
def test_the_first_use_of_the_address_opens_the_port(opened, use):
    with headwater.Broker() as broker:
        headwater.Producer(broker).send("t", "before").result()
        assert opened() == set()
        use(broker)
        ports = opened()
        assert port_of(broker) in ports
        assert len(wait_for_records("t", broker.bootstrap_servers, 1)) == 1


def test_a_secured_broker_also_waits(opened):
    with headwater.Broker(secure=True) as broker:
        settings = broker.client_settings()
        assert opened() == set()
        with headwater.Admin(broker.bootstrap_servers, **settings) as admin:
            admin.create_topic("t")


@pytest.mark.parametrize(
    "arguments",
    [{"listen": "127.0.0.1:0"}, {"listen": 0}, {"config": {"listeners": "PLAINTEXT://127.0.0.1:0"}}],
    ids=str,
)
def test_a_port_that_was_asked_for_opens_at_once(opened, arguments):
    with headwater.Broker(**arguments):
        assert len(opened()) == 1


@pytest.mark.parametrize("was_open", [False, True])
def test_a_stopped_broker_frees_its_port(opened, was_open):
    with headwater.Broker() as broker:
        if was_open:
            headwater.Producer(broker.bootstrap_servers).send("t", "a").result()
    address = broker.bootstrap_servers
    assert opened() == set()
    headwater.Broker(listen=address).close()


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_can_be_the_first_to_use_the_address(opened):
    def fork(work):
        if (child := os.fork()) == 0:
            try:
                work()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0

    with headwater.Broker() as broker:
        fork(lambda: None)
        assert opened() == set()
        for _ in range(2):
            fork(lambda: socket.create_connection(("127.0.0.1", port_of(broker))).close())
        assert opened() == {port_of(broker)}


@pytest.fixture
def _usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def start_server(data):
    Server(data).start().stop()


def join_server(data):
    with Server(data.parents[1] / "first") as first:
        Server(data, join=first.bootstrap).start().stop()


def back_up(location):
    with headwater.Broker() as broker:
        headwater.Producer(broker).send("t", "a").result()
        headwater.copies.backup(broker, location)


def back_up_with_the_command(location):
    with headwater.Broker() as broker:
        headwater.Producer(broker).send("t", "a").result()
        command("backup", str(location), "-b", broker.bootstrap_servers)


@pytest.mark.usefixtures("_usual_umask")
@pytest.mark.parametrize(("before", "after"), [(None, 0o700), (0o750, 0o750)], ids=["new", "existing"])
@pytest.mark.parametrize(
    "create",
    [
        pytest.param(lambda data: headwater.Broker(data).close(), id="broker"),
        pytest.param(lambda data: headwater.Broker(data, secure=True).close(), id="secured"),
        pytest.param(lambda data: headwater.Cluster(1, data).close(), id="cluster", marks=pytest.mark.long),
        start_server,
        pytest.param(join_server, marks=pytest.mark.long),
        back_up,
        back_up_with_the_command,
    ],
)
def test_only_a_new_directory_becomes_private(tmp_path, create, before, after):
    directory = tmp_path / "parent" / "data"
    if before:
        directory.mkdir(mode=before, parents=True)
    create(directory)
    assert stat.S_IMODE(directory.stat().st_mode) == after
    assert stat.S_IMODE(directory.parent.stat().st_mode) == 0o755
