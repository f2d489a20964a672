"""Reads MQTT messages in a persistent session, and acknowledges them after the commit."""

from __future__ import annotations

import time
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from headwater._extras import require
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
_NEVER_EXPIRES = 0xFFFFFFFF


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
    interval: float = 0.0

    def check(self, name: str) -> None:
        # An anonymous session, which leaves that of a running pipeline alone.
        with closing(_Session(self, "", keep=False)) as session:
            session.subscribe(self.filters)

    def reset(self, name: str) -> None:
        _Session(self, self.client_id or f"headwater-{name}", keep=False).close()

    def read(self, context: Context) -> Generator[Batch, None, None]:
        with closing(_Session(self, self.client_id or f"headwater-{context.name}", keep=True)) as session:
            earlier = context.position.get("filters", [])
            if earlier and not session.is_resumed:
                context.warn("the MQTT broker has lost the session, so messages may be missing")
            for removed in set(earlier) - set(self.filters):
                session.client.unsubscribe(removed)
            session.subscribe(self.filters)
            yield Batch(position={"filters": self.filters})
            while True:
                received = session.receive()
                yield Batch(
                    [Message(self.topic, each.payload, each.topic) for each in received], caught_up=not received
                )
                for each in received:
                    session.client.ack(each.mid, each.qos)


class _Session:
    """A connection without its own thread, so that nothing is read while a batch is committed."""

    def __init__(self, source: MqttSource, client_id: str, *, keep: bool) -> None:
        mqtt = self._mqtt = require("paho.mqtt.client", "connect")
        url = urlsplit(source.url)
        if url.scheme not in _PORTS or not url.hostname or "@" in source.url:
            raise ConfigError("`url` must be `mqtt://host:port` or `mqtts://host:port`, without user and password")
        if source.ca_file and url.scheme != "mqtts":
            raise ConfigError("`ca_file` needs a `url` that starts with `mqtts://`")
        self._received: list[Any] = []
        self._received_bytes = 0
        self._replies: list[Any] = []
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5, manual_ack=True)
        self.client.on_message = self._on_message
        self.client.on_connect = self.client.on_subscribe = lambda *reply: self._replies.append(reply[2:4])
        self.client.username_pw_set(source.username, source.password)
        if url.scheme == "mqtts":
            self.client.tls_set(source.ca_file)
        properties = mqtt.Properties(mqtt.PacketTypes.CONNECT)
        properties.SessionExpiryInterval = _NEVER_EXPIRES if keep else 0
        properties.ReceiveMaximum = BATCH_RECORDS_MAX
        self.client.connect(url.hostname, url.port or _PORTS[url.scheme], clean_start=not keep, properties=properties)
        flags, reason = self._reply()
        if reason.is_failure:
            raise ConnectionError(f"the MQTT broker rejected the connection: {reason}")
        self.is_resumed: bool = flags.session_present

    def _on_message(self, _client: object, _data: object, message: Any) -> None:
        self._received.append(message)
        self._received_bytes += len(message.payload)

    def _step(self, seconds: float) -> None:
        if (code := self.client.loop(seconds)) and not self._replies:
            raise ConnectionError(f"MQTT: {self._mqtt.error_string(code)}")

    def _reply(self) -> Any:
        deadline = time.monotonic() + _REPLY_SECONDS_MAX
        while not self._replies:
            if time.monotonic() > deadline:
                raise TimeoutError(f"no reply from the MQTT broker within {_REPLY_SECONDS_MAX} s")
            self._step(_POLL_SECONDS)
        return self._replies.pop()

    def subscribe(self, filters: list[str]) -> None:
        options = self._mqtt.SubscribeOptions
        # Otherwise every reconnection would repeat the retained messages.
        once = options(qos=1, retainHandling=options.RETAIN_SEND_IF_NEW_SUB)
        for each in filters:
            self.client.subscribe(each, options=once)
            _, (reason,) = self._reply()
            if reason.value != 1:
                raise PipelineError(f"the MQTT broker does not grant QoS 1 for `{each}`: {reason}")

    def receive(self) -> list[Any]:
        """Waits briefly for a message, and returns those that have arrived."""
        deadline = time.monotonic() + _POLL_SECONDS
        while len(self._received) < BATCH_RECORDS_MAX and self._received_bytes < BATCH_BYTES_MAX:
            count, left = len(self._received), max(0, deadline - time.monotonic())
            self._step(0 if count else left)
            if len(self._received) == count and (count or not left):
                break
        received, self._received, self._received_bytes = self._received, [], 0
        return received

    def close(self) -> None:
        self.client.disconnect()
        # The callbacks form a cycle that would keep the client's sockets open.
        self.client.on_message = self.client.on_connect = self.client.on_subscribe = None
