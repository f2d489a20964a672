"""A polling source reads every row, or says which ones it misses."""

import json
import random
from contextlib import closing
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import headwater
import pytest
from headwater.connect import Context, PipelineError, SqlSource
from headwater.connect._json import dumps, loads
from headwater.connect._sql import audit, clock
from headwater.connect._sql import source as polling
from support.pipelines import SqliteFile


class Polls:
    """Each call runs the source for two rounds, as `catch_up` does, and returns the ids that it sends."""

    def __init__(self, sql, increasing="at", **settings):
        self.source = SqlSource(url=sql.url, table="t", increasing=increasing, topic="t", **settings)
        self.position = {}

    def __call__(self):
        ids = []
        rounds = 0
        warnings = []
        with closing(self.source.read(Context("t", self.position, warnings.append))) as batches:
            while rounds < 2:
                batch = next(batches)
                ids += [json.loads(message.key)["id"] for message in batch.messages]
                self.position |= loads(dumps(batch.position or {}))
                rounds += batch.caught_up
        self.lag = batch.lag
        self.warnings = " ".join(warnings)
        return ids


@pytest.fixture
def sqlite(tmp_path):
    return SqliteFile(tmp_path / "db")


def check_future_row(sql, kind, now, future, **settings):
    sql(f"create table t (id int primary key, at {kind}); insert into t values (1, {now}), (2, {future})")
    poll = Polls(sql, **settings)
    assert poll() == [1]
    sql(f"insert into t values (3, {now})")
    assert (poll(), poll.lag) == ([3], 1)
    assert "ahead of the database's clock" in poll.warnings
    sql(f"update t set at = {now} where id = 2")
    assert (poll(), poll.lag, poll.warnings) == ([2], 0, "")


@pytest.mark.parametrize("kind", ["timestamptz", "timestamptz(0)", "timestamp", "date", "moment", "bigint"])
def test_a_row_from_the_future_hides_no_others_in_postgres(pg, kind):
    pg(f"create domain moment as timestamptz; alter database {pg.name} set timezone = 'Asia/Tokyo'")
    if kind == "bigint":
        check_future_row(pg, kind, "extract(epoch from now())", 10**11, time_unit="s")
    else:
        check_future_row(pg, kind, "now()", "now() + '1 year'")


@pytest.mark.parametrize(
    ("now", "future", "settings"),
    [
        ("current_timestamp", "datetime('now', '+1 year')", {}),
        ("current_timestamp", "'unknown'", {}),
        ("strftime('%Y-%m-%dT%H:%M:%f+09:00', 'now', '+9 hours')", "'9999-12-31'", {}),
        ("datetime('now', '+9 hours')", "datetime('now', '+10 hours')", {"time_zone": "Asia/Tokyo"}),
        ("1000 * strftime('%s')", 10**14, {"time_unit": "ms"}),
    ],
)
def test_a_row_from_the_future_hides_no_others_in_sqlite(sqlite, now, future, settings):
    check_future_row(sqlite, "", now, future, **settings)


def test_no_row_is_lost_when_the_clocks_go_back(sqlite, monkeypatch):
    sqlite("create table t (id integer primary key, at text)")
    poll = Polls(sqlite, time_zone="Europe/Berlin")
    sent = []
    now = datetime(2025, 10, 25, 23, 50, tzinfo=UTC).timestamp()
    monkeypatch.setattr(clock, "time", SimpleNamespace(time=lambda: now))
    for local in ("01:50", "02:30", "02:10", "02:50"):
        sqlite(f"insert into t (at) values ('2025-10-26 {local}:00')")
        sent.append(poll())
        now += 40 * 60
    assert sent == [[1], [], [3], [2, 4]]


