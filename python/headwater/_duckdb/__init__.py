"""`headwater.sql` and the command `headwater sql`: DuckDB in this process, with topics as tables.

    statement ─► syntax ─► planner ─► reader ─► executor ─► DuckDB
                    Query      Need      Part        rows

    syntax     translates DuckDB's syntax `tree` into a `Query`
    planner    pure functions that say which columns and records a query needs of each topic, and what to try next
    reader     selects these records; `bounds` turns its conditions into offsets, times and keys
    executor   runs the statement, and repeats it if it turns out to need more
    views      makes topics known to DuckDB, and `rows` hands it their Arrow batches
    files      lets DuckDB read the local files of an exported table by itself

DuckDB always runs the statement as it was written. A plan only leaves out what cannot matter, so a statement that we
do not understand has no plan, and reads its topics in full.

`session` keeps the connection, `script` splits and rewrites statements, `mistakes` adds hints to errors,
`advice` suggests types for fields, and `interruption` handles Ctrl-C. `duckdb1` has what only DuckDB 1.5 needs.
`comparisons` follows the `marks` of columns through the tree, and rejects comparisons that would give wrong results.
`cli` is the command, and `live` is `watch_sql`.
"""
