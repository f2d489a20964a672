"""`headwater consume` on a topic with transactions."""

from __future__ import annotations

import headwater
from support import server


def test_a_group_commits_past_aborted_records_at_the_end(broker: headwater.Broker, topic: str) -> None:
    def consume() -> bytes:
        return server.headwater("consume", topic, "--bootstrap", broker.bootstrap_servers, "--group", topic).stdout

    with headwater.Producer(broker) as producer:
        producer.produce(topic, "kept", partition=0)
    assert consume() == b"kept\n"

    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, "aborted", partition=0).result()
        producer.abort_transaction()
    # The next producer with this id waits until the transaction has its marker.
    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()

    assert consume() == b""
    with headwater.Admin(broker) as admin:
        assert admin.list_group_offsets(topic)[topic, 0].offset == 3
