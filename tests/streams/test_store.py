"""The ids of the rows in an operator's state."""

import polars as pl
import pytest
from headwater.streams._operators.store import BUCKET, ID, with_new_ids


@pytest.mark.parametrize("lengths", [(0, 2), (1, 0, 1), (2, 0, 0, 2)])
def test_rows_with_empty_chunks_get_ids(lengths):
    chunks = pl.concat([pl.Series(BUCKET, ["a"] * length + ["other"]) for length in lengths], rechunk=False)
    ids = with_new_ids(chunks.filter(chunks == "a").to_frame())[ID]
    assert ids.n_unique() == sum(lengths)
    assert ids.str.starts_with("a#").all()
