"""Reads MQTT messages in a persistent session, and acknowledges them after the commit."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from headwater._arguments.durations import Duration
from headwater._process.extras import require
from headwater._runtime.waits import waiting
from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    BATCH_RECORDS_MAX,
    Batch,
    Context,
    Message,
    PipelineError,
    Source,
)
from headwater.errors import ConfigError

_PORTS = {"mqtt": 1883, "mqtts": 8883}
_POLL_SECONDS = 0.2
_REPLY_SECONDS_MAX = 30
_UNACKNOWLEDGED_MAX = BATCH_RECORDS_MAX
_NEVER_EXPIRES = 0xFFFFFFFF
# Bad user name or password, and not authorized.
_LOGIN_REJECTED = (0x86, 0x87)
_UNUSED_FILTER = "headwater/unused"


@dataclass(kw_only=True)
class MqttSource(Source):
    """Stores the messages of an MQTT 5 broker: at least once if they were published with QoS 1 or 2.

    The key of a record is the MQTT topic, and its value is the payload.

    Attributes:
        url: `mqtt://host:1883`, or `mqtts://host:8883` for TLS.
        filters: MQTT topic filters, such as `sensors/+/temperature`.
        topic: the topic to write.
        username: the user to log in as.
        password: the password of that user.
        ca_file: the certificates to trust; None trusts those of the system.
        client_id: names the session; None is `headwater-` and the name of the pipeline.
    """

    url: str = field(repr=False)
    filters: list[str]
    topic: str
    username: str | None = None
    password: str | None = field(default=None, repr=False)
    ca_file: str | None = None
    client_id: str | None = None
    interval: Duration = 0

    _repeats = False

    def identity(self) -> dict[str, Any]:
        return super().identity() | {"client_id": self.client_id}

    def check(self, context: Context) -> None:
        # Use an anonymous session, so that a running pipeline keeps its own.
        with closing(_Session(self, "", keep=False)) as session:
            session.subscribe(self.filters)

    def reset(self, context: Context) -> None:
        # Without a position, a session of this name belongs to a pipeline of another cluster.
        if context.position:
            _Session(self, self.client_id or f"headwater-{context.name}", keep=False).close()

    def read(self, context: Context) -> Generator[Batch, None, None]:
        with closing(_Session(self, self.client_id or f"headwater-{context.name}", keep=True)) as session:
            earlier = context.position.get("filters", [])
            if earlier and not session.is_resumed:
                context.warn("the MQTT broker has lost the session, so messages may be missing")
            elif session.is_resumed and not earlier:
                context.warn(
                    "the MQTT session already exists; if a pipeline of another cluster uses it, set `client_id`, or "
                    "each gets only a part of the messages"
                )
            for removed in set(earlier) - set(self.filters):
                session.client.unsubscribe(removed)
            session.subscribe(self.filters)
            yield Batch(position={"filters": self.filters})
            while True:
                received, caught_up = session.receive()
                yield Batch([Message(self.topic, each.payload, each.topic) for each in received], caught_up=caught_up)
                for each in received:
                    session.client.ack(each.mid, each.qos)


class _Session:
    """A connection without its own thread, so that nothing is read while a batch is committed."""

    def __init__(self, source: MqttSource, client_id: str, *, keep: bool) -> None:
        mqtt = require("paho.mqtt.client", "connect")
        self._mqtt = mqtt
        url = urlsplit(source.url)
        if url.scheme not in _PORTS or not url.hostname or "@" in source.url:
            raise ConfigError("`url` must be `mqtt://host:port` or `mqtts://host:port`, without user and password")
        if source.ca_file and url.scheme != "mqtts":
            raise ConfigError("`ca_file` needs a `url` that starts with `mqtts://`")
        self._received: list[Any] = []
        self._received_bytes = 0
        self._replies: list[Any] = []
        self._unsubscribed = 0
        self._in_flight_max = 1
        self._backlog_at = time.monotonic()
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5, manual_ack=True)
        self.client.on_message = self._on_message
        self.client.on_connect = self._on_reply
        self.client.on_subscribe = self._on_reply
        self.client.on_unsubscribe = self._on_unsubscribe
        self.client.username_pw_set(source.username, source.password)
        if url.scheme == "mqtts":
            try:
                self.client.tls_set(source.ca_file)
            except OSError as error:
                raise ConfigError(f"cannot read certificates from `ca_file`: {error}") from None
        properties = mqtt.Properties(mqtt.PacketTypes.CONNECT)
        properties.SessionExpiryInterval = _NEVER_EXPIRES if keep else 0
        properties.ReceiveMaximum = _UNACKNOWLEDGED_MAX
        try:
            with waiting("a connection to the MQTT broker"):
                port = url.port or _PORTS[url.scheme]
                self.client.connect(url.hostname, port, clean_start=not keep, properties=properties)
        except ssl.SSLCertVerificationError as error:
            raise ConfigError(
                f"the certificate of the MQTT broker is not trusted: {error.verify_message}",
                hint="set `ca_file` to its authority, and use a host name that the certificate has",
            ) from None
        self.client.socket().setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        flags, reason = self._reply()
        if reason.value in _LOGIN_REJECTED:
            raise ConfigError(f"the MQTT broker rejected the login: {reason}", hint="check `username` and `password`")
        if reason.is_failure:
            raise ConnectionError(f"the MQTT broker rejected the connection: {reason}")
        self.is_resumed: bool = flags.session_present

    def _on_message(self, _client: object, _data: object, message: Any) -> None:
        self._received.append(message)
        self._received_bytes += len(message.payload)

    def _on_reply(self, _client: object, _data: object, details: Any, reason: Any, *_: object) -> None:
        """Keeps the flags and the reason code of a connection, or the id and the reason codes of a subscription."""
        self._replies.append((details, reason))

    def _on_unsubscribe(self, _client: object, _data: object, request: int, *_: object) -> None:
        self._unsubscribed = request

    def _step(self, seconds: float) -> None:
        code = self.client.loop(seconds)
        if code and not self._replies:
            raise ConnectionError(f"MQTT: {self._mqtt.error_string(code)}")

    def _wait(self, is_done: Callable[[], object]) -> None:
        deadline = time.monotonic() + _REPLY_SECONDS_MAX
        with waiting("an answer from the MQTT broker", lambda: self.client.socket().shutdown(socket.SHUT_RDWR)):
            while not is_done():
                if time.monotonic() > deadline:
                    raise TimeoutError(f"no reply from the MQTT broker within {_REPLY_SECONDS_MAX} s")
                self._step(_POLL_SECONDS)

    def _reply(self) -> Any:
        self._wait(lambda: self._replies)
        return self._replies.pop()

    def subscribe(self, filters: list[str]) -> None:
        options = self._mqtt.SubscribeOptions
        # Ask for the retained messages only with a new subscription. Otherwise every reconnection would repeat them.
        once = options(qos=1, retainHandling=options.RETAIN_SEND_IF_NEW_SUB)
        for each in filters:
            self.client.subscribe(each, options=once)
            _, (reason,) = self._reply()
            if reason.value != 1:
                raise PipelineError(f"the MQTT broker does not grant QoS 1 for `{each}`: {reason}")

    def _is_full(self) -> bool:
        return len(self._received) >= BATCH_RECORDS_MAX or self._received_bytes >= BATCH_BYTES_MAX

    def _drain(self) -> bool:
        """Reads what the broker sends before it answers a request, and returns whether it may have more.

        MQTT does not tell the length of a queue, and under steady traffic we cannot wait for a pause. But a broker with
        a backlog sends as many unacknowledged messages as it may. So if it sends fewer than the highest number seen so
        far, it has no backlog. We do not send ourselves a marker message, because that would need the right to publish.
        """
        _, request = self.client.unsubscribe(_UNUSED_FILTER)
        self._wait(lambda: self._unsubscribed == request or self._is_full())
        in_flight = sum(each.qos > 0 for each in self._received)
        self._in_flight_max = max(self._in_flight_max, in_flight)
        return self._is_full() or in_flight == self._in_flight_max

    def receive(self) -> tuple[list[Any], bool]:
        """Waits briefly for a message. Returns those that have arrived, and whether the broker has no older ones."""
        if self._drain():
            self._backlog_at = time.monotonic()
        # A broker may need a moment to load more of its queue.
        caught_up = time.monotonic() - self._backlog_at >= _POLL_SECONDS
        deadline = time.monotonic() + _POLL_SECONDS
        while not self._received and (left := deadline - time.monotonic()) > 0:
            self._step(left)
        received = self._received
        self._received = []
        self._received_bytes = 0
        return received, caught_up

    def close(self) -> None:
        self.client.disconnect()
        # The callbacks form a cycle that would keep the client's sockets open.
        self.client.on_message = self.client.on_connect = self.client.on_subscribe = self.client.on_unsubscribe = None
