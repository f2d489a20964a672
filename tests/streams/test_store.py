"""The ids of the rows in an operator's state, and how they are found."""

import random

import polars as pl
import pytest
from headwater.streams._operators.store import BUCKET, ID, UNTIL, Store, with_new_ids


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
