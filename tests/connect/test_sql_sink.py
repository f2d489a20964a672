"""The SQL sink stores the right rows: exact values, in the order of each key, and under constraints that can hold."""

import json
import random
import sqlite3
from contextlib import closing
from dataclasses import replace
from decimal import Decimal

import headwater
import psycopg2
import pyarrow as pa
import pytest
from headwater import connect, streams
from headwater.connect import PipelineError, PostgresSource, SqlSink, SqlSource
from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS
from support.waiting import until

BATCH = "headwater.connect.SqlSink._batch_records_max"


@pytest.fixture
def lite(tmp_path):
    return SqliteFile(tmp_path / "lite")


def sink_of(pipeline, database, table="t", mode="upsert", **settings):
    return SqlSink(url=database.url, topic=pipeline.name, table=table, mode=mode, **settings)


def test_without_an_envelope_change_events_are_rows(pipeline, lite):
    rows = [
        {"id": 1, "op": "update", "source": ["web"], "before": "a", "after": ["b"]},
        {"id": 2, "op": "c", "source": {}, "before": None, "after": {"id": 9}},
    ]
    pipeline.send(*((None, row) for row in rows))
    assert pipeline.run(sink_of(pipeline, lite, mode="append", envelope="none")).warnings == []
    assert lite("select * from t") == [(1, "update", '["web"]', "a", '["b"]'), (2, "c", "{}", None, '{"id":9}')]


def test_a_sink_of_the_user_gets_decoded_rows(pipeline):
    seen = []

    class Collect(connect.RowSink):
        def write(self, records, position):
            seen.extend((self.parse_key(row.record).fields, row.fields, row.op) for row in records)

    pipeline.send(("007", '{"a": null, "b": [0.5, 1e-400, 9223372036854775808]}'), ({"id": 1}, None))
    pipeline.run(Collect(topic=pipeline.name))
    assert seen == [({"": "007"}, {"a": None, "b": [0.5, Decimal("1e-400"), 2**63]}, None), ({"id": 1}, {}, "d")]


def test_records_of_different_types_stay_different(pipeline, lite):
    schema = {"type": "struct", "fields": [{"field": "id", "type": "int32"}]}
    pipeline.send(*((None, {"schema": schema | {"name": name}, "payload": {"id": 1}}) for name in ("Paid", "Refunded")))
    pipeline.run(sink_of(pipeline, lite, mode="append"))
    assert lite("select id, __type from t") == [(1, "Paid"), (1, "Refunded")]


def test_decimals_are_numbers_in_sqlite(pipeline, lite):
    def send(*rows):
        schema = pa.schema({"id": pa.decimal128(30, 2), "amount": pa.decimal128(30, 2)})
        table = pa.Table.from_pylist([{"id": Decimal(id_), "amount": Decimal(amount)} for id_, amount in rows], schema)
        with headwater.Producer(pipeline.target) as producer:
            producer.send_arrow(pipeline.name, table, key="id", value_format="avro")
        return pipeline.run(sink_of(pipeline, lite, key=["id"])).warnings

    assert send(("100000000000000000000.01", "9.50"), ("100000000000000000000.02", "100.00")) == []
    assert lite("select count(*), max(amount), min(amount) from t") == [(2, 100, 9.5)]
    assert "SQLite rounds the numbers in `amount`" in send(("1.00", "1234567890123456789.25"))[0]


def test_text_does_not_silently_become_another_number(pipeline, sql):
    pipeline.send(*((None, {"x": value}) for value in (1, "007", "+49", "1e3", " 5", "2")))
    assert pipeline.run(sink_of(pipeline, sql, mode="append", dead_letters=pipeline.dead)).dead_letters == 5
    assert sql("select * from t") == [(1,)]
    sql("create table chosen (x real)")
    assert "`007` as 7" in pipeline.run(sink_of(pipeline, sql, "chosen", "append"), "-chosen").warnings[0]


def test_times_in_plain_json_get_columns_that_widen(pipeline, pg):
    first = {"day": "2024-05-01", "at": "2024-05-01T09:00:00+02:00", "fine": "2024-05-01T09:00:00Z"}
    sink = sink_of(pipeline, pg, mode="append", bad_rows="column")
    pipeline.send((None, first))
    assert pipeline.run(sink).warnings == []
    assert pg("select day - '2024-04-30' from t where at < '2024-05-01 08:00Z'") == [(1,)]
    pipeline.send((None, {"day": "2024-05-02 10:00", "at": "now", "fine": "2024-05-01T09:00:00.123456789Z"}))
    assert len(pipeline.run(sink).warnings) == 3
    assert pg("select extract(hour from day), at is null, extract(microseconds from fine) from t order by day") == [
        (0, False, 0),
        (10, True, 123456),
    ]


