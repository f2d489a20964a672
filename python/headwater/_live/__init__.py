"""Pictures below a notebook's cell that follow a stream.

    view      `LiveView`, and its two parts: a background thread, and a picture with a status line
    outputs   shows both in Jupyter or marimo, and knows which cell owns them
    status    the status line, which stops saying "live" if updates end
    monitor   asks a cluster about a topic and its groups, at a bounded cost
    picture   draws a snapshot of the monitor
    keys      the labels and colors of its keys
    charts    turns the chart of a user into a picture

`_duckdb/live.py`, `_replay.py` and `Cluster.watch` build on `view` too.

A picture is plain HTML without scripts, and is sent as an update of a cell's output. So it needs no port and no
extension, and a saved notebook keeps it.
"""
