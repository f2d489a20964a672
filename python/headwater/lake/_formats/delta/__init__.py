"""A Delta table. deltalake reads its log and computes checkpoints; the entries of the log are written here.

deltalake 1.7 does reject the slower of two writers. But it never syncs an entry, and one that a power failure has cut
off makes the table unreadable. It also cannot commit files together with a property, and it drops the new columns of an
append; `test_lake_maintenance.py` shows both failures. An entry is a few lines of JSON, and creating it is the commit.

    table         the loaded version; begin here
    version       loads a version, with the state of its export
    files         the data files of a version
    transaction   one commit, which takes its `actions` from `protocol`, `position` and `statistics`
    log           the files of the log, its checkpoints and its cleanup
    purge         removes the traces of erased rows from the log
"""
