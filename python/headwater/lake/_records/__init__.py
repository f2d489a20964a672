"""Turns the records of a topic into the rows of a table. It writes nothing, so exports and queries share it.

`feed.py` is the entry. Each step takes a `State` and returns a new one, which an export stores with its commit:

    Feed.resume     state ─► losses ─► recognition: the formats ─► state, end offsets
    Feed.read_next  state, end offsets ─► inference: the types ─► columns: the next schema ─► records, state

`plans.py` creates all requests to the engine, and `type_changes.py` compares two schemas. The other modules explain a
result to the user: `bad_records.py` and `encoded_types.py` with errors, `column_warnings.py` with warnings.
`hints.py` and `engine_text.py` supply parts of their messages.
"""
