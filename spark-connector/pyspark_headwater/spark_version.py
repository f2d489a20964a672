"""Rejects an unsuitable Spark on import, and stands in for the names that Spark 3.5 lacks."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

try:
    import pyspark
except ModuleNotFoundError as error:
    if error.name != "pyspark":
        raise
    raise ImportError(
        'headwater-spark needs Spark 3.5 or later, but pyspark is not installed\nhint: pip install "pyspark[sql]>=4"'
    ) from None

__all__ = ["HAS_VARIANTS", "DataSource", "DataSourceReader", "InputPartition", "is_sail"]

_VERSION = tuple(map(int, pyspark.__version__.split(".")[:2]))
if _VERSION < (3, 5):
    raise ImportError(
        f"headwater-spark needs Spark 3.5 or later, but this is Spark {pyspark.__version__}\n"
        'hint: use `format("kafka")` from spark-sql-kafka, or read the table that `headwater export` writes'
    )

HAS_DATA_SOURCES = HAS_VARIANTS = _VERSION >= (4, 0)

# Python data sources exist since Spark 4.0. `load` uses the same classes without them.
if TYPE_CHECKING or HAS_DATA_SOURCES:
    from pyspark.sql.datasource import DataSource, DataSourceReader, InputPartition
else:

    class DataSource:
        def __init__(self, options: Any) -> None:
            self.options = options

    class DataSourceReader:
        pass

    class InputPartition:
        pass


def is_sail() -> bool:
    """Returns whether Sail calls the source. It runs tasks as threads of its own process, and uses Arrow's schemas."""
    return "pysail._native" in sys.modules
