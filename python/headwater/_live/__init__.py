"""Pictures below a notebook's cell that follow a stream.

    view      the thread that redraws a picture, and which cell owns it
    survey    asks a cluster about a topic and its groups, at a bounded cost
    picture   draws the result of a survey

`_duckdb/live.py`, `_replay.py` and `Cluster.watch` build on `view` too.

A picture is plain HTML without scripts, and is sent as Jupyter's `update_display_data`. So it needs no port and no
extension, and a saved notebook keeps it.
"""
