"""What changes a table: new records, new types, merged files and expired days.

    transfer              the export of one topic, as its worker sees it
      commit_loop         repeats: load the table, ask the `planner` for a step, commit it
        positions         turns `start` and `end` into offsets
        writer            commits new records: a `pending` commit, its `commit_warnings`, and its rows
          row_filter      removes dead letters, and applies rules
          current         upserts, for a current-state table
        retype            commits new types
      maintenance         decides when `retention` and `merge` run
      counter, failures   the progress, and the error that has stopped the table
    checks, rule_check    reject options and commits that would give a table wrong rows

A commit stores new files together with their offsets, and only succeeds if no other writer has changed the table. An
export only deletes files that a commit lists, or whose names prove that it has made them (`_stores/file_names.py`).
"""
