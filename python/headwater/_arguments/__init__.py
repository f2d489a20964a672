"""Reads and checks the arguments that many calls share."""
