"""Search conditions: their syntax tree, how terms are built and rewritten, and what they match and cost."""
