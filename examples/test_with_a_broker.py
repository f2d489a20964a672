"""Test code that uses Kafka with pytest, without Docker or mocks.

Run it with `pytest examples/test_with_a_broker.py`. The fixtures come with
Headwater, so a project needs no `conftest.py`.
"""

import headwater
from headwater.testing import wait_for_records


# The code under test. It only needs an address, so it can use any Kafka client.
def publish_price(bootstrap_servers: str, topic: str, product: str, cents: int) -> None:
    with headwater.Producer(bootstrap_servers) as producer:
        producer.produce(topic, str(cents), key=product)


def test_a_price_is_published(headwater_broker, headwater_topic):
    publish_price(headwater_broker.bootstrap_servers, headwater_topic, "apple", 45)
    [record] = wait_for_records(headwater_topic, headwater_broker)
    assert (record.key, record.value) == (b"apple", b"45")


def test_prices_keep_their_order(headwater_broker, headwater_topic):
    address = headwater_broker.bootstrap_servers
    for cents in (45, 50, 55):
        publish_price(address, headwater_topic, "apple", cents)
    records = wait_for_records(headwater_topic, address, count=3)
    assert [record.value for record in records] == [b"45", b"50", b"55"]
