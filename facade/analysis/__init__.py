"""The views that explain a log: patterns, changes, comparisons and sources. Start with `routes`."""
