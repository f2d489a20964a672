"""The `kafka.*` options: which settings are passed to the Headwater client, ignored or rejected.

Settings that only tune the Java client do not change any rows, so they are accepted and ignored, and jobs can migrate
unchanged. Settings that the client does not support but that would change which data is read are errors. The
client checks the settings for TLS and SASL itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pyspark_headwater.errors import OptionError, import_headwater

PREFIX = "kafka."
#: Defaults of the producer.
_LINGER_MS = "5"
_DELIVERY_TIMEOUT_MS = 120_000

#: Settings common to all Headwater clients; `config.file` and those named `headwater.*` do not exist in Kafka.
CLIENT = frozenset(
    {
        "client.id",
        "config.file",
        "connections.max.idle.ms",
        "headwater.address.map",
        "headwater.connection.queue.requests.max",
        "headwater.decoded.bytes.max",
        "headwater.local.reads",
        "headwater.receive.bytes.max",
        "headwater.retry.first.token",
        "metadata.max.age.ms",
        "reconnect.backoff.max.ms",
        "reconnect.backoff.ms",
        "request.timeout.ms",
        "retry.backoff.max.ms",
        "retry.backoff.ms",
        "socket.connection.setup.timeout.ms",
    }
)
#: Prefixes of the settings for TLS and SASL, which all clients have.
SECURITY = ("security.", "ssl.", "sasl.", "enable.ssl.", "https.", "headwater.login")
#: For the tasks of a query that has logged in before. They may run in a new process, which does not know that.
RETRY_FIRST_TOKEN = {"headwater_retry_first_token": "true"}
ADMIN = CLIENT | {"default.api.timeout.ms"}
CONSUMER = ADMIN | {
    "allow.auto.create.topics",
    "check.crcs",
    "client.rack",
    "exclude.internal.topics",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "headwater.queued.bytes.max",
    "isolation.level",
    "max.partition.fetch.bytes",
    "max.poll.records",
}
PRODUCER = CLIENT | {
    "acks",
    "batch.size",
    "buffer.memory",
    "compression.type",
    "delivery.timeout.ms",
    "enable.idempotence",
    "headwater.batch.size.max",
    "headwater.topics.max",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.request.size",
    "partitioner.ignore.keys",
    "retries",
}
#: Not passed on: tuning and metrics of the Java client, and consumer group settings, since tasks join no group.
WITHOUT_EFFECT = frozenset(
    {
        "auto.commit.interval.ms",
        "auto.include.jmx.reporter",
        "client.dns.lookup",
        "compression.gzip.level",
        "compression.lz4.level",
        "compression.zstd.level",
        "enable.metrics.push",
        "group.id",
        "group.instance.id",
        "group.protocol",
        "group.remote.assignor",
        "heartbeat.interval.ms",
        "max.poll.interval.ms",
        "metadata.max.idle.ms",
        "metadata.recovery.rebootstrap.trigger.ms",
        "metadata.recovery.strategy",
        "metric.reporters",
        "metrics.num.samples",
        "metrics.recording.level",
        "metrics.sample.window.ms",
        "partition.assignment.strategy",
        "partitioner.adaptive.partitioning.enable",
        "partitioner.availability.timeout.ms",
        "receive.buffer.bytes",
        "send.buffer.bytes",
        "session.timeout.ms",
        "socket.connection.setup.timeout.max.ms",
    }
)
#: Rejected in reads, as by spark-sql-kafka, with the alternative.
REJECTED_IN_READS = {
    "auto.offset.reset": "use startingOffsets instead",
    "enable.auto.commit": "a stream commits the offsets of its finished batches if you set kafka.group.id",
    "interceptor.classes": "records cannot be changed between the brokers and Spark",
    "key.deserializer": "keys are binary, decode them with Spark functions",
    "value.deserializer": "values are binary, decode them with Spark functions or valueFormat=json",
}
#: Rejected in writes: the first two as by spark-sql-kafka, the others because they need Java classes or a transaction.
REJECTED_IN_WRITES = {
    "key.serializer": "cast the column key to string or binary",
    "value.serializer": "cast the `value` column to string or binary, or set valueFormat=json",
    "interceptor.classes": "records cannot be changed between Spark and the brokers",
    "partitioner.class": "Java classes are not available; set the column partition instead",
    "transactional.id": "tasks write with an idempotent producer, without transactions",
}
#: All known settings, but of those for TLS and SASL only the ones that turn them on.
SETTINGS = CONSUMER | PRODUCER | WITHOUT_EFFECT | {*REJECTED_IN_READS, *REJECTED_IN_WRITES}
SETTINGS |= {"security.protocol", "sasl.mechanism", "sasl.jaas.config"}


def consumer_settings(options: Mapping[str, str]) -> dict[str, str]:
    """Returns the `kafka.*` options as keyword arguments of `headwater.Consumer`.

    Raises:
        OptionError: a setting is not supported, unknown or has an invalid value.
    """
    settings = _pick(options, CONSUMER, REJECTED_IN_READS)
    return _checked(settings, "Consumer")


def producer_settings(options: Mapping[str, str]) -> dict[str, str]:
    """Returns the `kafka.*` options as keyword arguments of `headwater.Producer`.

    Raises:
        OptionError: a setting is not supported, unknown or has an invalid value.
    """
    settings = _pick(options, PRODUCER, REJECTED_IN_WRITES)
    # Like the Java producer, extend the default delivery timeout so that it covers the linger time and one request.
    waits = [settings.get("request_timeout_ms", "0").strip(), settings.get("linger_ms", _LINGER_MS).strip()]
    if all(wait.isdecimal() for wait in waits):
        needed_ms = sum(int(wait) for wait in waits)
        if needed_ms > _DELIVERY_TIMEOUT_MS:
            settings.setdefault("delivery_timeout_ms", str(needed_ms))
    return _checked(settings, "Producer")


def admin_settings(consumer: Mapping[str, str]) -> dict[str, str]:
    """Returns the consumer settings that `headwater.Admin` also accepts."""
    return {name: value for name, value in consumer.items() if _is_among(name.replace("_", "."), ADMIN)}


def _is_among(name: str, known: Iterable[str]) -> bool:
    return name in known or name.startswith(SECURITY)


def _pick(options: Mapping[str, str], known: Iterable[str], rejected: Mapping[str, str]) -> dict[str, str]:
    settings = {}
    for option, value in options.items():
        name = option.lower().removeprefix(PREFIX)
        if not option.lower().startswith(PREFIX):
            continue
        if name in rejected:
            raise OptionError(f"option {PREFIX}{name} is not supported", hint=rejected[name])
        if _is_among(name, known):
            settings[name.replace(".", "_")] = value
    return settings


def _checked(settings: dict[str, str], client: str) -> dict[str, str]:
    headwater = import_headwater()
    try:
        # Clients connect on first use, so this only checks the settings.
        getattr(headwater, client)("127.0.0.1:9092", **settings).close()
    except headwater.errors.ConfigError as error:
        raise OptionError(f"a {PREFIX}* option cannot be used: {error.message}", hint=error.hint) from None
    return settings
