"""kafka-python's classes, based on Headwater's client: existing programs only need a new import.

    import headwater
    from headwater.kafka import KafkaConsumer, KafkaProducer

    with headwater.Broker() as broker:
        with KafkaProducer(bootstrap_servers=broker) as producer:
            producer.send("greetings", b"hello")
        consumer = KafkaConsumer(
            "greetings", bootstrap_servers=broker, auto_offset_reset="earliest", consumer_timeout_ms=2000
        )
        for record in consumer:
            print(record.value)
            break
        consumer.close()

Names, arguments, defaults, results and errors are those of kafka-python 3.0; both are tested side by side.
`bootstrap_servers` may also be a `headwater.Broker`. Methods that do not exist here raise `NotInHeadwaterError`, which
names them.

All clients raise `KafkaConfigurationError` for arguments that are unknown (`KafkaProducer`: `ValueError`), that
contradict each other, or that need an unsupported feature: Kerberos, `ssl_context`, proxies, custom assignors.
They raise `KafkaTimeoutError` if no broker responds within `bootstrap_timeout_ms`. A failed login raises
`SaslAuthenticationFailedError` at once, and a failed TLS handshake `KafkaConnectionError`.
"""

from headwater._headwater import __version__
from headwater.kafka.admin import KafkaAdminClient
from headwater.kafka.consumer import KafkaConsumer
from headwater.kafka.consumer.subscription_state import AsyncConsumerRebalanceListener, ConsumerRebalanceListener
from headwater.kafka.producer import KafkaProducer
from headwater.kafka.serializer import DefaultSerializer, Deserializer, JsonSerializer, Serializer
from headwater.kafka.structs import (
    ConsumerGroupMetadata,
    IsolationLevel,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    OffsetSpec,
    TopicPartition,
    TopicPartitionReplica,
)

__all__ = [
    "AsyncConsumerRebalanceListener", "ConsumerGroupMetadata", "ConsumerRebalanceListener", "DefaultSerializer",
    "Deserializer", "IsolationLevel", "JsonSerializer", "KafkaAdminClient", "KafkaConsumer", "KafkaProducer",
    "OffsetAndMetadata", "OffsetAndTimestamp", "OffsetSpec", "Serializer", "TopicPartition", "TopicPartitionReplica",
    "__version__",
]  # fmt: skip
