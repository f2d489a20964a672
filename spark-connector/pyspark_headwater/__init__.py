"""Headwater as a data source of Spark: `spark.read.format("headwater")`. In Spark 3.5, `load` reads batches.

`spark.dataSource.register(DefaultSource)` registers it. Spark also does that by itself for every installed module whose
name begins with `pyspark_`. So the import is fast and needs neither a broker nor the `headwater` wheel: an error here
would disable all Python data sources of the session.
"""

from pyspark_headwater import spark_version  # noqa: F401 (must run first)
from pyspark_headwater.loading import load
from pyspark_headwater.source import DefaultSource
from pyspark_headwater.workers import warn_of_local_workers

__all__ = ["DefaultSource", "load"]

warn_of_local_workers()
