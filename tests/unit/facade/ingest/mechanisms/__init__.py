"""How ingestion works inside: bounds, turns, retries, and fast paths that must equal the plain one."""
