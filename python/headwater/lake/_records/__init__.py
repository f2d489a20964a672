"""Turns the records of a topic into the rows of a table. It writes nothing, so exports and queries share it.

Start with `feed.py`. `Feed.resume` finds where a table continues, and `Feed.read_next` returns the next records with
the schema that they need. For that, `inference.py` finds their types, and `evolution.py` decides the next schema.

    plans             creates all requests to the engine
    recognition       finds the formats of a new table
    bad_records       decides what happens to a bad record, and reports it with `hints` and `engine_text`
    column_warnings   tells the user what new columns mean
    encoded_types     stops a table whose encoded values would be mixed with typed ones
"""
