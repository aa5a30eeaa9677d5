"""What scans compute from their matches, in Arrow: pages, counts, field lists and patterns."""
