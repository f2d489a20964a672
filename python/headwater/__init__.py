"""Event streaming in a wheel: a Kafka-compatible broker and clients, Arrow and Parquet, without a JVM.

    >>> with headwater.Broker() as own:
    ...     with headwater.Producer(own) as producer:
    ...         producer.produce("greetings", "hello")
    ...     with headwater.Consumer(own, "greetings") as consumer:
    ...         print(consumer.poll()[0].value)
    b'hello'

Every `cluster` argument accepts a `Broker` or the address of any Kafka-compatible cluster, such as `"host:9092"`.
Arguments have one order: what is read, then the cluster, then where it goes.

The other examples in the help use a running `broker` with the topic "orders", which has three records of JSON:

    {"id": 1, "shop": "north", "amount": 9.5}
    {"id": 2, "shop": "south", "amount": 20.0}
    {"id": 3, "shop": "north", "amount": 4.25}

Notes say what a call has guessed. `logging.getLogger("headwater.notes").setLevel("WARNING")` turns them off.

These modules need no separate import:

    aio       the clients for asyncio
    connect   sources and sinks: databases, files and MQTT (experimental)
    copies    backups, clones and mirrors
    errors    the exceptions and warnings
    lake      continuous exports, and the upkeep of their tables
    streams   jobs with windows and joins (experimental)
    testing   helpers for tests
    types     what calls take and return
"""

import importlib as _importlib

from headwater import _provided  # noqa: F401 (the native module needs it)
from headwater._headwater import __version__

__all__ = [
    "Admin",
    "Broker",
    "Cluster",
    "Consumer",
    "HeadwaterError",
    "Producer",
    "Record",
    "Scan",
    "ShareConsumer",
    "Topic",
    "TopicPartition",
    "Topics",
    "__version__",
    "copy",
    "export",
    "infer_schema",
    "replay",
    "scan",
    "sql",
    "watch_sql",
]

# All else is imported at its first use, so that a command, a server or a producer does not pay for it. Even `typing`
# takes longer to import than a small command takes to run. The annotation keeps editors from skipping the branch.
TYPE_CHECKING: bool = False
if TYPE_CHECKING:
    from headwater import aio as aio
    from headwater import connect as connect
    from headwater import copies as copies
    from headwater import errors as errors
    from headwater import lake as lake
    from headwater import streams as streams
    from headwater import testing as testing
    from headwater import types as types
    from headwater._clients.types import TopicPartition
    from headwater._cluster.cluster import Cluster
    from headwater._copy.run import copy
    from headwater._duckdb.live import watch_sql
    from headwater._duckdb.session import sql
    from headwater._headwater import Admin, Broker, Consumer, Producer, Record, ShareConsumer
    from headwater._replay import replay
    from headwater._scans.scan import Scan, infer_schema, scan
    from headwater._topic import Topic, Topics
    from headwater.errors import HeadwaterError
    from headwater.lake._exporter import export
else:
    # In the order in which an unknown name is looked up.
    _MODULES = ("errors", "types", "copies", "lake", "testing", "connect", "streams", "aio")
    _LAZY = {
        "Admin": "_headwater",
        "Broker": "_headwater",
        "Cluster": "_cluster.cluster",
        "Consumer": "_headwater",
        "HeadwaterError": "errors",
        "Producer": "_headwater",
        "Record": "_headwater",
        "Scan": "_scans.scan",
        "ShareConsumer": "_headwater",
        "Topic": "_topic",
        "TopicPartition": "_clients.types",
        "Topics": "_topic",
        "copy": "_copy.run",
        "export": "lake._exporter",
        "infer_schema": "_scans.scan",
        "replay": "_replay",
        "scan": "_scans.scan",
        "sql": "_duckdb.session",
        "watch_sql": "_duckdb.live",
    }

    def __getattr__(name):
        # The native classes need this module too, and cannot import it once the process is out of files or ending.
        from headwater.errors import HeadwaterError

        if name in _MODULES:
            try:
                return _importlib.import_module(f"headwater.{name}")
            except HeadwaterError as error:
                # A library is missing. `help` and `hasattr` only expect this class.
                raise AttributeError(str(error)) from None
        if name in _LAZY:
            return globals().setdefault(name, getattr(_importlib.import_module(f"headwater.{_LAZY[name]}"), name))
        from headwater._arguments.mistakes import unknown_name

        raise unknown_name(name, __all__, _MODULES)

    def __dir__():
        return sorted({*(name for name in globals() if name.startswith("__")), *__all__, *_MODULES})
