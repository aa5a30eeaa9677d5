"""`threefold mcp` as a process."""
