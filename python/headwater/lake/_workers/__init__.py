"""Decides when an export commits. `_commits/` does the work, in one `Transfer` for each topic.

    worker ─► topics ─► topic ─► round ─► `Transfer`

`worker.py` has the loop of a run. It keeps its `topics.py` up to date with what `selection.py` finds in the cluster.
Each `topic.py` says when it is due, and then waits in `queue.py` for a `round.py`, a thread that commits its records.
All topics share `groups.py` and `dead_letters.py`.

Only the worker's thread changes these objects. A round only uses its transfer, and hands back an `Outcome`.
"""
