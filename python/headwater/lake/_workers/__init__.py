"""The threads that decide when an export commits: for one topic, and for many."""
