"""`headwater.copy`: raw scans of a source, sent to a topic in transactions that also store the position."""
