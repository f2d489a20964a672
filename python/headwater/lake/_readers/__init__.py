"""Reads a table together with the records of its topic that it lacks, for the argument `lake`.

    topic    |======= head =======|                     |======= tail =======|
    table                         |======= files =======|
                            first offsets            position

The topic fills no other gap, because rows that have expired or were erased must not return. To *pin* a read is to fix
its files and offsets, so that later commits and records do not change its result. The steps of a read:

1. `lakes.py` finds the table of the topic, and `table_source.py` opens it as a `Source`.
2. On first use, `pinning.py` fixes the rows as a `Snapshot`. It lists the files (`stored_files.py`), resolves the
   bounds of the scan (`request.py`) to a `Selection`, and checks the head and the tail as an export would.
3. `checks.py` reports the selected records that neither the table nor the topic supplies.
4. The source reads the head, the files and the tail (`tail.py`). SQL can instead pass the files to DuckDB
   (`local_files.py`).

An export may run meanwhile. A read follows rows into a merged file (`stored_files.py`), and from the topic into the
table (`tail.py`). Any other change of its rows is a `FileChangedError`, after which pinning and SQL start again.
"""
