"""What changes a table: new records, new types, merged files and expired days.

    transfer ─► positions: the bounds of the run ─► course: the next step ─► writer or retype ─► retention ─► merge

`current.py` writes a current state, and `erase.py` deletes the rows that `matching.py` finds. `checks.py` and
`rule_check.py` reject options before the first commit, and `failures.py` stores the error that has stopped a table.

A commit stores new files together with their offsets, and only succeeds if no other writer has changed the table. An
export only deletes files that a commit lists, or whose names prove that it has made them (`_stores/file_names.py`).
"""
