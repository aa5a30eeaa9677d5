"""SQLite: connections, the schema, and the small tables."""
