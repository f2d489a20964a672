"""How the records of a topic become rows of a table. Exports and queries with `lake=` share it, and it writes nothing.

plans ─► recognition ─► feed ─► the types of the new records ─► columns ─► the next state, or a stop

`bad_records` and `encoded_types` word such stops, and `column_warnings` the changes that go ahead.
"""
