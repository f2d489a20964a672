"""Exports topics to tables: a Parquet directory, an Iceberg table or a Delta table, on a disk or in a bucket.

    import headwater
    from headwater import lake

    headwater.export("flights", broker, "lake/flights")     # the records that exist now
    lake.Exporter("flights", broker, "lake/flights").run()  # all later ones, until Ctrl-C
    lake.Exporter("shop.*", broker, "lake").run()           # a table for each topic, also for new ones

A table stores its offsets in the same commit as its files, so each record is added exactly once. A local Parquet
directory needs no other package.
"""

from headwater.lake._commits.merge import merge
from headwater.lake._erase.erase import Erasure, erase
from headwater.lake._exporter import Exporter
from headwater.lake._progress import Progress
from headwater.lake._status import TableDescription, TableStatus, describe_table, status

__all__ = [
    "Erasure",
    "Exporter",
    "Progress",
    "TableDescription",
    "TableStatus",
    "describe_table",
    "erase",
    "merge",
    "status",
]
