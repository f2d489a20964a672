"""Each test follows a hint about the type of a field, and then gets its answer."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from datetime import UTC, date, datetime
from typing import Any

import headwater
import pytest
from headwater.errors import QueryError

pytestmark = pytest.mark.strict_warnings

SECONDS = int(datetime(2024, 5, 1, 9, tzinfo=UTC).timestamp())
DAY = date(2024, 5, 1)


@pytest.fixture(scope="module")
def sales(broker: headwater.Broker) -> str:
    with headwater.Producer(broker) as producer:
        for n in ("9", "10", ""):
            texts = {"city": "Oslo", "zip": "0150", "n": n, "Unit Price": "1.5"}
            times = {"seconds": SECONDS, "clock": SECONDS + 0.25, "sent": {"ms": 1000 * SECONDS, "tries": 2}}
            producer.produce("sales", json.dumps(texts | times | {"delay": 3}))
    return "sales"


@pytest.mark.parametrize(
    ("select", "schema", "expected"),
    [
        ("date_trunc('day', seconds)::date, delay", "seconds timestamp, ...", (DAY, 3)),
        ("hour(clock), minute(seconds)", "seconds timestamp, clock timestamp, ...", (9, 0)),
        ("extract(year FROM sent.ms), sent.tries", "sent struct<ms timestamp, ...>, ...", (2024, 2)),
        ("seconds::date", "seconds timestamp, ...", (DAY,)),
        ("clock > now() - INTERVAL 1 HOUR", "clock timestamp, ...", (False,)),
        ("seconds > '2024-01-01'", "seconds timestamp, ...", (True,)),
        ("city, zip, avg(n) OVER ()", "n long, ...", ("Oslo", "0150", 9.5)),
        ("count(*) FILTER (n > 9)", "n long, ...", (1,)),
        ('sum(n * "Unit Price")', "n long, `Unit Price` double, ...", (28.5,)),
    ],
    ids=range(9),
)
def test_a_hint_names_the_schema(broker: Any, sales: str, select: str, schema: str, expected: Any) -> None:
    query = f"SELECT {select} FROM sales"
    with pytest.raises(QueryError) as caught:
        headwater.sql(query, broker)
    assert re.findall('`value_schema="(.*)"`', str(caught.value.hint)) == [schema]
    assert headwater.sql(query, broker, value_schema=schema).fetchall()[0] == expected


@pytest.mark.parametrize("select", ["avg(city)", "hour(delay)", "hour(city), n", "lower(seconds)"])
def test_no_schema_is_suggested_if_it_would_not_help(broker: Any, sales: str, select: str) -> None:
    with pytest.raises(QueryError) as caught:
        headwater.sql(f"SELECT {select} FROM sales", broker)
    assert "value_schema" not in str(caught.value)


def test_a_hint_keeps_the_schema_of_the_user(broker: Any, sales: str) -> None:
    with pytest.raises(QueryError, match='put "n long" into `value_schema`'):
        headwater.sql("SELECT sum(n), max(hour(seconds)) FROM sales", broker, value_schema="seconds timestamp, ...")


def test_the_command_names_its_own_option(broker: Any, sales: str) -> None:
    command = [sys.executable, "-m", "headwater", "sql", "-b", broker.bootstrap_servers, "--format=csv"]
    command.append('SELECT sum(n * "Unit Price") AS total FROM sales')
    failed = subprocess.run(command, capture_output=True, text=True, check=False)
    [option] = re.findall("`(--value-schema .*')`", failed.stderr)
    assert subprocess.check_output([*command, *shlex.split(option)], text=True) == "total\n28.5\n"


LOCAL_TIMES = """
import json, re, sys
from datetime import datetime
import headwater

address, topic = sys.argv[1:]
with headwater.Producer(address) as producer:
    producer.produce(topic, json.dumps({"local": datetime.now()}, default=str))

query = f'SELECT count(*) FROM "{topic}" WHERE local > now() - INTERVAL 1 HOUR'
try:
    headwater.sql(query, address)
except headwater.errors.QueryError as error:
    [remedy] = re.findall("`(SET TimeZone.*;)`", error.hint)
    print(remedy, headwater.sql(remedy + query, address).fetchall())
"""


@pytest.mark.unix("the variable TZ")
def test_a_hint_says_how_to_read_local_times(broker: Any, topic: str) -> None:
    command = [sys.executable, "-c", LOCAL_TIMES, broker.bootstrap_servers, topic]
    output = subprocess.check_output(command, text=True, env=os.environ | {"TZ": "America/New_York"})
    assert output == "SET TimeZone = 'America/New_York'; [(1,)]\n"