def test_a_value_that_does_not_fit_stops_the_sink_and_names_the_choices(pipeline, lite):
    for value in (404, "", "timeout", 200):
        pipeline.send((None, {"v": value}))
    with pytest.raises(PipelineError, match=r'(?s)field `v`.*"timeout".*`dead_letters`.*`bad_rows = "column"`'):
        pipeline.run(sink_of(pipeline, lite, mode="append"))
    assert lite("select v from t") == [(404,), (None,)]
    pipeline.run(sink_of(pipeline, lite, mode="append", bad_rows="column"))
    assert lite("select v from t") == [(404,), (None,), (None,), (200,)]


def test_a_value_that_does_not_fit_leaves_its_column_alone(pipeline, sql):
    values = [
        {"id": 0, "n": 7, "ok": True, "name": "a", "any": {"b": 1}},
        {"id": 1, "n": 7.5, "ok": "true", "name": 5, "any": "x"},
        {"id": 2, "n": "n/a", "ok": False, "name": {"b": 1}, "any": 1.5},
    ]
    sink = sink_of(pipeline, sql, key=["id"], bad_rows="column")
    for value, bad_rows in zip(values, (0, 1, 1), strict=True):
        pipeline.send((None, value))
        status = pipeline.run(sink)
        assert (status.bad_rows, "reset the pipeline" in str(status.warnings)) == (bad_rows, bool(bad_rows))
    assert sql("""select n, ok, name, replace(cast("any" as text), ' ', '') from t order by id""") == [
        (7, True, "a", '{"b":1}'),
        (7.5, None, "5", '"x"'),
        (None, False, None, "1.5"),
    ]
    assert [raw and json.loads(bytes(raw)) for (raw,) in sql("select __value_raw from t order by id")] == [
        None,
        *values[1:],
    ]
    assert sql("select __value_error from t where id = 1") == [('field `ok`: expected boolean, got "true"',)]
    pipeline.send((None, {"id": 1, "ok": True}))
    pipeline.run(sink)
    assert sql("select ok, __value_error, __value_raw from t where id = 1") == [(True, None, None)]


def test_a_number_that_is_too_large_for_sqlite_makes_a_bad_row(pipeline, lite):
    pipeline.send(*((None, {"id": at, "n": n}) for at, n in enumerate([1, 2**63, 2**63 - 1])))
    assert pipeline.run(sink_of(pipeline, lite, key=["id"], bad_rows="column")).bad_rows == 1
    assert lite("select n, __value_raw is null from t order by id") == [(1, 1), (None, 0), (2**63 - 1, 1)]


def test_binary_values_stay_binary(pipeline, sql, lite):
    kind, value = ("blob", "x'00ff'") if isinstance(sql, SqliteFile) else ("bytea", r"'\x00ff'")
    sql(f"create table t (id int primary key, data {kind}, note text)")
    sql(f"insert into t values (1, null, null), (2, {value}, 'AP8=')")
    pipeline.run(SqlSource(url=sql.url, table="t", increasing="id", topic=pipeline.name))
    pipeline.run(sink_of(pipeline, lite), "-copy")
    assert lite("select * from t") == [(1, None, None), (2, b"\0\xff", "AP8=")]


def test_a_postgresql_copy_has_exactly_the_same_values(pipeline, pg):
    values = [
        *("interval '1 month'", "interval '-1 year 2 days -00:00:00.000001'", "array[interval '1 month', null]"),
        *("time '24:00:00'", "'24:00:00'::time(3)", "array[time '24:00:00']", "0.1::real"),
        *(
            f"{kind} '{day}'"
            for kind in ("date", "timestamp", "timestamptz")
            for day in ("-infinity", "0044-03-15 BC", "12000-01-01")
        ),
        *(
            "-1e100 - 0.50",
            "(1e100 + 0.5)::numeric(200, 3)",
            "1e-300",
            "array[[1.5], [2.25]]",
            "array[[date 'infinity']]",
        ),
        *("""'"text"'::jsonb""", "'null'::jsonb", "gen_random_uuid()"),
    ]
    pg(f"create table t as select 1 as id, {', '.join(f'{value} as c{at}' for at, value in enumerate(values))}")
    pg("alter table t add primary key (id)")
    pipeline.run(PostgresSource(url=pg.url, tables=["t"]))
    sink = replace(sink_of(pipeline, pg, "copy"), topic=f"{pipeline.name}.public.t")
    assert pipeline.run(sink, "-copy").warnings == []
    assert pg("select copy::text from copy") == pg("select t::text from t")


