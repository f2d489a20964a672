"""A Kerberos realm in a folder, with MIT's KDC on 127.0.0.1, and one node of Apache Kafka that requires its tickets."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.apache_kafka import single_node
from support.server import free_port
from support.waiting import until

REALM = "HEADWATER.TEST"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
SESSION_SECONDS = 2
_PATH = f"{os.environ['PATH']}{os.pathsep}/usr/sbin"


class Realm:
    """`variables` make a process use it. Nothing in it is looked up in DNS."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        # `free_port` holds the UDP port, where a client would wait for an answer while the KDC is down.
        self._reservation = socket.socket()
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reservation.bind(("127.0.0.1", 0))
        self.port = self._reservation.getsockname()[1]
        self.config = folder / "krb5.conf"
        self.config.write_text(f"""
[libdefaults]
default_realm = {REALM}
dns_canonicalize_hostname = false
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
qualify_shortname = ""
rdns = false
# Otherwise the library corrects a wrong clock.
kdc_timesync = 0
udp_preference_limit = 1

[realms]
{REALM} = {{
  kdc = 127.0.0.1:{self.port}
  master_kdc = 127.0.0.1:{self.port}
  kdc_listen = ""
  kdc_tcp_listen = 127.0.0.1:{self.port}
  database_name = {folder}/principals
  key_stash_file = {folder}/stash
  max_renewable_life = 1d
}}

[logging]
default = FILE:{folder}/kdc.log
""")
        self.variables = {
            "KRB5_CONFIG": str(self.config),
            "KRB5_KDC_PROFILE": str(self.config),
            "KRB5_CLIENT_KTNAME": str(folder / "no.keytab"),
            "KRB5CCNAME": f"FILE:{folder}/no.cache",
        }
        self.run("kdb5_util", "create", "-s", "-P", "hunter2")

    def _command(self, program: str, *arguments: object) -> list[str]:
        return [shutil.which(program, path=_PATH) or program, *map(str, arguments)]

    def run(self, program: str, *arguments: object) -> None:
        command = self._command(program, *arguments)
        done = subprocess.run(command, env=os.environ | self.variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    def add(self, principal: str, ticket_seconds: int = 36_000) -> Path:
        """Creates a principal, and returns its keytab."""
        keytab = self.folder / f"{principal.replace('/', '-')}.keytab"
        self.run(
            "kadmin.local", "addprinc", "-randkey", "+requires_preauth", "-maxlife", f"{ticket_seconds}s", principal
        )
        self.run("kadmin.local", "ktadd", "-k", keytab, principal)
        return keytab

    def kinit(self, principal: str, cache: Path, *options: str) -> None:
        self.run("kinit", "-k", "-t", self.folder / f"{principal}.keytab", "-c", cache, *options, principal)

    def tickets_of(self, principal: str, request: str = "AS_REQ") -> int:
        """Returns how many ticket-granting tickets the KDC has issued; with `TGS_REQ`, how many it has renewed."""
        # The log has each line twice.
        lines = set((self.folder / "kdc.log").read_text().splitlines())
        return sum(request in line and "ISSUE" in line and f"{principal}@{REALM} for krbtgt" in line for line in lines)

    def start(self) -> None:
        self._kdc = subprocess.Popen(
            self._command("krb5kdc", "-n"), env=os.environ | self.variables, stderr=subprocess.DEVNULL
        )
        until(self._is_listening)

    def _is_listening(self) -> bool:
        assert self._kdc.poll() is None, (self.folder / "kdc.log").read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def stop(self) -> None:
        self._kdc.kill()
        self._kdc.wait()

    def close(self) -> None:
        self.stop()
        self._reservation.close()

    @contextmanager
    def outage(self) -> Iterator[None]:
        self.stop()
        try:
            yield
        finally:
            self.start()


@contextmanager
def kerberized_kafka(data: Path, realm: Realm) -> Iterator[tuple[str, str]]:
    """Yields the address of a listener with GSSAPI, whose sessions last `SESSION_SECONDS`, and of an open one."""
    first_port = free_port(3)
    secured, plain, controller = (f"127.0.0.1:{first_port + index}" for index in range(3))
    advertised = f"localhost:{first_port}"
    login = f'useKeyTab=true storeKey=true keyTab="{realm.add("kafka/localhost")}" principal="kafka/localhost@{REALM}"'
    settings = {
        "controller.quorum.voters": f"1@{controller}",
        "listeners": f"SASL://{secured},PLAIN://{plain},CONTROLLER://{controller}",
        "advertised.listeners": f"SASL://{advertised},PLAIN://{plain}",
        "listener.security.protocol.map": "SASL:SASL_PLAINTEXT,PLAIN:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAIN",
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "connections.max.reauth.ms": SESSION_SECONDS * 1000,
        "sasl.enabled.mechanisms": "GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "listener.name.sasl.gssapi.sasl.jaas.config": f"{MODULE} {login};",
    }
    with single_node(data, settings, java_options=[f"-Djava.security.krb5.conf={realm.config}"]):
        yield advertised, plain
