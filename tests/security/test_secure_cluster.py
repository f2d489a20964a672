"""Three servers with the files of `headwater secure init`."""

from __future__ import annotations

import json
import shutil
import socket
import ssl
import stat
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import headwater
import pytest
from support import server as servers
from support.certificates import AUTHORITY, issue
from support.cluster import all_at_once
from support.rest import Rest
from support.server import Server, free_port
from support.waiting import until
from support.wire import Connection


class Secured:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets = folder / "security"
        self.admin_file = str(self.secrets / "client.properties")
        self.described: list[dict[str, str]] = []
        self.nodes: list[Server] = []

    def create_nodes(self, action: str, count: int) -> None:
        hosts = ",".join(f"localhost:{free_port()}:{free_port()}" for _ in range(count))
        created = servers.headwater_json("secure", action, "--hosts", hosts, "--dir", str(self.secrets))
        for node in created["nodes"]:
            # As on another machine, the node has nothing but its folder.
            home = shutil.copytree(Path(node["config"]).parent, self.folder / f"home-{len(self.nodes)}")
            self.nodes.append(Server(home / "data", config_file=home / "server.properties"))
            self.described.append(node)
        all_at_once(node.start for node in self.nodes[-count:])

    def run(self, command: str, stdin: str = "") -> bytes:
        file = [] if "-F" in command else ["-F", self.admin_file]
        return servers.headwater(*command.split(), *file, stdin=stdin).stdout

    def status(self) -> subprocess.CompletedProcess[bytes]:
        return servers.headwater("cluster", "status", "-F", self.admin_file, check=False)

    def until_healthy(self) -> None:
        until(lambda: self.status().returncode == 0, "the cluster is healthy")

    def certificate(self, index: int) -> bytes | None:
        host, _, port = self.described[index]["address"].partition(":")
        context = ssl.create_default_context(cafile=self.secrets / "ca.pem")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        with context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as stream:
            return stream.getpeercert(binary_form=True)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    cluster = Secured(tmp_path_factory.mktemp("secure"))
    try:
        cluster.create_nodes("init", 3)
        cluster.until_healthy()
        yield cluster
    finally:
        all_at_once(node.kill for node in cluster.nodes)


@pytest.mark.long
def test_only_the_owner_reads_the_files_and_init_replaces_none(cluster: Secured) -> None:
    modes = {stat.S_IMODE(path.stat().st_mode) for path in [cluster.secrets, *cluster.secrets.rglob("*")]}
    assert modes == {0o600, 0o700}
    assert stat.S_IMODE(cluster.nodes[0].data.stat().st_mode) == 0o700
    key = (cluster.secrets / "ca-key.pem").read_text()
    assert servers.headwater("secure", "init", "--dir", str(cluster.secrets), check=False).returncode == 1
    assert (cluster.secrets / "ca-key.pem").read_text() == key


@pytest.mark.long
def test_a_user_does_what_acls_allow_while_a_node_is_down(cluster: Secured) -> None:
    alice = cluster.folder / "alice.properties"
    cluster.run("topic create flights --partitions 3")
    cluster.run(f"user create alice --password-stdin --client-file {alice}", stdin="alice-secret")
    cluster.run("acl allow alice read write topic flights")
    cluster.nodes[0].kill()
    cluster.run(f"produce flights -F {alice}", stdin="a\nb\nc\n")
    assert sorted(cluster.run(f"consume flights -n 3 -F {alice}").split()) == [b"a", b"b", b"c"]
    denied = servers.headwater("topic", "delete", "flights", "-F", str(alice), check=False)
    assert b"AUTHORIZATION_FAILED" in denied.stderr

    fields = ["access denied", "User:alice", "127.0.0.1", "Delete", "Topic:flights"]
    until(
        lambda: any(all(f in line for f in fields) for node in cluster.nodes for line in list(node.log)), "a log line"
    )
    cluster.nodes[0].start()
    cluster.until_healthy()
    admin_password = Path(cluster.admin_file).read_text().split('password="')[1].split('"')[0]
    for node in cluster.nodes:
        stored = b"".join(path.read_bytes() for path in node.data.parent.rglob("*") if path.is_file())
        shown = node.log_text().encode() + stored
        assert not any(password.encode() in shown for password in ("alice-secret", admin_password))


