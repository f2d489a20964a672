"""What a table stores for later exports. `docs/reference/export-format.md` describes the JSON."""
