"""Reads a table together with the records of its topic that it lacks, for the argument `lake`.

    topic    |======= head =======|                     |======= tail =======|
    table                         |======= files =======|
                            first offsets            position

The topic fills no other gap, because rows that have expired or were erased must not return. To *pin* a read is to fix
its files, offsets and columns as a `Snapshot`. A `TableSource` does that on first use, and `pinning.py` asks in turn:

1. What is stored? `StoredFiles` has the files, and the state exactly as the table has stored it.
2. What is still in the topic? `request.py` resolves the bounds to a `Selection`, which gives the head and the tail.
3. Which columns do both get? Those of the table, widened for the head and the tail: `Snapshot.widened`.
4. What do both lack? `checks.py` reports it.

The source then reads the head, the files and the tail. SQL can instead pass the files to DuckDB (`local_files.py`).

An export may run meanwhile. A read follows rows into a merged file (`stored_files.py`), and from the topic into the
table (`tail.py`). Any other change of its rows is a `FileChangedError`, after which pinning and SQL start again.
"""
