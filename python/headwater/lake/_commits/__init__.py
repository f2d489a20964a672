"""What changes a table: new records, new types, merged files and expired days.

Start with `transfer.py`, which commits until a table has caught up, and `writer.py`, which makes one commit.

    positions            the offsets at which a run begins, cuts its commits, and ends
    checks, rule_check   reject options and commits that would give a table wrong rows
    row_filter           takes dead letters out of the rows, and applies rules
    current              upserts, for a current-state table
    retype               commits new types
    maintenance          runs `retention` and `merge` after a round
    failures             stores the error that has stopped a table

A commit stores new files together with their offsets, and only succeeds if no other writer has changed the table. An
export only deletes files that a commit lists, or whose names prove that it has made them (`_stores/file_names.py`).
"""
