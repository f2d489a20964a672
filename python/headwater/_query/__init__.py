"""Queries on top of `scan`: SQL, lazy frames, the current state, and scans that processes share.

    formats ─► scan ─► sampling ─► parts: fewer records and columns ─┬► dataset ─► session (DuckDB) ─► cli
                 └───► state ────►                                   └► frames (Polars)

A scan fixes its offsets once, and every read of a query is a part of that scan. A condition only narrows the part. It
is always applied to the rows too, so a condition that we do not understand costs time, but changes no result.
"""
