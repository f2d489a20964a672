"""What `KafkaProducer`, `KafkaConsumer` and `KafkaAdminClient` share: settings and connecting."""

from __future__ import annotations

import re
import selectors
import socket
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, NoReturn

from headwater._headwater import Admin, Broker, __version__
from headwater.errors import HeadwaterError
from headwater.kafka import errors
from headwater.kafka.serializer import is_function
from headwater.kafka.structs import as_text

if TYPE_CHECKING:
    from typing_extensions import Self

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

# Rejected rather than ignored, like the security arguments, so that callers never rely on a missing feature.
_UNSUPPORTED = {
    "proxy_url": "proxies",
    "socks5_proxy": "proxies",
    "kafka_client": "custom network clients",
    "metric_reporters": "metric reporters",
}

# kafka-python accepts any object for these settings and converts it to a string.
_TEXTS = frozenset({"client_id", "client_rack", "group_instance_id", "transactional_id"})
_INT_MAX = 2**31 - 1


class Client:
    """Base class of the clients: accepts kafka-python's settings and delegates to Headwater's client."""

    DEFAULT_CONFIG: dict[str, Any]
    config: dict[str, Any]
    _admin: Admin

    def _configure(self, given: Mapping[str, Any]) -> None:
        """Sets `config` to the defaults, overridden by the given arguments; rejects unknown and unsupported ones."""
        if unknown := set(given) - set(self.DEFAULT_CONFIG):
            raise errors.KafkaConfigurationError(f"Unrecognized configs: {unknown}")
        self.config = {**self.DEFAULT_CONFIG, **given}
        for name, default in self.DEFAULT_CONFIG.items():
            is_about_security = name.startswith(("security_", "ssl_", "sasl_"))
            what = "encrypted or authenticated connections" if is_about_security else _UNSUPPORTED.get(name)
            if what is not None and self.config[name] != default:
                raise errors.KafkaConfigurationError(
                    f"{name}={self.config[name]!r}: headwater.kafka does not support {what} yet; "
                    f"leave {name} at {default!r}"
                )

    def _connect(self, target: Broker | str) -> None:
        """Creates the admin client, and waits up to `bootstrap_timeout_ms` until a broker responds."""
        settings = native_settings(self.config)
        limit_ms = max(1, int(min(self.config["bootstrap_timeout_ms"], _INT_MAX)))
        self._admin = errors.translating(
            Admin, target, **settings, default_api_timeout_ms=settings["request_timeout_ms"]
        )
        try:
            Admin(target, **settings, default_api_timeout_ms=limit_ms).describe_cluster()
        except HeadwaterError as error:
            where = target if isinstance(target, str) else "the broker of this process"
            raise errors.KafkaTimeoutError(f"no broker answered at {where} within {limit_ms} ms: {error}") from error

    def close(self) -> None:
        """Closes all connections."""
        self._admin.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exc_type: Any, exc_val: Any, exc_tb: Any) -> None:
        self.close()


class RecordClient(Client):
    """What the producer and the consumer have in common."""

    _closed = False

    def _close_serializers(self) -> None:
        for name, by in self.config.items():
            if name.endswith("serializer") and not is_function(by) and hasattr(by, "close"):
                by.close()

    def bootstrap_connected(self) -> bool:
        """Whether the client has reached the cluster and is not closed."""
        return not self._closed

    def metrics(self, raw: bool = False) -> dict[str, dict[str, float]] | None:
        """Returns counts by metric group; None with `metrics_enabled=False`.

        There are far fewer than in kafka-python, and `raw` is not supported.
        """
        if raw:
            not_in_headwater("metrics(raw=True)")
        if not self.config["metrics_enabled"]:
            return None
        counts = self._count()
        return {**counts, "kafka-metrics-count": {"count": float(sum(map(len, counts.values())))}}

    def _count(self) -> dict[str, dict[str, float]]:
        raise NotImplementedError


def native_settings(config: Mapping[str, Any], names: Iterable[str] = ()) -> dict[str, Any]:
    """Returns the common settings, and those in `names`, for Headwater's client; None leaves its default."""
    chosen = {name: config[name] for name in ("client_id", *_PASSED_ON, *names)}
    settings = {name: as_text(value) if name in _TEXTS else _whole(value) for name, value in chosen.items()}
    return {name: value for name, value in settings.items() if value is not None}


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
    # kafka-python accepts a protocol before the host.
    host = server.rpartition("://")[2]
    if host.count(":") > 1 and not host.startswith("["):
        host = f"[{host}]"
    return host if re.search(r":\d+$", host) else f"{host}:9092"


def check_topic_name(topic: object) -> None:
    """Rejects names that no broker accepts, with a `TypeError` or a `ValueError`."""
    if not isinstance(topic, str):
        raise TypeError(f"a topic name must be a str, got {type(topic).__name__}")
    if topic in (".", "..") or not re.fullmatch(r"[a-zA-Z0-9._-]{1,249}", topic):
        allowed = "1 to 249 letters, digits, '.', '_' or '-', and must not be '.' or '..'"
        raise ValueError(f"a topic name must consist of {allowed}, got {topic!r}")


def not_in_headwater(what: str, instead: str = "") -> NoReturn:
    """Raises `NotInHeadwaterError` for a feature of kafka-python, with `instead` as the suggested alternative."""
    raise errors.NotInHeadwaterError(f"headwater.kafka does not support {what}{f'; {instead}' if instead else ''}")