def test_postgres_holds_back_the_hour_that_will_be_repeated(pg):
    # A zone whose summer time ends in half an hour.
    end = datetime.now(UTC) + timedelta(minutes=90)
    day = end.timetuple().tm_yday - 1
    pg(f"alter database {pg.name} set timezone = 'WIN0SUM,{(day - 100) % 365},{day}/{end:%H:%M}'")
    pg("create table t (id int primary key, at timestamp)")
    pg("insert into t values (1, now() - interval '40 minutes'), (2, now())")
    poll = Polls(pg)
    assert (poll(), poll.lag) == ([1], 1)


TABLE = "create table t (id int primary key, at int, note text)"


@pytest.mark.parametrize(
    "change",
    [
        "insert into t values (4, 15, 'late')",
        "insert into t values (4, 15, 'late'); delete from t where id = 1; update t set at = 40 where id = 2",
        "update t set at = 25 where id = 1",
        "delete from t; insert into t values (1, 1, 'the sequence was reset')",
        f"drop table t; {TABLE}; insert into t values (1, 10, 'x'), (2, 20, 'y'), (3, 30, 'z'), (4, 40, 'new')",
    ],
)
def test_rows_behind_the_position_are_reported(sql, change):
    sql(f"{TABLE}; insert into t values (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c')")
    poll = Polls(sql)
    poll()
    sql(f"{change}; insert into t values (9, 90, '')")
    for _ in range(2):
        with pytest.raises(PipelineError, match="missed"):
            poll()
    poll.source.on_data_loss = "warn"
    assert poll()[-1] == 9
    assert "missed" in poll.warnings
    assert (poll(), poll.warnings) == ([], "")


def fill(sql, count):
    rows = ", ".join(f"({id}, {2 * id}, 'a')" for id in range(count))
    sql(f"{TABLE}; insert into t values {rows}")


def test_other_changes_hide_no_missed_row(sql):
    fill(sql, 3000)
    poll = Polls(sql)
    poll()
    sql("delete from t where id < 1500; update t set at = 9000 + id where id > 2000; insert into t values (-1, 7, '')")
    with pytest.raises(PipelineError, match="at least 1 row of"):
        poll()
    sql("delete from t where id = -1; update t set note = 'b' where id = 1700")
    assert len(poll()) == 999
    assert "did not set that column" in poll.warnings
    assert (poll(), poll.warnings) == ([], "")
    assert sum(len(text or "") for name, text in poll.position.items() if name.startswith("audit ")) < 1501 * 22


def test_added_columns_are_reported_if_earlier_rows_have_values(sql):
    fill(sql, 5)
    poll = Polls(sql)
    poll()
    sql("alter table t add column empty int")
    assert (poll(), poll.warnings) == ([], "")
    sql("alter table t add column filled int default 1")
    assert poll() == [4]
    assert "earlier rows are not sent again" in poll.warnings


def test_equal_keys_are_reported(sqlite):
    fill(sqlite, 5)
    poll = Polls(sqlite, key=["id", "note"])
    sqlite(
        "create table u as select * from t; drop table t; alter table u rename to t; insert into t values (1, 9, 'a')"
    )
    assert len(poll()) == 6
    assert "have the same key" in poll.warnings


def test_a_huge_table_is_checked_in_part(sqlite, monkeypatch):
    monkeypatch.setattr(audit, "ROWS_MAX", 100)
    fill(sqlite, 160)
    poll = Polls(sqlite)
    poll()
    assert "only 1 row in 2 is checked" in poll.warnings
    sqlite("update t set at = at - 1 where id < 50")
    with pytest.raises(PipelineError, match="missed"):
        poll()


def test_the_audit_can_be_turned_on_again(sqlite):
    fill(sqlite, 5)
    poll = Polls(sqlite)
    for id, is_on in [(10, True), (11, False), (12, False), (13, True)]:
        sqlite(f"insert into t values ({id}, {id}, '')")
        poll.source.audit = is_on
        assert (poll()[-1], poll.warnings) == (id, "")
    sqlite("insert into t values (20, 1, '')")
    with pytest.raises(PipelineError, match="at least 1 row of"):
        poll()


