"""Certificates that are replaced rightly and wrongly."""

from __future__ import annotations

import json
import shutil
import ssl
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from cryptography import x509
from support.certificates import ADDRESS, AUTHORITY, CLIENT_ONLY, issue, join
from support.cluster import all_at_once
from support.rest import Rest, console
from support.server import Server, free_port
from support.server import headwater as command
from support.waiting import until

ELSEWHERE = x509.SubjectAlternativeName([x509.DNSName("elsewhere.example")])
SERVER_ONLY = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
DEFECTS = {
    "elsewhere": "not valid for `127.0.0.1`",
    "stranger": "not signed by a CA",
    "server-only": "`clientAuth`",
    "client-only": "`serverAuth`",
    "expired": "expired on",
    "early": "not valid before",
    "mismatch": "no certificate belongs to the private key",
}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    for name in ("ca", "next"):
        issue(folder, name, AUTHORITY, by=name)
    issue(folder, "node", ADDRESS)
    for suffix in ("pem", "crt"):
        join(folder, f"same-subject.{suffix}", f"node.{suffix}")
    for name in ("node", "renewed", "unprivileged"):
        issue(folder, name, ADDRESS)
    issue(folder, "elsewhere", ELSEWHERE)
    issue(folder, "stranger", ADDRESS, by="next")
    issue(folder, "server-only", ADDRESS, SERVER_ONLY)
    issue(folder, "client-only", ADDRESS, CLIENT_ONLY)
    issue(folder, "expired", ADDRESS, days=-1)
    issue(folder, "early", ADDRESS, starts_in=1)
    issue(folder, "intermediate", AUTHORITY)
    for name in ("chained", "unchained"):
        issue(folder, name, ADDRESS, by="intermediate")
    join(folder, "chained.pem", "chained.pem", "intermediate.crt")
    join(folder, "mismatch.pem", "node.key", "renewed.crt")
    join(folder, "both.crt", "ca.crt", "next.crt")
    return folder


def served(address: str) -> str:
    return ssl.get_server_certificate(("127.0.0.1", int(address.rpartition(":")[2])))


class Node(Server):
    def __init__(self, folder: Path, files: Path, address: str, nodes: list[str], protocol: str = "SSL") -> None:
        self.folder = folder
        self.files = files
        self.clients = f"127.0.0.1:{free_port()}"
        self.node_port = int(address.rpartition(":")[2])
        folder.mkdir()
        self.install(key="node", trust="ca")
        super().__init__(
            folder / "data",
            f"listeners=CLIENTS://{self.clients},NODES://{address}",
            f"listener.security.protocol.map=CLIENTS:SASL_SSL,NODES:{protocol}",
            f"listener.name.nodes.ssl.client.auth={'required' if protocol == 'SSL' else 'none'}",
            "inter.broker.listener.name=NODES",
            "sasl.enabled.mechanisms=PLAIN",
            'sasl.jaas.config=PlainLoginModule required username="admin" password="x" user_admin="x";',
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:admin;User:CN=node;User:CN=renewed;User:CN=stranger",
            f"ssl.keystore.location={folder}/key",
            f"ssl.truststore.location={folder}/trust",
            join=",".join(nodes),
        )

    def install(self, **stores: str) -> None:
        for store, name in stores.items():
            shutil.copy(self.files / f"{name}.{'pem' if store == 'key' else 'crt'}", self.folder / "new")
            (self.folder / "new").rename(self.folder / store)

    @property
    def rest(self) -> Rest:
        return Rest(self.http_url, auth=("admin", "x"), verify=str(self.files / "both.crt"))

    def problems(self) -> str:
        return "".join(problem for node in self.rest.get("cluster")["nodes"] for problem in node["problems"])

    def until_rejected(self, reason: str) -> None:
        until(lambda: reason in self.problems(), self.log_text)
        assert 'headwater_certificate_rejected{listener="NODES"} 1' in self.rest.send("GET", "/metrics").text

    def connections_to(self, other: Node) -> set[tuple[int, int]]:
        """Returns the local port and the socket of each open connection to another node.

        The port alone does not identify a connection, because a new one can get the port of a closed one.
        """
        connections = psutil.Process(self.process.pid).net_connections()
        outgoing = [one for one in connections if one.raddr and one.raddr.port == other.node_port]
        return {(one.laddr.port, self.socket_id(one.fd)) for one in outgoing}

    def socket_id(self, descriptor: int) -> int:
        """Returns the inode of a socket, or its descriptor if it has just closed or the system has no `/proc`."""
        try:
            return Path(f"/proc/{self.process.pid}/fd/{descriptor}").stat().st_ino
        except FileNotFoundError:
            return descriptor

    def uses(self, name: str) -> bool:
        return served(self.clients) == served(self.http_url) == (self.files / f"{name}.crt").read_text()


