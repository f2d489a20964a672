"""Register a schema with confluent-kafka's client, and test two changes of it.

Prints:

    long True
    string False
"""

import headwater
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

with (
    headwater.Broker() as broker,
    SchemaRegistryClient({"url": broker.schema_registry_url}) as registry,
):
    registry.register_schema("orders-key", Schema('"int"', "AVRO"))
    for kind in ("long", "string"):
        changed = Schema(f'"{kind}"', "AVRO")
        print(kind, registry.test_compatibility("orders-key", changed))
