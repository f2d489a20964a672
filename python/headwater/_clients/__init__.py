"""The Python parts of the clients, whose classes are in Rust: their types, loops, transactions and exit."""
