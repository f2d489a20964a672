"""A host name with several addresses, like `localhost` on Windows and macOS. The tests mount their own /etc/hosts."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from headwater import Admin, Broker, HeadwaterError
from headwater.errors import ConfigError, ConnectionFailedError
from support.machines import run
from support.server import Server, free_port, headwater
from support.waiting import until

LOOPBACK = ("::1", "127.0.0.1")
PUBLIC = "198.51.100.7"
HOSTS = f"""
::1 localhost
127.0.0.1 localhost
127.0.0.1 workstation
{PUBLIC} workstation
"""


@pytest.fixture(autouse=True)
def hosts(tmp_path: Path) -> Iterator[None]:
    run("ip link set lo up")
    (tmp_path / "hosts").write_text(HOSTS)
    run(f"mount --bind {tmp_path / 'hosts'} /etc/hosts")
    try:
        assert socket.getaddrinfo("localhost", 1, type=socket.SOCK_STREAM)[0][4][0] == "::1"
        yield
    finally:
        run("umount /etc/hosts")


def spellings(address: object) -> list[str]:
    """Returns the port of an address or a URL on both addresses of `localhost`, and on the name itself."""
    port = str(address).rstrip("/").rpartition(":")[2]
    return [f"127.0.0.1:{port}", f"[::1]:{port}", f"localhost:{port}"]


def is_live(address: str) -> bool:
    # `requests` gives up on IPv6 if it is imported before the loopback interface is up.
    with closing(HTTPConnection(address)) as connection:
        connection.request("GET", "/health/live")
        return connection.getresponse().status == 200


def test_a_broker_and_its_console_listen_on_every_address() -> None:
    with Broker(listen="localhost:0") as broker:
        for index, address in enumerate(spellings(broker.bootstrap_servers)):
            with Admin(address) as admin:
                admin.create_topic(f"topic-{index}")
        for address in spellings(broker.console("localhost:0").url):
            assert is_live(address)


def test_the_command_finds_the_broker_of_the_tutorials() -> None:
    with Broker(listen="localhost:9092"):
        headwater("topic", "create", "orders")


def test_nodes_listen_on_every_address(tmp_path: Path) -> None:
    first, second = (f"localhost:{free_port()}" for _ in range(2))
    with ExitStack() as stack:
        stack.enter_context(Server(tmp_path / "1", listen=first))
        http = ("--http", "localhost:0")
        node = stack.enter_context(Server(tmp_path / "2", listen=second, join=spellings(first)[1], http=http))
        for address in spellings(first) + spellings(second):
            with Admin(address) as admin:
                until(lambda: len(admin.describe_cluster().nodes) == 2, "a node is missing")
        for address in spellings(node.http_url):
            assert is_live(address)


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
def test_clients_try_every_address(host: str) -> None:
    port = free_port()
    with Broker(listen=f"{host}:{port}", config={"advertised.listeners": f"PLAINTEXT://localhost:{port}"}):
        headwater("produce", "orders", "-b", f"localhost:{port}", stdin="one")
        assert headwater("consume", "orders", "-b", f"localhost:{port}").stdout == b"one\n"


@pytest.mark.parametrize("host", LOOPBACK)
def test_a_port_in_use_at_one_address_is_an_error(host: str) -> None:
    port = free_port()
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with (
        socket.create_server((host, port), family=family),
        pytest.raises(ConnectionFailedError, match=rf"in use.* at \[?{host}]?:{port}"),
    ):
        Broker(listen=f"localhost:{port}")


def test_a_machine_without_ipv6_listens_on_the_other_address() -> None:
    run("ip address del ::1/128 dev lo")
    try:
        with Broker(listen="localhost:0") as broker:
            headwater("topic", "create", "orders", "-b", str(broker.bootstrap_servers))
    finally:
        run("ip address add ::1/128 dev lo nodad")


def test_http_without_a_login_needs_all_addresses_to_be_local() -> None:
    run(f"ip address add {PUBLIC}/32 dev lo")
    try:
        with Broker() as broker, pytest.raises(ConfigError, match=PUBLIC):
            broker.console("workstation:0")
    finally:
        run(f"ip address del {PUBLIC}/32 dev lo")


def test_a_client_does_not_move_to_the_program_at_the_other_address() -> None:
    port = free_port()
    config = {"advertised.listeners": f"PLAINTEXT://localhost:{port}"}
    with Broker(listen=f"127.0.0.1:{port}", config=config) as other:
        Admin(other).create_topic("orders")
        with Broker(listen=f"[::1]:{port}", config=config):
            admin = Admin(f"localhost:{port}", config={"default.api.timeout.ms": 3000, "request.timeout.ms": 3000})
            admin.create_topic("orders")
        with pytest.raises(HeadwaterError):
            admin.delete_topics("orders")
        assert other.topics == ["orders"]
    with Broker(listen=f"localhost:{port}"), admin:
        until(lambda: admin.list_topics() == [], "the client does not follow a change at its own address")


def test_nor_does_it_move_through_another_port_of_its_bootstrap_servers() -> None:
    first = free_port()
    second = free_port()
    # A client tries its bootstrap servers in random order, so the other broker must start later.
    with Broker(listen=f"[::1]:{first}"):
        quick = {"default.api.timeout.ms": 3000, "request.timeout.ms": 3000}
        admin = Admin(f"localhost:{first},localhost:{second}", config=quick)
        admin.create_topic("orders")
    with Broker(listen=f"127.0.0.1:{second}") as other:
        Admin(other).create_topic("orders")
        with admin, pytest.raises(HeadwaterError):
            admin.delete_topics("orders")
        assert other.topics == ["orders"]
