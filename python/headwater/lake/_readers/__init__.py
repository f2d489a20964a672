"""Reads a table together with the newer records of its topic, for `lake=`."""
