"""Pictures below a notebook's cell that follow a stream.

    view      the thread that redraws a picture
    outputs   shows it in Jupyter or marimo, and knows which cell owns it
    status    the line below it, which stops saying "live" if updates end
    survey    asks a cluster about a topic and its groups, at a bounded cost
    picture   draws the result of a survey
    keys      the labels and colors of its keys
    charts    turns the chart of a user into a picture

`_duckdb/live.py`, `_replay.py` and `Cluster.watch` build on `view` too.

A picture is plain HTML without scripts, and is sent as an update of a cell's output. So it needs no port and no
extension, and a saved notebook keeps it.
"""
