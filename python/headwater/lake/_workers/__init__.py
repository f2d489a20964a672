"""Decides when an export commits. `_commits/` does the work, in one `Transfer` for each topic.

    worker ─► topics ─► topic ─► round ─► `Transfer`

`worker.py` has the loop of a run. It keeps its `topics.py` up to date with what `selection.py` finds in the cluster.
When a `topic.py` is due, it gets a `round.py`, a thread that commits its records. All topics share `groups.py` and
`dead_letters.py`. Only the worker's thread changes these objects; a round only uses its transfer.
"""