@contextmanager
def running(folder: Path, files: Path, count: int, protocol: str = "SSL") -> Iterator[list[Node]]:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(count)]
    nodes = [Node(folder / str(index), files, one, addresses, protocol) for index, one in enumerate(addresses)]
    try:
        all_at_once(node.start for node in nodes)
        yield nodes
    finally:
        all_at_once(node.kill for node in nodes)


# A node looks at its files every two seconds.
@pytest.mark.long
@pytest.mark.parametrize("defects", [["expired"], pytest.param(DEFECTS, marks=pytest.mark.slow)], ids=["one", "all"])
def test_a_node_keeps_its_files_until_new_ones_work(tmp_path: Path, files: Path, defects: Iterable[str]) -> None:
    with running(tmp_path, files, 1) as [node]:
        # Before the first HTTP login, which must not read the file either.
        node.install(trust="next")
        node.until_rejected("not signed by a CA")
        node.install(key="stranger")
        node.until_rejected("from another CA")
        for name in defects:
            node.install(key=name, trust="ca")
            node.until_rejected(DEFECTS[name])
            assert node.uses("node")
        assert "keeps its previous certificates" in json.dumps(node.rest.get("doctor", observe=0)["findings"])
        node.install(key="renewed")
        until(lambda: node.uses("renewed") and not node.problems(), node.log_text)


@pytest.mark.parametrize("name", DEFECTS)
def test_a_node_of_a_cluster_does_not_start_with_a_defect(tmp_path: Path, files: Path, name: str) -> None:
    address = f"127.0.0.1:{free_port()}"
    node = Node(tmp_path / "node", files, address, [address])
    node.install(key=name)
    done = command(
        "start", "--data", str(node.data), "--join", address, *(f"-c{one}" for one in node.config), check=False
    )
    assert (done.returncode != 0, DEFECTS[name] in done.stderr.decode()) == (True, True), done.stderr


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["SSL", pytest.param("SASL_SSL", marks=pytest.mark.slow)])
def test_the_authority_changes_only_when_the_other_nodes_are_ready(tmp_path: Path, files: Path, protocol: str) -> None:
    with running(tmp_path, files, 2, protocol) as [first, second]:
        if protocol == "SSL":
            first.install(key="unprivileged")
            first.until_rejected("may not act as a node")
        first.install(trust="both", key="stranger")
        first.until_rejected("would not trust this node")
        assert first.uses("node")
        second.install(trust="both")
        until(lambda: first.uses("stranger"), first.log_text)
        first.install(trust="next")
        first.until_rejected("with the new files")
        distrusted = first.connections_to(second)
        second.install(key="stranger", trust="next")
        until(lambda: second.uses("stranger") and not first.problems(), first.log_text)
        until(lambda: not distrusted & first.connections_to(second), first.log_text)
        second.stop()
        second.start()
        until(lambda: first.rest.get("cluster")["verdict"] == "healthy", first.log_text)


@pytest.mark.long
def test_connections_between_nodes_continue_unless_the_principal_changes(tmp_path: Path, files: Path) -> None:
    with running(tmp_path, files, 2) as [first, second]:

        def connections() -> set[tuple[int, int]]:
            return first.connections_to(second) | second.connections_to(first)

        def renew(key: str) -> None:
            first.install(key=key)
            second.install(key=key)
            until(lambda: first.uses(key) and second.uses(key), first.log_text)

        before = connections()
        renew("same-subject")
        # The second reload starts after the first one has checked the connections.
        renew("node")
        assert before & connections()
        renew("renewed")
        until(lambda: not before & connections(), first.log_text)
        until(lambda: first.rest.get("cluster")["verdict"] == "healthy", first.log_text)


@pytest.mark.long
@pytest.mark.parametrize(
    "steps",
    [
        {"stranger": "node"},
        pytest.param(
            {"elsewhere": "node", "stranger": "node", "chained": "chained", "unchained": "chained"},
            marks=pytest.mark.slow,
        ),
    ],
    ids=["one", "all"],
)
def test_a_console_keeps_its_certificate(tmp_path: Path, files: Path, steps: dict[str, str]) -> None:
    file = shutil.copy(files / "node.pem", tmp_path)
    with console("--certificate", file) as (url, _):
        for name, used in [*steps.items(), ("renewed", "renewed")]:
            shutil.copy(files / f"{name}.pem", file)
            # The first connection after this time waits for the reload.
            time.sleep(2.1)
            assert served(url) == (files / f"{used}.crt").read_text()
