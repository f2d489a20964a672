"""The threads that decide when an export commits."""
