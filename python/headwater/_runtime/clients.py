"""Creates the clients that jobs, pipelines and exporters use internally.

Exactly-once processing depends on settings such as `acks`, `group.id` and `auto.offset.reset`. These clients therefore
take only the connection settings from the user's `client.properties`, which may belong to an application. `config=`
may also contain settings that only affect speed, and each client takes those that apply to it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from headwater._clients.types import ClusterLike
from headwater._headwater import Admin, Consumer, Producer, connection_settings
from headwater._runtime.hosted import EVENT_HUBS_REQUEST_BYTES_MAX, is_event_hubs
from headwater.errors import ConfigError

_PRODUCER_TUNING = ("batch_size", "compression_type", "linger_ms")
_CONSUMER_TUNING = ("client_rack", "fetch_max_wait_ms", "fetch_min_bytes", "max_partition_fetch_bytes")


class Clients:
    """A cluster and the user's settings. `connection` has those that every client and a scan accept."""

    def __init__(self, cluster: ClusterLike, config: Mapping[str, Any] | None) -> None:
        self.cluster = cluster
        given = _with_underscores(config or {})
        self._of_producers = {name: given[name] for name in _PRODUCER_TUNING if name in given}
        self._of_consumers = {name: given[name] for name in _CONSUMER_TUNING if name in given}
        tuning = _PRODUCER_TUNING + _CONSUMER_TUNING
        self.connection = {name: value for name, value in given.items() if name not in tuning}
        self.for_scans = self.connection | self._of_consumers
        self._is_checked = False

    def admin(self) -> Admin:
        try:
            admin = Admin(self.cluster, **self.connection)
        except ConfigError as error:
            tuning = ", ".join(_PRODUCER_TUNING + _CONSUMER_TUNING)
            hint = error.hint
            if error.kind in ("unknown_setting", "misspelled_setting"):
                suggestion = f"{hint} " if error.kind == "misspelled_setting" else ""
                hint = f"{suggestion}`config` takes connection settings, and {tuning}"
            error.arguments["config"] = None
            raise error.reworded(hint=hint) from None
        self._is_checked = True
        return admin

    def producer(self, **own: Any) -> Producer:
        settings = self._connection_only()
        # Only admin clients and consumers have this timeout.
        settings.pop("default_api_timeout_ms", None)
        if is_event_hubs(self.cluster):
            # It only has gzip, and not in every tier.
            own["compression_type"] = "none"
            own["max_request_size"] = self.request_bytes(own.get("max_request_size", EVENT_HUBS_REQUEST_BYTES_MAX))
        return Producer(self.cluster, **settings | own | self._of_producers)

    def request_bytes(self, wanted: int) -> int:
        """Returns the `max_request_size` of a producer that asks for `wanted`."""
        return min(wanted, EVENT_HUBS_REQUEST_BYTES_MAX) if is_event_hubs(self.cluster) else wanted

    def consumer(self, **own: Any) -> Consumer:
        """Returns a consumer of committed records."""
        return Consumer(self.cluster, **self._connection_only() | own | self._of_consumers)

    def _connection_only(self) -> dict[str, Any]:
        if not self._is_checked:
            # Check the settings with an admin client, which rejects those that producers and consumers must not get.
            self.admin().close()
        of_file = _with_underscores(dict(connection_settings(self.cluster, **self.connection)))
        # The empty path keeps the client from reading the whole file itself.
        return of_file | self.connection | {"config_file": ""}


def _with_underscores(settings: Mapping[str, Any]) -> dict[str, Any]:
    return {name.replace(".", "_"): value for name, value in settings.items()}
