"""A streaming query that is killed with its JVM continues after a restart, without duplicates or lost records."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from pyspark.sql import SparkSession
from support import TESTS
from support.spark.rows import TopicRow, sort_key, spark_rows, write_events
from support.spark.streams import Stream

SEED = 1
KILLS = 2
SECONDS_MAX = 100

#: Reads batches until it is killed. Prints when a batch is planned and when it is in the sink.
QUERY = """\
    import sys
    from pathlib import Path
    from support.spark.session import local_session

    work = Path(sys.argv[1])
    bootstrap = sys.argv[2]
    topic = sys.argv[3]
    spark = local_session(work / "spark", quick=True)
    # Small batches, so that there are many moments to kill the query.
    options = {"startingOffsets": "earliest", "includeHeaders": "true", "maxOffsetsPerTrigger": "12"}
    source = spark.readStream.format("headwater").option("kafka.bootstrap.servers", bootstrap)
    frame = source.option("subscribe", topic).options(**options).load()

    def write(batch, number):
        print("planned", number, flush=True)
        batch.write.mode("overwrite").parquet(str(work / "sink" / f"batch={number}"))
        print("written", number, flush=True)

    writer = frame.writeStream.foreachBatch(write).option("checkpointLocation", str(work / "checkpoint"))
    writer.start().awaitTermination()
"""


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_killed_query_continues_without_duplicates_or_loss(
    spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path
) -> None:
    chance = random.Random(SEED)
    events = write_events(bootstrap, topic, range(120))
    stream = Stream(spark, tmp_path, {"kafka.bootstrap.servers": bootstrap, "subscribe": topic})
    for _ in range(KILLS):
        # After "planned" the batch is partly in the sink; after "written" it is complete but not committed.
        moment = f"{chance.choice(['planned', 'written'])} {len(stream.planned()) + chance.randrange(3)}"
        kill_at(moment, tmp_path, bootstrap, topic)
        events += write_events(bootstrap, topic, range(len(events), len(events) + 30))
    options = {"startingOffsets": "earliest", "includeHeaders": "true"}
    query = (
        stream.source(**options)
        .writeStream.foreachBatch(
            lambda batch, number: batch.write.mode("overwrite").parquet(str(stream.sink / f"batch={number}"))
        )
        .option("checkpointLocation", str(stream.checkpoint))
        .trigger(availableNow=True)
        .start()
    )
    assert query.awaitTermination(SECONDS_MAX)
    assert rows(stream) == sorted(events, key=sort_key)


def rows(stream: Stream) -> list[TopicRow]:
    return spark_rows(stream.rows())


def kill_at(moment: str, work: Path, bootstrap: str, topic: str) -> None:
    """Runs the query until it prints `moment`, then kills it with its JVM and workers."""
    path = os.pathsep.join([str(TESTS), os.environ["PYTHONPATH"]])
    with subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(QUERY), str(work), bootstrap, topic],
        env=os.environ | {"PYTHONPATH": path},
        stdout=subprocess.PIPE,
        stderr=(work / "query.log").open("a"),
        text=True,
        start_new_session=True,
    ) as query:
        try:
            assert query.stdout is not None
            assert moment in map(str.strip, query.stdout), f"the query ended before it printed `{moment}`"
        finally:
            os.killpg(query.pid, signal.SIGKILL)
