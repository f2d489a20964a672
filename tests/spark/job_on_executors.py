"""A job for test_source_executors.py: `job_on_executors.py WORK OPTIONS_AS_JSON` reads and writes on two executors."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import headwater
import pytest
from pyspark.errors import StreamingQueryException
from support.spark.session import QUICK_JVM, local_session
from support.spark.streams import Stream

work = Path(sys.argv[1])
options = json.loads(sys.argv[2])
topic = options["topic"]
settings = {
    "spark.master": "local-cluster[2,1,1024]",
    "spark.executor.extraJavaOptions": QUICK_JVM,
    "spark.eventLog.enabled": "true",
    "spark.eventLog.compress": "false",
    "spark.eventLog.dir": str(work / "events"),
    "spark.task.maxFailures": "1",
}
spark = local_session(work, quick=True, settings=settings)
rows = spark.range(10).selectExpr("id", "int(id % 2) __partition")
write = rows.write.format("headwater").options(**options, partitionColumn="__partition").mode("append").save
stream = Stream(spark, work, options | {"startingOffsets": "earliest"})
stream.source().explain(True)
write()
stream.run()
write()
with headwater.Admin(options["kafka.bootstrap.servers"]) as admin:
    admin.delete_records({(topic, 1): 7})
with pytest.raises(StreamingQueryException) as error:
    stream.run()
print(error.value)
for _ in range(2):  # the second run has nothing to read, so it must not warn again
    stream.run(failOnDataLoss="false")
start = json.dumps({topic: {"0": 0, "1": 3, "2": 0}})
frame = spark.read.format("headwater").options(**options, startingOffsets=start, failOnDataLoss="false").load()
frame.explain(True)
print("rows:", stream.rows().count(), frame.count())
spark.stop()
