"""`Cluster`: several broker processes on this machine, for courses and tests."""
