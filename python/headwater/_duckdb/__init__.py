"""`headwater.sql` and the command `headwater sql`: DuckDB in this process, with topics as tables.

    session    runs each statement
    views      gives DuckDB the names of topics, without reading them
    dataset    answers DuckDB when it asks for the columns or the rows of a view
    tables     opens the scan behind a view
    outline    tells from the syntax which columns and records a statement needs
    excerpt    infers the fields for a query that needs only a few records of a large topic

`mistakes` adds hints to DuckDB's errors, `interruption` handles Ctrl-C, and `cli` is the command.
"""
