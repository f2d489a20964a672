"""`Scan`, the public form of a source, and the frames of Polars.

    a topic (`_sources/source.py`) ──┬► Source ─┬► Scan (`scan.py`)
    a table and its topic (`lake`) ──┤          ├► a lazy frame of Polars (`frames.py`)
    the current state (`state.py`) ──┘          └► a table of DuckDB (`shortcuts.py`, `_duckdb/`)

A source pins its offsets at its first use, so all reads of a query see the same records. Filters are pushed down to the
source, and are applied to its rows too. So a filter that we do not understand costs time, but changes no result.
"""