@pytest.mark.long
def test_status_reports_what_it_may_not_check(cluster: Secured) -> None:
    file = cluster.folder / "monitor.properties"
    assert cluster.run(f"user create monitor --client-file {file}") == b"", "the password is only in the file"
    cluster.run("topic create monitored")

    def status(*options: str) -> subprocess.CompletedProcess[bytes]:
        return servers.headwater("cluster", "status", *options, check=False)

    for missing, words in [("describe cluster", "describe topic * cluster"), ("describe-configs", "all topic *")]:
        until(lambda missing=missing: f"permission `{missing}" in status("-F", str(file)).stdout.decode(), missing)
        until(lambda: status("-F", str(file)).stdout.startswith(b"unknown: "), "nothing has failed")
        assert status("-F", str(file)).returncode == 1
        cluster.run(f"acl allow monitor {words}")
    until(lambda: status("-F", str(file)).returncode == 0, "the monitor sees a healthy cluster")
    without_file = status("-b", cluster.described[0]["address"])
    assert (without_file.returncode, b"-F client.properties" in without_file.stderr) == (1, True)


def test_settings_show_no_secrets(cluster: Secured) -> None:
    with headwater.Admin(cluster.described[0]["address"], config_file=cluster.admin_file) as admin:
        node = admin.describe_cluster().nodes[0].id
    shown = cluster.run(f"config describe --broker {node} --json")
    assert b"headwater.initial.users" in shown
    assert b"SCRAM-SHA-512$" not in shown


def test_the_port_of_the_nodes_needs_their_certificate(cluster: Secured) -> None:
    address = cluster.described[1]["node_address"]
    tls = {"security_protocol": "SSL", "ssl_cafile": cluster.secrets / "ca.pem"}
    with (
        pytest.raises(headwater.errors.AuthenticationError, match="client certificate"),
        headwater.Admin(address, **tls) as admin,
    ):
        admin.list_topics()
    with headwater.Admin(address, ssl_keystore_location=cluster.secrets / "node-2" / "node.pem", **tls) as admin:
        assert "admin" in admin.describe_scram_credentials()


def test_the_port_of_the_clients_accepts_no_node(cluster: Secured) -> None:
    """Not even the administrator can start a node there."""
    password = Path(cluster.admin_file).read_text().split('password="')[1].split('"')[0]
    settings = [
        f"listeners=SASL_SSL://localhost:{free_port()}",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        f'sasl.jaas.config=ScramLoginModule required username="admin" password="{password}";',
        f"ssl.keystore.location={cluster.secrets}/node-1/node.pem",
        f"ssl.truststore.location={cluster.secrets}/ca.pem",
    ]
    command = [
        *servers.HEADWATER,
        "start",
        "--data",
        str(cluster.folder / "rogue"),
        "--join",
        cluster.described[0]["address"],
    ]
    with subprocess.Popen(
        [*command, *(f"-c{entry}" for entry in settings)], stderr=subprocess.PIPE, text=True
    ) as rogue:
        try:
            assert any("only for clients" in line for line in rogue.stderr)
        finally:
            rogue.kill()


@pytest.mark.long
def test_certificates_are_reloaded_and_a_broken_file_is_reported(cluster: Secured) -> None:
    before = cluster.certificate(2)
    file = cluster.nodes[2].data.parent / "node.pem"
    file.write_text("half a file")
    until(lambda: b"keeps its previous certificates" in cluster.status().stdout, "the problem is reported")
    assert cluster.certificate(2) == before
    servers.headwater("secure", "renew", "--dir", str(cluster.secrets))
    shutil.copy(cluster.secrets / "node-3" / "node.pem", file)
    until(lambda: cluster.certificate(2) != before, "the new certificate is used")
    cluster.until_healthy()


