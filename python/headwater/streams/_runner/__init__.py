"""Runs the tasks of a job on a cluster: its group, its topics and its transactions."""
