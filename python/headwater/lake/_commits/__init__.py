"""What changes a table: new records, new types, merged files and expired days."""