@pytest.mark.long
def test_a_leaked_key_is_replaced_without_downtime(cluster: Secured) -> None:
    leaked = ssl.create_default_context(cafile=cluster.secrets / "ca.pem")
    leaked.load_cert_chain(cluster.nodes[0].data.parent / "node.pem")

    def works(connection: Connection) -> bool:
        # After a failed write, `ssl` can raise the same error for other connections of that thread.
        with ThreadPoolExecutor(1) as thread:
            response = thread.submit(connection.call, "DescribeUserScramCredentials", 0)
        try:
            return bool(response.result()["results"])
        except OSError:
            return False

    def connect() -> list[Connection]:
        return [stack.enter_context(Connection(node["node_address"], tls=leaked)) for node in cluster.described]

    with ExitStack() as stack:
        opened = connect()
        assert all(map(works, opened))
        producer = stack.enter_context(
            headwater.Producer(cluster.described[0]["address"], config_file=cluster.admin_file)
        )
        for action in ("renew", "revoke"):
            servers.headwater("secure", action, "--dir", str(cluster.secrets))
        for number, node in enumerate(cluster.nodes, 1):
            for name in ("node.pem", "ca.pem"):
                shutil.copy(cluster.secrets / f"node-{number}" / name, node.data.parent)

        def is_revoked() -> bool:
            producer.produce("rotation", "still works")
            producer.flush()
            return not any(map(works, opened))

        until(is_revoked, cluster.nodes[0].log_text)
        assert not any(map(works, connect()))
    until(lambda: "certificate is revoked" in "".join(list(cluster.nodes[0].log)), "the audit entry")
    cluster.until_healthy()


@pytest.mark.long
def test_every_node_serves_the_subjects_of_a_user_until_it_is_deleted(cluster: Secured) -> None:
    cluster.run("user create erin --password-stdin", stdin="erin-secret")
    cluster.run("acl allow erin write topic erin --prefixed")
    login = {"auth": ("erin", "erin-secret"), "verify": str(cluster.secrets / "ca.pem")}
    callers = [Rest(node.http_url, **login) for node in cluster.nodes]
    until(lambda: all(rest.send("GET", "/subjects/erin/versions").status_code == 404 for rest in callers), "the ACL")
    for number, (rest, kind) in enumerate(zip(callers, ["int", "long", "double"], strict=True), 1):
        assert rest.call("POST", "/subjects/erin-value/versions", {"schema": f'"{kind}"'})["id"] == number
    cluster.run("user delete erin")
    until(lambda: all(rest.send("GET", "/subjects").status_code == 401 for rest in callers), "the deletion")


def test_recover_does_not_mistake_secured_nodes_for_lost_ones(cluster: Secured) -> None:
    node = cluster.nodes[1]
    node.stop()
    recover = ["cluster", "recover", "--data", str(node.data), "--yes"]
    assert b"may be running" in servers.headwater(*recover, check=False).stderr
    assert b"is not lost" in servers.headwater(*recover, "--config-file", str(node.config_file), check=False).stderr
    node.start()


def test_an_added_node_joins_without_a_change_on_the_others(cluster: Secured) -> None:
    cluster.create_nodes("add", 1)
    cluster.until_healthy()
    assert len(json.loads(cluster.run("cluster status --json"))["nodes"]) == 4


def test_a_certificate_that_expires_soon_causes_a_warning(tmp_path: Path) -> None:
    issue(tmp_path, "node", AUTHORITY, by="node", days=20)
    settings = [f"listeners=SSL://127.0.0.1:{free_port()}", f"ssl.keystore.location={tmp_path}/node.pem"]
    with Server(tmp_path / "data", *settings) as server:
        until(lambda: "`CN=node` of the listener SSL expires on" in "".join(list(server.log)), "the warning")