def test_the_windows_of_a_job_are_separate_rows(pipeline, lite):
    orders = Pipeline(pipeline.target, f"{pipeline.name}-orders")
    orders.send(
        *((None, {"shop": shop, "at": f"2024-05-{day:02}T12:00:00Z"}) for day in range(1, 21) for shop in "aab")
    )
    job = streams.Job(pipeline.name, pipeline.target)
    stream = job.stream(orders.name, "shop string, at timestamp", time="at")
    stream.key_by("shop").window("1d", grace="0s").agg(n=streams.count()).to(pipeline.name)
    job.catch_up(close_windows=True)
    assert pipeline.run(sink_of(pipeline, lite)).warnings == []
    assert lite("select shop, count(*), sum(n) from t group by shop order by shop") == [("a", 20, 40), ("b", 20, 20)]
    assert "`window_start`" in pipeline.run(sink_of(pipeline, lite, "last", key=["shop"]), "-last").warnings[0]


def send_versions(pipeline, partitions, version, timestamp):
    """Grows the topic, and sends a version of 100 rows. Each version deletes other rows."""
    with headwater.Admin(pipeline.target) as admin:
        if version:
            admin.create_partitions(pipeline.name, partitions)
        else:
            admin.create_topic(pipeline.name, partitions=partitions, topic_config={"retention.ms": -1})
    with headwater.Producer(pipeline.target, transactional_id=pipeline.name) as producer, producer.transaction():
        for id in range(100):
            value = None if id % 10 == version else json.dumps({"version": version})
            producer.produce(pipeline.name, value, key=json.dumps({"id": id}), timestamp=timestamp)


@pytest.mark.long
@pytest.mark.parametrize("has_run", [False, True])
def test_a_topic_grows_while_the_sink_is_behind(pipeline, lite, monkeypatch, has_run):
    monkeypatch.setattr(BATCH, 30)
    for version, partitions in enumerate((2, 3, 4, 7)):
        send_versions(pipeline, partitions, version, 1000 + version)
        if has_run and not version:
            pipeline.run(sink_of(pipeline, lite))
    pipeline.run(sink_of(pipeline, lite))
    assert lite("select id, version from t order by id") == [(id, 3) for id in range(100) if id % 10 != 3]


@pytest.mark.parametrize("later_timestamp", [1000, 999])
def test_timestamps_that_do_not_tell_the_order_stop_the_sink(pipeline, lite, monkeypatch, later_timestamp):
    monkeypatch.setattr(BATCH, 30)
    send_versions(pipeline, 2, 0, 1000)
    send_versions(pipeline, 3, 1, later_timestamp)
    for _ in range(2):
        with pytest.raises(PipelineError, match="is in the partitions"):
            pipeline.run(sink_of(pipeline, lite))
    assert "may be outdated" in str(pipeline.run(sink_of(pipeline, lite, on_unknown_order="warn")).warnings)


def test_the_order_check_survives_a_restart(pipeline, sql, monkeypatch):
    monkeypatch.setattr(BATCH, 1)
    headwater.Admin(pipeline.target).create_topic(pipeline.name, partitions=2, topic_config={"retention.ms": -1})
    with headwater.Producer(pipeline.target) as producer:
        for partition, value in [(0, '{"n": 1}'), (0, "bad"), (1, '{"n": 2}')]:
            producer.produce(pipeline.name, value, key='{"id": 1}', partition=partition, timestamp=1000)
    with pytest.raises(PipelineError, match="cannot read the value"):
        pipeline.run(sink_of(pipeline, sql))
    with pytest.raises(PipelineError, match="is in the partitions 0 and 1"):
        pipeline.run(sink := sink_of(pipeline, sql, dead_letters=pipeline.dead))
    pipeline.reset(sink)
    assert sql("select * from headwater_keys") == []


