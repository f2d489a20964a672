"""Tables that follow a topic: a Parquet directory, an Iceberg table or a Delta table, on a local disk or S3.

    import headwater
    from headwater import lake

    lake.export("flights", broker, "lake/flights", format="iceberg", value_format="json")
    everything = headwater.scan("flights", broker, lake="lake/flights")

A table stores its offsets in the same commit as its files, so each record is added exactly once.
"""

from headwater import _extras

_extras.require("pyarrow", "lake")

from headwater.lake._bad_records import BadRecord
from headwater.lake._exporter import Exporter, export
from headwater.lake._formats import TableDescription, describe
from headwater.lake._merge import merge
from headwater.lake._progress import Progress

__all__ = ["BadRecord", "Exporter", "Progress", "TableDescription", "describe", "export", "merge"]
