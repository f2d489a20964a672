"""The operators of a job and the task that runs them. Nothing here uses the cluster or the wall clock."""
