"""A job for test_cloud_logins_on_executors.py: `job_with_cloud_logins.py WORK ADDRESS` uses each login on an executor.

It then plans a batch of a stream, and runs it after a line on its input.
"""

from __future__ import annotations

import sys
from pathlib import Path

from support.spark.session import QUICK_JVM, local_session

work = Path(sys.argv[1])
address = sys.argv[2]
settings = {
    "spark.master": "local-cluster[1,1,1024]",
    "spark.executor.extraJavaOptions": QUICK_JVM,
    "spark.task.maxFailures": "1",
    # Each task is the first one of its process.
    "spark.python.worker.reuse": "false",
}
spark = local_session(work, quick=True, settings=settings)
for cloud in ("aws", "azure", "google"):
    options = {"kafka.bootstrap.servers": address, "kafka.headwater.login": cloud}
    rows = spark.range(2, numPartitions=1).selectExpr("string(id) value")
    rows.write.format("headwater").options(**options, topic="events").mode("append").save()
    print("rows:", spark.read.format("headwater").options(**options, subscribe="events").load().count(), flush=True)


def count_after_input(batch: object, _: int) -> None:
    print("planned", flush=True)
    sys.stdin.readline()
    print("rows:", batch.count(), flush=True)


stream = spark.readStream.format("headwater").options(**options, subscribe="events", startingOffsets="earliest").load()
writer = stream.writeStream.foreachBatch(count_after_input).option("checkpointLocation", str(work / "checkpoint"))
writer.trigger(once=True).start().awaitTermination()
spark.stop()
