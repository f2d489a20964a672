"""Faults in the requests of clients, for tests. The broker causes them, and this package decides which."""
