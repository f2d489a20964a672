"""The certificates and passwords of `Broker(secure=True)` and `Cluster(secure=True)`."""

from __future__ import annotations

import socket
from pathlib import Path

from headwater._headwater import prepare_secrets, write_client_file
from headwater.errors import MisuseError

_ADMIN = "admin"
_NODE = "headwater-node"
_MECHANISM = "SCRAM-SHA-512"


class Secrets:
    """Creates or reuses the certificate authority and passwords in a directory; issues a certificate for `host`."""

    def __init__(self, directory: Path, host: str) -> None:
        self._directory = Path(directory).absolute()
        self.key_file = self._directory / "node" / "node.pem"
        hosts = [name for name in (host.strip("[]"), socket.gethostname()) if name and name.isascii()]
        self._admin_password, self._node_password = prepare_secrets(self._directory, hosts)

    def broker_settings(self, address: str, node_listener: str = "SASL_SSL") -> dict[str, str]:
        """Returns the settings of a broker, which logs in at the listener `node_listener` of other nodes."""
        login = f'ScramLoginModule required username="{_NODE}" password="{self._node_password}";'
        return {
            "listeners": f"SASL_SSL://{address}",
            "ssl.keystore.location": str(self.key_file),
            "ssl.truststore.location": str(self._directory / "ca.pem"),
            "sasl.enabled.mechanisms": f"{_MECHANISM},SCRAM-SHA-256,PLAIN",
            f"listener.name.{node_listener.lower()}.{_MECHANISM.lower()}.sasl.jaas.config": login,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:{_ADMIN};User:{_NODE}",
            "headwater.initial.users": f"{_ADMIN}:{self._admin_password}",
        }

    def client_config_file(self, servers: str) -> str:
        """Writes the administrator's `client.properties`, and returns its path."""
        return str(write_client_file(self._directory, servers))

    def login(self, user: str | None, password: str | None) -> dict[str, str]:
        if (user is None) != (password is None):
            raise MisuseError("client_settings expects a user and a password, or neither for the administrator")
        return {
            "security_protocol": "SASL_SSL",
            "ssl_cafile": str(self._directory / "ca.pem"),
            "sasl_mechanism": _MECHANISM,
            "sasl_plain_username": _ADMIN if user is None else user,
            "sasl_plain_password": self._admin_password if password is None else password,
        }


def client_settings(secrets: Secrets | None, user: str | None, password: str | None) -> dict[str, str]:
    """Returns the settings of a client for a broker that may be secured."""
    if secrets is not None:
        return secrets.login(user, password)
    if user is not None or password is not None:
        raise MisuseError("this broker has no users", hint="create it with secure=True")
    return {}
