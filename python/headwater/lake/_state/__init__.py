"""What a table stores for later exports. `tools/docs/contributing/export-format.md` describes the JSON."""
