"""Copies the topic `argv[3]` with a Spark stream that logs in with the JAAS line `argv[4]`, until its input ends."""

import sys
from pathlib import Path

from support.spark.session import local_session

folder, address, topic, login = sys.argv[1:]
options = {
    "kafka.bootstrap.servers": address,
    "kafka.security.protocol": "SASL_PLAINTEXT",
    "kafka.sasl.kerberos.service.name": "kafka",
    "kafka.sasl.jaas.config": login,
}
spark = local_session(Path(folder), quick=True)
print("rows:", spark.read.format("headwater").options(**options, subscribe=topic).load().count(), flush=True)
rows = spark.readStream.format("headwater").options(**options, subscribe=topic, startingOffsets="earliest").load()
writer = rows.select("value").writeStream.format("headwater")
query = writer.options(**options, topic=f"{topic}-copy", checkpointLocation=f"{folder}/checkpoint").start()
sys.stdin.read()
assert query.exception() is None, query.exception()
query.stop()
