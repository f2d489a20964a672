"""`headwater.sql` and the command `headwater sql`: DuckDB in this process, with topics as tables.

    session    runs each statement, and repeats it if a schema from a sample was too narrow
    outline    decides whether a query that has left records unread can rely on a sample
    views      gives DuckDB the names of topics, without reading them
    dataset    answers DuckDB when it asks for the columns or the rows of a view
    tables     opens the scan behind a view, and widens its schema

`mistakes` adds hints to DuckDB's errors, `interruption` handles Ctrl-C, and `cli` is the command.
"""
