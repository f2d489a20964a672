"""Users see errors as one sentence: unknown topics, an unreachable broker, an executor without the package."""

from __future__ import annotations

import os
import pickle
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import headwater
import pytest
from pyspark import cloudpickle
from pyspark.errors import AnalysisException, PythonException, StreamingQueryException
from pyspark.sql import SparkSession
from pyspark_headwater import DefaultSource
from support import TESTS
from support.server import Server
from support.spark.rows import write_events
from support.spark.streams import Stream

#: Short timeouts instead of the default of one minute.
SHORT_TIMEOUTS = {"kafka.default.api.timeout.ms": "5000", "kafka.request.timeout.ms": "4000"}


@pytest.mark.every_spark
def test_unknown_topics_and_partitions(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> None:
    source = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap)
    with pytest.raises(AnalysisException) as error:
        source.option("subscribe", f"{topic},nowhere").load().count()
    assert f"option subscribe: topic nowhere does not exist on {bootstrap}" in str(error.value)
    assert "Traceback" not in str(error.value)
    with pytest.raises(StreamingQueryException, match="option subscribe: topic nowhere does not exist") as failed:
        Stream(spark, tmp_path, {"kafka.bootstrap.servers": bootstrap, "subscribe": "nowhere"}).run()
    assert "Traceback" not in str(failed.value)
    spark.sql("select 1").collect()


def test_an_assigned_partition_that_does_not_exist(spark: SparkSession, bootstrap: str, topic: str) -> None:
    def read(**options: str) -> None:
        spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap).options(**options).load().count()

    with pytest.raises(AnalysisException, match=f"option assign: partition 7 of topic {topic} does not exist on"):
        read(assign=f'{{"{topic}": [0, 7]}}')
    with pytest.raises(
        AnalysisException, match=f"option startingOffsets must name every partition .* {topic}-1 is missing"
    ):
        read(subscribe=topic, startingOffsets=f'{{"{topic}": {{"0": 0}}}}')


@pytest.mark.every_spark
def test_invalid_options_are_reported_by_load(spark: SparkSession, bootstrap: str) -> None:
    source = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap)
    with pytest.raises(AnalysisException, match="exactly one of the options subscribe, subscribePattern and assign"):
        source.load()
    with pytest.raises(AnalysisException, match="option startingofsets is unknown\nhint: did you mean startingOffsets"):
        source.option("subscribe", "t").option("startingOfsets", "earliest").load()


@pytest.mark.every_spark
def test_invalid_options_of_a_stream_are_reported_at_its_start(
    spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path
) -> None:
    stream = Stream(
        spark, tmp_path, {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "endingOffsets": "latest"}
    )
    with pytest.raises(
        StreamingQueryException, match="option endingOffsets is for batch reads, because a stream has no end"
    ):
        stream.run()


def create_and_write(bootstrap: str, count: int) -> None:
    with headwater.Admin(bootstrap) as admin:
        admin.create_topic("gone", partitions=3, topic_config={"retention.ms": "-1"})
    write_events(bootstrap, "gone", range(count))


def test_a_broker_that_stops_after_planning(spark: SparkSession, own_server: Server) -> None:
    create_and_write(own_server.bootstrap, 3)
    source = (
        spark.read.format("headwater").option("kafka.bootstrap.servers", own_server.bootstrap).options(**SHORT_TIMEOUTS)
    )
    frame = source.option("subscribe", "gone").load()
    # Planned while the broker is running, read after it was killed.
    assert frame.rdd.getNumPartitions() == 3
    own_server.kill()
    with pytest.raises(PythonException) as error:
        frame.collect()
    assert re.search("reading gone-[012]: ", str(error.value))
    assert own_server.bootstrap in str(error.value)
    assert "Traceback" not in str(error.value)
    with pytest.raises(AnalysisException) as unplanned:
        source.load().count()
    assert f"cannot reach {own_server.bootstrap}" in str(unplanned.value)


