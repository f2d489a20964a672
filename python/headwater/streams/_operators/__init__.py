"""The operators of a job and the task that runs them. Nothing in this package talks to the cluster."""
