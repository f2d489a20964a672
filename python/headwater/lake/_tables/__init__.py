"""What the tables of all formats share: their interface, their columns and their data files."""