def test_a_row_among_too_many_equal_values_is_reported_and_can_be_repaired(sql, monkeypatch):
    monkeypatch.setattr(polling, "TIES_MAX", 1)
    sql(f"{TABLE}; insert into t (id, at) values (2, 0), (3, 0)")
    poll = Polls(sql)
    poll()
    sql("insert into t (id, at) values (1, 0)")
    with pytest.raises(PipelineError, match="at least 1 row of"):
        poll()
    sql("update t set at = 1 where id = 1")
    assert poll() == [1]
    sql("update t set note = 'new' where id = 2")
    assert poll() == []
    assert "did not set that column" in poll.warnings


@pytest.mark.parametrize("values", ["(1), ('a')", "('9'), ('10')", "('2020-01-01T08:00:00'), ('2020-01-01 09:00:00')"])
def test_mixed_formats_are_reported(sqlite, values):
    sqlite(f"create table t (id integer primary key, at); insert into t (at) values {values}")
    poll = Polls(sqlite)
    assert sorted(poll()) == [1, 2]
    assert "`at` mixes" in poll.warnings


def test_a_cached_sequence_is_reported(pg):
    pg("create table t (id int generated always as identity (cache 10) primary key)")
    poll = Polls(pg, "id")
    poll()
    assert "CACHE" in poll.warnings


def test_proper_changes_raise_no_alarm(sql, monkeypatch):
    monkeypatch.setattr(polling, "BATCH_ROWS_MAX", 3)
    sql("create table t (id text primary key, at int, n int)")
    poll = Polls(sql)
    draw = random.Random(40)
    at = 0
    for step in range(20):
        at += draw.random() < 0.6
        gone, *ids = (f"é{number}" for number in draw.sample(range(15), 6))
        rows = ", ".join(f"('{each}', {at}, {step})" for each in ids)
        upsert = f"insert into t values {rows} on conflict (id) do update set at = {at}, n = {step}"
        sql(f"delete from t where id = '{gone}'; {upsert}")
        assert (sorted(poll()), poll.warnings) == (sorted(ids), "")


def test_a_large_table_is_not_searched_at_every_poll(sqlite, monkeypatch):
    monkeypatch.setattr(audit, "ROWS_PER_SECOND", 1e-6)
    monkeypatch.setattr(audit, "_ROWS_AT_START_MAX", 0)
    sqlite(f"{TABLE}; insert into t (id, at) values (2, 2), (3, 3)")
    poll = Polls(sqlite)
    poll()
    sqlite("insert into t (id, at) values (1, 1)")
    assert poll() == []
    poll.position["audit"]["audited"] -= 2e6
    with pytest.raises(PipelineError, match="missed"):
        poll()


def test_an_existing_topic_that_loses_rows_is_reported(pipeline, sqlite, broker):
    sqlite(TABLE)
    source = SqlSource(url=sqlite.url, table="t", increasing="at", topic=pipeline.name)
    assert pipeline.run(source).warnings == []
    with headwater.Admin(broker) as admin:
        assert admin.describe_topic_config(pipeline.name)["cleanup.policy"].value == "compact"
        for change, problem in [
            ({"delete.retention.ms": 1000}, "keeps deletions for 1000 ms"),
            ({"cleanup.policy": "delete", "retention.ms": 604_800_000}, "deletes old records"),
        ]:
            admin.alter_topic_config(pipeline.name, change)
            assert problem in pipeline.run(source).warnings[0]
            source.topic_config |= change
            assert pipeline.run(source).warnings == []


def test_an_update_of_all_rows_is_named_as_a_cause(sql):
    sql("create table t (id int primary key, at int, n int); insert into t values (1, 1, 0), (2, 2, 0), (3, 3, 0)")
    poll = Polls(sql)
    poll()
    sql("update t set n = 1")
    with pytest.raises(PipelineError, match="or an update of all compared rows"):
        poll()