@pytest.mark.slow
def test_a_stream_survives_a_restart_of_the_broker(spark: SparkSession, own_server: Server, tmp_path: Path) -> None:
    create_and_write(own_server.bootstrap, 6)
    options = {"kafka.bootstrap.servers": own_server.bootstrap, "subscribe": "gone", "startingOffsets": "earliest"}
    # The restart must fit into these attempts, and the final failure waits for them.
    stream = Stream(spark, tmp_path, options | SHORT_TIMEOUTS | {"fetchOffset.numRetries": "4"})
    counts: list[int] = []
    writer = stream.source().writeStream.foreachBatch(lambda frame, _: counts.append(frame.count()))
    query = writer.option("checkpointLocation", str(stream.checkpoint)).start()
    try:
        query.processAllAvailable()
        own_server.kill()
        own_server.start()
        write_events(own_server.bootstrap, "gone", range(6, 9))
        query.processAllAvailable()
        assert sum(counts) == 9
        own_server.kill()
        with pytest.raises(StreamingQueryException) as error:
            query.awaitTermination(60)
        assert own_server.bootstrap in str(error.value)
        assert "fetching the latest offsets" in str(error.value)
        assert "Traceback" not in str(error.value)
    finally:
        query.stop()


@pytest.mark.slow
@pytest.mark.every_spark
def test_the_readme_works_with_a_launcher_as_the_python_of_the_driver(tmp_path: Path) -> None:
    program = textwrap.dedent(
        """\
        from pathlib import Path
        from support.snippets import ROOT, run_page
        from support.spark.session import local_session
        with local_session(Path.cwd(), quick=True) as spark:
            run_page(ROOT / "README.md", "", {"spark": spark})
        """
    )
    variables = {"PYTHONPATH": os.pathsep.join([str(TESTS), os.environ["PYTHONPATH"]])}
    variables["PYSPARK_DRIVER_PYTHON"] = str(Path(sys.executable).with_name("jupyter"))
    subprocess.run([sys.executable, "-c", program], env=os.environ | variables, cwd=tmp_path, check=True, timeout=280)


def test_unpickling_without_headwater(tmp_path: Path) -> None:
    """Unpickles the source like an executor that has Spark but not Headwater."""
    sent = tmp_path / "source.pickle"
    sent.write_bytes(cloudpickle.dumps(DefaultSource({"subscribe": "t"})))
    assert pickle.loads(sent.read_bytes()).options == {"subscribe": "t"}
    code = f"import pickle, sys; sys.modules['headwater'] = None; pickle.loads(open({str(sent)!r}, 'rb').read())"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False, timeout=60)
    *_, last, hint = done.stderr.strip().splitlines()
    assert last.startswith("RuntimeError: the Spark worker on ")
    assert f"runs {sys.executable}, which cannot import headwater" in last
    assert f"planned by {sys.executable}" in last
    assert hint.startswith("hint: install headwater-spark on every executor, or set PYSPARK_PYTHON")


@pytest.mark.slow
@pytest.mark.timeout(330)
@pytest.mark.every_spark
def test_an_executor_without_headwater(bootstrap: str, topic: str, tmp_path: Path) -> None:
    """Uses a separate session whose tasks cannot import `headwater`, while the planning workers can."""
    write_events(bootstrap, topic, range(3))
    broken = tmp_path / "broken"
    broken.mkdir()
    (broken / "headwater.py").write_text("raise ImportError('there is no headwater here')\n")
    python = tmp_path / "python"
    python.write_text(
        textwrap.dedent(
            f"""\
            #!/bin/sh
            case "$*" in *"pyspark.daemon pyspark.worker"*) export PYTHONPATH={broken}:$PYTHONPATH ;; esac
            exec {sys.executable} "$@"
            """
        )
    )
    python.chmod(0o755)
    query = tmp_path / "query.py"
    query.write_text(
        textwrap.dedent(
            f"""\
            import os
            from pathlib import Path
            from support.spark.session import local_session
            os.environ["PYSPARK_PYTHON"] = {str(python)!r}
            spark = local_session(Path({str(tmp_path)!r}), quick=True)
            source = spark.read.format("headwater").option("kafka.bootstrap.servers", {bootstrap!r})
            frame = source.option("subscribe", {topic!r}).load()
            try:
                frame.collect()
            except Exception as error:
                print(str(error))
            spark.stop()
            """
        )
    )
    path = os.pathsep.join([str(TESTS), os.environ["PYTHONPATH"]])
    done = subprocess.run(
        [sys.executable, str(query)],
        env=os.environ | {"PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )
    assert "which cannot import headwater (there is no headwater here)" in done.stdout, done.stdout + done.stderr
    assert "install headwater-spark on every executor" in done.stdout
    assert "Traceback" not in done.stdout