def send_at(pipeline, *records):
    """Takes the partition, the timestamp, the id and the version of each record. No version is a tombstone."""
    with headwater.Producer(pipeline.target) as producer:
        for partition, timestamp, id, version in records:
            value = version and json.dumps({"id": id, "version": version})
            producer.produce(pipeline.name, value, key=str(int(id)), partition=partition, timestamp=timestamp)


def test_times_also_decide_after_the_sink_has_caught_up(pipeline, sql, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.sink.DELETED_KEYS_MAX", 2)
    headwater.Admin(pipeline.target).create_topic(pipeline.name, partitions=2, topic_config={"retention.ms": -1})
    sink = sink_of(pipeline, sql, key=["id"], on_unknown_order="warn")
    send_at(pipeline, (0, 2000, 1, 2), (0, 2000, 2, None), (0, 2000, 3, 1))
    assert pipeline.run(sink).warnings == []
    send_at(pipeline, (1, 1000, 1.0, 1), (1, 1000, 2, 1), (1, 3000, 3, 2))
    assert pipeline.run(sink).warnings
    assert sql("select id, version from t order by id") == [(1, 2), (3, 2)]
    send_at(pipeline, (0, 4000, 1, None))
    with pipeline.start(sink):
        until(lambda: len(sql("select * from headwater_keys")) == 1)


def test_early_times_in_the_second_partition_are_reported(pipeline, lite):
    admin = headwater.Admin(pipeline.target)
    sink = sink_of(pipeline, lite, key=["id"])
    admin.create_topic(pipeline.name, partitions=1, topic_config={"retention.ms": -1})
    send_at(pipeline, (0, 2000, 1, 1), (0, 2000, 2, 1))
    pipeline.run(sink)
    admin.create_partitions(pipeline.name, 2)
    send_at(pipeline, (1, 3000, 1, 2))
    assert pipeline.run(sink).warnings == []
    send_at(pipeline, (1, 1000, 2, 2))
    assert "are not later than all earlier ones" in pipeline.run(sink).warnings[0]
    assert lite("select id, version from t order by id") == [(1, 2), (2, 2)]


def rows(*pairs):
    """Returns records for pairs of an id and a parent, where `...` is a deletion."""
    return [({"id": id}, None if parent is ... else {"parent": parent}) for id, parent in pairs]


def swap_addresses(pipeline, partitions):
    """Sends 20 rows, and then valid changes that swap the addresses of each pair. Returns the resulting rows."""
    changes = [(id, f"{id}@example.com") for id in range(20)]
    for id in range(0, 20, 2):
        changes += [(id, "none"), (id + 1, f"{id}@example.com"), (id, f"{id + 1}@example.com")]
    headwater.Admin(pipeline.target).create_topic(
        pipeline.name, partitions=partitions, topic_config={"retention.ms": -1}
    )
    with headwater.Producer(pipeline.target) as producer:
        for id, email in changes:
            value = json.dumps({"id": id, "email": email})
            producer.produce(pipeline.name, value, partition=id % partitions, timestamp=1000)
    return sorted(dict(changes).items())


@pytest.mark.long
@pytest.mark.parametrize("index", ["(email)", "(lower(email))", "(email) where id > 0"])
def test_unique_values_in_several_partitions_are_rejected_at_the_start(pipeline, sql, index):
    sql(f"create table t (id int primary key, email text); create unique index emails on t {index}")
    expected = swap_addresses(pipeline, 3)
    sink = sink_of(pipeline, sql, dead_letters=pipeline.dead)
    with pytest.raises(PipelineError, match=r"(?s)`emails` of `t` cannot hold.*3 partitions.*not unique"):
        pipeline.run(sink)
    assert "`emails`" in pipeline.check(sink)
    assert sql("select * from t") == []
    sql("drop index emails")
    assert pipeline.run(sink).dead_letters == 0
    assert sql("select * from t order by id") == expected


def test_a_constant_default_does_not_make_values_unique(pipeline, sql):
    sql("create table t (id int primary key, email varchar(50) not null default '' unique)")
    swap_addresses(pipeline, 3)
    assert "cannot hold" in pipeline.check(sink_of(pipeline, sql))


@pytest.mark.parametrize("resolution", ["ignore", "replace", "rollback"])
def test_upserts_override_the_conflict_clause_of_a_sqlite_table(pipeline, lite, resolution):
    lite(f"create table t (id int primary key, parent int unique on conflict {resolution})")
    lite("insert into t values (0, 100)")
    pipeline.send(*rows((0, 8), (50, 100), (0, 9)))
    pipeline.run(sink_of(pipeline, lite))
    assert lite("select * from t order by id") == [(0, 9), (50, 100)]


def test_unique_values_hold_until_the_topic_gets_a_second_partition(pipeline, sql, monkeypatch):
    monkeypatch.setattr(BATCH, 20)
    sql("create table t (id int primary key, email text unique)")
    expected = swap_addresses(pipeline, 1)
    runner = pipeline.start(sink_of(pipeline, sql))
    runner.catch_up()
    headwater.Admin(pipeline.target).create_partitions(pipeline.name, 2)
    with headwater.Producer(pipeline.target) as producer:
        producer.produce(pipeline.name, '{"id": 20}', partition=1)
    with pytest.raises(PipelineError, match=r"email.*2 partitions"), runner:
        runner.catch_up()
    assert sql("select * from t order by id") == expected


def test_a_replica_swaps_the_values_of_a_deferrable_constraint(pipeline, pg, monkeypatch):
    monkeypatch.setattr(BATCH, 3)
    pg("create table t (id int primary key, email text unique deferrable)")
    expected = swap_addresses(pipeline, 3)
    assert "`replica = true`" in pipeline.check(sink_of(pipeline, pg))
    pipeline.run(sink_of(pipeline, pg, replica=True))
    assert pg("select * from t order by id") == expected
    pg("reindex table t; alter table t add exclude (email with =)")
    assert "`t_email_excl`" in pipeline.check(sink_of(pipeline, pg, replica=True))


def test_constraints_on_the_key_or_on_a_serial_id_hold(pipeline, sql):
    serial = "integer" if isinstance(sql, SqliteFile) else "serial"
    sql(f"create table t (number {serial} primary key, ID int unique, email text, unique (email, id))")
    expected = swap_addresses(pipeline, 3)
    pipeline.run(sink_of(pipeline, sql, key=["id"]))
    assert sql("select id, email from t order by id") == expected


def test_a_serial_id_that_the_records_fill_cannot_hold(pipeline, sql):
    serial = "integer" if isinstance(sql, SqliteFile) else "serial"
    sql(f"create table t (ID {serial} primary key, email text unique)")
    headwater.Admin(pipeline.target).create_topic(pipeline.name, partitions=3)
    pipeline.send((None, {"id": 1, "email": "a@example.com"}))
    with pytest.raises(PipelineError, match=r"(primary key \(ID\)|t_pkey)` of `t` cannot hold"):
        pipeline.run(sink_of(pipeline, sql, key=["email"]))
    assert sql("select * from t") == []


@pytest.mark.parametrize(("mode", "hint"), [("upsert", "not unique"), ("append", "upsert")])
def test_a_change_that_conflicts_with_another_row_is_never_a_dead_letter(pipeline, sql, mode, hint):
    sql("create table t (id int primary key, n int not null unique); insert into t values (1, 1), (2, 2)")
    changes = [{"id": 3, "n": None}, {"id": 1, "n": 2}]
    pipeline.send(*((None, {"op": "u", "source": {}, "after": row}) for row in changes))
    with pytest.raises(PipelineError, match=f"(?s)offset 1: the change conflicts.*{hint}"):
        pipeline.run(sink_of(pipeline, sql, mode=mode, envelope="debezium", dead_letters=pipeline.dead))
    assert [letter["after"] for letter in pipeline.values(pipeline.dead)] == changes[:1]


def test_an_appended_duplicate_is_a_bad_record(pipeline, sql):
    sql("create table t (parent int unique)")
    pipeline.send(*rows((1, 1), (1, 1)))
    assert pipeline.run(sink_of(pipeline, sql, mode="append", dead_letters=pipeline.dead)).dead_letters == 1


def test_foreign_keys_are_rejected_at_the_start(pipeline, pg):
    pg("create table parents (id int primary key); create schema other")
    pg('create table other."T" (id int primary key, parent int) partition by range (id)')
    pg('create table part partition of other."T" default; alter table part add foreign key (parent) references parents')
    assert pipeline.check(sink_of(pipeline, pg, "parents", "append")) is None
    for table, mode in (("parents", "upsert"), ("part", "append"), ("other.T", "upsert")):
        assert "`part_parent_fkey` of `part`" in pipeline.check(sink_of(pipeline, pg, table, mode))
    headwater.Admin(pipeline.target).create_topic(pipeline.name)
    with pytest.raises(PipelineError, match="set `replica = true`"):
        pipeline.run(sink_of(pipeline, pg, "parents"))


@pytest.mark.parametrize("action", ["cascade", "set null"])
def test_a_copy_of_a_parent_and_a_child_table(pipeline, pg, action):
    pg("create schema copy")
    for schema in ("public", "copy"):
        pg(f"create table {schema}.customers (id int primary key)")
        pg(f"create table {schema}.orders (id int primary key, c int references {schema}.customers on delete {action})")
    for changes in (
        "insert into customers values (1), (2); insert into orders values (10, 1), (20, 2)",
        "delete from customers where id = 2",
        "delete from customers; insert into customers values (1); insert into orders values (11, 1)",
    ):
        pg(changes)
        pipeline.run(PostgresSource(url=pg.url, tables=["orders", "customers"]))
        for table in ("orders", "customers"):
            sink = sink_of(pipeline, pg, f"copy.{table}", replica=True)
            assert pipeline.run(replace(sink, topic=f"{pipeline.name}.public.{table}"), table).warnings == []
        for table in ("orders", "customers"):
            assert pg(f"table copy.{table} order by id") == pg(f"table {table} order by id")


def test_a_replica_names_its_permission_and_skips_triggers(pipeline, pg):
    pg("create table t (id int primary key, parent int); create view v as table t")
    pg("create function fail() returns trigger language plpgsql as $$ begin raise 'fired'; end $$")
    pg("create trigger audit before insert on t execute function fail()")
    pg("create user report; grant all on t to report; grant all on schema public to report")
    assert "is a view" in pipeline.check(sink_of(pipeline, pg, "v", replica=True))
    sink = replace(sink_of(pipeline, pg, replica=True), url=pg.url.replace("postgres@", "report@"))
    pg(pipeline.check(sink).split("`")[-2])
    pipeline.send(*rows((1, 1)))
    pipeline.run(sink)
    assert pg("table t") == [(1, 1)]


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_foreign_key_behind_a_view_makes_no_dead_letters(pipeline, pg, mode):
    pg("create table t (id int primary key, parent int references t); create view v as table t")
    pipeline.send((None, {"id": 1, "parent": 2}))
    key = ["id"] if mode == "upsert" else []
    with pytest.raises(PipelineError, match="hint: drop the foreign key"):
        pipeline.run(sink_of(pipeline, pg, "v", mode, key=key, dead_letters=pipeline.dead))


def test_sqlite_checks_no_foreign_keys(pipeline, lite):
    lite("create table t (id int primary key, parent int references t)")
    pipeline.send(*rows((1, 404)))
    assert "needs PostgreSQL" in pipeline.check(sink_of(pipeline, lite, replica=True))
    assert pipeline.run(sink_of(pipeline, lite)).records == 1


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_rows_that_refer_to_later_rows_of_the_same_topic(pipeline, pg, monkeypatch, mode):
    monkeypatch.setattr(BATCH, 20)
    pg("create table t (id int primary key, parent int references t)")
    chance = random.Random(0)
    tree = [(id, chance.randrange(id) if id else None) for id in range(100)]
    # The first and the last row refer to each other.
    sent = [(100, 101), *chance.sample(tree, 100), (101, 100)]
    pipeline.send(*((None, {"id": id, "parent": parent}) for id, parent in sent))
    pipeline.run(sink_of(pipeline, pg, mode=mode, replica=True))
    assert pg("select * from t order by id") == sorted(sent)
    if mode == "upsert":
        pipeline.send(*rows(*((id, ...) for id, _ in sent)))
        pipeline.run(sink_of(pipeline, pg, replica=True))
        assert pg("select * from t") == []


def test_the_position_of_another_pipeline_is_rejected(pipeline, lite):
    pipeline.send(*rows((1, 1)))
    pipeline.run(sink := sink_of(pipeline, lite))
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        other = Pipeline(broker, pipeline.name)
        other.send(*rows((2, 2), (3, 3)))
        for action in (other.run, other.reset):
            with pytest.raises(PipelineError, match="another table"):
                action(replace(sink, table="theirs"))
        with pytest.raises(PipelineError, match="another cluster"):
            other.run(sink)
    lite("delete from t")
    assert "was emptied" in pipeline.run(sink).warnings[0]


def test_a_lost_position_does_not_append_rows_twice(pipeline, lite):
    pipeline.send(*rows((1, 1)))
    pipeline.run(sink := sink_of(pipeline, lite, mode="append"))
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        other = Pipeline(broker, pipeline.name)
        with pytest.raises(PipelineError, match="another cluster") as raised:
            other.reset(sink)
        assert pipeline.run(sink).records == 0
        other.reset(replace(sink, replaces=raised.value.hint.split('"')[1]))
    with pytest.raises(PipelineError, match="has lost the position"):
        pipeline.run(sink)
    pipeline.reset(sink)
    assert pipeline.run(sink).records == 1


def test_a_table_of_the_user_gets_loosely_typed_json(pipeline, sql):
    sql("create table t (id int primary key, note text, twice int generated always as (id * 2) stored)")
    values = [{"id": id, "note": note, "twice": 2 * id} for id, note in ((1.0, ""), (2.0, True), (3.0, 0.1 + 0.2))]
    pipeline.send(("2", None), *((None, value) for value in values), ("1", None))
    assert "`twice` is not stored" in pipeline.run(sink_of(pipeline, sql)).warnings[0]
    assert sql("select * from t order by id") == [(2, "true", 4), (3, "0.30000000000000004", 6)]


def test_values_that_postgresql_changes_are_reported(pipeline, pg):
    pg("create table t (day date, at timestamp(3), ok boolean, data bytea, userName text)")
    midnight = "2024-05-01T00:00:00+00:00"
    noon = "2024-05-01T12:00:00+09:00"
    pipeline.send((None, {"day": midnight, "at": midnight, "ok": "true", "data": r"\x00"}))
    assert pipeline.run(sink := sink_of(pipeline, pg, mode="append")).warnings == []
    pipeline.send((None, row := {"day": noon, "at": noon, "ok": "n", "data": "AA==", "userName": "a"}))
    assert {warning.split("`")[1] for warning in pipeline.run(sink).warnings} == row.keys()


def test_changed_schemas_are_reported(pipeline, pg, caplog):
    for name, kind, value in (("a", "string", ""), ("a", "bytes", "AA=="), ("b", "int32", 1), ("b", "double", 1.5)):
        schema = {"type": "struct", "fields": [{"field": name, "type": kind}]}
        pipeline.send((None, {"schema": schema, "payload": {name: value}}))
    pipeline.run(sink_of(pipeline, pg, mode="append"))
    assert "another name for `a`" in caplog.text
    assert "bytes as base64" in caplog.text
    assert pg("select sum(b) from t") == [(2.5,)]


def test_a_password_without_a_host_is_not_shown(pipeline):
    assert "hunter2" not in pipeline.check(SqlSink(url="postgresql://me:hunter2/shop", topic="t", table="t"))


def test_a_wait_for_a_lock_is_reported_and_can_be_stopped(pipeline, sql, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.database.Database.lock_seconds_max", 1000)
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0.3)
    sql("create table t (id int primary key)")
    pipeline.send(*rows((1, 1)))
    with closing(sqlite3.connect(sql.path) if isinstance(sql, SqliteFile) else psycopg2.connect(sql.url)) as holder:
        holder.cursor().execute("insert into t values (1)")
        with pipeline.start(sink_of(pipeline, sql)) as runner:
            until(lambda: "lock" in str(runner.progress[pipeline.name].blocked_by))
    assert pipeline.run(sink_of(pipeline, sql)).records == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("second", "is_in_order"),
    [("2026-01-02T10:00:01Z", True), ("2026-01-02T10:00:00.5Z", False), ("2026-01-02T09:30:00-01:00", False)],
)
def test_times_that_sqlite_would_sort_wrongly_are_reported(pipeline, tmp_path, second, is_in_order):
    lite = SqliteFile(tmp_path / "lite")
    for time in ("2026-01-02T10:00:00Z", second):
        pipeline.send((None, {"at": time}))
        warnings = pipeline.run(SqlSink(url=lite.url, topic=pipeline.name, table="t")).warnings
    assert (lite("select max(at) from t") == [(second,)]) == is_in_order
    assert ['compare `julianday("at")`' in each for each in warnings] == [True] * (not is_in_order)
    assert lite('select at from t order by julianday("at") desc limit 1') == [(second,)]
