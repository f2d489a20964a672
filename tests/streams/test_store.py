"""The ids of the rows in an operator's state, and how they are found."""

import random

import polars as pl
import pytest
from headwater import streams
from headwater.streams._operators.store import BUCKET, ID, UNTIL, Store, with_new_ids
from support.stream_jobs import EVENTS, events


@pytest.mark.parametrize("lengths", [(0, 2), (1, 0, 1), (2, 0, 0, 2)])
def test_rows_with_empty_chunks_get_ids(lengths):
    chunks = pl.concat([pl.Series(BUCKET, ["a"] * length + ["other"]) for length in lengths], rechunk=False)
    ids = with_new_ids(chunks.filter(chunks == "a").to_frame())[ID]
    assert ids.n_unique() == sum(lengths)
    assert ids.str.starts_with("a#").all()


def test_a_search_by_another_column_finds_exactly_the_current_rows():
    schema = pl.Schema({"color": pl.String(), ID: pl.String(), UNTIL: pl.Int64()})
    store = Store(schema)
    draw = random.Random(0)
    colors = [None, *map(str, range(50))]
    current: dict[str, str | None] = {}
    # The first batch stays a run of its own, in which later ones replace rows.
    for count in [6000, *[40] * 10]:
        new = {str(id): draw.choice(colors) for id in draw.sample(range(7000), count)}
        rows = pl.DataFrame([list(new.values()), list(new), [1] * count], schema, orient="col")
        store.replace(store.get(rows[ID]), rows)
        current |= new
        wanted = [None, "missing", *draw.sample(colors[1:], 3)]
        found = store.where("color", pl.Series(wanted * 2))
        assert sorted(found[ID]) == sorted(id for id, color in current.items() if color and color in wanted)


@pytest.mark.parametrize("how", ["inner", "left"])
def test_a_join_does_not_store_the_rows_that_expire_in_their_own_step(monkeypatch, how):
    added = []
    add = Store.add
    monkeypatch.setattr(Store, "add", lambda store, rows: added.append(len(rows)) or add(store, rows))
    data = {
        "left": events(*(("a", 100 * n, n) for n in range(50))),
        "right": events(*(("a", 100 * n + 1, n) for n in range(0, 49, 2)), ("a", 4901, 49)),
    }
    job = streams.Job("job", None)
    left, right = (job.stream(topic, EVENTS, time="t").key_by("k") for topic in data)
    joined = left.join(right, within="10ms", grace=0, how=how).test(data)
    partners = {n: n if n % 2 == 0 or n == 49 else None for n in range(50)}
    expected = [(n, partner) for n, partner in partners.items() if partner is not None or how == "left"]
    assert joined.select("v", "v_right").rows() == expected
    assert sum(added) == 2
