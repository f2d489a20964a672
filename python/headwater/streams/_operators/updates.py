"""Follows results that change, so that later operators and output topics never keep an outdated one.

An operator that emits updates gives each row the id of its result in `RESULT`, and announces in `Step.replaced` the ids
whose earlier rows no longer count. Operators without state need to know nothing of this. `key_by` and `to` remember
where they have sent each result, and remove it there. The alternative is to send the old row through the graph again,
to find out where it went. That needs no state, but it would remove the wrong row if a joined table or a function has
changed since.
"""

from __future__ import annotations

from collections.abc import Sequence

import polars as pl

from headwater.streams._operators.node import Node, Step
from headwater.streams._operators.rows import END, RESULT, TIME, identity
from headwater.streams._operators.store import BUCKET, ID, UNTIL, id_in

# The result of a window is final when the watermark has passed its time. Other updates have no time.
FINAL_AT = (pl.col(TIME).fill_null(END) + 1).alias(UNTIL)


def destinations(rows: pl.DataFrame, columns: Sequence[str]) -> pl.DataFrame:
    """Returns the state rows that record where each update was sent. `columns` identify that destination."""
    # The suffix of an id must not contain `#`.
    place = identity(rows.schema, columns).str.replace_all("#", r"\u0023", literal=True)
    hidden = {BUCKET: pl.col(RESULT), ID: id_in(RESULT, place), UNTIL: FINAL_AT}
    return rows.drop_nulls(RESULT).select(*columns, **hidden).unique(ID)


def exchange_destinations(step: Step, node: Node, rows: pl.DataFrame, columns: Sequence[str]) -> pl.DataFrame:
    """Stores where `rows` go, and returns `RESULT` and `columns` of the earlier rows that this step replaces."""
    store = step.stores[node.name]
    replaced = step.replaced_in(node.parents[0])[RESULT]
    old = pl.DataFrame(schema=store.schema)
    if len(rows) or len(replaced):
        new = destinations(rows, columns)
        known = store.find(pl.concat([replaced, new[BUCKET]]))
        old = known.filter(pl.col(BUCKET).is_in(replaced.implode()))
        store.replace(old.join(new, on=ID, how="anti"), new.join(known, on=ID, how="anti"))
    store.expire(step.watermark)
    return old.select(pl.col(BUCKET).alias(RESULT), *columns)
