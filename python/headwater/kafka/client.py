"""What `KafkaProducer`, `KafkaConsumer` and `KafkaAdminClient` share: settings and connecting."""

import os
import re
import selectors
import socket
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NoReturn, TypeAlias, TypeVar

from headwater._headwater import Admin, Broker, __version__
from headwater.errors import AuthenticationError
from headwater.kafka import errors
from headwater.kafka.serializer import is_function
from headwater.kafka.structs import as_text, expect_type

T = TypeVar("T")
Ignored: TypeAlias = object
"""An argument that kafka-python has and that has no effect here."""

# Settings that Headwater's client has under the same name.
_PASSED_ON: dict[str, Any] = {
    "request_timeout_ms": 30000,
    "connections_max_idle_ms": 9 * 60 * 1000,
    "reconnect_backoff_ms": 50,
    "reconnect_backoff_max_ms": 30000,
    "retry_backoff_ms": 100,
    "metadata_max_age_ms": 300000,
}

COMMON: dict[str, Any] = {
    **_PASSED_ON,
    "bootstrap_servers": "localhost",
    "client_id": f"headwater-kafka-{__version__}",
    "max_in_flight_requests_per_connection": 5,
    "receive_message_max_bytes": 100_000_000,
    "receive_buffer_bytes": None,
    "send_buffer_bytes": None,
    "socket_options": [(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)],
    "client_dns_lookup": "use_all_dns_ips",
    "security_protocol": "PLAINTEXT",
    "ssl_check_hostname": True,
    **dict.fromkeys(["ssl_context", "ssl_cafile", "ssl_certfile", "ssl_keyfile", "ssl_password", "ssl_crlfile"]),
    "api_version": None,
    "bootstrap_timeout_ms": 30000,
    "selector": selectors.DefaultSelector,
    "sasl_kerberos_service_name": "kafka",
    **dict.fromkeys(["sasl_mechanism", "sasl_plain_username", "sasl_plain_password", "sasl_oauth_token_provider"]),
    **dict.fromkeys(["sasl_kerberos_name", "sasl_kerberos_domain_name", "proxy_url", "socks5_proxy", "kafka_client"]),
    "metric_reporters": [],
    "metrics_num_samples": 2,
    "metrics_sample_window_ms": 30000,
}
"""Arguments of all three clients with their defaults.

Accepted without effect, because Headwater's client handles these things itself: api_version, selector, socket_options,
the buffer sizes, client_dns_lookup, receive_message_max_bytes, metrics_num_samples, metrics_sample_window_ms.
"""

# Rejected rather than ignored, so that callers never rely on a missing feature.
_UNSUPPORTED = {
    "ssl_context": "SSLContext objects (use ssl_cafile, ssl_certfile and ssl_keyfile)",
    "ssl_ciphers": "OpenSSL's cipher lists",
    **dict.fromkeys(["sasl_kerberos_name", "sasl_kerberos_domain_name", "sasl_kerberos_service_name"], "Kerberos"),
    "proxy_url": "proxies",
    "socks5_proxy": "proxies",
    "kafka_client": "custom network clients",
    "metric_reporters": "metric reporters",
}

# kafka-python accepts any object for these settings and converts it to a string.
_TEXTS = frozenset({"client_id", "client_rack", "group", "group_instance_id", "transactional_id"})
_INT_MAX = 2**31 - 1

GREENLET_POLL_SECONDS = 0.005
"""How long a greenlet sleeps between two polls that do not wait."""


class Client:
    """Base class of the clients: accepts kafka-python's settings and delegates to Headwater's client."""

    DEFAULT_CONFIG: dict[str, Any]

    def _configure(self, given: Mapping[str, Any]) -> None:
        """Sets `config` to the defaults, overridden by the given arguments; rejects unknown and unsupported ones."""
        if unknown := set(given) - set(self.DEFAULT_CONFIG):
            raise errors.KafkaConfigurationError(f"Unrecognized configs: {unknown}")
        self._pid = os.getpid()
        self.config: dict[str, Any] = {**self.DEFAULT_CONFIG, **given}
        for name, default in self.DEFAULT_CONFIG.items():
            if name in _UNSUPPORTED and self.config[name] != default:
                raise errors.KafkaConfigurationError(
                    f"{name}={self.config[name]!r}: headwater.kafka does not support {_UNSUPPORTED[name]} yet; "
                    f"leave {name} at {default!r}"
                )
        # Defaults are left out, so that they do not override a `client.properties` file in the environment.
        self._security = {
            name: _password(value) if name == "ssl_password" else value
            for name, value in given.items()
            if name == "security_protocol"
            or (name.startswith(("ssl_", "sasl_")) and value != self.DEFAULT_CONFIG[name])
        }

    def _create(self, client: Callable[..., T], names: Iterable[str] = (), **others: Any) -> T:
        """Creates one of Headwater's clients with the common settings, those in `names`, and `others`."""
        chosen = {name: self.config[name] for name in ("client_id", *_PASSED_ON, *names)} | self._security | others
        settings = {name: as_text(value) if name in _TEXTS else _whole(value) for name, value in chosen.items()}
        return errors.translating(client, bootstrap_target(self.config["bootstrap_servers"]), **settings)

    def _connect(self) -> None:
        """Creates the admin client, and waits up to `bootstrap_timeout_ms` until a broker responds."""
        self._admin = self._create(Admin, default_api_timeout_ms=self.config["request_timeout_ms"])
        first_contact = self._create(Admin, default_api_timeout_ms=float(max(1, self.config["bootstrap_timeout_ms"])))
        try:
            first_contact.describe_cluster()
        except errors.KafkaError as error:
            if isinstance(error.__cause__, AuthenticationError):
                raise
            problem = "no broker answered at {bootstrap_servers} within {bootstrap_timeout_ms} ms".format(**self.config)
            raise errors.KafkaTimeoutError(f"{problem}: {error.__cause__}") from error.__cause__

    def close(self) -> None:
        """Closes all connections."""
        if not self._is_inherited():
            self._admin.close()

    def _is_inherited(self) -> bool:
        """Whether this is the copy in a forked child. It has no connections, so there is nothing to close."""
        return self._pid != os.getpid()

    def __enter__(self: T) -> T:
        return self

    def __exit__(self, exc_type: Any, exc_val: Any, exc_tb: Any) -> None:
        self.close()


