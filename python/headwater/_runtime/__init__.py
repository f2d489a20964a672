"""What jobs, pipelines and exporters share: clients, and a thread that retries and stops."""
