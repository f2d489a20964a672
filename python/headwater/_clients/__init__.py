"""The Python parts of the clients, whose classes are in Rust: their types, read options, loops and exit."""