class RecordClient(Client):
    """What the producer and the consumer have in common."""

    _closed = False

    def close(self) -> None:
        """Closes all connections, and the serializers or deserializers."""
        super().close()
        for name, by in self.config.items():
            if name.endswith("serializer") and not is_function(by) and hasattr(by, "close"):
                by.close()

    def bootstrap_connected(self) -> bool:
        """Whether the client has reached the cluster and is not closed."""
        return not self._closed

    def metrics(self, raw: bool = False) -> dict[str, dict[str, float]] | None:
        """Returns a few of kafka-python's metrics, by group; None with `metrics_enabled=False`."""
        if raw:
            not_in_headwater("metrics(raw=True)")
        if not self.config["metrics_enabled"]:
            return None
        counts = self._count()
        return {**counts, "kafka-metrics-count": {"count": float(sum(map(len, counts.values())))}}

    def _count(self) -> dict[str, dict[str, float]]:
        raise NotImplementedError


def uses_greenlets() -> bool:
    """Whether gevent has patched the standard library. A wait in Headwater's client would stop all greenlets."""
    return getattr(time.sleep, "__module__", "").startswith("gevent")


def _password(value: Any) -> Any:
    # kafka-python passes it to `ssl`, which also accepts bytes and a function.
    value = value() if callable(value) else value
    return value.decode() if isinstance(value, bytes | bytearray) else value


def _whole(value: Any) -> Any:
    # kafka-python accepts floats and infinity for milliseconds and counts.
    return int(min(value, _INT_MAX)) if isinstance(value, float) else value


def seconds(timeout_ms: float | None) -> float | None:
    """Converts a timeout for Headwater's calls; None leaves their default."""
    return None if timeout_ms is None else max(0.0, min(timeout_ms, _INT_MAX)) / 1000


def bootstrap_target(bootstrap_servers: Any) -> Broker | str:
    """Returns a given `headwater.Broker`, or `"host:port,…"` for one or more addresses; the port defaults to 9092."""
    if isinstance(bootstrap_servers, list | tuple) and len(bootstrap_servers) == 1:
        bootstrap_servers = bootstrap_servers[0]
    if isinstance(bootstrap_servers, Broker):
        return bootstrap_servers
    servers = bootstrap_servers.split(",") if isinstance(bootstrap_servers, str) else bootstrap_servers
    if not isinstance(servers, list | tuple | set) or not all(isinstance(server, str) for server in servers):
        raise errors.KafkaConfigurationError(
            "bootstrap_servers expects 'host:port', a list of them, or a headwater.Broker, "
            f"got {type(bootstrap_servers).__name__}"
        )
    return ",".join(_with_port(server.strip()) for server in servers)


def _with_port(server: str) -> str:
    # kafka-python ignores any scheme. One that names TLS or SASL stays, so that the client checks it.
    scheme, _, host = server.rpartition("://")
    prefix = f"{scheme}://" if re.search("ssl|tls|sasl", scheme, re.IGNORECASE) else ""
    if host.count(":") > 1 and not host.startswith("["):
        host = f"[{host}]"
    port = "" if re.search(r":\d+$", host) else ":9092"
    return f"{prefix}{host}{port}"


def check_topic_name(topic: str) -> None:
    """Rejects names that no broker accepts, with a `TypeError` or a `ValueError`."""
    expect_type(str, "a str as the name of a topic", topic)
    if topic in (".", "..") or not re.fullmatch(r"[a-zA-Z0-9._-]{1,249}", topic):
        allowed = "1 to 249 letters, digits, '.', '_' or '-', and must not be '.' or '..'"
        raise ValueError(f"a topic name must consist of {allowed}, got {topic!r}")


def not_in_headwater(what: str, instead: str = "") -> NoReturn:
    """Raises `NotInHeadwaterError` for a feature of kafka-python, with `instead` as the suggested alternative."""
    raise errors.NotInHeadwaterError(f"headwater.kafka does not support {what}{f'; {instead}' if instead else ''}")
