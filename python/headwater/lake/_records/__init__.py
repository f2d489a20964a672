"""Turns the records of a topic into the rows of a table. It writes nothing, so exports and queries share it.

`feed.py` is the entry. `Feed.resume` finds where a table continues, with `losses.py` and `recognition.py`. Then
`Feed.read_next` takes the schema of the next commit through four steps:

    1. columns       which columns to read
    2. inference     the types that the new records have
    3. evolution     the next schema, or an error; this step is pure
    4. type_limits   whether the stored files rule out one of these types; if so, 2 and 3 run once more

The other modules serve these steps:

    plans                           creates all requests to the engine
    bad_records                     decides what happens to a bad record
    encoded_types                   stops a table whose encoded values would be mixed with typed ones
    type_changes                    compares two schemas
    bad_record_reports, hints,
    column_warnings                 errors and warnings for the user
    engine_text, inferred_types     read the engine's messages and its JSON
"""
