"""What jobs, pipelines and exporters share: clients, a thread that retries and stops, and progress."""
