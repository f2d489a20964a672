"""An address may start with a security protocol, as in the listeners of a broker."""

from __future__ import annotations

import asyncio
from pathlib import Path

import headwater
import pytest
from headwater import aio
from headwater.errors import ConfigError
from support import server

pytestmark = pytest.mark.strict_warnings


def test_every_interface_takes_a_plaintext_address(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    address = f"PLAINTEXT://{broker.bootstrap_servers}"
    with headwater.Producer(address) as producer:
        producer.produce(topic, '{"n": 7}')

    async def topics() -> list[str]:
        async with aio.Admin(f"{address.lower()}, {address}") as admin:
            return await admin.list_topics()

    assert topic in asyncio.run(topics())
    with headwater.Consumer([address, address], topic) as consumer:
        assert next(consumer).value == b'{"n": 7}'
    assert headwater.Topic(topic, address).count() == 1
    assert headwater.scan(topic, address).to_arrow()["n"].to_pylist() == [7]
    assert headwater.sql(f'SELECT n FROM "{topic}"', address).fetchall() == [(7,)]
    assert headwater.export(topic, address, tmp_path / "table").records == 1
    assert server.headwater("consume", topic, "--bootstrap", address).stdout.strip() == b'{"n": 7}'
    assert b"7" in server.headwater("sql", f'SELECT n FROM "{topic}"', "--bootstrap", address).stdout
    with headwater.Broker() as other:
        target = f"PLAINTEXT://{other.bootstrap_servers}"
        server.headwater("clone", topic, "--source", address, "--bootstrap", target)
        assert other.topics[topic].count() == 1


@pytest.mark.parametrize(
    ("protocol", "configured"),
    [("SSL", None), ("SASL_SSL", "PLAINTEXT"), ("sasl_plaintext", None), ("SASL_SSL", "SSL")],
)
def test_no_client_connects_without_the_security_in_its_address(protocol: str, configured: str | None) -> None:
    address = f"localhost:1,{protocol}://localhost:2"
    hint = f"set `security.protocol` to {protocol.upper()}"
    for client in (headwater.Producer, headwater.Consumer, headwater.Admin):
        with pytest.raises(ConfigError, match=hint):
            client(address, security_protocol=configured)


def test_the_command_line_checks_the_protocol() -> None:
    done = server.headwater("topic", "list", "--bootstrap", "SSL://localhost:1", check=False)
    assert b"set `security.protocol` to SSL" in done.stderr
    done = server.headwater("topic", "list", "--bootstrap", "kafka+ssl://localhost:1", check=False)
    assert b"expects HOST:PORT" in done.stderr


@pytest.mark.parametrize("protocol", ["SASL_SSL", "PLAINTEXT"])
def test_the_settings_choose_the_protocol(protocol: str) -> None:
    with headwater.Broker(secure=True) as broker:
        address = f"{protocol}://{broker.bootstrap_servers}"
        assert headwater.Admin(address, **broker.client_settings()).list_topics() == []
