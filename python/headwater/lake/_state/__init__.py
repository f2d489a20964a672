"""What a table stores for later exports. `tools/docs/contributing/export-format.md` describes the JSON.

`state.py` has the immutable `State` of a commit, with its parts from `reading.py`, `rules.py`, `partitioning.py` and
`dead_letters.py`. `document.py` checks stored JSON, and `earlier_formats.py` converts it. `failure.py` has the last
error, which is stored outside the commits.
"""
