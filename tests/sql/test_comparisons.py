"""A comparison that would silently give a wrong result is an error, and all others run."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import headwater
import numpy as np
import pyarrow as pa
import pytest
from headwater.errors import QueryError

pytestmark = pytest.mark.strict_warnings

NOON = datetime(2024, 5, 1, 12, tzinfo=UTC)
LOCAL_NOON = datetime(2024, 5, 1, 8)
FRAME = {"frame": pa.table({"n": [1]})}


@pytest.fixture(scope="module", autouse=True)
def topics(broker: headwater.Broker) -> None:
    local = "2024-05-01 08:00:00.123456"
    visit = {"n": 1, "seen": local, "zoned": "2024-05-01T12:00:00Z", "text": "1/5/2024 08:00"}
    with headwater.Producer(broker) as producer:
        producer.produce("visits", json.dumps(visit | {"trip": {"began": local, "km": 3}, "stops": [local]}))
        for topic, numbers in {"ones": (1, 1, 2), "twos": (2,)}.items():
            producer.produce_many(topic, [{"n": n} for n in numbers], partition=0)


@pytest.fixture
def zone(request: pytest.FixtureRequest) -> Iterator[None]:
    if not hasattr(time, "tzset"):
        pytest.skip("needs the variable TZ")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", getattr(request, "param", "America/New_York"))
        time.tzset()
        yield
    time.tzset()


def run(broker: Any, query: str) -> list[Any]:
    query = (
        query
        if re.match("SELECT|FROM|WITH|CREATE|PREPARE|SET|DESCRIBE|/", query)
        else f"SELECT n FROM visits WHERE {query}"
    )
    return headwater.sql(query, broker, params=[NOON] if "?" in query else None, tables=FRAME).fetchall()


@pytest.mark.usefixtures("zone")
@pytest.mark.parametrize(
    "query",
    [
        "seen > now() - INTERVAL 1 HOUR",
        "current_timestamp <= visits.SEEN + INTERVAL 1 HOUR",
        "seen BETWEEN ago(INTERVAL 1 HOUR) AND localtimestamp",
        "now() NOT BETWEEN seen AND '2030-01-01'",
        "now() - seen < INTERVAL 1 HOUR",
        "date_diff('minute', seen, now()) < 60",
        "age(seen) < INTERVAL 1 HOUR",
        "seen::date = current_date",
        "seen::timestamptz IN (zoned, NULL)",
        "seen < __timestamp",
        "seen > TIMESTAMPTZ '2024-05-01 12:00:00+00'",
        "seen > ?",
        "trip.began > now()",
        "trip['began'] > now()",
        "stops[1] > now()",
        "len(list_filter(stops, lambda stop: stop > now())) > 0",
        "strptime(text, '%d/%m/%Y %H:%M') > now()",
        "coalesce(seen, '2020-01-01') > (SELECT max(zoned) FROM visits)",
        "EXISTS (FROM frame WHERE seen > now())",
        "SELECT greatest(seen, zoned) FROM visits",
        "SELECT count(*) FILTER (seen > now()) FROM visits",
        "SELECT CASE WHEN seen > now() THEN 1 END FROM visits",
        "SELECT max(seen) AS latest FROM visits HAVING latest > now()",
        "SELECT n FROM visits ORDER BY now() - seen",
        "WITH a(t) AS (SELECT seen FROM visits), b AS (SELECT now() AS c) FROM a JOIN b ON t > c",
        "FROM (SELECT * RENAME (seen AS t) FROM visits UNION ALL FROM visits) WHERE t > now()",
        "FROM (SELECT trip.* FROM visits) WHERE began > now()",
        "SELECT n FROM visits, unnest(stops) s(stop) WHERE stop > now()",
        "FROM (SELECT seen AS t FROM visits) JOIN (SELECT zoned AS t FROM visits) USING (t)",
        "CREATE VIEW v(m, t) AS SELECT n, seen FROM visits; FROM v WHERE t > now()",
        "CREATE TABLE t AS FROM visits; FROM t WHERE seen > now()",
        "CREATE TABLE t AS FROM visits WHERE seen > now()",
        "CREATE MACRO is_new(t) AS t > now(); FROM visits WHERE is_new(seen)",
        "PREPARE p AS FROM visits WHERE seen > now(); EXECUTE p",
        "CREATE TABLE t AS FROM visits; DELETE FROM t WHERE seen < now() - INTERVAL 1 DAY",
        "CREATE TABLE t AS FROM visits; UPDATE t SET n = 0 WHERE trip.began < zoned",
        "CREATE TABLE t AS FROM frame; MERGE INTO t USING visits ON seen < current_date WHEN MATCHED THEN DELETE",
        "SET VARIABLE recent = (SELECT count(*) FROM visits WHERE seen > now())",
        "SET VARIABLE since = now(); FROM visits WHERE seen > getvariable('since')",
        "FROM (PIVOT visits ON n USING count(*) FILTER (seen > now()) GROUP BY text)",
        "FROM (PIVOT (SELECT n, seen FROM visits) ON n) WHERE seen > now()",
        "SET threads = 1; SET VARIABLE timezone = 1; FROM visits WHERE seen > now()",
    ],
)
def test_a_time_without_a_zone_is_not_compared_with_an_instant(broker: Any, query: str) -> None:
    with pytest.raises(QueryError, match=r"`(seen|trip.began|stops|text)` has no time zone") as raised:
        run(broker, query)
    assert "SET TimeZone" in raised.value.hint


@pytest.mark.usefixtures("zone")
@pytest.mark.parametrize(
    "query",
    [
        "SELECT seen, now() FROM visits WHERE zoned < now() AND __timestamp <= now() ORDER BY seen",
        "seen > '2020-01-01' AND seen > TIMESTAMPTZ '2020-01-01 00:00' AND zoned < now()",
        "seen = trip.began AND trip.km < year(now())",
        "seen - trip.began < now() - zoned",
        "date_diff('day', seen, trip.began) < date_diff('day', zoned, now())",
        "seen AT TIME ZONE 'America/New_York' < now()",
        "seen < now() AT TIME ZONE 'America/New_York'",
        "CASE WHEN seen > '2020-01-01' THEN zoned END < now()",
        "SELECT count(seen) = count(zoned), arg_max(zoned, seen) < now() FROM visits",
        "FROM (SELECT zoned AS seen, seen AS other FROM visits) WHERE seen < now()",
        "FROM (SELECT * REPLACE (zoned AS seen) FROM visits) WHERE seen < now()",
        "WITH unused AS (FROM visits WHERE seen < now()) FROM visits",
        "DESCRIBE FROM visits WHERE seen < now()",
        "CREATE VIEW v AS FROM visits WHERE seen < now(); SET TimeZone = 'UTC'; FROM v",
        "CREATE TABLE t AS FROM visits; UPDATE t SET n = 0 WHERE zoned < now(); FROM t",
        "CREATE TABLE t AS FROM visits; DELETE FROM t WHERE seen < '2020-01-01'; FROM t",
        "SET VARIABLE since = TIMESTAMP '2020-01-01'; FROM visits WHERE seen > getvariable('since')",
        "SET TIME ZONE 'UTC'; FROM visits WHERE seen < now()",
        "/* mine */ set session \"timezone\" to 'UTC'; FROM visits WHERE seen < now()",
    ],
)
def test_other_uses_of_such_a_time_run(broker: Any, query: str) -> None:
    assert run(broker, query)


@pytest.mark.usefixtures("zone")
@pytest.mark.parametrize(("name", "hours"), [("America/New_York", 0), ("UTC", 4)])
def test_the_zone_of_the_user_decides(broker: Any, name: str, hours: int) -> None:
    assert run(broker, f"SET TimeZone = '{name}'; SELECT date_diff('hour', seen, zoned) FROM visits") == [(hours,)]


@pytest.mark.usefixtures("zone")
def test_epoch_also_needs_a_cast(broker: Any) -> None:
    with pytest.raises(QueryError, match=r"epoch\(seen::TIMESTAMPTZ\)"):
        run(broker, "epoch(zoned) - epoch(seen) = 0")
    assert run(
        broker, "SET TimeZone = 'America/New_York'; FROM visits WHERE epoch(seen::TIMESTAMPTZ) - epoch(zoned) > 0"
    )


@pytest.mark.parametrize("zone", ["UTC"], indirect=True)
@pytest.mark.usefixtures("zone")
def test_a_machine_in_utc_needs_no_zone(broker: Any) -> None:
    assert run(broker, "seen < now()") == [(1,)]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT DISTINCT * FROM ones WHERE __offset >= 0",
        "SELECT DISTINCT o.* FROM ones o ORDER BY __offset",
        "SELECT DISTINCT * EXCLUDE (__partition) FROM ones WHERE __offset >= __partition",
        "SELECT DISTINCT COLUMNS(*) FROM ones WHERE __offset >= 0",
        "SELECT count(DISTINCT o) FROM ones o WHERE __offset >= 0",
        "SELECT *, count(*) FROM ones WHERE __offset >= 0 GROUP BY ALL",
        "WITH new AS (FROM ones WHERE __offset >= 0) SELECT DISTINCT * FROM new",
        "SELECT DISTINCT * FROM (FROM ones WHERE __offset = 2 UNION ALL FROM twos WHERE __offset = 0)",
        *(
            f"FROM ones WHERE __offset >= 0 {operation} FROM twos"
            for operation in ("EXCEPT", "EXCEPT ALL", "INTERSECT", "INTERSECT ALL", "UNION", "UNION BY NAME")
        ),
        "SELECT n FROM ones a NATURAL JOIN twos b ORDER BY a.__offset",
        "CREATE VIEW v AS SELECT DISTINCT * FROM ones; FROM v JOIN twos t USING (n) WHERE t.__offset >= 0",
        "CREATE MACRO m() AS TABLE SELECT DISTINCT * FROM ones WHERE __offset >= 0; FROM m()",
        "PREPARE p AS SELECT DISTINCT * FROM ones WHERE __offset >= 0; EXECUTE p",
        "CREATE TABLE t AS FROM ones WHERE __offset >= 0; CREATE TABLE u AS FROM t; SELECT DISTINCT * FROM u",
        "FROM (PIVOT (FROM ones WHERE __offset >= 0) ON n, n + 1 USING count(*))",
        "SET VARIABLE rows = (SELECT count(*) FROM (SELECT DISTINCT * FROM ones WHERE __offset >= 0))",
        "FROM query('SELECT DISTINCT * FROM ones WHERE __offset >= 0')",
    ],
)
def test_whole_rows_are_not_compared_with_an_added_column(broker: Any, query: str) -> None:
    with pytest.raises(QueryError, match=r"also compare __offset,") as raised:
        run(broker, query)
    assert "`* EXCLUDE (__offset)`" in raised.value.hint


def test_the_name_of_the_topic_differs_between_topics(broker: Any) -> None:
    with pytest.raises(QueryError, match="also compare __topic"):
        run(broker, "FROM ones WHERE __topic <> '' INTERSECT FROM twos")


@pytest.mark.parametrize(
    ("query", "count"),
    [
        ("SELECT DISTINCT * EXCLUDE (__offset) FROM ones WHERE __offset >= 0", 2),
        ("SELECT DISTINCT o.* EXCLUDE (o.__offset) FROM ones o WHERE __offset >= 0", 2),
        ("SELECT * EXCLUDE (__offset) FROM ones WHERE __offset >= 0 EXCEPT SELECT * EXCLUDE (__offset) FROM twos", 1),
        ("SELECT n FROM ones WHERE __offset >= 0 INTERSECT SELECT n FROM twos", 1),
        ("SELECT DISTINCT * FROM (SELECT n FROM ones WHERE __offset >= 0)", 2),
        ("SELECT DISTINCT COLUMNS('^n') FROM ones WHERE __offset >= 0", 2),
        ("SELECT DISTINCT ON (n) * FROM ones ORDER BY __offset", 2),
        ("SELECT DISTINCT f.* FROM frame f JOIN ones USING (n) WHERE __offset >= 0", 1),
        ("FROM ones NATURAL JOIN frame WHERE __offset >= 0", 2),
        ("FROM ones WHERE __offset >= 0 UNION ALL FROM twos", 4),
        ("SELECT count(DISTINCT COLUMNS(*)) FROM ones WHERE __offset >= 0", 1),
        ("SELECT n, arg_max(o, __offset) FROM ones o GROUP BY ALL", 2),
        ("FROM (PIVOT (SELECT n FROM ones WHERE __offset >= 0) ON n)", 1),
        ("FROM (PIVOT ones ON __offset USING count(*))", 2),
        ("CREATE TABLE t AS FROM ones WHERE __offset >= 0; SELECT DISTINCT * EXCLUDE (__offset) FROM t", 2),
        # The user selects the column.
        ("CREATE TABLE t AS SELECT n, __offset FROM ones; SELECT DISTINCT * FROM t", 3),
        ("SELECT DISTINCT *, __offset FROM ones", 3),
        ("SELECT DISTINCT * FROM (SELECT n, __offset FROM ones)", 3),
        ("FROM ones EXCEPT SELECT n, __offset FROM twos", 3),
        # All rows have the same value in it.
        ("SELECT DISTINCT * FROM ones WHERE __partition = 0 AND NOT __tombstone AND __topic <> ''", 2),
        ("FROM ones WHERE __partition = 0 INTERSECT FROM twos WHERE __partition = 0", 1),
    ],
)
def test_other_comparisons_of_rows_run(broker: Any, query: str, count: int) -> None:
    assert len(run(broker, query)) == count


def test_columns_from_an_option_are_compared(broker: Any) -> None:
    assert len(headwater.sql("SELECT DISTINCT * FROM ones WHERE __offset >= 0", broker, include_metadata=True)) == 3


@pytest.mark.usefixtures("zone")
def test_a_date_and_a_local_parameter_need_a_zone_too(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, {"day": "2024-05-01"}, timestamp=NOON)
    select = f'SELECT count(*) FROM "{topic}" WHERE '
    local_noon = [LOCAL_NOON]
    for condition, params, name in [("day < current_date", None, "day"), ("__timestamp = ?", local_noon, r"\$1")]:
        with pytest.raises(QueryError, match=f"`{name}` has no time zone"):
            headwater.sql(select + condition, broker, params=params)
        zoned = f"SET TimeZone = 'America/New_York'; {select}{condition}"
        assert headwater.sql(zoned, broker, params=params).fetchall() == [(1,)]
    assert headwater.sql(select + "day < ?", broker, params=local_noon).fetchall() == [(1,)]


@pytest.mark.usefixtures("zone")
@pytest.mark.parametrize(
    ("condition", "value"),
    [("zoned > ?", NOON.date()), ("zoned > ?", np.datetime64("2024-05-01T08:00")), ("zoned = any(?)", [LOCAL_NOON])],
    ids=["date", "numpy", "list"],
)
def test_other_parameters_without_a_zone(broker: Any, condition: str, value: Any) -> None:
    with pytest.raises(QueryError, match=r"`\$1` has no time zone"):
        headwater.sql(f"FROM visits WHERE {condition}", broker, params=[value])
