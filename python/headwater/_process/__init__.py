"""The Python process that Headwater runs in: its operating system, its libraries, its warnings and its command."""
