"""Connect with TLS, and see the errors for wrong settings.

Headwater's broker has no TLS yet, so a small proxy stands in for a secured
cluster. Its certificate is made by the program `openssl`. For logins and
hosted services, see docs/guides/secured-clusters.md.

Prints:

    b'hello'
    cannot connect to ...: its certificate is not signed by a CA ...
"""

import contextlib
import select
import socket
import socketserver
import ssl
import subprocess
import tempfile
import threading
from pathlib import Path

import headwater


def use_cluster(address: str, ca: Path) -> None:
    tls = {"security_protocol": "SSL", "ssl_cafile": ca}
    with headwater.Producer(address, **tls) as producer:
        producer.produce("greetings", "hello")
    print(headwater.Topic("greetings", address, config=tls).head(1)[0].value)

    try:
        headwater.Admin(address, security_protocol="SSL").list_topics()
    except headwater.AuthenticationError as error:
        print(error)


class Proxy(socketserver.BaseRequestHandler):
    """Decrypts one connection and passes it to the broker."""

    def handle(self) -> None:
        with (
            contextlib.suppress(OSError),
            context.wrap_socket(self.request, server_side=True) as outer,
            socket.create_connection(("127.0.0.1", broker_port)) as inner,
        ):
            while True:
                source = select.select([outer, inner], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                (inner if source is outer else outer).sendall(data)


with (
    tempfile.TemporaryDirectory() as folder,
    socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as proxy,
):
    command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem"
    names = "-subj /CN=example -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(
        f"{command} {names}".split(), cwd=folder, check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(Path(folder, "ca.pem"), Path(folder, "key.pem"))

    address = f"127.0.0.1:{proxy.server_address[1]}"
    with headwater.Broker(
        config={"advertised.listeners": f"PLAINTEXT://{address}"}
    ) as broker:
        broker_port = int(broker.bootstrap_servers.rpartition(":")[2])
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        use_cluster(address, Path(folder, "ca.pem"))
        proxy.shutdown()
