"""Each client writes two records over a secured listener, and reads them back as the member of a group."""

from __future__ import annotations

import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import aiokafka.abc
import kafka.net.sasl.oauth
from confluent_kafka import KafkaError, Producer

from support.clients import aio, confluent, kafka_python, kcat
from support.event import Event
from support.java import java
from support.programs import COMMANDS, PROGRAMS, running
from support.secured_kafka import MODULES
from support.waiting import SECONDS_MAX, until

USER = "alice"
VALUES = [b"first", b"second"]


class Trip(NamedTuple):
    """The settings of a round trip. `secret` is a password or a token, and the paths name PEM files."""

    address: str
    topic: str
    ca: str = ""
    certificate: str = ""
    key: str = ""
    mechanism: str = ""
    secret: str = ""
    pause_seconds: float = 0
    is_wrong: bool = False

    @property
    def protocol(self) -> str:
        return "SASL_" * bool(self.mechanism) + ("SSL" if self.ca else "PLAINTEXT")

    def events(self) -> Iterator[Event]:
        yield Event(b"key", VALUES[0], (), None)
        time.sleep(self.pause_seconds)
        yield Event(b"key", VALUES[1], (), None)


def round_trips(client: str, trips: Sequence[Trip], folder: Path) -> list[str]:
    """Makes the trips at the same time, and returns `ok` or the error for each."""
    if client == "java":
        return _java(trips, folder)
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(lambda trip: _outcome(client, trip), trips))


def tls_context(ca: str, certificate: str = "", key: str = "") -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    if certificate:
        context.load_cert_chain(certificate, key)
    return context


def _outcome(client: str, trip: Trip) -> str:
    try:
        _round_trip(client, trip)
    except Exception as error:
        return repr(error)
    return "ok"


def _round_trip(client: str, trip: Trip) -> None:
    match client:
        case "kafka_python":
            # It retries a rejected login until this timeout.
            timeout = {"bootstrap_timeout_ms": 2000} if trip.is_wrong else {}
            _library(kafka_python, trip, _python_settings(trip, _Token(trip.secret)) | timeout)
        case "aiokafka":
            _library(aio, trip, _python_settings(trip, _AsyncToken(trip.secret)))
        case "confluent":
            _confluent(trip)
        case "kcat":
            _library(kcat, trip, _librdkafka_settings(trip))
        case _:
            _go(client, trip)


def _library(client: ModuleType, trip: Trip, settings: dict[str, Any]) -> None:
    events = trip.events() if trip.pause_seconds else list(trip.events())
    client.produce(trip.address, trip.topic, events, "none", **settings)
    seen = client.consume(trip.address, [trip.topic], trip.topic, len(VALUES), members=1, **settings)
    assert [event.value for _, event in seen] == VALUES


class _Token(kafka.net.sasl.oauth.AbstractTokenProvider):
    def __init__(self, value: str) -> None:
        self.value = value

    def token(self) -> str:
        return self.value


class _AsyncToken(aiokafka.abc.AbstractTokenProvider):
    def __init__(self, value: str) -> None:
        self.value = value

    async def token(self) -> str:
        return self.value


def _python_settings(trip: Trip, token_provider: object) -> dict[str, Any]:
    return {
        "security_protocol": trip.protocol,
        "ssl_context": tls_context(trip.ca, trip.certificate, trip.key) if trip.ca else None,
        "sasl_mechanism": trip.mechanism or "PLAIN",
        "sasl_plain_username": USER,
        "sasl_plain_password": trip.secret,
        "sasl_oauth_token_provider": token_provider,
    }


def _librdkafka_settings(trip: Trip) -> dict[str, Any]:
    files = {"ssl.ca.location": trip.ca, "ssl.certificate.location": trip.certificate, "ssl.key.location": trip.key}
    login = {"sasl.mechanism": trip.mechanism, "sasl.username": trip.mechanism and USER, "sasl.password": trip.secret}
    return {"security.protocol": trip.protocol} | {name: value for name, value in (files | login).items() if value}


def _confluent(trip: Trip) -> None:
    """librdkafka retries a rejected login forever, and reports it only to a callback."""
    rejections = []

    def on_error(error: KafkaError) -> None:
        if error.code() in (KafkaError._AUTHENTICATION, KafkaError._SSL) or "SSL alert" in error.str():
            rejections.append(error)

    settings = _librdkafka_settings(trip) | {"error_cb": on_error}
    if trip.mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (trip.secret, time.time() + 600)
    if trip.is_wrong:
        with Producer({"bootstrap.servers": trip.address, **settings}) as producer:
            until(lambda: producer.poll(0) >= 0 and bool(rejections), "no rejection")
    else:
        _library(confluent, trip, settings)
    assert not rejections, rejections


def _go(client: str, trip: Trip) -> None:
    files = [f"TLS_CA={trip.ca}", f"TLS_CERTIFICATE={trip.certificate}", f"TLS_KEY={trip.key}"]
    login = [f"SASL_MECHANISM={trip.mechanism}", f"SASL_USER={USER}", f"SASL_SECRET={trip.secret}"]
    command = ["env", *files, *login, *COMMANDS[client], trip.address, trip.topic]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, bufsize=0, **pipes) as producer:
        try:
            for event in trip.events():
                producer.stdin.write(b"0 " + event.value + b"\n")
            _, log = producer.communicate(timeout=SECONDS_MAX)
        finally:
            producer.kill()
    assert producer.returncode == 0, log.decode()
    assert not log, log.decode()
    seen = []
    with running([*command, trip.topic], lambda _partition, _offset, value: seen.append(value)):
        until(lambda: seen == VALUES, "records are missing")


def _java(trips: Sequence[Trip], folder: Path) -> list[str]:
    files = [folder / f"{trip.topic}.properties" for trip in trips]
    tokens = [folder / f"{trip.topic}.token" for trip in trips]
    for trip, file, token in zip(trips, files, tokens, strict=True):
        file.write_text("".join(f"{name}={value}\n" for name, value in _java_settings(trip, token).items()))
        token.write_text(trip.secret)
    urls = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=" + ",".join(token.as_uri() for token in tokens)
    program = str(PROGRAMS / "SecuredRoundTrips.java")
    return java(urls, "-Dlog4j2.level=OFF", program, *map(str, files)).splitlines()


def _java_settings(trip: Trip, token: Path) -> dict[str, object]:
    settings: dict[str, object] = {
        "bootstrap.servers": trip.address,
        "security.protocol": trip.protocol,
        "topic": trip.topic,
        "pause.ms": int(trip.pause_seconds * 1000),
        "group.id": trip.topic,
        "auto.offset.reset": "earliest",
    }
    if trip.ca:
        settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": trip.ca}
    if trip.certificate:
        pem = {"ssl.keystore.key": trip.key, "ssl.keystore.certificate.chain": trip.certificate}
        settings |= {name: Path(path).read_text().replace("\n", r"\n") for name, path in pem.items()}
        settings["ssl.keystore.type"] = "PEM"
    if trip.mechanism == "OAUTHBEARER":
        module = "oauthbearer.OAuthBearerLoginModule"
        settings["sasl.login.callback.handler.class"] = f"{MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler"
        settings["sasl.oauthbearer.token.endpoint.url"] = token.as_uri()
    else:
        module = "plain.PlainLoginModule" if trip.mechanism == "PLAIN" else "scram.ScramLoginModule"
    if trip.mechanism:
        settings["sasl.mechanism"] = trip.mechanism
        settings["sasl.jaas.config"] = f'{MODULES}.{module} required username="{USER}" password="{trip.secret}";'
    return settings
