"""What the user sees in a notebook or a terminal: notes, HTML tables and the status line."""
