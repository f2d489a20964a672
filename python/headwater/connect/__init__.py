"""Moves data between topics and databases, files, MQTT brokers and lake tables.

A pipeline is a connector with a name, under which its position is stored:

    from headwater import connect

    orders = connect.SqlSource(url="sqlite:///shop.db", table="orders", increasing="id", topic="orders")
    connect.Runner({"orders": orders}, "localhost:9092").catch_up()

Experimental: this module may change in any release.
"""

from headwater.connect._config import load
from headwater.connect._connector import BadRecordError, Batch, Connector, Context, Message, PipelineError, Sink, Source
from headwater.connect._files import FileSource
from headwater.connect._lake import LakeSink
from headwater.connect._log_file import LogSource
from headwater.connect._mqtt import MqttSource
from headwater.connect._postgres.source import PostgresSource
from headwater.connect._rows import Row, RowSink
from headwater.connect._runner.runner import Runner, check, reset
from headwater.connect._runner.status import Status, Statuses, status
from headwater.connect._sql.sink import SqlSink
from headwater.connect._sql.source import SqlSource

__all__ = [
    "BadRecordError",
    "Batch",
    "Connector",
    "Context",
    "FileSource",
    "LakeSink",
    "LogSource",
    "Message",
    "MqttSource",
    "PipelineError",
    "PostgresSource",
    "Row",
    "RowSink",
    "Runner",
    "Sink",
    "Source",
    "SqlSink",
    "SqlSource",
    "Status",
    "Statuses",
    "check",
    "load",
    "reset",
    "status",
]
