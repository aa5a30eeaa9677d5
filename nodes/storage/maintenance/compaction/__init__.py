"""Compaction merges and rewrites segments, and applies the removals that commits have deferred."""
