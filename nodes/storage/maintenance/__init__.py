"""Background jobs, and what happens to a closed journal."""
